//! What the Claude models accept. The API refuses parameters that a model does not know.

use crate::conversation::{Effort, Target};

/// The facts about a Claude model that follow from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Model {
    is_claude: bool,
    /// Haiku models still accept a forced tool call in versions in which larger models refuse one.
    is_haiku: bool,
    is_opus: bool,
    /// True for Fable and Mythos models, whose thinking cannot be turned off.
    is_fable: bool,
    /// True if Bedrock offers no structured outputs for this model.
    lacks_schemas_at_bedrock: bool,
    /// True if the model's name has Bedrock's form, `anthropic.claude-…`.
    is_at_bedrock: bool,
    /// True for another vendor's model that refuses an earlier tool call without its thinking block.
    needs_thinking_back: bool,
    /// The major and minor version. A Claude model without a version counts as the newest. Other vendors'
    /// models count as Claude 4.5, which most of them imitate.
    version: (u8, u8),
}

impl Model {
    /// Reads a name as Anthropic and clouds write it, such as `claude-opus-4-6`,
    /// `us.anthropic.claude-3-7-sonnet-20250219-v1:0` and `claude-haiku-4-5@20251001`.
    pub(crate) fn new(name: &str) -> Self {
        let name = name.to_ascii_lowercase();
        let own = name.rsplit_once("claude").map(|(_, own)| own);
        let words = own
            .unwrap_or_default()
            .split(|c: char| !c.is_alphanumeric());
        // A version has one or two digits, a date has eight.
        let number = |word: &str| word.parse::<u8>().ok().filter(|number| *number < 100);
        let mut numbers = words
            .skip_while(|word| number(word).is_none())
            .map_while(number);
        let version = match (own, numbers.next()) {
            (None, _) => (4, 5),
            (_, None) => (u8::MAX, 0),
            (_, Some(major)) => (major, numbers.next().unwrap_or(0)),
        };
        Model {
            is_claude: own.is_some(),
            is_haiku: name.contains("haiku"),
            is_opus: name.contains("opus"),
            is_fable: name.contains("fable") || name.contains("mythos"),
            lacks_schemas_at_bedrock: version >= (4, 7) && !name.contains("mythos"),
            is_at_bedrock: name.contains("anthropic.claude"),
            needs_thinking_back: false,
            version,
        }
    }

    pub(super) fn for_target(target: Target<'_>) -> Self {
        Model {
            needs_thinking_back: target.profile.needs_thinking_blocks,
            ..Self::new(target.base_model)
        }
    }

    /// Returns the major and minor version of the model.
    pub(crate) fn version(self) -> (u8, u8) {
        self.version
    }

    /// Returns true if the model's name contains `claude` and a version.
    pub(crate) fn is_known_claude(self) -> bool {
        self.is_claude && self.version.0 != u8::MAX
    }

    /// Returns true if the model accepts `thinking.budget_tokens`.
    pub(crate) fn takes_budget(self) -> bool {
        self.version < (4, 7)
    }

    /// Returns true if the model accepts `output_config.effort`.
    pub(crate) fn takes_effort(self) -> bool {
        self.is_adaptive() || self.is_opus && self.version == (4, 5)
    }

    /// Returns true if the model supports extended thinking.
    pub(crate) fn thinks(self) -> bool {
        self.version >= (3, 7)
    }

    /// Returns true if the model accepts `adaptive` thinking with an effort. Older models need a budget.
    pub(crate) fn is_adaptive(self) -> bool {
        self.version >= (4, 6)
    }

    /// Returns true if the model's thinking cannot be turned off.
    pub(crate) fn thinks_always(self) -> bool {
        self.is_adaptive() && (self.is_fable || !self.takes_forced_tools())
    }

    /// Returns the supported effort nearest to `wanted`, or `None` if the model accepts no effort.
    pub(crate) fn effort(self, wanted: Effort) -> Option<Effort> {
        self.takes_effort().then_some(match wanted {
            Effort::None | Effort::Minimal => Effort::Low,
            Effort::XHigh if self.version < (4, 7) => Effort::High,
            Effort::Max if !self.is_adaptive() => Effort::High,
            other => other,
        })
    }

