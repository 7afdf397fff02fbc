//! What the models on Bedrock accept. Converse passes settings on, and most models refuse a request
//! with one that they do not have.
//!
//! A model that its id does not name, such as that of an application inference profile, is taken to
//! accept everything that Converse defines.

use crate::anthropic::model::Model as Claude;
use crate::conversation::{Effort, MediaKind};

/// Models without structured outputs.
const WITHOUT_SCHEMA: [&str; 8] = [
    "ai21.",
    "amazon.nova",
    "cohere.",
    "deepseek.r1",
    "meta.",
    "mistral.mistral-large-24",
    "mistral.pixtral",
    "writer.palmyra-x",
];

/// Models that refuse stop sequences.
const WITHOUT_STOP: [&str; 15] = [
    "amazon.ergo",
    "deepseek.v",
    "google.",
    "minimax.",
    "mistral.devstral",
    "mistral.magistral",
    "mistral.ministral",
    "mistral.mistral-large-3",
    "mistral.voxtral",
    "moonshot",
    "nvidia.",
    "openai.",
    "qwen.",
    "xai.",
    "zai.",
];

/// Models that refuse sampling parameters, apart from Claude and GPT.
const WITHOUT_SAMPLING: [&str; 3] = ["amazon.ergo", "moonshotai.kimi-k3", "xai.grok"];

/// The field that says how much a model reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReasoningField {
    /// `thinking` with a number of tokens: Claude up to 4.5.
    Budget,
    /// Adaptive `thinking` and `output_config.effort`: later Claude models.
    Adaptive,
    /// `reasoningConfig.maxReasoningEffort`.
    Nova,
    /// `reasoning_effort`.
    Effort,
    /// `reasoning.effort`, as in OpenAI's Responses API.
    Responses,
    /// `reasoning_config`, a word.
    Word,
}

const TO_HIGH: &[Effort] = &[Effort::Low, Effort::Medium, Effort::High];
const TO_MAX: &[Effort] = &[
    Effort::Low,
    Effort::Medium,
    Effort::High,
    Effort::XHigh,
    Effort::Max,
];
/// Reasoning is either on or off.
const SWITCH: &[Effort] = &[Effort::None, Effort::High];

/// The field of each family of models and the efforts that it takes. The first match counts. Models
/// that are not listed have no such field, apart from Claude.
const REASONING: [(&str, ReasoningField, &[Effort]); 10] = [
    ("amazon.nova-2", ReasoningField::Nova, TO_HIGH),
    ("deepseek.v", ReasoningField::Effort, SWITCH),
    ("moonshot.kimi-k2", ReasoningField::Effort, TO_HIGH),
    ("moonshotai.kimi-k2", ReasoningField::Effort, TO_HIGH),
    ("openai.gpt-oss", ReasoningField::Effort, TO_HIGH),
    ("openai.gpt-", ReasoningField::Responses, TO_MAX),
    ("qwen.qwen3", ReasoningField::Word, SWITCH),
    ("xai.grok", ReasoningField::Responses, TO_HIGH),
    ("zai.glm-5.", ReasoningField::Effort, TO_MAX),
    ("zai.glm-", ReasoningField::Effort, SWITCH),
];

/// Returns true for an ARN that does not name its model, such as that of an application inference
/// profile or of provisioned throughput.
pub fn hides_model(id: &str) -> bool {
    id.starts_with("arn:") && !Model::new(id).is_named()
}

/// Returns false if `converse-stream` refuses requests with tools for a model.
pub(crate) fn streams_tools(id: &str) -> bool {
    !Model::new(id).is_any(&["meta.", "mistral.mistral-large-24", "mistral.mistral-small"])
}

/// A model by its id at Bedrock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Model<'a> {
    id: &'a str,
    claude: Option<Claude>,
}

impl<'a> Model<'a> {
    /// Reads an id, such as `us.anthropic.claude-opus-4-5-20251101-v1:0`, or an ARN that ends in
    /// one.
    pub(super) fn new(id: &'a str) -> Self {
        let claude = after(id, "claude-").map(|_| Claude::new(id));
        Model { id, claude }
    }

