//! Converts the JSON of an entity to the values of a form, and merges the form back into it.
//!
//! Only the fields that the reader has changed are written. So a form never loses or rewrites what it
//! cannot show. An emptied list is written as `[]`, because an absent one often means "all".

use std::collections::HashMap;

use gateway_config::EntityKind;
use serde_json::{Value, json};

use super::fields::{Field, Input, Offer, Section};
use super::{amounts, list_text};
use crate::console::widgets::text;

pub(super) type Submitted = HashMap<String, String>;

/// Returns the text of a form field, exactly as the browser submits it if the reader changes nothing.
pub(super) fn shown(body: &Value, pointer: &str, input: Input) -> String {
    match (input, body.pointer(pointer)) {
        // An absent list allows all models, so it is shown as `*`. An empty field then always means no
        // model.
        (Input::Picked(Offer::ModelsOfRow, _), None) => "*".to_owned(),
        (_, None | Some(Value::Object(_) | Value::Bool(false))) => String::new(),
        // Leave the field empty, or a secret that is pasted beside the mask would be stored with the mask.
        (Input::Secret, Some(value)) if value == gateway_config::encryption::MASK => String::new(),
        (Input::Time, Some(time)) => policy::Timestamp::from_rfc3339(&text(time))
            .map(|it| it.to_rfc3339().chars().take(16).collect())
            .unwrap_or_default(),
        (_, Some(Value::Array(items))) => list_text::format(items),
        (Input::Text(_), Some(value)) => normalized(&text(value)),
        // All other inputs have a single line, from which browsers remove line breaks.
        (_, Some(value)) => normalized(&text(value)).replace('\n', ""),
    }
}

/// Normalizes text for comparison with a submitted form. Browsers send each line break as CRLF, and replace
/// NUL.
fn normalized(text: &str) -> String {
    text.replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace('\0', "\u{fffd}")
}

/// Writes the changed form fields into `body`, and adds or removes a row if that button was pressed.
pub(super) fn merge(sections: &[Section], body: &mut Value, form: &Submitted) {
    let before = body.clone();
    for section in sections {
        let rows = section.rows(&before);
        for (row, Field(pointer, _, input)) in rows
            .iter()
            .flat_map(|row| section.fields.iter().map(move |it| (row, it)))
        {
            let name = format!("{row}{pointer}");
            let entered = match (form.get(&name), input) {
                (Some(entered), _) => normalized(entered),
                // Browsers leave out a checkbox that is not checked.
                (None, Input::Flag) => String::new(),
                (None, _) => continue,
            };
            let entered = entered.trim();
            // If the reader ticked a team or customer and cleared it again, write the empty list. An absent
            // list would make the role apply everywhere.
            let has_picked_owners = matches!(
                input,
                Input::Picked(Offer::Entities(EntityKind::Team | EntityKind::Customer), _)
            ) && form.contains_key(&format!("picked{name}"));
            if (has_picked_owners || entered != shown(&before, &name, *input).trim())
                && let Some(item) = body.pointer_mut(row)
            {
                set(item, &pointer[1..], parsed(entered, *input));
            }
        }
        let Some(list) = &section.list else {
            continue;
        };
        if list.absent_means_all
            && form
                .get("allow_all")
                .is_some_and(|field| field == list.field)
        {
            set(body, list.field, None);
        }
        let mut items = body[list.field].as_array().cloned().unwrap_or_default();
        if form.get("add").is_some_and(|it| it == list.field) {
            items.extend(serde_json::from_str(list.item));
        } else if let Some(index) = rows.iter().position(|it| Some(it) == form.get("remove")) {
            items.remove(index);
        } else {
            continue;
        }
        set(body, list.field, Some(items.into()));
    }
}

/// Removes empty lists and periods that the API would refuse, but only where the removal grants nothing.
pub(super) fn remove_unused(kind: EntityKind, body: &mut Value) {
    let limits = body
        .get_mut("rate_limits")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    for limit in limits.filter(|it| {
        it["requests"].is_null() && it["tokens"].is_null() && !it["concurrent"].is_null()
    }) {
        set(limit, "every", None);
    }
    let has_items = |field: &str| body[field].get(0).is_some();
    let field = match kind {
        EntityKind::Role if has_items("teams") => "customers",
        EntityKind::Role if has_items("customers") => "teams",
        EntityKind::Model => "choices",
        EntityKind::Provider => "keys",
        _ => return,
    };
    if body[field] == json!([]) {
        set(body, field, None);
    }
}

/// Converts the text of a field to JSON. Invalid input stays a string, so that the API reports the problem.
fn parsed(entered: &str, input: Input) -> Option<Value> {
    Some(match input {
        Input::Flag => (!entered.is_empty()).into(),
        Input::List(_) | Input::Picked(..) => list_text::parse(entered).into(),
        _ if entered.is_empty() => return None,
        Input::Money(_) => amounts::dollars(entered).into(),
        Input::Number => amounts::ungrouped(entered)
            .parse::<u64>()
            .map_or_else(|_| entered.into(), Value::from),
        Input::Time => format!("{entered}:00Z").into(),
        _ => entered.into(),
    })
}

fn set(parent: &mut Value, path: &str, value: Option<Value>) {
    if value.is_some() && !parent.is_object() {
        *parent = json!({});
    }
    let Some(fields) = parent.as_object_mut() else {
        return;
    };
    match (path.split_once('/'), value) {
        (Some((field, rest)), value) => {
            set(fields.entry(field).or_insert(Value::Null), rest, value);
            fields.retain(|name, inner| name != field || *inner != json!({}));
        }
        (None, Some(value)) => drop(fields.insert(path.to_owned(), value)),
        (None, None) => drop(fields.remove(path)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(kind: EntityKind, mut body: Value, changes: &[(&str, &str)]) -> Value {
        let (sections, mut form) = (super::super::fields::of(kind), Submitted::new());
        for section in sections {
            for row in section.rows(&body) {
                let names = section
                    .fields
                    .iter()
                    .map(|it| (format!("{row}{}", it.0), it.2));
                form.extend(names.map(|(name, input)| (name.clone(), shown(&body, &name, input))));
            }
        }
        form.extend(changes.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
        merge(sections, &mut body, &form);
        body
    }

    #[test]
    fn a_form_keeps_what_it_cannot_show() {
        let mut key = json!({
            "active": true, "tags": {"a": "b"}, "expires_at": "2030-01-01T10:00:30+02:00",
            "providers": [{"name": "none", "models": []}],
            "budgets": [{"limit_usd": "1", "every": "1d"}, {"limit_usd": "5", "every": "6h", "shadow": true}],
        });
        let changes = [
            ("/budgets/1/limit_usd", " 7.5 "),
            ("remove", "/budgets/0"),
            ("/active", ""),
        ];
        let changed = merged(EntityKind::VirtualKey, key.clone(), &changes);
        key["budgets"] = json!([{"limit_usd": "7.5", "every": "6h", "shadow": true}]);
        key["active"] = false.into();
        assert_eq!(changed, key);
    }

    #[test]
    fn a_price_changes_between_a_word_and_amounts() {
        let (word, amounts) = (json!({"price": "free"}), json!({"price": {"input": "1"}}));
        assert_eq!(
            merged(EntityKind::Model, word.clone(), &[("/price/input", "1")]),
            amounts
        );
        assert_eq!(
            merged(
                EntityKind::Model,
                amounts,
                &[("/price", "free"), ("/price/input", "")]
            ),
            word
        );
    }
}
