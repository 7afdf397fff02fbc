//! Encrypts, decrypts and masks the secrets in the JSON body of an entity.
//!
//! The tables below are the only definition of where secrets are. Encryption, decryption, masking and
//! key rotation all use them, so none can miss a field.
//!
//! For example, the path `keys`, items, `value` finds `/keys/0/value` in a provider whose first key is
//! named `main`. Its ciphertext is bound to the provider's name and to the field `keys/main/value`. It
//! therefore still decrypts after the list is reordered, but not after it is copied to another key.

use std::collections::BTreeSet;
use std::fmt;

use gateway_net::upstream::Secret;
use serde_json::Value;

use super::MASK;
use super::ring::KeyRing;
use super::sealed::{OpenError, SealError, SecretContext, is_sealed, key_id};
use crate::reference::is_reference;

/// A step of the path to a secret.
#[derive(Clone, Copy)]
enum SecretPathStep {
    Field(&'static str),
    /// All items of a list, identified by their `name`.
    Items,
    /// All fields of an object, whatever their names are.
    Fields,
}

use SecretPathStep::{Field, Fields, Items};

/// The paths of the secrets that Tyr must be able to read back, by entity kind. They are stored
/// encrypted.
const SEALED: &[(&str, &[SecretPathStep])] = &[
    ("provider", &[Field("keys"), Items, Field("value")]),
    ("provider", &[Field("auth"), Field("access_key_id")]),
    ("provider", &[Field("auth"), Field("secret_access_key")]),
    ("provider", &[Field("auth"), Field("session_token")]),
    ("provider", &[Field("auth"), Field("api_key")]),
    ("provider", &[Field("auth"), Field("client_secret")]),
    ("provider", &[Field("auth"), Field("credentials")]),
    ("provider", &[Field("proxy")]),
    ("provider", &[Field("headers"), Fields]),
    ("model", &[Field("headers"), Fields]),
    ("guardrail", &[Field("api_key")]),
    ("alert", &[Field("webhook")]),
    ("alert", &[Field("secret")]),
    ("provider", &[Field("tls"), Field("key")]),
    ("mcp_server", &[Field("tls"), Field("key")]),
    ("mcp_server", &[Field("headers"), Fields]),
    ("mcp_server", &[Field("auth"), Field("client_secret")]),
    ("mcp_server", &[Field("auth"), Field("refresh_token")]),
    ("mcp_grant", &[Field("refresh_token")]),
    ("mcp_grant", &[Field("access"), Field("token")]),
    ("apply_undo", &[Field("secret_steps")]),
];

/// The paths of fields that are masked but not encrypted, by entity kind: values that are stored only
/// as a hash, and those hashes, because a stolen key can be looked up by its hash.
const MASKED: &[(&str, &[SecretPathStep])] = &[
    ("virtual_key", &[Field("value")]),
    ("virtual_key", &[Field("sha256")]),
    ("virtual_key", &[Field("retiring"), Items, Field("sha256")]),
    ("site", &[Field("value")]),
    ("site", &[Field("sha256")]),
    ("site", &[Field("retiring"), Items, Field("sha256")]),
    ("admin_token", &[Field("value")]),
    ("admin_token", &[Field("sha256")]),
];

/// The top-level fields of stored entities that may hold a secret or the hash of a credential.
pub const SECRET_FIELDS: [&str; 9] = [
    "webhook", "secret", "sha256", "keys", "auth", "api_key", "headers", "proxy", "tls",
];

/// The location of a secret in an entity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretLocation {
    /// The entity's kind, as named in the store.
    pub kind: String,
    /// The entity's name.
    pub name: String,
    /// The field, such as `keys/main/value`.
    pub field: String,
    /// JSON pointer to the secret in the body, such as `/keys/0/value`.
    pub pointer: String,
}

impl fmt::Display for SecretLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} '{}', {}", self.kind, self.name, self.field)
    }
}

/// A secret could not be encrypted or decrypted. The body is partly changed and must be
/// discarded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// A secret could not be encrypted, so the body must not be stored.
    #[error("{location}: {source}")]
    Seal {
        location: Box<SecretLocation>,
        source: SealError,
    },
    /// A secret could not be decrypted, so the stored body cannot be used.
    #[error("{location}: {source}")]
    Open {
        location: Box<SecretLocation>,
        source: OpenError,
    },
}

/// A write contains `***` for a secret that is not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`***` keeps the stored secret, but none is stored: send the secret itself")]
pub struct MissingSecret {
    /// JSON pointer of the field in the body.
    pub pointer: String,
}

