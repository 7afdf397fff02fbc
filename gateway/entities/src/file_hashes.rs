//! Hashes of a node's configuration file, which the nodes of a cluster compare.
//!
//! Files with the same meaning have the same hash: references are resolved,
//! defaults are filled in and entities are sorted by name. Settings that differ
//! between nodes (addresses, secrets of providers) are left out. The value of a
//! virtual key or token is included as its hash. Networks that decide access are
//! compared only within a region. The hashes only reveal differences; they
//! never cause a merge.
//!
//! Each section has its own hash, so a node can name what differs. For example, two nodes whose files
//! list the same teams in another order agree. If one team's budget differs, they report `teams`.

use std::collections::{BTreeMap, BTreeSet};

use cluster::ConfigurationMark;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::EntityKind;
use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::body::remove_field;
use gateway_config::encryption::mask_body;
use gateway_config::file::{ConfigFile, SecretText, ServerTls};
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
    // The suffix makes nodes of different regions skip a part. It is a hash because names are bounded.
    let region = hex::encode(&Sha256::digest(&file.cluster.region)[..8]);
    let regional = regional_settings(file).map(|(name, value)| (format!("{name}@{region}"), value));
    let common = settings(file).into_iter();
    let common = common.chain(access_settings(file, environment));
    let named = common.map(|(name, value)| (name.to_owned(), value));
    parts.extend(
        named
            .chain(regional)
            .map(|(name, value)| (name, hash([(String::new(), value)].into(), environment))),
    );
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

/// Returns the other settings that decide access on every node. As in [`settings`], each name has a dot.
/// A part that an earlier release reports must keep its content, so further fields need a new name.
fn access_settings(file: &ConfigFile, environment: &Environment) -> Vec<(&'static str, Value)> {
    let admin_tokens = file.admin.tokens.iter().map(|token| {
        let body = with_token_hash(json!(token), token.value.as_ref(), environment);
        (token.name.clone(), body)
    });
    let sites = file.sites.iter().map(|site| {
        let body = with_token_hash(json!(site), site.value.as_ref(), environment);
        (site.name.clone(), body)
    });
    let origins = file.server.cors.iter().flat_map(|cors| &cors.origins);
    let mut parts = vec![
        ("admin.tokens", Value::from_iter(admin_tokens)),
        ("mcp.allowed_commands", as_set(&file.mcp.allowed_commands)),
        ("mcp.redact", json!(file.mcp.redact)),
        ("server.cors", as_set(origins)),
        // The part `sites` has their tokens masked.
        ("sites.", Value::from_iter(sites)),
    ];
    // Not every node has to serve sites.
    let local_providers = file.hub.as_ref().map(|hub| as_set(&hub.local_providers));
    parts.extend(local_providers.map(|names| ("hub.local_providers", names)));
    parts
}

/// Returns the networks and addresses that decide access. They may differ between regions.
fn regional_settings(file: &ConfigFile) -> [(&'static str, Value); 6] {
    let (server, governance) = (&file.server, &file.governance);
    let users = governance.users.as_ref().map(|users| {
        let jwt = users.jwt.as_ref();
        let keys = jwt.map(|jwt| (&jwt.jwks, jwt.allow_private_addresses));
        (as_set(&users.trusted_from), keys)
    });
    let issuers = governance.issuers.iter();
    let issuers =
        issuers.map(|issuer| (&issuer.name, (&issuer.jwks, issuer.allow_private_addresses)));
    // Certificates and their paths belong to the node, so only the demand for one is compared.
    let needs_certificate =
        |tls: &Option<ServerTls>| json!(tls.as_ref().is_some_and(|tls| tls.client_ca.is_some()));
    [
        ("governance.issuers", json!(BTreeMap::from_iter(issuers))),
        ("governance.users", json!(users)),
        (
            "server.admin_tls.client_ca",
            needs_certificate(&server.admin_tls),
        ),
        (
            "server.private_networks",
            json!(server.private_networks.as_ref().map(as_set)),
        ),
        ("server.tls.client_ca", needs_certificate(&server.tls)),
        ("server.trusted_proxies", as_set(&server.trusted_proxies)),
    ]
}

fn as_set<'a>(items: impl IntoIterator<Item = &'a String>) -> Value {
    json!(BTreeSet::from_iter(items))
}

/// Replaces the value of an admin's or a site's token by its hash, so that `value` and `sha256` compare equal.
fn with_token_hash(
    mut body: Value,
    value: Option<&SecretText>,
    environment: &Environment,
) -> Value {
    let value = value.and_then(|value| environment.secret(&value.0).ok());
    let of_value = value.map(|value| hex::encode(Sha256::digest(value)));
    let hash = of_value.or_else(|| body["sha256"].as_str().map(str::to_lowercase));
    remove_field(&mut body, "value");
    body["sha256"] = hash.into();
    body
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
