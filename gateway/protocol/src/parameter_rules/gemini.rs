//! The rules for a client's own `generateContent` request. Google takes each name in two spellings.

use super::Parameters;
use crate::JsonObject;
use crate::gemini::Capabilities;

pub(super) fn fit(request: &mut Parameters<'_>) {
    let model = Capabilities::of(request.target.base_model);
    let most = request.target.max_output_tokens;
    if !model.is_known() {
        return;
    }
    for name in ["generationConfig", "generation_config"] {
        request.fields.edit_object(name, |config| {
            for name in ["maxOutputTokens", "max_output_tokens"] {
                if let Some(most) = most.filter(|most| number(config, name) > Some(*most as f64)) {
                    config.set(name, most.to_string());
                }
            }
            for name in ["thinkingConfig", "thinking_config"] {
                if model.thinks() {
                    config.edit_object(name, |thinking| fit_thinking(thinking, model));
                } else {
                    config.take(name);
                }
            }
        });
    }
}

/// Replaces a thinking level or budget that the model would refuse. Gemini 2.5 accepts only budgets within a
/// range. Later models lack some levels, and cannot turn thinking off.
fn fit_thinking(config: &mut JsonObject<'_>, model: Capabilities<'_>) {
    const LEVELS: [&str; 2] = ["thinkingLevel", "thinking_level"];
    const BUDGETS: [&str; 2] = ["thinkingBudget", "thinking_budget"];
    let level = LEVELS.iter().find_map(|name| config.text(name));
    // A budget of -1 lets the model decide, which every model accepts.
    let budget = BUDGETS.iter().find_map(|name| number(config, name));
    let budget = budget.filter(|it| *it >= 0.0).map(|it| it as u64);
    if let Some((name, value)) = model.replacement(level.as_deref(), budget) {
        config.retain(|it| !LEVELS.contains(&it) && !BUDGETS.contains(&it));
        config.set(name, value);
    }
}

fn number(object: &JsonObject<'_>, name: &str) -> Option<f64> {
    object.value(name)?.parse().ok()
}
