//! What the providers that speak this protocol do differently.

use std::borrow::Cow;

use bytes::Bytes;

use crate::JsonObject;
use crate::conversation::identifier::fingerprint;
use crate::conversation::{Target, TranslationError};
use crate::openai::model::ReasoningModel;

/// A provider with rules of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    /// OpenAI, also at Azure.
    OpenAi,
    /// DeepSeek, Moonshot and MiMo. Their models reason by default, and require the reasoning of
    /// earlier messages back.
    DeepSeek,
    /// Refuses every field that it does not know.
    Mistral,
    /// Groq and Cerebras. They serve open models, and refuse unknown fields of a message.
    Groq,
    /// Google's compatible endpoint.
    Gemini,
    /// Passes more on to other providers than OpenAI's fields.
    OpenRouter,
    /// Any other, such as a server of open models.
    Other,
}

/// The longest id of a call that OpenAI accepts.
const ID_MAX: usize = 40;

impl Provider {
    /// Recognizes a provider by a word of its name in the configuration, such as `azure-eu`.
    pub(super) fn named(name: &str) -> Self {
        let has = |word| has_word(name, word);
        let is_compatible = has("like") || has("compatible") || has("custom");
        match () {
            () if has("azure") || has("openai") && !is_compatible => Provider::OpenAi,
            () if ["deepseek", "moonshot", "kimi", "mimo"]
                .into_iter()
                .any(has) =>
            {
                Provider::DeepSeek
            }
            () if has("mistral") || has("codestral") => Provider::Mistral,
            () if has("gemini") || has("google") => Provider::Gemini,
            () if has("groq") || has("cerebras") => Provider::Groq,
            () if has("openrouter") => Provider::OpenRouter,
            () => Provider::Other,
        }
    }

    /// Servers of open models fill a template: text must be one string, and messages of one role
    /// must not follow one another.
    pub(super) fn fills_template(self) -> bool {
        matches!(
            self,
            Provider::DeepSeek | Provider::Mistral | Provider::Groq | Provider::Other
        )
    }

    /// DeepSeek's own API has only the mode for any JSON object, and so has Z.ai for older models.
    pub(super) fn takes_schemas(self, target: Target<'_>) -> bool {
        match self {
            Provider::DeepSeek => !target.base_model.starts_with("deepseek"),
            _ if is_zai(target) => glm_version(target.base_model).is_none_or(|it| it >= (5, 3)),
            _ => true,
        }
    }

    /// Returns an id of a call that the provider accepts. Equal ids stay equal.
    pub(super) fn call_id(self, id: &str) -> Cow<'_, str> {
        match self {
            // Exactly nine letters and digits.
            Provider::Mistral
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
            Provider::DeepSeek | Provider::Groq | Provider::Other
                if id.starts_with("functions.") =>
            {
                Cow::Borrowed(id)
            }
            _ if id.len() > ID_MAX => Cow::Owned(format!("call_{:016x}", fingerprint(id))),
            _ => Cow::Borrowed(id),
        }
    }
}

/// Returns true for the name that Databricks gives to a model of this family.
pub(super) fn is_at_databricks(model: &str, family: &str) -> bool {
    let name = model
        .strip_prefix("databricks-")
        .or(model.strip_prefix("system.ai."));
    name.is_some_and(|name| name.starts_with(family))
}

pub(super) fn is_zai(target: Target<'_>) -> bool {
    has_word(target.provider, "zai")
}

/// Returns the version of a GLM model. A name without one is an alias of the newest model.
pub(super) fn glm_version(model: &str) -> Option<(u32, u32)> {
    let (_, rest) = model.split_once("glm-")?;
    // Fireworks writes `5p2`.
    let mut numbers = rest.split(['.', 'p', '-', 'v']).map(str::parse::<u32>);
    let mut number = || numbers.next()?.ok();
    Some(number().map_or((u32::MAX, 0), |major| (major, number().unwrap_or(0))))
}

pub(super) fn has_word(name: &str, word: &str) -> bool {
    // This runs many times for each request, and most names are one short word.
    if name.len() <= word.len() {
        return name.eq_ignore_ascii_case(word);
    }
    let mut words = name
        .as_bytes()
        .split(|it| it.is_ascii() && !it.is_ascii_alphanumeric());
    words.any(|it| it.eq_ignore_ascii_case(word.as_bytes()))
}

/// Returns the name that says which rules apply to a model at a provider: its name in the
/// configuration if that has a known word, else that of its vendor.
pub fn rules_name<'a>(name: &'a str, vendor: Option<&'a str>, model: &str) -> &'a str {
    let vendor = match vendor.unwrap_or(name) {
        // Vertex AI also serves open models.
        vendor if has_word(vendor, "vertex") && model.contains("gemini-") => "gemini",
        vendor => vendor,
    };
    match Provider::named(name) {
        Provider::Other => vendor,
        // In a name such as `gemini-openai`, the word stands for the protocol.
        Provider::OpenAi if Provider::named(vendor) != Provider::Other => vendor,
        _ => name,
    }
}

/// Returns true if the output bound has to be in `max_tokens`. Servers of open models may ignore
/// `max_completion_tokens`, which matters if a strict limit relies on it.
pub fn needs_max_tokens(provider: &str, model: &str, is_strict: bool) -> bool {
    match Provider::named(provider) {
        Provider::DeepSeek | Provider::Mistral => true,
        Provider::Other if has_word(provider, "zai") => true,
        Provider::Other => is_strict && ReasoningModel::of(model) == ReasoningModel::Unknown,
        _ => false,
    }
}

