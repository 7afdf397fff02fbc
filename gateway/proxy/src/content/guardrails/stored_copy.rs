//! Masks the copies of a request and its response for the content log and for traces.
//!
//! An exempt provider and a trusted tool get real values, and most guardrails check no responses. So what
//! has passed is not yet fit to be stored. The threads that store a copy also mask it.

use std::sync::Arc;

use bytes::Bytes;
use gateway_config::content::{Checker, Guardrail};
use gateway_config::file::GuardrailAction;
use gateway_config::live::LiveConfig;
use gateway_content::body::{Body, Format, TooLarge};
use gateway_content::checker::Direction;
use gateway_content::restore::Masker;
use gateway_telemetry::otlp::{Content, ContentMask};
use policy::VirtualKey;

use super::{Guardrails, placeholder_secret, resolve};

/// Around the arguments of a tool, so that each of their fields counts as data.
const ARGUMENTS: [&[u8]; 2] = [br#"{"arguments":"#, b"}"];

struct CopyMask {
    /// Built-in ones, each with whether it has yet to mask the request.
    guardrails: Vec<(Arc<Guardrail>, bool)>,
    secret: [u8; 32],
    is_tool_call: bool,
}

/// The request whose copy is kept.
pub(crate) struct Origin<'a> {
    pub(crate) live: &'a LiveConfig,
    pub(crate) key: &'a VirtualKey,
    /// All guardrails of the caller.
    pub(crate) names: &'a [Arc<str>],
    pub(crate) applied: Option<&'a Guardrails>,
    pub(crate) is_tool_call: bool,
}

impl Origin<'_> {
    /// Returns the content with what must still be masked. A service is not asked about copies, so this
    /// drops what it has not seen: a tool's result, or all of it.
    pub(crate) fn protect(&self, mut content: Content) -> Option<Content> {
        let mut guardrails = Vec::new();
        for guardrail in resolve(self.live, self.names).ok()? {
            let has_applied = self
                .applied
                .is_some_and(|it| it.has_always_applied(&guardrail));
            let checks = |direction| guardrail.check.contains(&direction);
            let lacks_request = !has_applied && checks(Direction::Request);
            match guardrail.checker {
                _ if guardrail.action != GuardrailAction::Mask => {}
                Checker::Builtin(_) => guardrails.push((guardrail, lacks_request)),
                Checker::External(_) if !has_applied => return None,
                Checker::External(_) if self.is_tool_call && !checks(Direction::Response) => {
                    content.response = Bytes::new();
                }
                Checker::External(_) => {}
            }
        }
        if !guardrails.is_empty() {
            content.mask = Some(Arc::new(CopyMask {
                guardrails,
                secret: placeholder_secret(self.live, self.key),
                is_tool_call: self.is_tool_call,
            }));
        }
        Some(content)
    }
}

impl ContentMask for CopyMask {
    fn apply(&self, content: &mut Content) {
        for (guardrail, lacks_request) in &self.guardrails {
            if self.mask(guardrail, *lacks_request, content).is_err() {
                (content.request, content.response) = Default::default();
                content.request_index = None;
            }
        }
    }
}

impl CopyMask {
    fn mask(
        &self,
        guardrail: &Guardrail,
        lacks_request: bool,
        content: &mut Content,
    ) -> Result<(), TooLarge> {
        let Checker::Builtin(detector) = &guardrail.checker else {
            return Ok(());
        };
        let [before, after] = if self.is_tool_call {
            ARGUMENTS
        } else {
            Default::default()
        };
        let mut bodies = vec![read(content.response.clone())?];
        if lacks_request {
            bodies.push(read([before, &content.request, after].concat().into())?);
        }
        Masker::mask_copies(&self.secret, detector, &mut bodies)?;
        content.response = bodies[0].release(true);
        if let Some(request) = bodies.get_mut(1).map(|body| body.release(true)) {
            content.request = request.slice(before.len()..request.len() - after.len());
            content.request_index = None;
        }
        Ok(())
    }
}

fn read(bytes: Bytes) -> Result<Body, TooLarge> {
    let start = bytes.trim_ascii_start();
    let has_events = ["data:", "event:", "id:", "retry:", ":"]
        .iter()
        .any(|field| start.starts_with(field.as_bytes()));
    let mut body = Body::new(Format::new(has_events));
    body.push(bytes, true)?;
    Ok(body)
}

/// Leaves out the secret.
impl std::fmt::Debug for CopyMask {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CopyMask").finish_non_exhaustive()
    }
}
