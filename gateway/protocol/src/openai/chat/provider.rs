//! Fits the ids of calls and the output bound to a profile.

use std::borrow::Cow;

use bytes::Bytes;

use crate::JsonObject;
use crate::conversation::TranslationError;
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

/// Returns true if the output bound has to be in `max_tokens`. Servers of open models may ignore
/// `max_completion_tokens`, which matters if a strict limit relies on it.
pub fn needs_max_tokens(profile: &Profile, model: &str, is_strict: bool) -> bool {
    match profile.max_tokens_field {
        MaxTokensField::MaxTokens => true,
        MaxTokensField::Unknown => {
            is_strict && ReasoningModel::of(model) == ReasoningModel::Unknown
        }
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

/// Returns the body of a chat for a provider. All but OpenAI know the output bound by its older name.
pub fn with_known_bound(profile: &Profile, body: Bytes) -> Result<Bytes, TranslationError> {
    let has_newer = memchr::memmem::find(&body, b"max_completion_tokens").is_some();
    if !has_newer || profile.max_tokens_field == MaxTokensField::MaxCompletionTokens {
        return Ok(body);
    }
    let text = std::str::from_utf8(&body).unwrap_or_default();
    // Sent as it is, the body would have no bound there.
    let object = JsonObject::parse(text);
    let mut object =
        object.map_err(|error| TranslationError::invalid("body", error.to_string()))?;
    Ok(match object.take("max_completion_tokens") {
        Some(bound) => {
            object.set_default("max_tokens", Some(bound));
            object.to_string().into()
        }
        None => body,
    })
}

/// Renames `max_tokens` for a provider whose reasoning models refuse it; `None` if nothing changes.
pub fn with_newer_bound(profile: &Profile, body: &str) -> Option<String> {
    if profile.max_tokens_field != MaxTokensField::MaxCompletionTokens {
        return None;
    }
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
    fn the_output_bound_has_the_name_that_the_provider_knows() {
        let body = Bytes::from_static(br#"{"max_completion_tokens":5,"n":1}"#);
        assert_eq!(
            with_known_bound(&test_profile("azure-eu", "m"), body.clone()).unwrap(),
            body
        );
        let older = with_known_bound(&test_profile("mistral", "m"), body).unwrap();
        assert_eq!(older, br#"{"n":1,"max_tokens":5}"#[..]);
        assert_eq!(
            with_known_bound(&test_profile("mistral", "m"), older.clone()).unwrap(),
            older
        );
        let twice = Bytes::from_static(br#"{"max_completion_tokens":5,"x":1,"x":1}"#);
        assert!(with_known_bound(&test_profile("mistral", "m"), twice).is_err());
    }

    #[test]
    fn a_bound_is_renamed_where_it_could_be_ignored() {
        for (provider, model, expected) in [
            ("deepseek", "deepseek-v4-flash", [true, true]),
            ("zai", "glm-5.3", [true, true]),
            ("gpu", "llama", [false, true]),
            ("relay", "gpt-5.6-luna", [false, false]),
            ("azure", "my-deployment", [false, false]),
        ] {
            let found = [false, true].map(|is_strict| {
                needs_max_tokens(&test_profile(provider, model), model, is_strict)
            });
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
