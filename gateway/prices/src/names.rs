//! Model names with and without a release date.

pub use policy::undated;

/// Returns true if two names refer to the same model. Providers respond with the name of
/// the release (`claude-opus-5-20260401`) when a request has the plain name.
pub fn is_same_model(one: &str, other: &str) -> bool {
    one == other || undated(one) == undated(other)
}

/// Returns `ft:BASE` for `ft:BASE:ORGANIZATION:SUFFIX:ID`, the name of a fine-tuned model at OpenAI.
pub(super) fn fine_tuned_class(name: &str) -> Option<&str> {
    let (base, _) = name.strip_prefix("ft:")?.split_once(':')?;
    name.get(.."ft:".len() + base.len())
}

/// Returns false for names in the list that stand for several models: price classes of
/// Together, templates for fine-tuned models, and regions of Azure and Bedrock.
pub(super) fn is_real(vendor: &str, name: &str) -> bool {
    !(name.starts_with("ft:")
        || name.starts_with("together-ai-")
        || (matches!(
            vendor,
            "azure" | "azure_ai" | "bedrock_converse" | "bedrock_mantle"
        ) && name.contains('/')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_left_out() {
        for (name, plain) in [
            ("claude-opus-5-20260401", "claude-opus-5"),
            ("claude-opus-5@20260401", "claude-opus-5"),
            ("gpt-5.4-2026-03-05", "gpt-5.4"),
            ("gpt-5-chat-latest", "gpt-5-chat"),
            ("gpt-6-luna", "gpt-6-luna"),
            ("-2026-03-05", "-2026-03-05"),
            ("gpt-4-0613", "gpt-4-0613"),
            ("é-2026-03-05", "é"),
            ("", ""),
        ] {
            assert_eq!(undated(name), plain);
        }
        assert!(is_same_model("gpt-5.4", "gpt-5.4-2026-03-05"));
        assert!(!is_same_model("gpt-5.4", "gpt-5.4-mini"));
    }
}
