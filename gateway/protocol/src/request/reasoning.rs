//! Reads what a request says about the model's reasoning, in any protocol.

use crate::conversation::Effort;
use crate::json_index::RawJson;
use crate::json_view;

/// The reasoning that a request asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedReasoning {
    /// True if the request turns reasoning off.
    pub is_off: bool,
    /// The tokens that the model may spend on reasoning, or 0 if the request states no such budget.
    pub budget: u64,
    /// The budget that the requested effort stands for at a model that takes only a number, or 0.
    pub budget_of_effort: u64,
}

impl RequestedReasoning {
    /// Returns true if the request asks the model to reason.
    pub fn is_on(self) -> bool {
        !self.is_off && self.budget.max(self.budget_of_effort) > 0
    }

    /// Reads one top-level field of the body. The provider judges values of the wrong type.
    pub(super) fn read(&mut self, name: &str, value: RawJson<'_>) {
        let is = |value: Option<RawJson<'_>>, json| value.is_some_and(|value| value.get() == json);
        match name {
            "reasoning_effort" => self.add_effort(Some(value)),
            "reasoning" => {
                self.add_effort(value.field("effort"));
                // OpenRouter's form.
                self.add_budget(value.field("max_tokens"));
            }
            "thinking" => {
                self.is_off |= is(value.field("type"), "\"disabled\"");
                self.add_budget(value.field("budget_tokens"));
            }
            // The form of Alibaba and others.
            "thinking_budget" => self.add_budget(Some(value)),
            "generationConfig" | "generation_config" => {
                let config = value.field("thinkingConfig");
                let config = config.or_else(|| value.field("thinking_config"));
                let budget = config.and_then(|config| {
                    let budget = config.field("thinkingBudget");
                    budget.or_else(|| config.field("thinking_budget"))
                });
                self.is_off |= is(budget, "0");
                self.add_budget(budget);
            }
            _ => {}
        }
    }

    fn add_effort(&mut self, value: Option<RawJson<'_>>) {
        let effort = value.and_then(|value| Effort::parse(value.get().trim_matches('"')));
        if let Some(budget) = effort.map(Effort::budget_tokens) {
            self.is_off |= budget == 0;
            self.budget_of_effort = budget;
        }
    }

    fn add_budget(&mut self, value: Option<RawJson<'_>>) {
        let budget = value.and_then(|value| json_view::count(value.get().as_bytes()));
        self.budget = self.budget.max(budget.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_index::unindexed;

    #[test]
    fn each_protocol_turns_reasoning_off_or_bounds_it() {
        for (name, value, is_off, budget) in [
            ("reasoning_effort", r#""none""#, true, 0),
            ("reasoning_effort", r#""high""#, false, 0),
            ("reasoning", r#"{"effort":"none"}"#, true, 0),
            ("reasoning", r#"{"max_tokens":9}"#, false, 9),
            ("thinking", r#"{"type":"disabled"}"#, true, 0),
            ("thinking", r#"{"type":"adaptive"}"#, false, 0),
            ("thinking", r#"{"budget_tokens":31999}"#, false, 31_999),
            ("thinking", "7", false, 0),
            ("thinking_budget", "7", false, 7),
            (
                "generationConfig",
                r#"{"thinkingConfig":{"thinkingBudget":0}}"#,
                true,
                0,
            ),
            (
                "generation_config",
                r#"{"thinking_config":{"thinking_budget":8}}"#,
                false,
                8,
            ),
            (
                "generationConfig",
                r#"{"thinkingConfig":{"thinkingBudget":-1}}"#,
                false,
                0,
            ),
        ] {
            let mut reasoning = RequestedReasoning::default();
            reasoning.read(name, unindexed(value.as_bytes()));
            assert_eq!(
                (reasoning.is_off, reasoning.budget),
                (is_off, budget),
                "{value}"
            );
            assert_eq!(
                reasoning.is_on(),
                budget > 0 || value.contains("high"),
                "{value}"
            );
        }
    }
}