    fn claude_version(&self) -> Option<(u8, u8)> {
        self.claude.map(Claude::version)
    }

    fn is_any(&self, prefixes: &[&str]) -> bool {
        prefixes
            .iter()
            .any(|prefix| after(self.id, prefix).is_some())
    }

    pub(super) fn is_claude(&self) -> bool {
        self.claude.is_some()
    }

    /// Returns false if the id says nothing of the model.
    fn is_named(&self) -> bool {
        self.is_claude() || self.id.contains('.')
    }

    /// Returns true if the model may have cache points anywhere.
    pub(super) fn takes_cache_points(&self) -> bool {
        self.is_claude() || !self.is_named()
    }

    /// Returns true if the model keeps a prompt in its cache for an hour if it is asked to.
    pub(super) fn caches_for_an_hour(&self) -> bool {
        self.is_claude_from(4, 5) || !self.is_named()
    }

    pub(super) fn is_nova(&self) -> bool {
        self.is_any(&["amazon.nova"])
    }

    pub(super) fn is_mistral(&self) -> bool {
        self.is_any(&["mistral."])
    }

    /// Returns true for a Claude model of this version or a later one.
    pub(super) fn is_claude_from(&self, major: u8, minor: u8) -> bool {
        self.claude_version() >= Some((major, minor))
    }

    /// The field for the effort and the efforts that it takes.
    pub(super) fn reasoning(&self) -> Option<(ReasoningField, &'static [Effort])> {
        match self.claude_version() {
            Some(version) if version >= (4, 7) => Some((ReasoningField::Adaptive, TO_MAX)),
            Some((4, 6)) => {
                const EFFORTS: &[Effort] =
                    &[Effort::Low, Effort::Medium, Effort::High, Effort::Max];
                Some((ReasoningField::Adaptive, EFFORTS))
            }
            Some(version) if version >= (3, 7) => Some((ReasoningField::Budget, &[])),
            Some(_) => None,
            None => {
                let mut known = REASONING.iter();
                let found = known.find(|(prefix, ..)| after(self.id, prefix).is_some());
                found.map(|(_, field, efforts)| (*field, *efforts))
            }
        }
    }

    /// Returns true if a Claude model that reasons by default can be told not to.
    pub(super) fn can_stop_reasoning(&self) -> bool {
        let is_haiku = after(self.id, "claude-haiku").is_some();
        let is_first = self.claude_version() == Some((5, 0));
        is_haiku || is_first && self.is_any(&["claude-opus", "claude-sonnet"])
    }

    pub(super) fn takes_sampling(&self) -> bool {
        let is_gpt = self.is_any(&["openai.gpt-"]) && !self.is_any(&["openai.gpt-oss"]);
        !is_gpt && self.claude.is_none_or(Claude::takes_sampling) && !self.is_any(&WITHOUT_SAMPLING)
    }

    pub(super) fn takes_stop(&self) -> bool {
        !self.is_any(&WITHOUT_STOP)
    }

    /// Returns true if the model can be made to write JSON that matches a schema.
    pub(super) fn takes_schema(&self) -> bool {
        match self.claude {
            Some(claude) => claude.takes_schemas_at_bedrock(),
            None => !self.is_any(&WITHOUT_SCHEMA),
        }
    }

    /// Returns true if the patterns in the schemas of tools may look ahead and behind.
    pub(super) fn takes_lookaround(&self) -> bool {
        !self.is_any(&["moonshotai.kimi-k3", "xai.grok"])
    }

    /// Returns true if the model can be made to call a tool.
    pub(super) fn takes_forced_tools(&self) -> bool {
        match self.claude {
            Some(claude) => claude.takes_forced_tools(),
            None => !self.is_any(&["meta."]),
        }
    }

