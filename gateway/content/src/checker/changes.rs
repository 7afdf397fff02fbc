//! Finds what a service has changed, and carries it over to the texts of a body.
//!
//! A service may return changed texts, tool calls, tools or messages. The last three are in OpenAI's
//! format, and the body may be in any protocol. So each change is reduced to pairs of an old and a new
//! string, and applied wherever the body has the old one. A change that is more than that, such as a
//! removed message, cannot be applied, and is never ignored.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::parts;

/// A string that a service has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub old: String,
    pub new: String,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("its service has changed more than text, which the gateway cannot apply")]
pub struct UnsupportedChange;

pub(super) fn between(sent: &Value, returned: &Value) -> Result<Vec<Change>, UnsupportedChange> {
    let mut changes = Vec::new();
    compare(sent, returned, false, &mut changes)?;
    Ok(changes)
}

/// Servers add and drop optional fields when they serialize a message again, so the set of fields
/// matters only within the arguments of a tool.
fn compare(
    sent: &Value,
    returned: &Value,
    is_argument: bool,
    changes: &mut Vec<Change>,
) -> Result<(), UnsupportedChange> {
    match (sent, returned) {
        _ if sent == returned => {}
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (old, new) in old.iter().zip(new) {
                compare(old, new, is_argument, changes)?;
            }
        }
        (Value::Object(old), Value::Object(new)) if !is_argument || old.len() == new.len() => {
            for (name, old) in old {
                let parsed = |value: &Value| json_object(value.as_str()?);
                match new.get(name) {
                    None if is_argument || old.is_array() => return Err(UnsupportedChange),
                    None => {}
                    Some(new) if name == "arguments" => match parsed(old).zip(parsed(new)) {
                        Some((old, new)) => compare(&old, &new, true, changes)?,
                        None => compare(old, new, true, changes)?,
                    },
                    Some(new) => compare(old, new, is_argument, changes)?,
                }
            }
        }
        (Value::String(_) | Value::Number(_), Value::String(new)) => changes.push(Change {
            old: as_text(sent),
            new: new.clone(),
        }),
        _ => return Err(UnsupportedChange),
    }
    Ok(())
}

/// Returns the new value of each text that changes. Of two changes of a string, the first applies.
pub(super) fn apply<'a>(
    changes: impl Iterator<Item = &'a Change>,
    texts: &[String],
) -> Result<Vec<Option<String>>, UnsupportedChange> {
    let mut replacements = HashMap::new();
    for change in changes {
        replacements.entry(&*change.old).or_insert(&*change.new);
    }
    if replacements.is_empty() {
        return Ok(vec![None; texts.len()]);
    }
    let mut applied = HashSet::new();
    let mut look_up = |text: &str| {
        let (old, new) = replacements.get_key_value(text)?;
        applied.insert(*old);
        Some(*new)
    };
    let mut changed_texts = Vec::with_capacity(texts.len());
    for text in texts {
        let whole = look_up(text).map(str::to_owned);
        let is_long = text.len() > parts::PART_BYTES;
        let joined = is_long.then(|| parts::join(text, &mut look_up)).flatten();
        let arguments = json_object(text).and_then(|mut object| {
            replace_leaves(&mut object, &mut |leaf| look_up(leaf).map(str::to_owned))
                .then(|| object.to_string())
        });
        changed_texts.push(whole.or(joined).or(arguments));
    }
    // A message has the blocks of a tool's result as one string, which the body does not have.
    let is_applied =
        |old: &&str| applied.contains(old) || applied.iter().any(|block| old.contains(*block));
    if replacements.keys().all(is_applied) {
        Ok(changed_texts)
    } else {
        Err(UnsupportedChange)
    }
}

/// Offers each string, number and field name to `replacement`. Returns true if it has replaced any.
pub(super) fn replace_leaves(
    value: &mut Value,
    replacement: &mut impl FnMut(&str) -> Option<String>,
) -> bool {
    let mut is_changed = false;
    match value {
        Value::Array(items) => {
            for item in items {
                is_changed |= replace_leaves(item, replacement);
            }
        }
        Value::Object(fields) => {
            for (name, mut field) in std::mem::take(fields) {
                let new_name = replacement(&name);
                is_changed |= replace_leaves(&mut field, replacement) || new_name.is_some();
                fields.insert(new_name.unwrap_or(name), field);
            }
        }
        Value::String(_) | Value::Number(_) => {
            if let Some(new) = replacement(&as_text(value)) {
                *value = new.into();
                is_changed = true;
            }
        }
        Value::Null | Value::Bool(_) => {}
    }
    is_changed
}

/// The text of a string, or the JSON of any other value.
pub(super) fn as_text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn json_object(text: &str) -> Option<Value> {
    super::structure::parse_object(text.as_bytes()).ok()?
}