/// A secret that was found in a body, with its location.
struct SecretValue<'a> {
    /// The path with the names of list items: `keys/main/value`.
    field: String,
    /// The path with the positions of list items: `/keys/0/value`.
    pointer: String,
    /// The secret's JSON value. It is a string unless the body is malformed.
    value: &'a mut Value,
}

impl SecretValue<'_> {
    fn text(&self) -> Option<&str> {
        self.value.as_str()
    }
}

/// Returns all values at the path `steps`.
fn secrets<'a>(body: &'a mut Value, steps: &[SecretPathStep]) -> Vec<SecretValue<'a>> {
    let mut found = Vec::new();
    descend(body, steps, String::new(), String::new(), &mut found);
    found
}

fn descend<'a>(
    value: &'a mut Value,
    steps: &[SecretPathStep],
    field: String,
    pointer: String,
    found: &mut Vec<SecretValue<'a>>,
) {
    let Some((step, rest)) = steps.split_first() else {
        if !value.is_null() {
            found.push(SecretValue {
                field,
                pointer,
                value,
            });
        }
        return;
    };
    let slash = if field.is_empty() { "" } else { "/" };
    let mut enter = |child: &'a mut Value, name: &str, token: &str| {
        let field = format!("{field}{slash}{name}");
        descend(child, rest, field, format!("{pointer}/{token}"), found);
    };
    match (step, value) {
        (Field(name), Value::Object(fields)) => {
            if let Some(child) = fields.get_mut(*name) {
                enter(child, name, name);
            }
        }
        (Fields, Value::Object(fields)) => {
            for (name, child) in fields {
                enter(child, name, &name.replace('~', "~0").replace('/', "~1"));
            }
        }
        (Items, Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                // Items without a name are identified by their position.
                let position = index.to_string();
                let name = item["name"].as_str().unwrap_or(&position).to_owned();
                enter(item, &name, &position);
            }
        }
        // The body has another shape than the path expects. Validation reports that.
        _ => {}
    }
}

/// Calls `change` for each secret in `body` that `list` names for entities of this `kind`. Stops at the first
/// failure.
fn try_for_each_secret(
    list: &[(&str, &[SecretPathStep])],
    kind: &str,
    body: &mut Value,
    mut change: impl FnMut(SecretValue<'_>) -> Result<(), BodyError>,
) -> Result<(), BodyError> {
    for (_, steps) in list.iter().filter(|(of, _)| *of == kind) {
        secrets(body, steps).into_iter().try_for_each(&mut change)?;
    }
    Ok(())
}

impl KeyRing {
    /// Encrypts the secrets of an entity's body. A value that is already encrypted for
    /// its field is kept; one that belongs to another field is refused.
    pub fn seal_body(&self, kind: &str, name: &str, body: &mut Value) -> Result<(), BodyError> {
        try_for_each_secret(SEALED, kind, body, |found| {
            let place = SecretContext::new(kind, name, &found.field);
            let Some(text) = found.text() else {
                return Ok(());
            };
            let sealed = match is_sealed(text) {
                true if self.open(text, &place).is_ok() => return Ok(()),
                true => Err(SealError::Foreign),
                false => self.seal(text, &place),
            };
            *found.value = sealed
                .map_err(|source| seal_error(&place, &found.pointer, source))?
                .into();
            Ok(())
        })
    }

    /// Decrypts the secrets of a stored body. The body then contains plain text and must
    /// be dropped as soon as the entity is built from it.
    pub fn open_body(&self, kind: &str, name: &str, body: &mut Value) -> Result<(), BodyError> {
        try_for_each_secret(SEALED, kind, body, |found| {
            let place = SecretContext::new(kind, name, &found.field);
            let opened = match found.text() {
                Some(text) => self.open(text, &place),
                None => Err(OpenError::Malformed),
            };
            let secret = opened.map_err(|source| open_error(&place, &found.pointer, source))?;
            *found.value = secret.expose().into();
            Ok(())
        })
    }

    /// Encrypts with the first key all secrets that another key encrypted, or that are
    /// in plain text. Returns true if the body changed.
    pub fn reseal_body(&self, kind: &str, name: &str, body: &mut Value) -> Result<bool, BodyError> {
        let first = self.sealing().map(|key| key.id().to_owned());
        let mut changed = false;
        try_for_each_secret(SEALED, kind, body, |found| {
            let place = SecretContext::new(kind, name, &found.field);
            let opened = match found.text() {
                Some(text) if is_sealed(text) => self.open(text, &place),
                Some(text) => Ok(Secret::new(text.to_owned())),
                None => Err(OpenError::Malformed),
            };
            let secret = opened.map_err(|source| open_error(&place, &found.pointer, source))?;
            if first.is_none() || first.as_deref() != found.text().and_then(key_id) {
                let sealed = self.seal(secret.expose(), &place);
                *found.value = sealed
                    .map_err(|source| seal_error(&place, &found.pointer, source))?
                    .into();
                changed = true;
            }
            Ok(())
        })?;
        Ok(changed)
    }
}

fn location(place: &SecretContext<'_>, pointer: &str) -> Box<SecretLocation> {
    Box::new(SecretLocation {
        kind: place.kind.to_owned(),
        name: place.name.to_owned(),
        field: place.field.to_owned(),
        pointer: pointer.to_owned(),
    })
}

fn seal_error(place: &SecretContext<'_>, pointer: &str, source: SealError) -> BodyError {
    let location = location(place, pointer);
    BodyError::Seal { location, source }
}

fn open_error(place: &SecretContext<'_>, pointer: &str, source: OpenError) -> BodyError {
    let location = location(place, pointer);
    BodyError::Open { location, source }
}

/// Returns the paths of all fields that are masked in entities of this kind.
fn masked(kind: &str) -> impl Iterator<Item = &'static [SecretPathStep]> {
    let all = SEALED.iter().chain(MASKED);
    all.filter(move |(of, _)| *of == kind)
        .map(|(_, steps)| *steps)
}

