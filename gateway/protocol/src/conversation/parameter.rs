//! Parameters that only tune a response, so that a request can do without them.
//!
//! Which of them a model accepts changes with each release of a provider. Bounds, tools, formats and
//! service tiers are not among them: clients and budgets rely on those.

use super::{Reasoning, Request};

/// A parameter that is left out if a provider refuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parameter {
    TopK,
    TopP,
    PresencePenalty,
    FrequencyPenalty,
    Seed,
    ParallelToolCalls,
    Temperature,
    ReasoningSummary,
    Reasoning,
}

impl Parameter {
    /// The least important come first, because an error may name two that exclude each other.
    pub const ALL: [Parameter; 9] = [
        Parameter::TopK,
        Parameter::TopP,
        Parameter::PresencePenalty,
        Parameter::FrequencyPenalty,
        Parameter::Seed,
        Parameter::ParallelToolCalls,
        Parameter::Temperature,
        Parameter::ReasoningSummary,
        Parameter::Reasoning,
    ];

    /// Its name in `x-tyr-ignored`.
    pub fn name(self) -> &'static str {
        self.spellings()[0]
    }

    /// What the errors of providers call it, in lower case.
    pub fn spellings(self) -> &'static [&'static str] {
        match self {
            Parameter::TopK => &["top_k", "topk"],
            Parameter::TopP => &["top_p", "topp"],
            Parameter::PresencePenalty => &["presence_penalty", "presencepenalty", "penalty is"],
            Parameter::FrequencyPenalty => &["frequency_penalty", "frequencypenalty", "penalty is"],
            Parameter::Seed => &["seed", "random_seed"],
            Parameter::ParallelToolCalls => &["parallel_tool_calls"],
            Parameter::Temperature => &["temperature"],
            Parameter::ReasoningSummary => &["reasoning.summary", "reasoning summaries"],
            Parameter::Reasoning => &[
                "reasoning",
                "reasoning_effort",
                "reasoningeffort",
                "reasoning_config",
                "reasoningconfig",
                "effort",
                "thinking",
                "thinking_budget",
                "thinking_config",
                "thinking_level",
            ],
        }
    }

    /// Leaves its value to the provider.
    pub fn remove_from(self, request: &mut Request) {
        match self {
            Parameter::TopK => request.top_k = None,
            Parameter::TopP => request.top_p = None,
            Parameter::PresencePenalty => request.presence_penalty = None,
            Parameter::FrequencyPenalty => request.frequency_penalty = None,
            Parameter::Seed => request.seed = None,
            Parameter::ParallelToolCalls => request.parallel_tool_calls = None,
            Parameter::Temperature => request.temperature = None,
            Parameter::ReasoningSummary => request.reasoning.is_shown = false,
            Parameter::Reasoning => request.reasoning = Reasoning::default(),
        }
    }
}
