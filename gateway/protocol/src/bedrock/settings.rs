//! Writes sampling and lengths, as far as the model takes them.

use super::model::Model;
use super::reasoning::write_reasoning;
use super::wire::{InferenceConfig, ModelFields, NovaInference};
use crate::anthropic::messages::{self, Thinking};
use crate::conversation::{Notes, Request, StopFilter, Target, TranslationError};

/// The settings of a request: Converse's own, and those of the model's protocol.
#[derive(Debug, Default)]
pub(super) struct Settings<'a> {
    pub(super) inference: InferenceConfig<'a>,
    pub(super) fields: ModelFields<'a>,
}

/// Writes the settings. `forces_tool`: the model must call a tool.
pub(super) fn write_settings<'a>(
    request: &'a Request,
    target: &Target<'_>,
    model: &Model<'_>,
    forces_tool: bool,
    notes: &mut Notes,
) -> Result<Settings<'a>, TranslationError> {
    let mut settings = Settings::default();
    if !request.stop.iter().all(|it| stops_at(*target, it)) {
        return Err(StopFilter::refusal());
    }
    settings.inference.stop_sequences = &request.stop;
    settings.inference.max_tokens = max_tokens(request, target, model);
    write_reasoning(request, target, model, forces_tool, &mut settings, notes);
    write_sampling(request, model, &mut settings, notes);
    for (name, is_set) in [
        ("seed", request.seed.is_some()),
        ("presence_penalty", is_other(request.presence_penalty, 0.0)),
        (
            "frequency_penalty",
            is_other(request.frequency_penalty, 0.0),
        ),
        ("user", request.user.is_some()),
    ] {
        if is_set {
            notes.ignore(name);
        }
    }
    Ok(settings)
}

/// Returns true if a model takes a stop sequence.
pub(crate) fn stops_at(target: Target<'_>, sequence: &str) -> bool {
    let model = Model::new(target);
    model.profile.takes_stop && (!model.is_claude() || messages::stops_at(sequence))
}

/// Without a maximum, Claude stops after 4096 tokens, reasoning included. Versions before 4.5
/// refuse one that does not fit into their context beside the prompt.
fn max_tokens(request: &Request, target: &Target<'_>, model: &Model<'_>) -> Option<u64> {
    let most = target.max_output_tokens;
    match request.max_output_tokens {
        Some(wanted) => Some(most.map_or(wanted, |most| wanted.min(most))),
        None => most.filter(|_| model.is_claude_from(4, 5)),
    }
}

fn write_sampling(
    request: &Request,
    model: &Model<'_>,
    settings: &mut Settings<'_>,
    notes: &mut Notes,
) {
    let Settings { inference, fields } = settings;
    // Models refuse sampling parameters while they reason.
    let thinks = !matches!(fields.thinking, None | Some(Thinking::Disabled));
    let nova = fields.nova_reasoning.as_ref();
    let thinks = thinks || nova.is_some_and(|nova| nova.max_reasoning_effort == "high");
    let is_taken = model.takes_sampling() && !thinks;
    // Claude takes one of the two since 4.1, so a default temperature gives way.
    let takes_one = model.is_claude_from(4, 1);
    let gives_way =
        takes_one && !is_other(request.temperature, 1.0) && is_other(request.top_p, 1.0);
    let temperature = request.temperature.filter(|_| is_taken && !gives_way);
    // Converse ends at 1, OpenAI at 2.
    inference.temperature = temperature.map(|temperature| temperature.min(1.0));
    inference.top_p = request
        .top_p
        .filter(|_| is_taken && !(takes_one && temperature.is_some()));
    match request.top_k.filter(|_| is_taken) {
        Some(top_k) if model.is_claude() => fields.top_k = Some(top_k),
        Some(top_k) if model.profile.takes_nova_extensions => {
            fields.inference_config = Some(NovaInference { top_k })
        }
        _ if request.top_k.is_some() => notes.ignore("top_k"),
        _ => {}
    }
    if inference.temperature != request.temperature && is_other(request.temperature, 1.0) {
        notes.ignore("temperature");
    }
    if inference.top_p != request.top_p && is_other(request.top_p, 1.0) {
        notes.ignore("top_p");
    }
}

/// Returns true for a value that has an effect.
fn is_other(value: Option<f64>, default: f64) -> bool {
    value.is_some_and(|value| value != default)
}
