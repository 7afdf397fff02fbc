//! What the guardrails have masked in a request: with `restore` the values, and otherwise only their
//! placeholders, which no tool may get. Both end with the request.

use std::sync::Arc;

use gateway_config::content::Guardrail;
use gateway_config::live::LiveConfig;
use gateway_content::restore::{ValueSource, ValueTable, has_placeholder};
use serde::Serialize;

use super::Guardrails;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::held_bytes::{self, HeldBytes};

/// The values that one guardrail has masked in a request.
#[derive(Clone, Debug)]
pub(crate) struct MaskedValues {
    pub(crate) guardrail: Arc<Guardrail>,
    table: Arc<ValueTable>,
}

impl ValueSource for MaskedValues {
    fn table(&self) -> &ValueTable {
        &self.table
    }

    fn trusts(&self, tool: &str) -> bool {
        trusts(&self.guardrail, tool)
    }
}

pub(super) fn trusts(guardrail: &Guardrail, tool: &str) -> bool {
    guardrail
        .trusted_tools
        .iter()
        .any(|pattern| gateway_mcp::names::covers(pattern, tool))
}

/// Fails if a guardrail of the caller restores values, and the checked call of an MCP tool has a
/// placeholder. The tool would take it for the value, and the client could not notice.
pub(crate) fn refuse_placeholders(
    live: &LiveConfig,
    names: &[Arc<str>],
    tool: &str,
    params: &impl Serialize,
) -> Result<(), ErrorReply> {
    let mut restoring = super::resolve(live, names)?;
    restoring.retain(|guardrail| guardrail.restore);
    let has_any = || serde_json::to_string(params).map_or(true, |json| has_placeholder(&json));
    let Some(first) = restoring.first().filter(|_| has_any()) else {
        return Ok(());
    };
    let (guardrail, remedy) = match restoring.iter().find(|it| !trusts(it, tool)) {
        Some(wary) => (wary, "an operator can add the tool to `trusted_tools`"),
        None => (
            first,
            "it cannot be restored, so have the agent read the value again",
        ),
    };
    Err(placeholder_refusal(guardrail, tool, remedy))
}

fn placeholder_refusal(guardrail: &Guardrail, tool: &str, remedy: &str) -> ErrorReply {
    let message = format!(
        "guardrail '{}' has blocked the request: the tool '{tool}' would get a placeholder in place of a value; {remedy}",
        guardrail.name
    );
    ErrorReply::new(ErrorReason::GuardrailBlocked, message)
}

impl Guardrails {
    /// Returns true if a guardrail with `restore` applies to the request's current destination.
    pub(crate) fn restores(&self) -> bool {
        self.restoring().next().is_some()
    }

    /// Returns true if responses must be searched for placeholders.
    pub(crate) fn has_placeholders(&self) -> bool {
        self.restores() || !self.irreversible().is_empty()
    }

    /// Returns the values masked by guardrails without `restore`, whose placeholders are never replaced.
    fn irreversible(&self) -> Vec<MaskedValues> {
        let mut kept = Vec::from_iter(self.masked_values.lock().iter().map(|(it, _)| it.clone()));
        kept.retain(|values| !values.guardrail.restore && self.applies(&values.guardrail));
        kept
    }

    /// Fails if a guardrail without `restore` has masked an argument of an MCP tool.
    pub(crate) fn refuse_masked_arguments(&self, tool: &str) -> Result<(), ErrorReply> {
        let Some(values) = self.irreversible().pop() else {
            return Ok(());
        };
        let remedy = "an operator can set `restore: true` and add the tool to `trusted_tools`";
        Err(placeholder_refusal(&values.guardrail, tool, remedy))
    }

    fn restoring(&self) -> impl Iterator<Item = &Arc<Guardrail>> {
        self.chosen
            .iter()
            .filter(|guardrail| guardrail.restore && self.applies(guardrail))
    }

    pub(crate) fn keep_values(
        &self,
        guardrail: Arc<Guardrail>,
        table: ValueTable,
    ) -> Result<(), ErrorReply> {
        let held = HeldBytes::acquire(&self.call.services, table.bytes())
            .ok_or_else(held_bytes::refusal)?;
        let values = MaskedValues {
            guardrail,
            table: table.into(),
        };
        self.masked_values.lock().push((values, held));
        Ok(())
    }

    /// Returns the masked values that apply to a response from the current destination. A guardrail has
    /// several sets of values after a failover, and an empty set if the request has no body.
    pub(crate) fn masked_values(&self) -> Vec<MaskedValues> {
        let mut all = self.irreversible();
        for guardrail in self.restoring() {
            let before = all.len();
            let kept = self.masked_values.lock();
            let kept = kept.iter().map(|(values, _)| values);
            all.extend(
                kept.filter(|values| values.guardrail.name == guardrail.name)
                    .cloned(),
            );
            if all.len() == before {
                all.push(MaskedValues {
                    guardrail: guardrail.clone(),
                    table: Arc::default(),
                });
            }
        }
        all
    }
}
