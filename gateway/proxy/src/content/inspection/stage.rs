//! Applies one guardrail to one body or stream.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use gateway_config::content::{Checker, ExternalChecker, Guardrail};
use gateway_config::file::GuardrailAction;
use gateway_content::body::{Body, CleanHistory, Format, TooLarge, Unchecked};
use gateway_content::checker::Direction;
use gateway_content::restore::{Masker, ValueTable};
use gateway_protocol::json_index::JsonIndex;
use ring::hmac;

use super::Guardrails;
use super::external::{ExternalCheck, Intervention};
use super::service_call::CheckError;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::held_bytes::{self, HeldBytes};
use crate::state::offload::Offload;

static SCANNERS: Offload = Offload::new();

/// Larger inputs, in bytes, are scanned on another thread. A scan of this size takes about a millisecond.
const INLINE_MAX: usize = 256 * 1024;

/// The check of one body or stream by one guardrail. It reports its outcome when it is dropped.
#[derive(Debug)]
pub(super) struct Stage {
    owner: Arc<Guardrails>,
    guardrail: Arc<Guardrail>,
    direction: Direction,
    /// The content that is being checked; `None` after a check has failed.
    body: Option<Body>,
    /// Counts the bytes that `body` holds back against `server.max_held_bodies`.
    held: HeldBytes,
    /// The outcome label for metrics; `None` until the stage gets input.
    outcome: Option<&'static str>,
    found: BTreeSet<Arc<str>>,
}

impl Stage {
    pub(super) fn new(
        owner: Arc<Guardrails>,
        guardrail: Arc<Guardrail>,
        direction: Direction,
        format: Format,
    ) -> Self {
        let mut body = Body::new(format);
        if direction == Direction::Request && matches!(guardrail.checker, Checker::Builtin(_)) {
            body.skip_clean_messages(CleanHistory {
                messages: owner.call.services.clean_messages.clone(),
                guardrail: guardrail.version,
                client: owner.call.caller.key.hash.0,
                keeps_texts: guardrail.restore,
            });
        }
        Self {
            held: HeldBytes::new(&owner.call.services),
            owner,
            guardrail,
            direction,
            body: Some(body),
            outcome: None,
            found: BTreeSet::new(),
        }
    }

    pub(super) fn use_index(&mut self, index: &JsonIndex) {
        if let Some(body) = &mut self.body {
            body.use_index(index.clone());
        }
    }

    pub(super) async fn push(&mut self, bytes: Bytes, is_last: bool) -> Result<Bytes, ErrorReply> {
        self.outcome.get_or_insert("passed");
        let released = self.check(bytes.clone(), is_last).await;
        let only_logs = self.guardrail.action == GuardrailAction::Log;
        if let Err(reply) = &released {
            self.held.release();
            if !only_logs {
                self.owner.note_refusal(&self.guardrail, reply);
            }
            let is_block = reply.reason == ErrorReason::GuardrailBlocked && !only_logs;
            self.outcome = Some(if is_block { "blocked" } else { "failed" });
        }
        if only_logs { Ok(bytes) } else { released }
    }

    async fn check(&mut self, bytes: Bytes, is_last: bool) -> Result<Bytes, ErrorReply> {
        let mut body = self.body.take().ok_or_else(ErrorReply::internal)?;
        if !self.held.add(bytes.len()) {
            return Err(held_bytes::refusal());
        }
        let (guardrail, key) = (self.guardrail.clone(), self.owner.secret);
        let is_request = self.direction == Direction::Request;
        let has_placeholders = self.owner.restores();
        let is_large = bytes.len() > INLINE_MAX;
        let read = move || {
            body.push(bytes, is_last)?;
            let mut masker = guardrail.restore.then(|| Box::new(Masker::new(&key)));
            let mut irreversible = ValueTable::default();
            let found = scan(
                &guardrail,
                &mut body,
                &key,
                masker.as_deref_mut(),
                has_placeholders,
                &mut irreversible,
            );
            let blocks = guardrail.action == GuardrailAction::Block;
            let cause = blocks.then(|| body.describe_first_finding()).flatten();
            Ok::<_, TooLarge>((found, cause, masker, irreversible, body))
        };
        let read = if is_large {
            SCANNERS.run(read).await
        } else {
            read()
        };
        let (found, cause, masker, mut irreversible, mut body) =
            read.map_err(|error| self.refusal(&error.to_string()))?;
        body.unchecked
            .iter()
            .try_for_each(|kind| allow(&self.guardrail, *kind))?;
        if self.direction == Direction::Response && !body.unchecked.is_empty() {
            self.owner.note_unchecked();
        }
        if let Some(cause) = cause {
            self.found.extend(found.into_iter().map(|(kind, _)| kind));
            return Err(self.refusal(&cause));
        }
        for (kind, is_masked) in found {
            self.on_finding(kind, is_masked)?;
        }
        if let (Checker::External(checker), true) = (&self.guardrail.clone().checker, is_last) {
            Box::pin(self.check_with_service(checker, &mut body, &mut irreversible)).await?;
        }
        if is_request && masker.is_none() && irreversible.has_irreversible() {
            self.owner
                .keep_values(self.guardrail.clone(), irreversible)?;
        }
        // An external service changes nothing before the stream ends, so its changes are adopted only then.
        if let Some(masker) = masker
            && (is_last || matches!(self.guardrail.checker, Checker::Builtin(_)))
        {
            body = Box::pin(self.mask_reversibly(*masker, body, is_large)).await?;
        }
        if is_request && self.guardrail.action == GuardrailAction::Mask && body.unsign_repetitions()
        {
            self.owner.note_changed_reasoning();
            self.outcome = Some("masked");
        }
        let released = body.release(is_last);
        if !released.is_empty() {
            self.held.release();
        }
        self.body = Some(body);
        Ok(released)
    }

