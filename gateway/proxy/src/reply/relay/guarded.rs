//! Runs the guardrails on a response, in the client's protocol, and restores its masked values.
//!
//! A blocked response is charged, and no other provider is asked.

use std::sync::Arc;

use bytes::Bytes;
use cluster_store::{EndReason, Phase};
use gateway_content::body::Format;
use gateway_content::checker::Direction;
use gateway_protocol::meter::Meter;
use gateway_protocol::{ApiOperation, ClientProtocol, event_stream};
use http::header;
use http::response::Parts;

use super::ResponseRelay;
use crate::content::guardrails::Guardrails;
use crate::content::inspection::{Inspection, Restoration};
use crate::provider::outcome::error::AttemptError;
use crate::reply::error_reply::ErrorReply;
use crate::state::request_error::RequestError;
use gateway_net::encoding::Coding;

pub(super) enum StreamFilter {
    None,
    Checking(Inspection, Option<Box<Restoration>>, ClientProtocol),
    /// The whole response with its masked values restored. The client gets it instead of the checked one.
    Restored(Bytes),
    /// A guardrail has blocked the stream. The client has an error event, and gets nothing more.
    Blocked,
}

impl StreamFilter {
    pub(super) fn has_blocked(&self) -> bool {
        matches!(self, Self::Blocked)
    }
}

impl ResponseRelay<'_> {
    /// Sets up the guardrails for a stream, or checks a whole response and returns it. `translated` is the
    /// response if it has already been read.
    pub(super) async fn guard(
        &mut self,
        guardrails: &Arc<Guardrails>,
        parts: &mut Parts,
        events: bool,
        translated: Option<Bytes>,
    ) -> Result<Option<Bytes>, RequestError> {
        let endpoint = self.account.request.profile.endpoint;
        let has_text = parts.status.is_success()
            && !endpoint.is_input_only()
            && endpoint != ApiOperation::Speech;
        if !has_text || !(guardrails.checks(Direction::Response) || guardrails.has_placeholders()) {
            return Ok(translated);
        }
        let (coding, format) = (Coding::of(&parts.headers), Format::new(events));
        let document = match translated {
            Some(document) => document,
            None if events && coding == Some(Coding::Identity) => {
                self.filter = StreamFilter::Checking(
                    guardrails.inspect(Direction::Response, &format),
                    guardrails.restoration(&format),
                    guardrails.call.protocol,
                );
                return Ok(None);
            }
            None => {
                let document = self.read_whole(coding).await?;
                if (events || event_stream::is_labelled_json(&parts.headers)) && !self.is_whole() {
                    return Err(self.refuse(&AttemptError::broken(None)));
                }
                self.account.note_response();
                self.account.note_cost();
                document.into()
            }
        };
        let checking = self.account.guard.origin.timeline.during(Phase::Guardrails);
        let checked = guardrails
            .check(Direction::Response, &format, document)
            .await?;
        let restored = guardrails.restore(&format, checked.clone()).await?;
        drop(checking);
        parts.headers.remove(header::CONTENT_ENCODING);
        parts
            .headers
            .insert(header::CONTENT_LENGTH, restored.len().into());
        self.filter = StreamFilter::Restored(restored);
        Ok(Some(checked))
    }

    /// Returns the events that may pass now, or the error that ends the stream.
    pub(super) async fn filtered(&mut self, bytes: Bytes, is_last: bool) -> Bytes {
        let StreamFilter::Checking(ref mut inspection, _, protocol) = self.filter else {
            return Bytes::new();
        };
        let checking = self.account.guard.origin.timeline.during(Phase::Guardrails);
        let checked = inspection.push(bytes, is_last).await;
        drop(checking);
        checked.unwrap_or_else(|reply| self.block(&reply, protocol))
    }

    /// Restores the masked values in checked events. Returns an error event instead if that fails.
    pub(super) fn restored(&mut self, bytes: Bytes, is_last: bool) -> Bytes {
        let StreamFilter::Checking(_, Some(ref mut restoration), protocol) = self.filter else {
            return bytes;
        };
        let restored = restoration.push(bytes, is_last);
        restored.unwrap_or_else(|reply| self.block(&reply, protocol))
    }

    fn block(&mut self, reply: &ErrorReply, protocol: ClientProtocol) -> Bytes {
        self.filter = StreamFilter::Blocked;
        self.account.guard.refuse(reply.reason, None);
        let position = self
            .account
            .meter
            .as_ref()
            .and_then(Meter::responses_position);
        gateway_protocol::stream_refusal(
            self.account.request.profile.endpoint,
            &reply.body(protocol, self.request_id),
            position,
        )
        .into()
    }

    /// Settles the request. The running checks are dropped first, so that the usage record has their
    /// findings. New checks replace them, because a provider may send more after its closing event.
    pub(super) fn settle(&mut self, end: EndReason) {
        if let StreamFilter::Checking(inspection, restoration, _) = &mut self.filter
            && let Some(guardrails) = &self.account.guard.outcome.guardrails
        {
            *inspection = guardrails.inspect(Direction::Response, &Format::Events);
            *restoration = guardrails.restoration(&Format::Events);
        }
        let has_blocked = self.filter.has_blocked();
        self.account
            .settle(if has_blocked { EndReason::Refused } else { end });
    }
}
