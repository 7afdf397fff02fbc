//! Hashes of a node's configuration file, which the nodes of a cluster compare.
//!
//! Files with the same meaning have the same hash: references are resolved,
//! defaults are filled in and entities are sorted by name. Settings that differ
//! between nodes (addresses, secrets of providers) are left out. The value of a
//! virtual key is included as its hash. The hashes only reveal differences;
//! they never cause a merge.
//!
//! Each section has its own hash, so a node can name what differs. For example, two nodes whose files
//! list the same teams in another order agree. If one team's budget differs, they report `teams`.

use std::collections::BTreeMap;

use cluster::ConfigurationMark;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::EntityKind;
use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::body::remove_field;
use gateway_config::encryption::mask_body;
use gateway_config::file::ConfigFile;
use gateway_config::live::LiveConfig;
use gateway_config::reference::{Environment, is_reference};

/// Sections that are hashed even if they are empty. Other empty sections are skipped, so that a release
/// can add one without changing the hash. Nodes of different releases compare it, so this list must not
/// change.
const FIRST_SECTIONS: [&str; 6] = [
    "customers",
    "models",
    "providers",
    "routing_rules",
    "teams",
    "virtual_keys",
];

impl ActiveConfig {
    /// Returns the hashes by which nodes compare their configuration files. The caller must hold the lock.
    pub(crate) fn file_hashes(&self, state: &ActiveConfigState) -> ConfigurationMark {
        let file = &state.document.file;
        file_hashes(file, &self.live.load(), &self.parts.environment)
    }
}

/// Returns the hashes by which nodes compare their files. `live` must have been resolved from `file`.
pub(crate) fn file_hashes(
    file: &ConfigFile,
    live: &LiveConfig,
    environment: &Environment,
) -> ConfigurationMark {
    let mut parts: Vec<(String, [u8; 32])> = Vec::new();
    for kind in EntityKind::ALL
        .into_iter()
        .filter(|kind| *kind != EntityKind::Alert)
    {
        let Some(&[section]) = kind.section() else {
            continue;
        };
        let entities = entities(kind, file, live);
        if !entities.is_empty() || FIRST_SECTIONS.contains(&section) {
            parts.push((section.to_owned(), hash(entities, environment)));
        }
    }
    parts.sort();
    let mut whole = Sha256::new();
    for (name, hash) in &parts {
        whole.update(name.as_bytes());
        whole.update(hash);
    }
    parts.extend(settings(file).map(|(name, value)| {
        (
            name.to_owned(),
            hash([(String::new(), value)].into(), environment),
        )
    }));
    ConfigurationMark {
        hash: whole.finalize().into(),
        revision: file.revision.as_ref().and_then(|label| label.number()),
        parts,
    }
}

/// Returns the sections that version 0.5 does not compare. They are left out of the hash of the whole
/// file. Each name has a dot, which makes a node compare it only with peers that report it too.
fn settings(file: &ConfigFile) -> [(&'static str, Value); 8] {
    // Addresses and secrets may differ between regions.
    let portable = |mut body: Value| {
        for field in [
            "jwks",
            "trusted_from",
            "webhook",
            "secret",
            "client_secret",
            "allow_private_addresses",
        ] {
            remove_field(&mut body, field);
            body.get_mut("jwt").map(|jwt| remove_field(jwt, field));
        }
        body
    };
    let by_name = |list: Value| {
        let entities = list.as_array().into_iter().flatten();
        Value::from_iter(entities.map(|body| (body["name"].to_string(), portable(body.clone()))))
    };
    let governance = &file.governance;
    [
        ("admin.oidc", by_name(json!(file.admin.oidc))),
        ("admin.roles", by_name(json!(file.admin.roles))),
        ("alerts.", by_name(json!(file.alerts))),
        ("governance.budget_status", json!(governance.budget_status)),
        ("governance.global", json!(governance.global)),
        ("governance.issuers", by_name(json!(governance.issuers))),
        ("governance.models", by_name(json!(governance.models))),
        ("governance.users", portable(json!(governance.users))),
    ]
}

/// Returns the file's entities of one kind by name, with their secrets removed or masked.
fn entities(kind: EntityKind, file: &ConfigFile, live: &LiveConfig) -> BTreeMap<String, Value> {
    let stripped = kind.bodies(file).into_iter().map(|mut body| {
        match kind {
            EntityKind::Provider => without_secrets(&mut body),
            EntityKind::VirtualKey => without_value(&mut body, live),
            _ => mask_body(kind.store_word(), &mut body),
        }
        let provider = body["provider"].is_string();
        let name = kind.name_of(&body);
        let name = if provider { name } else { format!("/{name}") };
        (name, body)
    });
    stripped.collect()
}

fn without_secrets(provider: &mut Value) {
    for key in provider["keys"].as_array_mut().into_iter().flatten() {
        remove_field(key, "value");
    }
}

/// Replaces the value of a key by its hash, so that `value` and `sha256`
/// compare equal.
fn without_value(key: &mut Value, live: &LiveConfig) {
    let name = key["name"].as_str().unwrap_or_default();
    let hash = live
        .policy
        .key_named(name)
        .map(|key| hex::encode(key.hash.0));
    if let Some(fields) = key.as_object_mut() {
        fields.remove("value");
        fields.insert("sha256".to_owned(), hash.into());
    }
}

fn hash(entities: BTreeMap<String, Value>, environment: &Environment) -> [u8; 32] {
    let mut digest = Sha256::new();
    for (name, mut body) in entities {
        resolve(&mut body, environment);
        // The text is canonical, because a JSON map is sorted by its keys.
        let text = body.to_string();
        for part in [name.as_bytes(), text.as_bytes()] {
            digest.update((part.len() as u64).to_le_bytes());
            digest.update(part);
        }
    }
    digest.finalize().into()
}

/// Replaces `env.` and `file.` references by their values. An unreadable reference is left as it is.
fn resolve(value: &mut Value, environment: &Environment) {
    match value {
        Value::String(text) if is_reference(text) => {
            if let Ok(read) = environment.secret(text) {
                *text = read;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| resolve(item, environment)),
        Value::Object(fields) => {
            let values = fields.values_mut();
            values.for_each(|value| resolve(value, environment));
        }
        _ => {}
    }
}
