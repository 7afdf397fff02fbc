//! Assigns the problems of a write to the parts of its form, and words them for its reader.
//!
//! The API names a JSON pointer, and uses the field names of the configuration file. Each problem
//! goes to the innermost field, row or section that contains its pointer, and labels replace the
//! names. A problem of a field that only the JSON tab has keeps its pointer.

use gateway_entities::PointerProblem;
use maud::{Markup, html};
use policy::NanoUsd;
use serde_json::Value;

use super::amounts::DOLLARS_ADVICE;
use super::fields::{Field, Input, Section};
use crate::display::capitalized;

/// A field, a row or a section.
struct FormPart {
    pointer: String,
    label: String,
    input: Option<Input>,
}

pub(super) struct FieldError {
    /// The pointer of its part; empty if the form has none for it.
    pub(super) pointer: String,
    pub(super) label: String,
    pub(super) message: String,
}

impl FieldError {
    pub(super) fn locate(sections: &[Section], body: &Value, problem: &PointerProblem) -> Self {
        // The API reports a missing field at the object that lacks it.
        let missing = problem.missing.as_deref();
        let pointer = missing.map_or_else(
            || problem.pointer.clone(),
            |field| format!("{}/{field}", problem.pointer),
        );
        let part = parts(sections, body)
            .into_iter()
            .filter(|part| {
                pointer == part.pointer || pointer.starts_with(&format!("{}/", part.pointer))
            })
            .max_by_key(|part| part.pointer.len());
        let message = sentence(sections, &problem.message);
        let Some(part) = part else {
            return Self {
                pointer: String::new(),
                label: problem.pointer.clone(),
                message,
            };
        };
        let entered = body.pointer(&pointer).and_then(Value::as_str);
        let message = match (part.input, entered) {
            (None, _) if part.pointer != pointer => {
                format!("{message} See {pointer} in the JSON tab.")
            }
            (Some(_), _) if missing.is_some() && part.pointer == pointer => {
                "This field is required.".to_owned()
            }
            (Some(Input::Money(_)), Some(text))
                if NanoUsd::from_decimal(text) == Err(policy::MoneyError::NotANumber) =>
            {
                DOLLARS_ADVICE.to_owned()
            }
            (Some(Input::Number), Some(_)) => {
                "Enter a positive whole number, such as 600.".to_owned()
            }
            _ => message,
        };
        Self {
            pointer: part.pointer,
            label: part.label,
            message,
        }
    }

    /// The message with the name of its field.
    pub(super) fn text(&self) -> String {
        if self.label.is_empty() {
            self.message.clone()
        } else {
            format!("{}: {}", self.label, self.message)
        }
    }
}

/// Lists the errors above a form, because their fields may be out of sight.
pub(super) fn summary(errors: &[FieldError]) -> Markup {
    html! {
        @if !errors.is_empty() {
            div.problems role="alert" {
                @for error in errors {
                    p { @if error.pointer.is_empty() { (error.text()) } @else { a href={ "#error" (error.pointer) } { (error.text()) } } }
                }
            }
        }
    }
}

fn parts(sections: &[Section], body: &Value) -> Vec<FormPart> {
    let mut parts = Vec::new();
    let mut add = |pointer, label, input| {
        parts.push(FormPart {
            pointer,
            label,
            input,
        })
    };
    for section in sections {
        if let Some(list) = &section.list {
            add(format!("/{}", list.field), section.title.to_owned(), None);
        }
        for (row, number) in section.rows(body).into_iter().zip(1_usize..) {
            let row_label = section
                .list
                .as_ref()
                .map(|list| format!("{} {number}", list.noun));
            for Field(pointer, label, input) in section.fields {
                let suffix = row_label
                    .as_ref()
                    .map(|row| format!(" ({row})"))
                    .unwrap_or_default();
                add(
                    format!("{row}{pointer}"),
                    format!("{label}{suffix}"),
                    Some(*input),
                );
            }
            if let Some(label) = row_label {
                add(row, capitalized(label), None);
            }
        }
    }
    parts
}

/// Rewrites a message of the API as a sentence with the labels of the form.
fn sentence(sections: &[Section], message: &str) -> String {
    let label_of = |name: &str| {
        sections.iter().find_map(|section| {
            let field = section.fields.iter().find(|field| field.0[1..] == *name);
            let list = section.list.as_ref().filter(|list| list.field == name);
            field.map(|field| field.1).or(list.map(|_| section.title))
        })
    };
    // In the console, that section of the file is a page.
    let message = message
        .replace("in the section `models`", "on the page Models")
        .replace("the section `models`", "the page Models");
    let pieces = message.split('`').enumerate().map(|(index, piece)| {
        if index % 2 == 0 {
            piece.to_owned()
        } else {
            format!(
                "“{}”",
                label_of(piece.trim_end_matches(": true")).unwrap_or(piece)
            )
        }
    });
    // After a pointer, a message may begin with its verb.
    let lacks_subject = ["is ", "has ", "must ", "needs ", "looks ", "cannot be "]
        .iter()
        .any(|verb| message.starts_with(verb));
    let subject = lacks_subject.then(|| "this ".to_owned());
    let text = capitalized(subject.into_iter().chain(pieces).collect());
    if text.ends_with(['.', '?']) {
        text
    } else {
        text + "."
    }
}
