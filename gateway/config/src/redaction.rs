//! The form of a configuration file that the admin API, plans and the audit log show.
//!
//! Fields that are meant for secrets mask themselves when they are serialized. People also put secrets
//! into free text: the query of a URL, the arguments of an MCP program and the parameters of a
//! guardrail. Tyr cannot recognize a secret there, so it masks every text value and keeps the names.

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Document;
use crate::encryption::MASK;
use crate::index::EntityKind;

/// A configuration file as it may be shown: defaults are filled in, and secrets are replaced by `***`.
/// `env.NAME` and `file.PATH` references stay as written.
#[derive(Debug, Default)]
pub struct RedactedFile {
    /// Everything except the virtual keys.
    pub base: Value,
    /// The virtual keys as JSON text, which takes a tenth of the memory of a `Value`.
    keys: Vec<Box<RawValue>>,
}

impl RedactedFile {
    pub fn of(document: &Document) -> Self {
        let keys = document.file.virtual_keys.iter().map(redacted);
        Self::new(redacted_base(&document.file.without_keys()), keys)
    }

    /// Joins the virtual keys and `base`, the rest of the file. Both must be masked already, and `base` must
    /// have an empty `virtual_keys` list.
    pub fn new(base: Value, keys: impl IntoIterator<Item = Value>) -> Self {
        let keys = keys
            .into_iter()
            .flat_map(|key| serde_json::value::to_raw_value(&key));
        Self {
            base,
            keys: keys.collect(),
        }
    }

    /// Returns the entity at this position in the section of its kind.
    pub fn entity(&self, kind: EntityKind, index: usize) -> Option<Value> {
        if kind == EntityKind::VirtualKey {
            return serde_json::from_str(self.keys.get(index)?.get()).ok();
        }
        let section = kind.section()?.iter();
        let list = section.fold(&self.base, |value, name| &value[*name]);
        Some(list.get(index).unwrap_or(list).clone())
    }
}

impl Serialize for RedactedFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeMap;
        let mut file = serializer.serialize_map(None)?;
        for (name, section) in self.base.as_object().into_iter().flatten() {
            if name == "virtual_keys" {
                file.serialize_entry(name, &self.keys)?;
            } else {
                file.serialize_entry(name, section)?;
            }
        }
        file.end()
    }
}

/// Returns a part of a file with its secrets and the queries of its URLs masked.
pub(crate) fn redacted(part: &impl Serialize) -> Value {
    let mut part = serde_json::to_value(part)
        .expect("the configuration serializes to JSON: all map keys are strings");
    mask_texts(&mut part, mask_url);
    part
}

pub(crate) fn redacted_base(file: &crate::file::ConfigFile) -> Value {
    let mut file = redacted(file);
    mask_field(&mut file, "providers", "/health_check/path", mask_query);
    mask_field(&mut file, "mcp_servers", "/args", mask_argument);
    mask_field(&mut file, "guardrails", "/parameters", |text| {
        MASK.clone_into(text)
    });
    file
}

fn mask_field(file: &mut Value, section: &str, pointer: &str, mask: fn(&mut String)) {
    let entities = file.get_mut(section).and_then(Value::as_array_mut);
    for entity in entities.into_iter().flatten() {
        if let Some(field) = entity.pointer_mut(pointer) {
            mask_texts(field, mask);
        }
    }
}

fn mask_texts(value: &mut Value, mask: fn(&mut String)) {
    match value {
        Value::String(text) => mask(text),
        Value::Array(items) => items.iter_mut().for_each(|item| mask_texts(item, mask)),
        Value::Object(fields) => fields
            .values_mut()
            .for_each(|field| mask_texts(field, mask)),
        _ => {}
    }
}

fn mask_url(text: &mut String) {
    if text.contains('?')
        && text
            .parse::<http::Uri>()
            .is_ok_and(|url| url.scheme().is_some())
    {
        mask_query(text);
    }
}

fn mask_query(text: &mut String) {
    if let Some(start) = text.find('?') {
        text.replace_range(start + 1.., MASK);
    }
}

/// Masks a command-line argument, and keeps only the name of an option. A long argument with one dash
/// is masked whole, because it may have a value attached, as in `-psecret`.
fn mask_argument(argument: &mut String) {
    let is_option = |text: &str| match text.strip_prefix("--") {
        Some(name) => name
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'-'),
        None => text.starts_with('-') && text.len() == 2,
    };
    *argument = match argument.split_once('=') {
        Some((name, _)) if is_option(name) => format!("{name}={MASK}"),
        None if is_option(argument) => return,
        _ => MASK.to_owned(),
    };
}
