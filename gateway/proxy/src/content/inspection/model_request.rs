//! Checks a request to a model for the provider that is its current destination.
//!
//! The hook does so for the first choice, and the attempts again for a choice with other guardrails.

use std::sync::Arc;

use bytes::Bytes;
use gateway_content::body::Unchecked;
use gateway_content::checker::Direction;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::request::{OutputModality, RequestFacts};
use gateway_protocol::{ApiOperation, translation};
use http::HeaderMap;
use policy::BillingUnit;

use super::{Guardrails, format_of};
use crate::reply::error_reply::ErrorReply;

impl Guardrails {
    /// Returns the body as the destination may receive it. `facts` may be those of a masked version of
    /// the body, but `index` must be its own.
    pub(crate) async fn check_model_request(
        self: &Arc<Self>,
        headers: &HeaderMap,
        facts: &RequestFacts,
        body: Bytes,
        index: Option<&JsonIndex>,
    ) -> Result<Bytes, ErrorReply> {
        let endpoint = self.call.endpoint;
        if endpoint == ApiOperation::Realtime {
            self.allow(Direction::Request, Unchecked::Realtime)?;
            self.allow(Direction::Response, Unchecked::Realtime)?;
            return Ok(body);
        }
        // Refused before it is paid for.
        if facts.answer != OutputModality::Text
            || matches!(endpoint.unit(), BillingUnit::Image | BillingUnit::Character)
        {
            self.allow(Direction::Response, Unchecked::Media)?;
        }
        let mut inspection = self.inspect(Direction::Request, &format_of(headers)?);
        let body = match index {
            Some(index) => inspection.check_indexed(&body, index).await?,
            None => inspection.push(body, true).await?,
        };
        // Google's clients get thoughts restored, so masking returns these to what was signed.
        if !self.has_changed_reasoning() || endpoint == ApiOperation::GenerateContent {
            return Ok(body);
        }
        // The signature does not fit the masked text.
        Ok(translation::without_signed_reasoning(endpoint, &body).map_or(body, Bytes::from))
    }

    /// Starts the background checks of a request that has been admitted.
    pub(crate) fn observe_request(self: &Arc<Self>, headers: &HeaderMap, body: &[u8]) {
        if let Ok(format) = format_of(headers) {
            self.observe(Direction::Request, &format, body);
        }
    }
}
