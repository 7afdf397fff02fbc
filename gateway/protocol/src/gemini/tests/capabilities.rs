//! What models accept.

use crate::conversation::{Effort, Reasoning};
use crate::gemini::capabilities::Capabilities;

#[test]
fn versions() {
    for (model, is_third_generation, has_fixed_sampling) in [
        ("gemini-2.5-pro", false, false),
        ("models/gemini-3-flash-preview", true, false),
        ("gemini-3.5-flash", true, false),
        ("gemini-3.5-flash-lite", true, true),
        ("google/gemini-3.8-flash", true, true),
        ("gemini-4-neon", true, true),
        ("gemini-flash-latest", true, true),
        ("gemma-4-26b-a4b-it", false, false),
    ] {
        let model = Capabilities::of(model);
        let found = (model.is_third_generation(), model.has_fixed_sampling());
        assert_eq!(
            found,
            (is_third_generation, has_fixed_sampling),
            "{model:?}"
        );
    }
}

#[test]
fn reasoning_fits_the_model() {
    for (model, effort, budget_tokens, expected) in [
        (
            "gemini-3.8-flash",
            Some(Effort::None),
            None,
            r#"Level":"LOW"#,
        ),
        (
            "gemini-3.6-flash",
            Some(Effort::None),
            None,
            r#"Level":"MINIMAL"#,
        ),
        (
            "gemini-3.1-pro-preview",
            Some(Effort::Max),
            None,
            r#"Level":"HIGH"#,
        ),
        (
            "gemini-3-pro-preview",
            Some(Effort::Medium),
            None,
            r#"Level":"HIGH"#,
        ),
        ("gemini-4-neon", Some(Effort::Max), None, r#"Level":"XHIGH"#),
        (
            "gemini-4-argon",
            Some(Effort::Low),
            Some(8_000),
            r#"Level":"MEDIUM"#,
        ),
        (
            "gemini-2.5-pro",
            Some(Effort::None),
            None,
            r#"Budget":128}"#,
        ),
        (
            "gemini-2.5-flash",
            Some(Effort::None),
            None,
            r#"Budget":0}"#,
        ),
        ("gemini-2.5-flash-lite", None, Some(100), r#"Budget":512}"#),
        ("gemini-2.5-flash", None, Some(99_999), r#"Budget":24576}"#),
        ("gemma-4-26b-a4b-it", Some(Effort::High), None, "null"),
        ("gemini-3.8-flash", None, None, "null"),
    ] {
        let found = thinking(model, effort, budget_tokens, false);
        assert!(found.contains(expected), "{model}: {found}");
    }
    let shown = |effort| thinking("gemini-2.5-flash", effort, None, true);
    assert_eq!(shown(None), r#"{"includeThoughts":true}"#);
    assert_eq!(shown(Some(Effort::None)), r#"{"thinkingBudget":0}"#);
}

fn thinking(model: &str, effort: Option<Effort>, budget: Option<u64>, is_shown: bool) -> String {
    let reasoning = Reasoning {
        effort,
        budget_tokens: budget,
        is_shown,
    };
    let thinking = Capabilities::of(model).thinking(reasoning);
    serde_json::to_string(&thinking).unwrap()
}