/// Replaces every secret and hash of a body with `***`. References (`env.NAME`) are
/// kept, because they only name a secret.
pub fn mask_body(kind: &str, body: &mut Value) {
    for steps in masked(kind) {
        for found in secrets(body, steps) {
            if !found.text().is_some_and(is_reference) {
                *found.value = MASK.into();
            }
        }
    }
    if let Some(url) = masked_url(kind, body) {
        body["url"] = url.into();
    }
}

/// Returns an MCP server's URL with its query masked, because some servers take their API key there.
/// Returns `None` for other kinds, and for a URL without a query.
fn masked_url(kind: &str, body: &Value) -> Option<String> {
    let (address, _) = body.get("url")?.as_str()?.split_once('?')?;
    (kind == "mcp_server").then(|| format!("{address}?{MASK}"))
}

/// Returns a copy of the body with its secrets and hashes replaced by `***`.
pub fn masked_body(kind: &str, body: &Value) -> Value {
    let mut body = body.clone();
    mask_body(kind, &mut body);
    body
}

/// Returns the secrets and hashes below these top-level fields of a body.
pub fn secret_values(kind: &str, body: &Value, fields: &[&str]) -> BTreeSet<String> {
    let mut body = body.clone();
    let mut values = BTreeSet::new();
    for steps in
        masked(kind).filter(|steps| matches!(steps, [Field(first), ..] if fields.contains(first)))
    {
        values.extend(
            secrets(&mut body, steps)
                .iter()
                .map(|found| found.value.to_string()),
        );
    }
    values
}

/// Returns true if a body has secrets that are encrypted at rest.
pub fn has_sealed_fields(kind: &str, body: &Value) -> bool {
    SEALED
        .iter()
        .any(|(of, steps)| *of == kind && !secrets(&mut body.clone(), steps).is_empty())
}

/// Replaces each `***` of a write with the value of the same field in `stored`. List
/// items are matched by name. Reports every `***` without a stored value.
pub fn restore_masked(
    kind: &str,
    body: &mut Value,
    stored: &Value,
) -> Result<(), Vec<MissingSecret>> {
    let mut stored = stored.clone();
    let mut unkept = Vec::new();
    if let Some(url) = masked_url(kind, body).filter(|url| body["url"] == *url) {
        // Restore the stored query only for the same address, so that its secret cannot be redirected.
        if masked_url(kind, &stored) == Some(url) {
            body["url"] = stored["url"].clone();
        } else {
            unkept.push(MissingSecret {
                pointer: "/url".to_owned(),
            });
        }
    }
    for steps in masked(kind) {
        let old = secrets(&mut stored, steps);
        for found in secrets(body, steps) {
            if found.text() != Some(MASK) {
                continue;
            }
            match old.iter().find(|old| old.field == found.field) {
                Some(old) if old.text() != Some(MASK) => *found.value = old.value.clone(),
                _ => unkept.push(MissingSecret {
                    pointer: found.pointer,
                }),
            }
        }
    }
    if unkept.is_empty() {
        Ok(())
    } else {
        Err(unkept)
    }
}

/// Returns the ids of the keys that are needed to decrypt a stored body.
pub fn key_ids(kind: &str, body: &Value) -> BTreeSet<String> {
    let mut body = body.clone();
    let mut ids = BTreeSet::new();
    for (_, steps) in SEALED.iter().filter(|(of, _)| *of == kind) {
        for found in secrets(&mut body, steps) {
            ids.extend(found.text().and_then(key_id).map(str::to_owned));
        }
    }
    ids
}
