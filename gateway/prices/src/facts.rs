//! What a price list says about a model besides its price: the requests that it
//! answers, its limits and its capabilities.

use policy::{Capabilities, Capability};
use serde::{Deserialize, Serialize};

/// The kind of requests that a model answers. Lists are stored with these words.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ModelMode {
    /// Chat completions, messages, and mostly responses.
    Chat,
    /// Responses only.
    Responses,
    /// Completions of a text.
    Completion,
    /// Embeddings.
    Embedding,
    /// New images.
    ImageGeneration,
    /// Changed images.
    ImageEdit,
    /// Videos.
    VideoGeneration,
    /// Speech to text.
    AudioTranscription,
    /// Text to speech.
    AudioSpeech,
    /// Conversations over a WebSocket.
    Realtime,
    /// Documents in the order of their relevance.
    Rerank,
    /// Judgements of contents.
    Moderation,
    /// Anything else, or unknown.
    #[default]
    #[serde(other)]
    Other,
}

impl ModelMode {
    /// Returns true if Tyr has an endpoint for these requests. Realtime sessions depend on the provider.
    pub fn is_served(self) -> bool {
        !matches!(self, Self::VideoGeneration | Self::Realtime | Self::Other)
    }
}

/// What a list says about a model. What it does not say is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModelFacts {
    /// The kind of requests that it answers.
    pub mode: ModelMode,
    /// The longest prompt, in tokens.
    pub max_input_tokens: Option<u64>,
    /// What it can do.
    pub capabilities: Capabilities,
    /// The model that its vendor recommends instead, once it retires.
    pub successor: Option<Box<str>>,
}

/// The form of [`ModelFacts`] on disk and between nodes. Fields may be added, but
/// never renamed.
#[derive(Deserialize, Serialize)]
pub(super) struct StoredFacts {
    #[serde(default)]
    mode: ModelMode,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    max_input: Option<u64>,
    /// Sums of powers of two, by the numbers of [`Capability`].
    #[serde(default, skip_serializing_if = "is_zero")]
    can: u16,
    #[serde(default, skip_serializing_if = "is_zero")]
    cannot: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    successor: Option<Box<str>>,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn is_zero(bits: &u16) -> bool {
    *bits == 0
}

/// The fields of a published list that tell of a capability.
pub(super) const CAPABILITIES: [(&str, Capability); 8] = [
    ("supports_vision", Capability::Vision),
    ("supports_audio_input", Capability::AudioInput),
    ("supports_pdf_input", Capability::PdfInput),
    ("supports_function_calling", Capability::Tools),
    (
        "supports_parallel_function_calling",
        Capability::ParallelTools,
    ),
    ("supports_reasoning", Capability::Reasoning),
    ("supports_response_schema", Capability::StructuredOutput),
    ("supports_prompt_caching", Capability::PromptCaching),
];

impl From<StoredFacts> for ModelFacts {
    fn from(stored: StoredFacts) -> Self {
        Self {
            mode: stored.mode,
            max_input_tokens: stored.max_input,
            capabilities: Capabilities::from_bits([stored.can, stored.cannot]),
            successor: stored.successor,
        }
    }
}

impl From<&ModelFacts> for StoredFacts {
    fn from(facts: &ModelFacts) -> Self {
        let [can, cannot] = facts.capabilities.to_bits();
        Self {
            mode: facts.mode,
            max_input: facts.max_input_tokens,
            can,
            cannot,
            successor: facts.successor.clone(),
        }
    }
}
