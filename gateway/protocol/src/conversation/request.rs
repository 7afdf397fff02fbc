//! Requests for the next message of a conversation.

use std::collections::BTreeSet;

use serde_json::value::RawValue;

use super::{Content, Media, MediaSource, Message};
use crate::vendor::Profile;

/// A request for the next message. Absent values are left to the provider.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The conversation so far, system messages included.
    pub messages: Vec<Message>,
    /// Tools that the model may call, in the caller's order.
    pub tools: Vec<Tool>,
    /// Which of them it may or must call.
    pub tool_choice: ToolChoice,
    /// Whether it may make several calls in one message.
    pub parallel_tool_calls: Option<bool>,
    /// The tools are the older `functions` of chat completions.
    pub has_legacy_functions: bool,
    /// Maximum length of the response in tokens, reasoning included.
    pub max_output_tokens: Option<u64>,
    /// Sampling.
    pub temperature: Option<f64>,
    /// Sampling.
    pub top_p: Option<f64>,
    /// Sampling.
    pub top_k: Option<u64>,
    /// Sampling.
    pub presence_penalty: Option<f64>,
    /// Sampling.
    pub frequency_penalty: Option<f64>,
    /// Sampling.
    pub seed: Option<i64>,
    /// Texts that end the response.
    pub stop: Vec<String>,
    /// How much the model reasons.
    pub reasoning: Reasoning,
    /// The form of the text.
    pub format: OutputFormat,
    /// An opaque id of the end user, for the provider's abuse detection.
    pub user: Option<String>,
    /// `flex`, `priority` and others, in OpenAI's words.
    pub service_tier: Option<String>,
    /// The response is streamed.
    pub stream: bool,
}

/// A tool that the model may call.
#[derive(Clone, Debug)]
pub struct Tool {
    /// Its name.
    pub name: String,
    /// What it does.
    pub description: Option<super::Text>,
    /// What it takes.
    pub kind: ToolKind,
    /// The prompt up to here is to be cached.
    pub cache: Option<super::CacheLifetime>,
}

/// What a tool takes.
#[derive(Clone, Debug)]
pub enum ToolKind {
    /// A JSON object.
    Function {
        /// Its JSON schema, as the caller wrote it: the order of properties matters to models.
        /// `None`: no arguments.
        parameters: Option<Box<RawValue>>,
        /// The arguments must match the schema.
        strict: Option<bool>,
    },
    /// Any text. Protocols without such tools offer a function with one string, `input`.
    Custom,
}

/// Which tools the model calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ToolChoice {
    /// Those that it wants to.
    #[default]
    Auto,
    /// None.
    None,
    /// At least one.
    Required,
    /// This one.
    Named(String),
    /// Only some of `tools`.
    Allowed(AllowedTools),
}

/// A selection of tools.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllowedTools {
    /// Their names.
    pub(crate) names: Vec<String>,
    /// At least one must be called.
    pub(crate) required: bool,
}

/// How much the model reasons before it responds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reasoning {
    /// In words; `None`: as the provider does by default.
    pub(crate) effort: Option<Effort>,
    /// In tokens; wins over `effort` where a protocol has both.
    pub(crate) budget_tokens: Option<u64>,
    /// The client wants to see the reasoning or a summary of it.
    pub(crate) is_shown: bool,
}

/// How much a model reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    None,
    Minimal,
    Low,
    Medium,
    High,
    XHigh,
    Max,
}

impl Request {
    /// Returns true if a message refers to a file that a provider keeps.
    pub fn has_stored_files(&self) -> bool {
        self.media()
            .any(|media| matches!(media.source, MediaSource::File(_)))
    }

    /// About how many bytes its body has in any protocol.
    pub(crate) fn size_hint(&self) -> usize {
        let parts = self.parts().map(|part| match &part.content {
            Content::Text(text) => text.written_len(),
            Content::ToolCall(call) => call.arguments.len(),
            _ => 0,
        });
        let descriptions = self.tools.iter().flat_map(|tool| &tool.description);
        let tools = descriptions.map(|text| text.written_len() + 1_024);
        parts.chain(tools).map(|bytes| bytes + 128).sum::<usize>() + 1_024
    }

