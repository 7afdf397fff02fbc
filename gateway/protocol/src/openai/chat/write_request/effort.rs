//! How much the model reasons, in the words of each provider.

use serde::Serialize;

use crate::conversation::{AllowedTools, Effort, Notes, Request, Target, ToolChoice};
use crate::gemini;
use crate::openai::chat::provider::{Provider, glm_version, is_fireworks, is_zai};
use crate::openai::model::{ReasoningModel, gpt_version};

/// The first of OpenAI's models that takes tools in this protocol only if it does not reason.
const REASONS_OR_CALLS: (u32, u32) = (5, 2);

/// What a request says about reasoning.
#[derive(Debug, Default)]
pub(super) struct Reasoning {
    /// The field `reasoning_effort`.
    pub(super) effort: Option<&'static str>,
    /// The field `thinking`.
    pub(super) thinking: Option<Thinking>,
    /// The model refuses `temperature` and `top_p`.
    pub(super) refuses_sampling: bool,
    /// The model refuses penalties.
    pub(super) refuses_penalties: bool,
    /// The model refuses the `tool_choice` of the request.
    pub(super) refuses_choice: bool,
}

/// The switch of DeepSeek, Moonshot and Z.ai.
#[derive(Debug, Serialize)]
pub(super) struct Thinking {
    #[serde(rename = "type")]
    kind: &'static str,
}

/// Chooses what is sent.
pub(super) fn reasoning(
    request: &Request,
    target: Target<'_>,
    provider: Provider,
    notes: &mut Notes,
) -> Reasoning {
    let budget = request.reasoning.budget_tokens.map(Effort::from_budget);
    let wanted = request.reasoning.effort.or(budget);
    // Moonshot has fixed values, which depend on whether the model reasons.
    let is_fixed = provider == Provider::DeepSeek && target.base_model.starts_with("kimi-");
    let always_reasons = is_fixed && target.base_model.starts_with("kimi-k2.7-code");
    let unset = Reasoning {
        refuses_choice: always_reasons && is_forced(&request.tool_choice),
        refuses_sampling: is_fixed,
        refuses_penalties: is_fixed,
        ..Reasoning::default()
    };
    if let Some(least) = least_of_glm(target).filter(|_| wanted == Some(Effort::None)) {
        return least;
    }
    let sent = match provider {
        Provider::OpenAi => return of_openai(request, target, wanted, notes),
        Provider::OpenRouter => wanted,
        Provider::DeepSeek if always_reasons => None,
        // They refuse forced calls while they reason.
        Provider::DeepSeek if wanted == Some(Effort::None) || is_forced(&request.tool_choice) => {
            if wanted.is_some_and(|it| it != Effort::None) {
                notes.ignore("reasoning_effort");
            }
            return Reasoning {
                thinking: Some(Thinking { kind: "disabled" }),
                ..unset
            };
        }
        Provider::DeepSeek => wanted,
        // Its models cannot all be kept from reasoning.
        Provider::Gemini => {
            wanted.map(|it| it.clamp(gemini::lowest_effort(target.base_model), Effort::High))
        }
        Provider::Mistral | Provider::Groq | Provider::Other
            if target.base_model.contains("gpt-oss") =>
        {
            wanted.map(|it| it.clamp(Effort::Low, Effort::High))
        }
        // Most servers refuse the field for models that do not know it. Others reason by default.
        Provider::Mistral | Provider::Groq | Provider::Other => None,
    };
    if wanted.is_some() && sent.is_none() {
        notes.ignore("reasoning_effort");
    }
    Reasoning {
        effort: sent.map(Effort::as_str),
        ..unset
    }
}

/// Returns what makes GLM reason least at Z.ai and Fireworks. By default it reasons so long that a
/// short answer never begins. `None` for other models and providers.
fn least_of_glm(target: Target<'_>) -> Option<Reasoning> {
    let version = glm_version(target.base_model)?;
    let is_fireworks = is_fireworks(target.provider, target.base_model);
    if !is_fireworks && !is_zai(target) {
        return None;
    }
    let mut least = Reasoning::default();
    match version {
        _ if version < (4, 5) => return None,
        _ if version >= (5, 3) => least.effort = Some(Effort::Low.as_str()),
        _ if is_fireworks => least.effort = Some(Effort::None.as_str()),
        _ => least.thinking = Some(Thinking { kind: "disabled" }),
    }
    Some(least)
}

fn of_openai(
    request: &Request,
    target: Target<'_>,
    wanted: Option<Effort>,
    notes: &mut Notes,
) -> Reasoning {
    let model = ReasoningModel::of(target.base_model);
    let reasons = matches!(model, ReasoningModel::Between(..));
    let calls =
        !request.tools.is_empty() && gpt_version(target.base_model) >= Some(REASONS_OR_CALLS);
    let sent = match wanted {
        _ if calls && reasons => Some(Effort::None),
        // Only GPT-5 itself knows `minimal`.
        Some(Effort::Minimal) if !reasons => model.effort(Effort::Low),
        wanted => wanted.and_then(|effort| model.effort(effort)),
    };
    if wanted.is_some_and(|it| it != Effort::None) && sent.is_none_or(|it| it == Effort::None) {
        notes.ignore("reasoning_effort");
    }
    let refuses_sampling = sent.map_or(reasons, |it| it != Effort::None);
    Reasoning {
        effort: sent.map(Effort::as_str),
        thinking: None,
        refuses_choice: false,
        refuses_sampling,
        refuses_penalties: refuses_sampling || reasons,
    }
}

fn is_forced(choice: &ToolChoice) -> bool {
    match choice {
        ToolChoice::Required | ToolChoice::Named(_) => true,
        ToolChoice::Allowed(AllowedTools { required, .. }) => *required,
        ToolChoice::Auto | ToolChoice::None => false,
    }
}
