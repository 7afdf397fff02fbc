//! How much the model reasons, in the words of each provider.

use serde::Serialize;

use crate::conversation::{AllowedTools, Effort, Notes, Request, Target, ToolChoice};
use crate::gemini;
use crate::openai::model::{ReasoningModel, gpt_version};
use crate::vendor::{EffortRule, LeastReasoning};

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
pub(super) fn reasoning(request: &Request, target: Target<'_>, notes: &mut Notes) -> Reasoning {
    let budget = request.reasoning.budget_tokens.map(Effort::from_budget);
    let wanted = request.reasoning.effort.or(budget);
    let profile = target.profile;
    let is_off = wanted == Some(Effort::None);
    let is_forced = is_forced(&request.tool_choice);
    let thinking_off = Reasoning {
        thinking: Some(Thinking { kind: "disabled" }),
        ..Reasoning::default()
    };
    let sent = match (profile.least_reasoning, profile.effort) {
        (LeastReasoning::EffortLow, _) if is_off => Some(Effort::Low),
        (LeastReasoning::EffortNone, _) if is_off => wanted,
        (LeastReasoning::ThinkingOff, _) | (_, EffortRule::ThinkingSwitch) if is_off => {
            return thinking_off;
        }
        (_, EffortRule::ThinkingSwitch) if is_forced => {
            if wanted.is_some() {
                notes.ignore("reasoning_effort");
            }
            return thinking_off;
        }
        (_, EffortRule::Any | EffortRule::ThinkingSwitch) => wanted,
        (_, EffortRule::Openai) => return of_openai(request, target, wanted, notes),
        // Its models cannot all be kept from reasoning.
        (_, EffortRule::Gemini) => {
            wanted.map(|it| it.clamp(gemini::lowest_effort(target.base_model), Effort::High))
        }
        (_, EffortRule::LowToHigh) => wanted.map(|it| it.clamp(Effort::Low, Effort::High)),
        (_, EffortRule::Refused | EffortRule::AlwaysOn) => None,
    };
    if wanted.is_some() && sent.is_none() {
        notes.ignore("reasoning_effort");
    }
    Reasoning {
        effort: sent.map(Effort::as_str),
        refuses_choice: is_forced && profile.effort == EffortRule::AlwaysOn,
        ..Reasoning::default()
    }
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