    /// Returns true if the model accepts a `tool_choice` that forces a call.
    pub(crate) fn takes_forced_tools(self) -> bool {
        self.version < (5, 1) || self.is_haiku
    }

    /// Returns true if the model accepts `temperature`, `top_p` and `top_k`.
    pub(crate) fn takes_sampling(self) -> bool {
        self.version < (4, 7)
    }

    /// Returns true if the model can continue a conversation that ends with an assistant message.
    pub(crate) fn takes_prefill(self) -> bool {
        self.version < (4, 6)
    }

    /// Returns true if the model supports structured outputs with a JSON schema.
    pub(crate) fn takes_schemas(self) -> bool {
        if self.is_at_bedrock {
            self.takes_schemas_at_bedrock()
        } else {
            self.is_claude && self.version >= (4, 1)
        }
    }

    /// Returns true if Bedrock supports structured outputs for the model.
    pub(crate) fn takes_schemas_at_bedrock(self) -> bool {
        self.version >= (4, 5) && !self.lacks_schemas_at_bedrock
    }

    /// Returns true if requests must include the model's earlier thinking, even without a signature.
    pub(super) fn needs_thinking_back(self) -> bool {
        self.needs_thinking_back
    }

    /// Returns the `max_tokens` to send if neither the request nor the configuration has a maximum. Every
    /// model of the same generation accepts this value.
    pub(super) fn default_max_tokens(self) -> u64 {
        if self.thinks() { 32_000 } else { 4_096 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_all_platforms_are_read() {
        for (name, version) in [
            ("claude-opus-5-5", (5, 5)),
            ("claude-sonnet-5", (5, 0)),
            ("claude-sonnet-4-20250514", (4, 0)),
            ("claude-haiku-4-5@20251001", (4, 5)),
            ("claude-3-5-haiku-latest", (3, 5)),
            ("anthropic.claude-opus-4-6-v1", (4, 6)),
            ("us.anthropic.claude-3-7-sonnet-20250219-v1:0", (3, 7)),
            (
                "arn:aws:bedrock:us-east-1:12:inference-profile/eu.anthropic.claude-sonnet-5-v1:0",
                (5, 0),
            ),
            ("anthropic/claude-opus-4.8", (4, 8)),
            ("Claude-Opus-4-7[1m]", (4, 7)),
            ("claude-mythos-preview", (u8::MAX, 0)),
            ("deepseek-v4", (4, 5)),
        ] {
            assert_eq!(Model::new(name).version, version, "{name}");
        }
    }

    #[test]
    fn generations_differ() {
        type Rule = fn(Model) -> bool;
        let rules: [(Rule, &[&str], &[&str]); 6] = [
            (
                Model::is_adaptive,
                &["sonnet-4-6", "haiku-5-5", "mythos-preview"],
                &["haiku-4-5", "opus-4-5-20251101"],
            ),
            (
                Model::thinks_always,
                &["opus-5-5", "sonnet-5-5", "fable-5", "mythos-5-1"],
                &["opus-5", "sonnet-5", "haiku-5-5", "opus-4-8", "sonnet-4-5"],
            ),
            (
                Model::takes_forced_tools,
                &["fable-5", "opus-5", "haiku-5-5", "haiku-4-5"],
                &["fable-5-1", "opus-5-5", "sonnet-5-5"],
            ),
            (
                Model::takes_sampling,
                &["sonnet-4-6", "haiku-4-5"],
                &["opus-4-7", "haiku-5-5"],
            ),
            (Model::takes_prefill, &["haiku-4-5"], &["opus-4-6"]),
            (Model::takes_schemas, &["opus-4-1"], &["sonnet-4-20250514"]),
        ];
        for (rule, yes, no) in rules {
            for (names, expected) in [(yes, true), (no, false)] {
                for name in names {
                    let model = Model::new(&format!("claude-{name}"));
                    assert_eq!(rule(model), expected, "{name}");
                }
            }
        }
        assert!(!Model::new("kimi-k3").takes_schemas() && Model::new("kimi-k3").takes_sampling());
    }
}
