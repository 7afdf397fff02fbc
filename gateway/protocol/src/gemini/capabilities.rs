//! What a model accepts. Google's models differ, and refuse fields that others need.

use serde::Serialize;

use crate::conversation::{Effort, Reasoning};

/// The parameters that a Google model accepts, derived from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capabilities<'a> {
    name: &'a str,
    /// Major and minor version. `None`: not a Gemini model, such as Gemma.
    version: Option<(u32, u32)>,
}

/// The JSON of `generationConfig.thinkingConfig` in a Gemini request.
#[serde_with::skip_serializing_none]
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Thinking {
    thinking_level: Option<&'static str>,
    thinking_budget: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    include_thoughts: bool,
}

impl<'a> Capabilities<'a> {
    /// Derives the capabilities from the provider's name of a model, such as `gemini-3.8-flash`.
    pub(crate) fn of(model: &'a str) -> Self {
        let name = model.rsplit('/').next().unwrap_or(model);
        let version = name.strip_prefix("gemini-").map(|rest| {
            let mut numbers = rest.split('-').next().unwrap_or_default().splitn(2, '.');
            let mut number = || numbers.next()?.parse().ok();
            // A name without a version is an alias of the newest model.
            number().map_or((u32::MAX, 0), |major| (major, number().unwrap_or(0)))
        });
        Capabilities { name, version }
    }

    /// Returns true if the model's name begins with `gemini-` and a version.
    pub(crate) fn is_known(self) -> bool {
        self.version.is_some_and(|(major, _)| major != u32::MAX)
    }

    pub(crate) fn thinks(self) -> bool {
        self.is_since(2, 5)
    }

    fn is_since(self, major: u32, minor: u32) -> bool {
        self.version
            .is_some_and(|version| version >= (major, minor))
    }

    fn is(self, word: &str) -> bool {
        self.name.contains(word)
    }

    /// Returns true for Gemini 3 and later. Their function calls need a signature, their function responses
    /// may contain media, and they accept functions together with JSON output.
    pub(super) fn is_third_generation(self) -> bool {
        self.is_since(3, 0)
    }

    /// Returns true if the model ignores sampling parameters, which Google will later refuse.
    pub(super) fn has_fixed_sampling(self) -> bool {
        self.is_since(3, 6) || self.is_since(3, 5) && self.is("flash-lite")
    }

    /// Returns true if the model can continue a conversation that ends with its own message.
    pub(super) fn can_continue(self) -> bool {
        !self.has_fixed_sampling()
    }

    /// Returns the `thinkingConfig` for the requested reasoning, or `None` to use the model's default.
    pub(super) fn thinking(self, reasoning: Reasoning) -> Option<Thinking> {
        let is_default = reasoning == Reasoning::default();
        if is_default || !self.thinks() {
            return None;
        }
        let mut thinking = Thinking::default();
        if self.is_third_generation() {
            let effort = reasoning.budget_tokens.map(Effort::from_budget);
            let effort = effort.or(reasoning.effort);
            thinking.thinking_level = effort.map(|effort| self.level(effort));
        } else {
            let budget = reasoning.effort.map(Effort::budget_tokens);
            let budget = reasoning.budget_tokens.or(budget);
            thinking.thinking_budget = budget.map(|budget| self.budget(budget));
        }
        thinking.include_thoughts = reasoning.is_shown && thinking.thinking_budget != Some(0);
        Some(thinking)
    }

    /// If the model refuses a client's thinking level or budget, returns the field and the JSON to send instead.
    pub(crate) fn replacement(
        self,
        level: Option<&str>,
        budget: Option<u64>,
    ) -> Option<(&'static str, String)> {
        let effort = level.and_then(Effort::parse);
        if !self.is_third_generation() {
            let sent = self.budget(budget.or(effort.map(Effort::budget_tokens))?);
            return (effort.is_some() || Some(sent) != budget)
                .then(|| ("thinkingBudget", sent.to_string()));
        }
        // Gemini 3 still accepts budgets, but a budget of 0 only if the model has the level `MINIMAL`.
        let off = (budget == Some(0) && !self.has_minimal()).then_some(Effort::None);
        let sent = self.level(effort.or(off)?);
        (!level.is_some_and(|it| it.eq_ignore_ascii_case(sent)))
            .then(|| ("thinkingLevel", format!("\"{sent}\"")))
    }

    /// Returns true if the model supports the thinking level `MINIMAL`.
    pub(super) fn has_minimal(self) -> bool {
        self.is("flash") && !self.is_since(3, 7)
    }

    /// Returns the model's thinking level nearest to `effort`. No level turns reasoning off.
    fn level(self, effort: Effort) -> &'static str {
        match effort {
            Effort::None | Effort::Minimal if self.has_minimal() => "MINIMAL",
            Effort::None | Effort::Minimal | Effort::Low => "LOW",
            // `gemini-3-pro` has only the levels `LOW` and `HIGH`.
            Effort::Medium if self.is("gemini-3-pro") => "HIGH",
            Effort::Medium => "MEDIUM",
            Effort::XHigh | Effort::Max if self.is("neon") || self.is("hydrogen") => "XHIGH",
            Effort::High | Effort::XHigh | Effort::Max => "HIGH",
        }
    }

    /// Clamps a thinking budget to the range that this Gemini 2.5 model accepts.
    fn budget(self, tokens: u64) -> u64 {
        match tokens {
            _ if self.is("pro") => tokens.clamp(128, 32_768),
            0 => 0,
            _ if self.is("lite") => tokens.clamp(512, 24_576),
            _ => tokens.min(24_576),
        }
    }
}
