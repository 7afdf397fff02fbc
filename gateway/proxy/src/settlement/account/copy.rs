//! Keeps a request and what its client receives, for the trace, the content log and the cache.

use bytes::Bytes;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::meter::{Ending, Meter};
use gateway_protocol::vendor::FinishClass;

use super::RequestAccount;
use crate::content::cache::CacheFill;
use crate::state::held_bytes::{self, HeldBytes};

/// The maximum number of response bytes that are copied. The rest is left out.
const RESPONSE_MAX: usize = 16 * 1024 * 1024;
/// Copies are made only within this share of `server.max_held_bodies`, so that they never cause a refusal.
const HELD_PERCENT: u64 = 50;

#[derive(Debug)]
pub(super) struct BodyCopy {
    request: Bytes,
    request_index: Option<JsonIndex>,
    response: Vec<u8>,
    held: HeldBytes,
    is_cut: bool,
    is_complete: bool,
    fill: Option<Box<CacheFill>>,
}

impl RequestAccount {
    /// Starts copying the request and its response, if the trace, the content log or the cache needs them.
    pub(crate) fn begin_copy(
        &mut self,
        request: &Bytes,
        index: &JsonIndex,
        fill: Option<Box<CacheFill>>,
    ) {
        let guard = &self.guard;
        let keeps_request = guard.exports_content() || guard.logs_content();
        if !keeps_request && fill.is_none() {
            return;
        }
        let request = if keeps_request {
            request.clone()
        } else {
            Bytes::new()
        };
        let held = HeldBytes::acquire(&guard.services, request.len())
            .filter(|_| held_bytes::is_within(&guard.services, HELD_PERCENT));
        self.copy = held.map(|held| {
            Box::new(BodyCopy {
                request,
                request_index: keeps_request.then(|| index.clone()),
                response: Vec::new(),
                held,
                is_cut: false,
                is_complete: false,
                fill,
            })
        });
        if self.copy.is_none() && guard.logs_content() {
            guard.services.metrics.content().content_logged(false, 1);
        }
    }

    /// Replaces the copied request with the body that the guardrails for the current provider have produced.
    pub(crate) fn replace_copied_request(&mut self, request: &Bytes, index: &JsonIndex) {
        if let Some(copy) = self.copy.as_mut().filter(|copy| !copy.request.is_empty()) {
            copy.request = request.clone();
            copy.request_index = Some(index.clone());
        }
    }

    /// Adds decoded bytes of a successful response.
    pub(crate) fn copy_response(&mut self, bytes: &[u8]) {
        if let Some(copy) = &mut self.copy {
            copy.is_cut |= self.meter.is_none()
                || copy.response.len() + bytes.len() > RESPONSE_MAX
                || !held_bytes::is_within(&self.guard.services, HELD_PERCENT);
            if !copy.is_cut {
                copy.held.add(bytes.len());
                copy.response.extend_from_slice(bytes);
            }
        }
    }

    /// Marks the copy as possibly incomplete, so that it is not cached.
    pub(crate) fn cut_copy(&mut self) {
        self.copy.iter_mut().for_each(|copy| copy.is_cut = true);
    }

    /// Marks the copy as complete, unless it was truncated or the status is not 200.
    pub(crate) fn complete_copy(&mut self) {
        if let Some(copy) = &mut self.copy {
            copy.is_complete = !copy.is_cut && self.guard.status == 200;
        }
    }

    /// Returns true if identical requests wait for this response.
    pub(super) fn is_awaited(&self) -> bool {
        self.copy
            .as_ref()
            .and_then(|it| it.fill.as_ref())
            .is_some_and(|it| it.has_waiters())
    }

    /// Returns true if the response may be cached. It may not if a limit has shortened it, it ended
    /// abnormally, a guardrail could not check it, or a fallback with other guardrails served it. An
    /// estimated token count is not cached either, because a hit would lack `x-tyr-estimated`.
    fn is_reusable(&self) -> bool {
        let guardrails = self.guard.outcome.guardrails.as_ref();
        let is_whole = |meter: &Meter| {
            let class = meter.finish_class();
            meter.ending() == Ending::Complete
                && matches!(
                    class,
                    None | Some(FinishClass::Complete | FinishClass::Length)
                )
        };
        !self.is_cut()
            && !self.is_count_estimated
            && self.meter.as_ref().is_some_and(is_whole)
            && !guardrails.is_some_and(|guardrails| {
                guardrails.has_passed_unchecked() || guardrails.differ_from_admission()
            })
    }

    /// Passes the copy to the cache, the trace and the content log. Call it once the cost is known.
    pub(super) fn hand_over_copy(&mut self) {
        let Some(copy) = self.copy.take() else { return };
        if let Some(fill) = copy.fill.filter(|_| copy.is_complete && self.is_reusable()) {
            fill.store(
                &copy.response,
                self.guard.outcome.served_model.clone(),
                self.guard.outcome.cost,
            );
        }
        self.guard.keep_content(
            copy.request,
            copy.request_index,
            copy.response.into_boxed_slice().into(),
        );
    }
}
