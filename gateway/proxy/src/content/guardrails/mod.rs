//! The guardrails of a request, and their findings. `inspection` runs them.

mod destination;
mod masked_values;
pub(crate) mod stored_copy;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use gateway_config::content::{Checker, Guardrail};
use gateway_config::file::GuardrailAction;
use gateway_config::live::LiveConfig;
use gateway_content::checker::Direction;
use gateway_mcp::names;
use parking_lot::Mutex;
use policy::{KeyHash, VirtualKey};

use self::destination::DestinationState;
pub(crate) use self::masked_values::{MaskedValues, refuse_placeholders};
use crate::content::cache::digest;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::context::{CallContext, RequestContext};
use crate::state::held_bytes::HeldBytes;

/// The most findings in a usage record.
const FINDINGS_MAX: usize = 16;

/// The guardrails of one call, after sampling.
#[derive(Debug)]
pub(crate) struct Guardrails {
    pub(crate) call: CallContext,
    /// The requested model or tool.
    pub(crate) model: String,
    /// See [`placeholder_secret`].
    pub(crate) secret: [u8; 32],
    chosen: Vec<Arc<Guardrail>>,
    destination: Mutex<DestinationState>,
    masked_values: Mutex<Vec<(MaskedValues, HeldBytes)>>,
    findings: Mutex<Vec<String>>,
    has_passed_unchecked: AtomicBool,
}

/// Returns the guardrails with these names in the order in which they run. Fails if this node lacks one.
pub(crate) fn resolve(
    live: &LiveConfig,
    names: &[Arc<str>],
) -> Result<Vec<Arc<Guardrail>>, ErrorReply> {
    let find = |name: &Arc<str>| {
        let missing = || {
            ErrorReply::new(
                ErrorReason::UnresolvedReference,
                format!("this node does not have the guardrail '{name}'"),
            )
        };
        live.content.guardrail(name).cloned().ok_or_else(missing)
    };
    let mut all = names.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    all.sort_by_key(|it| matches!(it.checker, Checker::External(_)));
    Ok(all)
}

/// Returns what keeps a provider from confirming a guess at a masked value. All nodes have the hash of a
/// key, and no provider does. But anyone can compute that of a key without a value.
fn placeholder_secret(live: &LiveConfig, key: &VirtualKey) -> [u8; 32] {
    static OF_PROCESS: LazyLock<[u8; 32]> = LazyLock::new(rand::random);
    if key.hash != KeyHash::without_value(&key.name) {
        return key.hash.0;
    }
    let derived = live.content.ring.content_id_key();
    let secret = derived.as_ref().map_or(&*OF_PROCESS, |key| key.expose());
    digest([&b"placeholders"[..], secret, &key.hash.0])
}

/// Returns true if sampling has left out a guardrail that may block or mask the response.
pub(crate) fn skips_response_check(ctx: &RequestContext) -> bool {
    let chosen = ctx
        .guardrails
        .as_ref()
        .map_or(&[][..], |guardrails| &guardrails.chosen);
    let settings = ctx.caller.iter().flat_map(|caller| &caller.content);
    settings
        .flat_map(|settings| &settings.guardrails)
        .filter_map(|name| ctx.live.content.guardrail(name))
        .filter(|guardrail| guardrail.action != GuardrailAction::Log)
        .filter(|guardrail| guardrail.check.contains(&Direction::Response))
        .any(|guardrail| chosen.iter().all(|other| other.name != guardrail.name))
}

impl Guardrails {
    pub(crate) fn choose(call: &CallContext, model: &str) -> Result<Option<Arc<Self>>, ErrorReply> {
        Self::choose_except(call, model, |_| false)
    }

    /// The same for a tool of an MCP server.
    pub(crate) fn choose_for_tool(
        call: &CallContext,
        server: &str,
        tool: &str,
    ) -> Result<Option<Arc<Self>>, ErrorReply> {
        Self::choose_except(call, &format!("{server}/{tool}"), |guardrail| {
            guardrail.restore && masked_values::trusts(guardrail, &names::exposed(server, tool))
        })
    }

    fn choose_except(
        call: &CallContext,
        model: &str,
        is_exempt: impl Fn(&Guardrail) -> bool,
    ) -> Result<Option<Arc<Self>>, ErrorReply> {
        let Some(settings) = &call.caller.content else {
            return Ok(None);
        };
        let mut chosen = resolve(&call.live, &settings.guardrails)?;
        chosen
            .retain(|guardrail| !is_exempt(guardrail) && rand::random::<f64>() < guardrail.sample);
        Ok((!chosen.is_empty()).then(|| {
            Arc::new(Self {
                call: call.clone(),
                model: model.to_owned(),
                secret: placeholder_secret(&call.live, &call.caller.key),
                chosen,
                destination: Mutex::default(),
                masked_values: Mutex::default(),
                findings: Mutex::default(),
                has_passed_unchecked: AtomicBool::new(false),
            })
        }))
    }

    /// The guardrails that content must pass on its way to or from the current destination.
    pub(crate) fn of(&self, direction: Direction) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.applicable(direction)
            .filter(|guardrail| !guardrail.runs_in_background())
    }

    fn in_background(&self, direction: Direction) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.applicable(direction)
            .filter(|guardrail| guardrail.runs_in_background())
    }

    fn applicable(&self, direction: Direction) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.chosen.iter().filter(move |guardrail| {
            guardrail.check.contains(&direction) && self.applies(guardrail)
        })
    }

    pub(crate) fn checks(&self, direction: Direction) -> bool {
        self.of(direction).next().is_some()
    }

    pub(crate) fn calls_a_service(&self, direction: Direction) -> bool {
        self.of(direction)
            .any(|it| matches!(it.checker, Checker::External(_)))
    }

    /// Records that content has passed a guardrail that could not check it.
    pub(crate) fn note_unchecked(&self) {
        self.has_passed_unchecked.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_passed_unchecked(&self) -> bool {
        self.has_passed_unchecked.load(Ordering::Relaxed)
    }

    /// What the finished checks have found, for the usage record.
    pub(crate) fn findings(&self) -> Vec<String> {
        self.findings.lock().clone()
    }

    /// `found` has kinds of values, and never the values.
    pub(crate) fn report(
        &self,
        guardrail: &Guardrail,
        direction: Direction,
        outcome: &'static str,
        found: Option<&str>,
    ) {
        self.report_check(&guardrail.name, direction.as_str(), outcome, found);
    }

    pub(crate) fn report_check(
        &self,
        name: &str,
        check: &'static str,
        outcome: &'static str,
        found: Option<&str>,
    ) {
        self.call
            .services
            .metrics
            .content()
            .guardrail_checked(name, check, outcome);
        let Some(found) = found else { return };
        tracing::info!(
            request_id = &*self.call.origin.request_id,
            key = &*self.call.caller.key.name,
            guardrail = name,
            check,
            outcome,
            found,
            "guardrail"
        );
        let mut findings = self.findings.lock();
        let finding = format!("{name}: {check} {outcome} ({found})");
        if !findings.contains(&finding) {
            findings.push(finding);
        }
        findings.truncate(FINDINGS_MAX);
    }
}
