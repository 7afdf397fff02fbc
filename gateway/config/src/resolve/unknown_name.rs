//! Describes references to names that do not exist, and suggests the most similar known name.

use super::EntityNames;
use crate::index::EntityKind;
use crate::problem::{Cause, Finding};

/// Returns a message such as "there is no team 'wbe', did you mean 'web'?".
pub(super) fn no_such(
    what: &str,
    name: &str,
    known: impl Iterator<Item = impl AsRef<str>>,
) -> String {
    let known: Vec<String> = known.map(|name| name.as_ref().to_owned()).collect();
    match crate::validate::nearest(name, &known) {
        Some(close) => format!("there is no {what} '{name}', did you mean '{close}'?"),
        None => format!("there is no {what} '{name}'"),
    }
}

pub(super) fn unknown(
    kind: EntityKind,
    name: &str,
    known: impl Iterator<Item = impl AsRef<str>>,
) -> Finding {
    Finding::unknown_name(kind.named(name), no_such(kind.words(), name, known))
}

pub(super) fn unknown_model(names: &EntityNames, provider: &str, model: &str) -> Finding {
    let what = format!("model of provider '{provider}' called");
    model_cause(provider, model).with_message(no_such(&what, model, names.models_of(provider)))
}

/// A model is defined either by its own entry or by the list of its provider, so the cause names both.
pub(super) fn model_cause(provider: &str, model: &str) -> Cause {
    Cause::UnknownName(vec![
        EntityKind::Model.named(&format!("{provider}/{model}")),
        EntityKind::Provider.named(provider),
    ])
}
