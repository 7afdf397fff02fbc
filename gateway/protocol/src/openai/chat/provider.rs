//! Fits the ids of calls and the output bound to a profile.

use std::borrow::Cow;

use crate::JsonObject;
use crate::conversation::identifier::fingerprint;
use crate::openai::model::ReasoningModel;
use crate::vendor::{CallIds, MaxTokensField, Profile, Serves};

/// The longest id of a call that OpenAI accepts.
const ID_MAX: usize = 40;

impl CallIds {
    /// Returns an id of a call that the provider accepts. Equal ids stay equal.
    pub(super) fn fit(self, id: &str) -> Cow<'_, str> {
        match self {
            // Exactly nine letters and digits.
            CallIds::NineAlphanumeric
                if id.len() != 9 || !id.bytes().all(|it| it.is_ascii_alphanumeric()) =>
            {
                let mut rest = fingerprint(id);
                let digits = (0..9).map(|_| {
                    let digit = char::from_digit((rest % 36) as u32, 36);
                    rest /= 36;
                    digit.unwrap_or('0')
                });
                Cow::Owned(digits.collect())
            }
            // Kimi's own form, which contains the name of the tool.
            CallIds::ShortOrNumbered if id.starts_with("functions.") => Cow::Borrowed(id),
            _ if id.len() > ID_MAX => Cow::Owned(format!("call_{:016x}", fingerprint(id))),
            _ => Cow::Borrowed(id),
        }
    }
}

/// Returns true if a bound that a strict limit relies on has to be in `max_tokens`. Servers of open
/// models may ignore `max_completion_tokens`.
pub fn needs_max_tokens(profile: &Profile, model: &str) -> bool {
    match profile.max_tokens_field {
        MaxTokensField::MaxTokens => true,
        MaxTokensField::Unknown => ReasoningModel::of(model) == ReasoningModel::Unknown,
        MaxTokensField::MaxCompletionTokens | MaxTokensField::Both => false,
    }
}

/// Returns true if a provider that is not a known vendor probably serves this model itself. Otherwise
/// it is a proxy for OpenAI. Operators often name a server after its protocol.
pub fn serves_open_model(profile: &Profile, model: &str) -> bool {
    let is_gpt = model.starts_with("gpt") && !model.starts_with("gpt-oss");
    match (profile.serves, ReasoningModel::of(model)) {
        (_, ReasoningModel::Between(..)) => false,
        (Serves::OpenModels, _) => true,
        (Serves::OpenaiModels, ReasoningModel::Unknown) => !is_gpt,
        _ => false,
    }
}

/// Returns true for a provider whose reasoning models refuse `max_tokens`.
pub fn prefers_newer_bound(profile: &Profile) -> bool {
    profile.max_tokens_field == MaxTokensField::MaxCompletionTokens
}

/// Renames `max_tokens`; `None` if nothing changes.
pub fn with_newer_bound(body: &str) -> Option<String> {
    JsonObject::edited(body, |object| {
        let bound = object.take("max_tokens");
        object.set_default("max_completion_tokens", bound);
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vendor::test_profile;

    #[test]
    fn a_bound_is_renamed_where_it_could_be_ignored() {
        for (provider, model, expected) in [
            ("deepseek", "deepseek-v4-flash", true),
            ("zai", "glm-5.3", true),
            ("gpu", "llama", true),
            ("relay", "gpt-5.6-luna", false),
            ("azure", "my-deployment", false),
        ] {
            let found = needs_max_tokens(&test_profile(provider, model), model);
            assert_eq!(found, expected, "{provider}");
        }
    }

    #[test]
    fn ids_of_calls_keep_to_the_rules() {
        let long = "toolu_".repeat(9);
        let short = CallIds::Short.fit(&long);
        assert!(short.len() <= ID_MAX && short.starts_with("call_"));
        assert_eq!(CallIds::Short.fit("toolu_01A"), "toolu_01A");
        assert_eq!(CallIds::NineAlphanumeric.fit("aB3xK9mP2"), "aB3xK9mP2");
        let own = CallIds::NineAlphanumeric.fit("call_1");
        assert!(own.len() == 9 && own.bytes().all(|it| it.is_ascii_alphanumeric()));
        assert_eq!(own, CallIds::NineAlphanumeric.fit("call_1"));
        assert_ne!(own, CallIds::NineAlphanumeric.fit("call_2"));
    }
}
