//! The form of a configuration file that the admin API, plans and the audit log show.
//!
//! Fields that are meant for secrets mask themselves when they are serialized. People also put secrets
//! into free text: the query of a URL, the arguments of an MCP program and the parameters of a
//! guardrail. Tyr cannot recognize a secret there, so it masks every text value and keeps the names.

use serde_json::Value;

use crate::Document;
use crate::encryption::MASK;

/// The document with all defaults, secrets as `***` and references as written.
pub fn redacted(document: &Document) -> Value {
    let mut file = serde_json::to_value(&document.file)
        .expect("the configuration serializes to JSON: all map keys are strings");
    mask_texts(&mut file, mask_url);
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

/// Keeps only the name of an option. A short option may have its value attached, as in `-psecret`.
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
