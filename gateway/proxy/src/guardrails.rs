//! The guardrails of a request, and their findings. `inspection` runs them.

use std::sync::{Arc, Mutex, PoisonError};

use gateway_config::content::{Checker, Guardrail};
use gateway_config::live::LiveConfig;
use gateway_content::checker::Direction;

use crate::context::CallContext;
use crate::error_reply::{ErrorReason, ErrorReply};

/// The most findings in a usage record.
const FINDINGS_MAX: usize = 16;

/// The guardrails of one call, after sampling.
#[derive(Debug)]
pub(crate) struct Guardrails {
    pub(crate) call: CallContext,
    /// The requested model or tool.
    pub(crate) model: String,
    chosen: Vec<Arc<Guardrail>>,
    findings: Mutex<Vec<String>>,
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

impl Guardrails {
    pub(crate) fn choose(call: &CallContext, model: &str) -> Result<Option<Arc<Self>>, ErrorReply> {
        let Some(settings) = &call.caller.content else {
            return Ok(None);
        };
        let mut chosen = resolve(&call.live, &settings.guardrails)?;
        chosen.retain(|it| rand::random::<f64>() < it.sample);
        Ok((!chosen.is_empty()).then(|| {
            Arc::new(Self {
                call: call.clone(),
                model: model.to_owned(),
                chosen,
                findings: Mutex::default(),
            })
        }))
    }

    pub(crate) fn of(&self, direction: Direction) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.chosen
            .iter()
            .filter(move |it| it.check.contains(&direction))
    }

    pub(crate) fn checks(&self, direction: Direction) -> bool {
        self.of(direction).next().is_some()
    }

    pub(crate) fn calls_a_service(&self, direction: Direction) -> bool {
        self.of(direction)
            .any(|it| matches!(it.checker, Checker::External(_)))
    }

    /// What the finished checks have found, for the usage record.
    pub(crate) fn findings(&self) -> Vec<String> {
        self.findings
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// `found` has kinds of values, and never the values.
    pub(crate) fn report(
        &self,
        guardrail: &Guardrail,
        direction: Direction,
        outcome: &'static str,
        found: Option<&str>,
    ) {
        let (name, check) = (&*guardrail.name, direction.as_str());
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
        let mut findings = self.findings.lock().unwrap_or_else(PoisonError::into_inner);
        findings.push(format!("{name}: {check} {outcome} ({found})"));
        findings.truncate(FINDINGS_MAX);
    }
}
