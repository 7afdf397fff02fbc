//! The rules for Anthropic's Messages API.

use super::Parameters;
use crate::anthropic::messages::thinking_budget;
use crate::anthropic::model::Model;
use crate::conversation::Effort;

/// The first models that take only one of `temperature` and `top_p`.
const TAKES_ONE_OF_BOTH: (u8, u8) = (4, 1);

pub(super) fn fit(request: &mut Parameters<'_>) {
    let model = Model::new(request.target.base_model);
    if request.is_translated() {
        fit_sampling(request, model);
    } else if model.is_known_claude() {
        fit_thinking(request, model);
        fit_sampling(request, model);
    }
}

/// Each generation refuses the way in which the others are asked to think.
fn fit_thinking(request: &mut Parameters<'_>, model: Model) {
    match request.inner_text("thinking", "type").as_deref() {
        Some("enabled") if !model.takes_budget() => {
            request.fields.set("thinking", r#"{"type":"adaptive"}"#)
        }
        Some("disabled") if model.thinks_always() => request.remove("thinking"),
        Some("adaptive") if !model.is_adaptive() => {
            let max_tokens = request.number("max_tokens").unwrap_or_default() as u64;
            match thinking_budget(None, Effort::Medium, max_tokens).filter(|_| model.thinks()) {
                Some(budget) => {
                    let thinking = format!(r#"{{"type":"enabled","budget_tokens":{budget}}}"#);
                    request.fields.set("thinking", thinking);
                }
                None => request.remove("thinking"),
            }
        }
        _ => {}
    }
    if !model.takes_effort() {
        request
            .fields
            .edit_object("output_config", |it| _ = it.take("effort"));
    }
}

fn fit_sampling(request: &mut Parameters<'_>, model: Model) {
    let thinking = request.inner_text("thinking", "type");
    if !model.takes_sampling() || thinking.is_some_and(|it| it != "disabled") {
        request.reset("temperature", 1.0);
        request.reset("top_p", 1.0);
        request.remove("top_k");
    }
    if request.number("temperature").is_some_and(|it| it > 1.0) {
        request.fields.set("temperature", "1.0");
        request.lost.push("temperature");
    }
    let has_both = request.number("temperature").is_some() && request.number("top_p").is_some();
    if has_both && (request.is_translated() || model.version() >= TAKES_ONE_OF_BOTH) {
        request.remove("top_p");
    }
}
