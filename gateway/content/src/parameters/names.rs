//! The parameters that several protocols have, and their paths in each.

use gateway_protocol::ApiOperation;
use gateway_protocol::conversation::Parameter;

/// The paths of one parameter in chat completions, Responses, Messages, Gemini and Converse. `|`
/// separates alternatives; Tyr writes the first.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Common([&'static str; 5]);

#[rustfmt::skip]
pub(super) static COMMON: [Common; 12] = [
    Common(["max_tokens|max_completion_tokens", "max_output_tokens", "max_tokens", "generationConfig.maxOutputTokens", "inferenceConfig.maxTokens"]),
    Common(["temperature", "temperature", "temperature", "generationConfig.temperature", "inferenceConfig.temperature"]),
    Common(["top_p", "top_p", "top_p", "generationConfig.topP", "inferenceConfig.topP"]),
    Common(["top_k", "", "top_k", "generationConfig.topK", ""]),
    Common(["stop", "", "stop_sequences", "generationConfig.stopSequences", "inferenceConfig.stopSequences"]),
    Common(["seed", "", "", "generationConfig.seed", ""]),
    Common(["n", "", "", "generationConfig.candidateCount", ""]),
    Common(["presence_penalty", "", "", "generationConfig.presencePenalty", ""]),
    Common(["frequency_penalty", "", "", "generationConfig.frequencyPenalty", ""]),
    Common(["parallel_tool_calls", "parallel_tool_calls", "", "", ""]),
    Common(["reasoning_effort", "reasoning.effort", "output_config.effort", "generationConfig.thinkingConfig.thinkingLevel", ""]),
    Common(["service_tier", "service_tier", "service_tier", "serviceTier", ""]),
];

/// Routing, metering, guardrails and the ownership of stored objects depend on these fields.
pub(super) const RESERVED: [&str; 14] = [
    "background",
    "contents",
    "conversation",
    "input",
    "messages",
    "model",
    "models",
    "previous_response_id",
    "prompt",
    "stream",
    "stream_options",
    "thread",
    "tools",
    "usage",
];

impl Common {
    pub(super) fn find(path: &str) -> Option<&'static Self> {
        COMMON
            .iter()
            .find(|it| it.all_paths().any(|known| is_same(known, path)))
    }

    pub(super) fn name(&self) -> &'static str {
        self.all_paths().next().unwrap_or_default()
    }

    pub(super) fn paths(
        &self,
        endpoint: ApiOperation,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let [chat, responses, messages, gemini, converse] = self.0;
        let paths = match endpoint {
            ApiOperation::Responses => responses,
            ApiOperation::Messages => messages,
            ApiOperation::GenerateContent => gemini,
            ApiOperation::Converse => converse,
            _ => chat,
        };
        paths.split_terminator('|')
    }

    fn all_paths(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.0
            .into_iter()
            .flat_map(|paths| paths.split_terminator('|'))
    }
}

/// The paths of a parameter that a provider may refuse.
pub(super) fn paths_of(parameter: Parameter, endpoint: ApiOperation) -> Vec<&'static str> {
    match (parameter, Common::find(parameter.name())) {
        (Parameter::Reasoning, _) => vec![
            "reasoning",
            "reasoning_effort",
            "thinking",
            "output_config.effort",
            "generationConfig.thinkingConfig",
        ],
        (_, Some(common)) => common.paths(endpoint).collect(),
        (_, None) => vec![parameter.name()],
    }
}

/// Google accepts `topP` and `top_p`, and servers written in Go accept any letter case.
pub(super) fn is_same(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|name| {
        name.bytes()
            .filter(|it| *it != b'_')
            .map(|it| it.to_ascii_lowercase())
    });
    one.eq(other)
}
