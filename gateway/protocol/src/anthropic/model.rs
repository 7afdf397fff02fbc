//! What the Claude models accept. The API refuses parameters that a model does not know.

use crate::conversation::{Effort, Target};

/// A model, as far as its name tells what it accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Model {
    is_claude: bool,
    /// Haiku models keep what larger ones have lost.
    is_haiku: bool,
    is_opus: bool,
    /// Fable and Mythos models have never been without thinking.
    is_fable: bool,
    /// Bedrock serves it without the means to hold it to a JSON schema.
    lacks_schemas_at_bedrock: bool,
    /// It has a name of Bedrock.
    is_at_bedrock: bool,
    /// A model of another vendor that refuses a call without the thinking before it.
    needs_thinking_back: bool,
    /// Claude models without a version have the rules of the newest one, and other vendors' models
    /// behind this protocol those of Claude 4.5, which most of them imitate.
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

    /// Its major and minor version.
    pub(crate) fn version(self) -> (u8, u8) {
        self.version
    }

    /// Its name is that of Claude, with a version.
    pub(crate) fn is_known_claude(self) -> bool {
        self.is_claude && self.version.0 != u8::MAX
    }

    /// It takes `thinking` with a number of tokens.
    pub(crate) fn takes_budget(self) -> bool {
        self.version < (4, 7)
    }

    /// It takes `output_config.effort`.
    pub(crate) fn takes_effort(self) -> bool {
        self.is_adaptive() || self.is_opus && self.version == (4, 5)
    }

    /// It can think before it answers.
    pub(crate) fn thinks(self) -> bool {
        self.version >= (3, 7)
    }

    /// It takes `adaptive` thinking with an effort. Others take a budget.
    pub(crate) fn is_adaptive(self) -> bool {
        self.version >= (4, 6)
    }

    /// Its thinking cannot be turned off.
    pub(crate) fn thinks_always(self) -> bool {
        self.is_adaptive() && (self.is_fable || !self.takes_forced_tools())
    }

    /// Returns the nearest effort that it knows, if it takes one.
    pub(crate) fn effort(self, wanted: Effort) -> Option<Effort> {
        self.takes_effort().then_some(match wanted {
            Effort::None | Effort::Minimal => Effort::Low,
            Effort::XHigh if self.version < (4, 7) => Effort::High,
            Effort::Max if !self.is_adaptive() => Effort::High,
            other => other,
        })
    }

    /// It takes a `tool_choice` that forces a call.
    pub(crate) fn takes_forced_tools(self) -> bool {
        self.version < (5, 1) || self.is_haiku
    }

    /// It takes `temperature`, `top_p` and `top_k`.
    pub(crate) fn takes_sampling(self) -> bool {
        self.version < (4, 7)
    }

    /// It continues a conversation that ends with its own message.
    pub(crate) fn takes_prefill(self) -> bool {
        self.version < (4, 6)
    }

    /// It can be held to a JSON schema.
    pub(crate) fn takes_schemas(self) -> bool {
        if self.is_at_bedrock {
            self.takes_schemas_at_bedrock()
        } else {
            self.is_claude && self.version >= (4, 1)
        }
    }

    /// The same at Bedrock.
    pub(crate) fn takes_schemas_at_bedrock(self) -> bool {
        self.version >= (4, 5) && !self.lacks_schemas_at_bedrock
    }

    /// It wants its earlier thinking back, also without a signature.
    pub(super) fn needs_thinking_back(self) -> bool {
        self.needs_thinking_back
    }

    /// The longest output to ask for if the configuration does not know the model's maximum. Every
    /// model of the generation accepts it.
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
