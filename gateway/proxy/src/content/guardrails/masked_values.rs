//! The values that the guardrails with `restore` have masked in a request. They end with the request.

use std::sync::Arc;

use gateway_config::content::Guardrail;
use gateway_config::live::LiveConfig;
use gateway_content::restore::{ValueSource, ValueTable, has_placeholder};
use serde::Serialize;

use super::Guardrails;
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::held_bytes::{self, HeldBytes};

/// The values of one guardrail.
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
    let message = format!(
        "guardrail '{}' has blocked the request: the tool '{tool}' would get a placeholder in place of a value; {remedy}",
        guardrail.name
    );
    Err(ErrorReply::new(ErrorReason::GuardrailBlocked, message))
}

impl Guardrails {
    /// Returns true if the current destination gets placeholders that can be restored.
    pub(crate) fn restores(&self) -> bool {
        self.restoring().next().is_some()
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

    /// Returns the values for a response of the current destination. A guardrail has several tables
    /// after a failover, and an empty one if the request has no body.
    pub(crate) fn masked_values(&self) -> Vec<MaskedValues> {
        let mut all = Vec::new();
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
