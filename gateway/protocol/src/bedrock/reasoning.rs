//! Writes how much the model reasons, in the field of its family.

use super::messages::own_reasoning;
use super::model::Model;
use super::settings::Settings;
use super::wire::{Effort as EffortField, NovaReasoning};
use crate::anthropic::messages::{Thinking, thinking_budget};
use crate::conversation::{Content, Effort, Message, Notes, Request, Role, Target};
use crate::vendor::ReasoningField;

/// Room for the response if neither the request nor the model has a maximum length.
const RESPONSE_TOKENS: u64 = 4_096;

/// Writes the reasoning. `forces_tool`: the model must call a tool.
pub(super) fn write_reasoning(
    request: &Request,
    target: &Target<'_>,
    model: &Model<'_>,
    forces_tool: bool,
    settings: &mut Settings<'_>,
    notes: &mut Notes,
) {
    let wanted = request.reasoning;
    let from_budget = wanted.budget_tokens.map(Effort::from_budget);
    let effort = wanted.effort.or(from_budget);
    let Some((field, efforts)) = model.reasoning() else {
        if effort.is_some_and(|effort| effort != Effort::None) {
            notes.ignore("reasoning");
        }
        return;
    };
    if field == ReasoningField::Adaptive {
        return write_adaptive(effort, efforts, wanted.is_shown, model, settings);
    }
    // As at Anthropic, a client that wants to see the reasoning gets some.
    let is_implied = wanted.is_shown && field == ReasoningField::Budget;
    let Some(effort) = effort.or(is_implied.then_some(Effort::Medium)) else {
        return;
    };
    if field == ReasoningField::Budget {
        let tokens = wanted.budget_tokens.unwrap_or(effort.budget_tokens());
        // With a budget, Claude refuses forced tools, and results of tools that it called without
        // reasoning.
        let is_refused = forces_tool || continues_without_reasoning(request, model);
        if tokens > 0
            && (is_refused || !write_budget(wanted.budget_tokens, effort, target, settings))
        {
            notes.ignore("reasoning");
        }
        return;
    }
    let Some(closest) = closest(efforts, effort) else {
        return;
    };
    let word = closest.as_str();
    match field {
        ReasoningField::Nova if effort == Effort::None => {}
        ReasoningField::Nova => write_nova(closest, settings),
        ReasoningField::Responses => {
            settings.fields.reasoning = Some(EffortField {
                effort: word,
                summary: wanted.is_shown.then_some("auto"),
            });
        }
        ReasoningField::Word => settings.fields.reasoning_config = Some(word),
        _ => settings.fields.reasoning_effort = Some(word),
    }
}

/// The smallest of the efforts that is enough, or else the largest.
fn closest(efforts: &[Effort], wanted: Effort) -> Option<Effort> {
    let mut enough = efforts.iter().filter(|effort| **effort >= wanted);
    enough.next().or(efforts.last()).copied()
}

/// Writes a number of tokens, which are a part of the maximum length. Returns false if that leaves
/// no room for reasoning.
fn write_budget(
    own: Option<u64>,
    effort: Effort,
    target: &Target<'_>,
    settings: &mut Settings<'_>,
) -> bool {
    let (own, most) = match settings.inference.max_tokens.or(target.max_output_tokens) {
        Some(most) => (own, most),
        None => {
            let tokens = own.unwrap_or(effort.budget_tokens());
            (Some(tokens), tokens.saturating_add(RESPONSE_TOKENS))
        }
    };
    let Some(budget_tokens) = thinking_budget(own, effort, most) else {
        return false;
    };
    settings.inference.max_tokens = Some(most);
    settings.fields.thinking = Some(Thinking::Enabled { budget_tokens });
    true
}

/// Claude 5 and later reason by default, and hide it by default.
fn write_adaptive(
    effort: Option<Effort>,
    efforts: &[Effort],
    is_shown: bool,
    model: &Model<'_>,
    settings: &mut Settings<'_>,
) {
    let is_left_alone = match effort {
        Some(Effort::None) => !model.is_claude_from(5, 0),
        Some(_) => false,
        None => !is_shown,
    };
    if is_left_alone {
        return;
    }
    if effort == Some(Effort::None) && model.can_stop_reasoning() {
        settings.fields.thinking = Some(Thinking::Disabled);
        return;
    }
    settings.fields.thinking = Some(Thinking::Adaptive {
        display: is_shown.then_some("summarized"),
    });
    let effort = effort.and_then(|effort| closest(efforts, effort));
    settings.fields.output_config = effort.map(|effort| EffortField {
        effort: effort.as_str(),
        summary: None,
    });
}

/// With high effort, Nova refuses a maximum length, which matters more.
fn write_nova(effort: Effort, settings: &mut Settings<'_>) {
    let effort = match settings.inference.max_tokens {
        Some(_) => effort.min(Effort::Medium),
        None => effort,
    };
    settings.fields.nova_reasoning = Some(NovaReasoning {
        r#type: "enabled",
        max_reasoning_effort: effort.as_str(),
    });
}

/// Returns true if the model continues the beginning of its response, or a turn with calls that does
/// not begin with reasoning.
fn continues_without_reasoning(request: &Request, model: &Model<'_>) -> bool {
    let messages = request.messages.iter();
    let messages: Vec<&Message> = messages.filter(|it| it.role != Role::System).collect();
    let is_own = |message: &&Message| message.role == Role::Assistant;
    let Some(last) = messages.iter().rposition(is_own) else {
        return false;
    };
    let has_results = |message: &&Message| {
        let mut parts = message.parts.iter();
        parts.any(|part| matches!(part.content, Content::ToolResult(_)))
    };
    // The turn began after the last request of the user.
    let mut before = messages[..last].iter();
    let asked = before.rposition(|it| !is_own(it) && !has_results(it));
    let turn = messages[asked.map_or(0, |at| at + 1)..].iter();
    let mut firsts = turn.filter_map(|message| message.parts.first());
    let has_reasoning = firsts.any(|part| match &part.content {
        Content::Reasoning(reasoning) => own_reasoning(reasoning, model).is_some(),
        _ => false,
    });
    let later = &messages[last + 1..];
    later.is_empty() || later.iter().any(has_results) && !has_reasoning
}