    /// Returns true if the model continues from the signed reasoning of models on Bedrock. Claude
    /// signs its text, GPT only has encrypted reasoning.
    pub(super) fn takes_reasoning(&self, is_encrypted: bool) -> bool {
        let is_gpt = is_encrypted && self.is_any(&["openai."]);
        self.is_claude() || !self.is_named() || is_gpt
    }

    /// Returns true if the conversation may end with the beginning of the model's answer.
    pub(super) fn continues_messages(&self) -> bool {
        self.claude.is_some_and(Claude::takes_prefill)
    }

    /// Returns true if a message with results of tools may contain nothing else.
    pub(super) fn takes_results_alone(&self) -> bool {
        self.is_any(&["meta.", "mistral.pixtral", "writer."])
    }

    /// Returns true if the result of a tool may have a `status`.
    pub(super) fn takes_result_status(&self) -> bool {
        self.is_claude() || self.is_nova() || !self.is_named()
    }

    /// Returns true if results of tools may contain images. The models that refuse stop sequences
    /// refuse these, too.
    pub(super) fn takes_media_in_results(&self) -> bool {
        !self.is_any(&WITHOUT_STOP) && !self.is_any(&["mistral."])
    }

    /// Returns true unless it is known that the model cannot read such media.
    pub(super) fn reads(&self, kind: MediaKind) -> bool {
        match kind {
            MediaKind::Image => true,
            MediaKind::Document => !self.is_any(&["openai."]),
            MediaKind::Audio | MediaKind::Video => !self.is_claude() && !self.is_any(&["openai."]),
        }
    }
}

/// What follows `prefix` in an id. A region, `arn:…/` or a vendor may stand before it.
fn after<'a>(id: &'a str, prefix: &str) -> Option<&'a str> {
    let mut found = id.match_indices(prefix);
    let (at, _) = found.find(|(at, _)| *at == 0 || id[..*at].ends_with(['.', '/']))?;
    Some(&id[at + prefix.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claude_models_are_known_by_their_version() {
        for (id, version) in [
            ("anthropic.claude-3-haiku-20240307-v1:0", Some((3, 0))),
            ("us.anthropic.claude-3-7-sonnet-20250219-v1:0", Some((3, 7))),
            ("eu.anthropic.claude-sonnet-4-20250514-v1:0", Some((4, 0))),
            (
                "global.anthropic.claude-opus-4-5-20251101-v1:0",
                Some((4, 5)),
            ),
            ("anthropic.claude-opus-4-6-v1", Some((4, 6))),
            (
                "arn:aws:bedrock:us-east-1:123456789012:inference-profile/us.anthropic.claude-opus-5",
                Some((5, 0)),
            ),
            ("anthropic.claude-mythos-preview", Some((u8::MAX, 0))),
            (
                "arn:aws:bedrock:eu-west-1:123456789012:application-inference-profile/fm16bt65tzgx",
                None,
            ),
            ("us.amazon.nova-pro-v1:0", None),
        ] {
            assert_eq!(Model::new(id).claude_version(), version, "{id}");
        }
    }

    #[test]
    fn efforts_go_to_the_field_of_the_family() {
        for (id, field) in [
            ("anthropic.claude-3-5-haiku-20241022-v1:0", None),
            (
                "anthropic.claude-haiku-4-5-20251001-v1:0",
                Some(ReasoningField::Budget),
            ),
            (
                "anthropic.claude-sonnet-4-6",
                Some(ReasoningField::Adaptive),
            ),
            ("us.amazon.nova-2-lite-v1:0", Some(ReasoningField::Nova)),
            ("us.amazon.nova-pro-v1:0", None),
            ("openai.gpt-oss-120b-1:0", Some(ReasoningField::Effort)),
            ("global.openai.gpt-6-sol", Some(ReasoningField::Responses)),
            ("us.deepseek.r1-v1:0", None),
            ("deepseek.v3.2", Some(ReasoningField::Effort)),
        ] {
            let known = Model::new(id).reasoning();
            assert_eq!(known.map(|(field, _)| field), field, "{id}");
        }
    }
}