/// Returns true if a provider that is not a known vendor probably serves this model itself. Otherwise
/// it is a proxy for OpenAI. Operators often name a server after its protocol.
pub fn serves_open_model(provider: &str, model: &str) -> bool {
    let is_gpt = model.starts_with("gpt") && !model.starts_with("gpt-oss");
    match (Provider::named(provider), ReasoningModel::of(model)) {
        (_, ReasoningModel::Between(..)) | (Provider::OpenAi, ReasoningModel::Never) => false,
        // A deployment at Azure may have any name.
        (Provider::OpenAi, ReasoningModel::Unknown) => !is_gpt && !has_word(provider, "azure"),
        _ => true,
    }
}

/// Returns true for Mistral's own API, whose streams always end with the usage. A server of the
/// operator may have the same name, and reports usage only if it is asked.
pub fn refuses_stream_options(host: &str) -> bool {
    host.ends_with(".mistral.ai")
}

/// Returns the body of a chat for a provider. All but OpenAI know the output bound by its older name.
pub fn with_known_bound(provider: &str, body: Bytes) -> Result<Bytes, TranslationError> {
    let has_newer = memchr::memmem::find(&body, b"max_completion_tokens").is_some();
    if !has_newer || Provider::named(provider) == Provider::OpenAi {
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

/// Returns true if a response has the requested service tier without naming it. Fireworks serves a
/// request with priority, or not at all.
pub fn implies_tier(vendor: &str, model: &str, tier: &str) -> bool {
    tier == "priority" && is_fireworks(vendor, model)
}

/// Its models have short names, too. Behind a proxy, only the long ones tell.
pub(super) fn is_fireworks(provider: &str, model: &str) -> bool {
    has_word(provider, "fireworks") || model.starts_with("accounts/fireworks/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_bound_has_the_name_that_the_provider_knows() {
        let body = Bytes::from_static(br#"{"max_completion_tokens":5,"n":1}"#);
        assert_eq!(with_known_bound("azure-eu", body.clone()).unwrap(), body);
        let older = with_known_bound("mistral", body).unwrap();
        assert_eq!(older, br#"{"n":1,"max_tokens":5}"#[..]);
        assert_eq!(with_known_bound("mistral", older.clone()).unwrap(), older);
        let twice = Bytes::from_static(br#"{"max_completion_tokens":5,"x":1,"x":1}"#);
        assert!(with_known_bound("mistral", twice).is_err());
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
            let found = [false, true].map(|is_strict| needs_max_tokens(provider, model, is_strict));
            assert_eq!(found, expected, "{provider}");
        }
    }

    #[test]
    fn names_with_a_known_word_are_recognized() {
        for (name, provider) in [
            ("openai", Provider::OpenAi),
            ("azure-eu", Provider::OpenAi),
            ("azure_ai", Provider::OpenAi),
            ("My-OpenAI", Provider::OpenAi),
            ("openai_like", Provider::Other),
            ("custom_openai", Provider::Other),
            ("deepseek", Provider::DeepSeek),
            ("moonshot", Provider::DeepSeek),
            ("kimi", Provider::DeepSeek),
            ("xiaomi_mimo", Provider::DeepSeek),
            ("mistral", Provider::Mistral),
            ("gemini", Provider::Gemini),
            ("openrouter", Provider::OpenRouter),
            ("groq", Provider::Groq),
            ("gpu", Provider::Other),
        ] {
            assert_eq!(Provider::named(name), provider, "{name}");
        }
    }

    #[test]
    fn ids_of_calls_keep_to_the_rules() {
        let long = "toolu_".repeat(9);
        let short = Provider::OpenAi.call_id(&long);
        assert!(short.len() <= ID_MAX && short.starts_with("call_"));
        assert_eq!(Provider::OpenAi.call_id("toolu_01A"), "toolu_01A");
        assert_eq!(Provider::Mistral.call_id("aB3xK9mP2"), "aB3xK9mP2");
        let own = Provider::Mistral.call_id("call_1");
        assert!(own.len() == 9 && own.bytes().all(|it| it.is_ascii_alphanumeric()));
        assert_eq!(own, Provider::Mistral.call_id("call_1"));
        assert_ne!(own, Provider::Mistral.call_id("call_2"));
    }

    #[test]
    fn the_vendor_decides_if_the_name_does_not() {
        for (name, vendor, model, provider) in [
            ("cn", Some("deepseek"), "m", Provider::DeepSeek),
            ("deepseek-eu", Some("azure"), "m", Provider::DeepSeek),
            (
                "eu",
                Some("vertex_ai"),
                "google/gemini-3.8-flash",
                Provider::Gemini,
            ),
            ("groq-openai", Some("groq"), "m", Provider::Groq),
            ("openai-eu", Some("bedrock_mantle"), "m", Provider::OpenAi),
            ("vertex", None, "meta/llama-4", Provider::Other),
            ("gpu", None, "gemini-like", Provider::Other),
        ] {
            assert_eq!(
                Provider::named(rules_name(name, vendor, model)),
                provider,
                "{name}"
            );
        }
    }
}