    /// The parts of all messages, with the content of each result in its place.
    fn parts(&self) -> impl Iterator<Item = &super::Part> {
        let parts = self.messages.iter().flat_map(|message| &message.parts);
        parts.flat_map(|part| match &part.content {
            Content::ToolResult(result) => &result.content[..],
            _ => std::slice::from_ref(part),
        })
    }

    /// The media of all messages, also those in the results of tools.
    pub fn media(&self) -> impl Iterator<Item = &Media> {
        self.parts().filter_map(|part| match &part.content {
            Content::Media(media) => Some(media),
            _ => None,
        })
    }

    /// The names of the tools that take any text.
    pub fn custom_tools(&self) -> BTreeSet<String> {
        let tools = self.tools.iter();
        let custom = tools.filter(|tool| matches!(tool.kind, ToolKind::Custom));
        custom.map(|tool| tool.name.clone()).collect()
    }
}

impl Effort {
    const ALL: [(Effort, &'static str, u64); 7] = [
        (Effort::None, "none", 0),
        (Effort::Minimal, "minimal", 1_024),
        (Effort::Low, "low", 2_048),
        (Effort::Medium, "medium", 8_192),
        (Effort::High, "high", 16_384),
        (Effort::XHigh, "xhigh", 32_768),
        (Effort::Max, "max", 65_536),
    ];

    /// Reads the word that all protocols use.
    pub(crate) fn parse(word: &str) -> Option<Self> {
        let mut all = Self::ALL.iter();
        all.find(|(_, name, _)| name.eq_ignore_ascii_case(word))
            .map(|(effort, ..)| *effort)
    }

    /// The word that all protocols use.
    pub(crate) fn as_str(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// The number of tokens for a model that takes only a number.
    pub(crate) fn budget_tokens(self) -> u64 {
        Self::ALL[self as usize].2
    }

    /// The effort for a model that takes only a word.
    pub(crate) fn from_budget(tokens: u64) -> Self {
        let mut all = Self::ALL.iter();
        all.find(|(.., budget)| *budget >= tokens)
            .map_or(Effort::Max, |(effort, ..)| *effort)
    }
}

/// The form of the text that the model writes.
#[derive(Clone, Debug, Default)]
pub enum OutputFormat {
    /// Any text.
    #[default]
    Text,
    /// A JSON object.
    JsonObject,
    /// JSON that matches a schema.
    JsonSchema {
        /// A name for the schema.
        name: Option<String>,
        /// What the object is for.
        description: Option<String>,
        /// The schema, as the caller wrote it.
        schema: Box<RawValue>,
        /// The output must match it.
        strict: Option<bool>,
    },
}

impl OutputFormat {
    /// Asks for the format in words, for a model that cannot be made to keep to it.
    pub(crate) fn instruction(&self) -> Option<String> {
        match self {
            OutputFormat::Text => None,
            OutputFormat::JsonObject => {
                Some("Answer with one JSON object only, without Markdown.".to_owned())
            }
            OutputFormat::JsonSchema { schema, .. } => Some(format!(
                "Answer with JSON only, without Markdown. It must match this schema: {schema}"
            )),
        }
    }
}

/// The model that a request is written for.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The model's name at the provider.
    pub model: &'a str,
    /// The model behind that name, which says what it accepts.
    pub base_model: &'a str,
    /// What the model accepts at this provider.
    pub profile: Profile,
    /// Maximum output of the model, if it is known.
    pub max_output_tokens: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn efforts_and_budgets_match() {
        for (effort, name, budget) in Effort::ALL {
            assert_eq!(Effort::parse(&name.to_uppercase()), Some(effort));
            assert_eq!((effort.as_str(), effort.budget_tokens()), (name, budget));
            assert_eq!(Effort::from_budget(budget), effort);
        }
        assert_eq!(Effort::from_budget(5_000), Effort::Medium);
        assert_eq!(Effort::from_budget(1_000_000), Effort::Max);
        assert_eq!(Effort::parse("extreme"), None);
    }
}
