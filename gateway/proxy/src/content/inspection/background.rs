//! Runs the external guardrails that only log, apart from their request.
//!
//! Their verdict cannot affect the request, which therefore does not wait. An `Observation` copies a body
//! while it passes, after the other guardrails have masked it, and starts the checks when it is dropped.
//! A stream that breaks off is thus checked as far as it came.
//!
//! A slow service must not fill the node. The number of checks is bounded, and their bodies use only
//! a part of `server.max_held_bodies`. A check without room is counted as `dropped`.

use std::sync::Arc;

use bytes::Bytes;
use gateway_config::content::Guardrail;
use gateway_content::body::Format;
use gateway_content::checker::Direction;
use http::StatusCode;
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::Guardrails;
use super::stage::Stage;
use crate::state::context::RequestContext;
use crate::state::held_bytes::{self, HeldBytes};

const CHECKS_MAX: usize = 256;
/// Copies stay within this share of `server.max_held_bodies`, so that they cause no refusal.
const HELD_PERCENT: u64 = 50;

static CHECK_SLOTS: Semaphore = Semaphore::const_new(CHECKS_MAX);

/// The copy of one body or stream.
pub(crate) struct Observation {
    owner: Arc<Guardrails>,
    guardrails: Vec<Arc<Guardrail>>,
    direction: Direction,
    format: Format,
    /// `None` once there was no room.
    copy: Option<(Vec<u8>, HeldBytes)>,
}

impl Observation {
    /// Returns `None` if no guardrail needs a copy.
    fn begin(owner: &Arc<Guardrails>, direction: Direction, format: &Format) -> Option<Box<Self>> {
        let guardrails = owner.claim_background_checks(direction);
        (!guardrails.is_empty()).then(|| {
            Box::new(Self {
                owner: owner.clone(),
                guardrails,
                direction,
                format: format.clone(),
                copy: Some((Vec::new(), HeldBytes::new(&owner.call.services))),
            })
        })
    }

    /// The same for a successful response, which may be a stream of events.
    pub(crate) fn of_response(
        ctx: &RequestContext,
        status: StatusCode,
        has_events: bool,
    ) -> Option<Box<Self>> {
        let owner = ctx.guardrails.as_ref().filter(|_| status.is_success())?;
        let format = Format::new(has_events);
        Self::begin(owner, Direction::Response, &format)
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        let Some((copy, held)) = &mut self.copy else {
            return;
        };
        // Each check decodes the texts for itself.
        held.add(bytes.len() * self.guardrails.len());
        if held_bytes::is_within(&self.owner.call.services, HELD_PERCENT) {
            copy.extend_from_slice(bytes);
        } else {
            self.copy = None;
        }
    }

    /// Returns `None` if there is no room for the check.
    fn spawn_check(&self, guardrail: &Arc<Guardrail>, body: Bytes) -> Option<()> {
        let slot = CHECK_SLOTS.try_acquire().ok()?;
        let mut stage = Stage::new(
            self.owner.clone(),
            guardrail.clone(),
            self.direction,
            self.format.clone(),
        );
        Handle::try_current().ok()?.spawn(async move {
            // The request's own task goes first. The stage reports its outcome itself.
            tokio::task::yield_now().await;
            let _unchanged = stage.push(body, true).await;
            drop(slot);
        });
        Some(())
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let body = self.copy.take().map(|(copy, _)| Bytes::from(copy));
        if body.as_ref().is_some_and(Bytes::is_empty) {
            return;
        }
        for guardrail in &self.guardrails {
            if body
                .clone()
                .and_then(|body| self.spawn_check(guardrail, body))
                .is_none()
            {
                self.owner
                    .report(guardrail, self.direction, "dropped", None);
            }
        }
    }
}

impl Guardrails {
    /// Starts the background checks of a whole body.
    pub(crate) fn observe(self: &Arc<Self>, direction: Direction, format: &Format, body: &[u8]) {
        if let Some(mut observation) = Observation::begin(self, direction, format) {
            observation.push(body);
        }
    }

    /// The same for a message of MCP.
    pub(crate) fn observe_value(self: &Arc<Self>, direction: Direction, value: &impl Serialize) {
        if let Some(mut observation) = Observation::begin(self, direction, &Format::Document) {
            observation.push(&serde_json::to_vec(value).unwrap_or_default());
        }
    }
}