    /// Masks values for a guardrail with `restore`. A request's values are kept, to restore its response.
    async fn mask_reversibly(
        &self,
        mut masker: Masker,
        mut body: Body,
        is_large: bool,
    ) -> Result<Body, ErrorReply> {
        let direction = self.direction;
        let is_external = matches!(self.guardrail.checker, Checker::External(_));
        let mask = move || {
            if is_external {
                masker.adopt_changes(&mut body);
            }
            if direction == Direction::Response {
                masker.mask_response(&mut body);
                return Ok((None, body));
            }
            masker
                .mask_request(&mut body)
                .map(|table| (Some(table), body))
        };
        let masked = if is_large {
            SCANNERS.run(mask).await
        } else {
            mask()
        };
        let (table, body) = masked.map_err(|error| self.refusal(&error.to_string()))?;
        if let Some(table) = table {
            self.owner.keep_values(self.guardrail.clone(), table)?;
        }
        Ok(body)
    }

    async fn check_with_service(
        &mut self,
        checker: &ExternalChecker,
        body: &mut Body,
        irreversible: &mut ValueTable,
    ) -> Result<(), ErrorReply> {
        let check = ExternalCheck {
            owner: &self.owner,
            guardrail: &self.guardrail,
            checker,
            direction: self.direction,
        };
        let (name, action) = (&self.guardrail.name, self.guardrail.action);
        match check.run(body, irreversible).await {
            Ok(None) => Ok(()),
            // The reason may quote the text, so the client gets it only for its own request.
            Ok(Some(Intervention::Block(reason))) if action != GuardrailAction::Log => {
                self.found.insert("flagged content".into());
                Err(self.refusal(if self.direction == Direction::Request {
                    &reason
                } else {
                    "it contains: flagged content"
                }))
            }
            Ok(Some(_)) => {
                self.on_finding("flagged content".into(), action == GuardrailAction::Mask)
            }
            Err(error) => {
                tracing::warn!(request_id = %self.owner.call.origin.request_id, guardrail = %name, %error, "a guardrail is unavailable");
                self.outcome = Some("failed");
                if action != GuardrailAction::Log {
                    self.owner.note_unchecked();
                }
                match error {
                    _ if checker.fail_open => Ok(()),
                    CheckError::Forbidden(_) => Err(ErrorReply::new(
                        ErrorReason::Forbidden,
                        format!("guardrail '{name}' cannot check the request: {error}"),
                    )),
                    _ => Err(ErrorReply::new(
                        ErrorReason::GuardrailUnavailable,
                        format!("guardrail '{name}' is unavailable; retry later"),
                    )),
                }
            }
        }
    }

    fn on_finding(&mut self, kind: Arc<str>, is_masked: bool) -> Result<(), ErrorReply> {
        self.found.insert(kind.clone());
        if self.guardrail.action == GuardrailAction::Block {
            return Err(self.refusal(&format!("it contains: {kind}")));
        }
        if self.outcome != Some("masked") {
            self.outcome = Some(if is_masked { "masked" } else { "logged" });
        }
        Ok(())
    }

    fn refusal(&self, why: &str) -> ErrorReply {
        let why = &why[..why.floor_char_boundary(500)];
        let message = format!(
            "guardrail '{}' has blocked the {}: {why}",
            self.guardrail.name,
            self.direction.as_str()
        );
        ErrorReply::new(ErrorReason::GuardrailBlocked, message)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let Some(outcome) = self.outcome else { return };
        let found = if self.found.is_empty() {
            (outcome != "passed").then(|| "unchecked content".to_owned())
        } else {
            Some(Vec::from_iter(self.found.iter().map(|it| &**it)).join(", "))
        };
        self.owner
            .report(&self.guardrail, self.direction, outcome, found.as_deref());
    }
}

/// Scans a body with a built-in guardrail. Returns each kind of finding, and whether it was masked.
fn scan(
    guardrail: &Guardrail,
    body: &mut Body,
    secret: &[u8],
    mut masker: Option<&mut Masker>,
    has_placeholders: bool,
    irreversible: &mut ValueTable,
) -> BTreeSet<(Arc<str>, bool)> {
    let mut found = BTreeSet::new();
    let Checker::Builtin(detector) = &guardrail.checker else {
        return found;
    };
    let key = std::cell::LazyCell::new(|| hmac::Key::new(hmac::HMAC_SHA256, secret));
    for text in body.texts() {
        let masks = guardrail.action == GuardrailAction::Mask;
        text.has_placeholders = has_placeholders;
        for finding in text.scan(detector) {
            if let Some(masker) = &mut masker {
                masker.add_finding(text, finding.range, &finding.kind);
            } else if masks {
                let placeholder = finding.placeholder(&key);
                irreversible.note_irreversible("", &placeholder);
                text.mask_range(finding.range, &placeholder);
            }
            found.insert((finding.kind, masks && !text.is_signed));
        }
    }
    found
}

pub(super) fn allow(guardrail: &Guardrail, kind: Unchecked) -> Result<(), ErrorReply> {
    if guardrail.action == GuardrailAction::Log || guardrail.allow_unchecked.contains(&kind) {
        return Ok(());
    }
    let (what, word) = match kind {
        Unchecked::Media => ("images, audio or binary files", "media"),
        Unchecked::Tokens => ("token ids or log probabilities", "tokens"),
        Unchecked::Realtime => ("realtime sessions", "realtime"),
    };
    let message = format!(
        "guardrail '{}' cannot check {what}; an operator can add `{word}` to its `allow_unchecked`",
        guardrail.name
    );
    Err(ErrorReply::new(ErrorReason::GuardrailBlocked, message))
}
