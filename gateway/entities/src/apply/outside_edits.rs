//! Keeps the emergency actions of single writes through later applies.
//!
//! Between two applies, somebody may replace a secret or deactivate a credential. The file then still
//! has what was ended. So secrets and deactivations get a three-way merge, as in `kubectl apply`: where
//! the file equals the last applied body, the stored state stays. All bodies here are decrypted.

use std::collections::BTreeSet;

use policy::Timestamp;
use serde_json::{Value, json};

use crate::EntityKind;
use crate::body::remove_field;
use gateway_config::encryption::{SECRET_FIELDS, masked_body, restore_masked, secret_values};

/// The stored state of an entity, and what its source had made of it.
pub(super) struct OutsideEdits<'a> {
    pub(super) kind: EntityKind,
    pub(super) stored: &'a Value,
    /// `None` if it is unknown. Then whatever the file would replace or activate is kept.
    pub(super) last_applied: Option<&'a Value>,
}

/// A part of a body whose secrets belong together.
enum SecretPart<'a> {
    Field(&'a str),
    /// An entry of a mapping, or a named item of a list.
    Member(&'a str, String),
}

impl OutsideEdits<'_> {
    /// Puts the edits that stay into the body of the file. Returns the fields that got one.
    pub(super) fn keep_in(&self, body: &mut Value) -> Vec<String> {
        let mut kept = self.keep_secrets(body);
        for field in ["active", "expires_at", "not_before"] {
            let is_file_unchanged = self
                .last_applied
                .is_none_or(|last| validity(last, field) == validity(body, field));
            if is_file_unchanged && validity(self.stored, field) < validity(body, field) {
                body[field] = self.stored[field].clone();
                kept.push(field.to_owned());
            }
        }
        let removed = self.removed_identities();
        if remove_items(body, "identities", |item| removed.contains(&item)) {
            kept.push("identities".to_owned());
        }
        let ended = self.ended_secrets();
        if remove_items(body, "retiring", |item| {
            ended.contains(&item["sha256"].to_string())
        }) {
            kept.push("retiring".to_owned());
        }
        kept
    }

    /// Adds the former values of rotations to the body of the file. Returns true if it lacked any.
    pub(super) fn keep_grace_periods(&self, body: &mut Value) -> bool {
        let of_source = self
            .last_applied
            .map_or(&[][..], |last| items(last, "retiring"));
        let mut all = items(body, "retiring").to_vec();
        let count = all.len();
        for former in items(self.stored, "retiring") {
            let is_listed = all.iter().any(|it| it["sha256"] == former["sha256"]);
            if !of_source.contains(former) && !is_listed && former["sha256"] != body["sha256"] {
                all.push(former.clone());
            }
        }
        let has_added = all.len() > count;
        if has_added {
            body["retiring"] = all.into();
        }
        has_added
    }

    /// Returns true if the file has changed when or for whom the credential is valid, as by adopting a
    /// deactivation. A later removal of that setting from the file then counts as a change.
    pub(super) fn is_deactivation_in(&self, body: &Value) -> bool {
        self.last_applied.is_some_and(|last| {
            ["active", "expires_at", "not_before"]
                .into_iter()
                .any(|field| validity(last, field) != validity(body, field))
                || last["identities"] != body["identities"]
        })
    }

    /// Returns the secrets and hashes of the source that no longer work.
    pub(super) fn ended_secrets(&self) -> BTreeSet<String> {
        let Some(last) = self.last_applied else {
            return BTreeSet::new();
        };
        let [applied, stored] = [last, self.stored].map(|body| secrets_of(self.kind, body));
        if validity(self.stored, "active") < validity(last, "active") {
            applied
        } else {
            &applied - &stored
        }
    }

    fn removed_identities(&self) -> Vec<&Value> {
        let applied = self
            .last_applied
            .map_or(&[][..], |last| items(last, "identities"));
        let stored = items(self.stored, "identities");
        Vec::from_iter(applied.iter().filter(|it| !stored.contains(it)))
    }

    fn keep_secrets(&self, body: &mut Value) -> Vec<String> {
        let mut kept = Vec::new();
        for part in secret_parts([self.stored, body]) {
            let secrets = |body: &Value| secrets_of(self.kind, &part.alone(body));
            let (stored, wanted) = (secrets(self.stored), secrets(body));
            let is_file_unchanged = match self.last_applied {
                Some(last) => secrets(last) == wanted,
                None => !stored.is_empty() && !wanted.is_empty(),
            };
            if stored == wanted || !is_file_unchanged {
                continue;
            }
            // The file's other settings in this part apply, if it has a place for each stored secret.
            let word = self.kind.store_word();
            let mut merged = masked_body(word, &part.alone(body));
            let fits = restore_masked(word, &mut merged, self.stored).is_ok()
                && secrets_of(self.kind, &merged) == stored;
            let from = if fits { &merged } else { self.stored };
            part.set(body, part.get(from).cloned());
            kept.push(part.name());
        }
        kept
    }
}

/// Returns all secrets and hashes of a body.
pub(super) fn secrets_of(kind: EntityKind, body: &Value) -> BTreeSet<String> {
    let fields = [&SECRET_FIELDS[..], &["retiring"]].concat();
    secret_values(kind.store_word(), body, &fields)
}

fn secret_parts(bodies: [&Value; 2]) -> Vec<SecretPart<'static>> {
    let mut parts = Vec::new();
    for field in SECRET_FIELDS {
        if !["keys", "headers"].contains(&field) {
            parts.push(SecretPart::Field(field));
            continue;
        }
        let mut names = BTreeSet::new();
        for body in bodies {
            names.extend(
                body[field]
                    .as_object()
                    .into_iter()
                    .flat_map(|it| it.keys().cloned()),
            );
            let listed = items(body, field).iter();
            names.extend(listed.filter_map(|item| Some(item["name"].as_str()?.to_owned())));
        }
        parts.extend(
            names
                .into_iter()
                .map(|name| SecretPart::Member(field, name)),
        );
    }
    parts
}

impl SecretPart<'_> {
    fn name(&self) -> String {
        match self {
            Self::Field("sha256") => "value".to_owned(),
            Self::Field(field) => (*field).to_owned(),
            Self::Member(field, name) => format!("{field}[{name}]"),
        }
    }

    fn get<'b>(&self, body: &'b Value) -> Option<&'b Value> {
        match self {
            Self::Field(field) => body.get(field),
            Self::Member(field, name) => body[field]
                .get(name)
                .or_else(|| items(body, field).iter().find(|item| item["name"] == *name)),
        }
    }

    /// Returns a body that has only this part.
    fn alone(&self, body: &Value) -> Value {
        let mut alone = json!({});
        self.set(&mut alone, self.get(body).cloned());
        alone
    }

    fn set(&self, body: &mut Value, value: Option<Value>) {
        match (self, value) {
            (Self::Field(field), Some(value)) => body[field] = value,
            (Self::Field(field), None) => {
                remove_field(body, field);
            }
            (Self::Member("keys", name), value) => {
                let mut keys = items(body, "keys").to_vec();
                let at = keys.iter().position(|key| key["name"] == *name);
                keys.splice(at.map_or(keys.len()..keys.len(), |at| at..at + 1), value);
                body["keys"] = keys.into();
            }
            (Self::Member(field, name), Some(value)) => body[field][name] = value,
            (Self::Member(field, name), None) => {
                if let Some(members) = body.get_mut(field) {
                    remove_field(members, name);
                }
            }
        }
    }
}

/// Orders the states of a field that limits when a credential works: the smaller one allows less.
fn validity(body: &Value, field: &str) -> u64 {
    let time = body[field].as_str().and_then(Timestamp::from_rfc3339);
    match field {
        "active" => u64::from(body[field] != false),
        "expires_at" => time.map_or(u64::MAX, |end| end.0),
        _ => u64::MAX - time.map_or(0, |start| start.0),
    }
}

fn items<'a>(body: &'a Value, field: &str) -> &'a [Value] {
    body[field].as_array().map_or(&[], Vec::as_slice)
}

/// Returns true if the list had such an item. An empty list is removed, as in every stored body.
fn remove_items(body: &mut Value, field: &str, is_removed: impl Fn(&Value) -> bool) -> bool {
    let (removed, rest): (Vec<_>, Vec<_>) =
        items(body, field).iter().cloned().partition(is_removed);
    if removed.is_empty() {
        return false;
    }
    remove_field(body, field);
    if !rest.is_empty() {
        body[field] = rest.into();
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the merged body.
    fn merged(kind: EntityKind, last: Option<&Value>, stored: &Value, file: &Value) -> Value {
        let mut body = file.clone();
        let edits = OutsideEdits {
            kind,
            stored,
            last_applied: last,
        };
        let kept = edits.keep_in(&mut body);
        assert_eq!(kept.is_empty(), body == *file, "{kept:?} of {body}");
        body
    }

    #[test]
    fn an_edit_stays_until_the_file_changes_its_field() {
        use EntityKind::{AdminToken, Guardrail, McpServer, Provider, Site, VirtualKey};
        let keys = |name: &str, value: &str| json!({"keys": [{"name": name, "value": value}]});
        let hash = |hash: &str| json!({"sha256": hash});
        let until = |year: u32| json!({"expires_at": format!("{year}-01-01T00:00:00Z")});
        let auth = |key: &str| json!({"auth": {"type": "azure", "api_key": key}});
        let header = |value: &str| json!({"headers": {"x-key": value}});
        let api_key = |value: &str| json!({"api_key": value});
        let identities = |subject: &str| json!({"identities": [{"issuer": subject}]});
        for (kind, applied, edited, changed) in [
            (VirtualKey, hash("a"), hash("b"), hash("c")),
            (AdminToken, hash("a"), hash("b"), hash("c")),
            (Site, hash("a"), hash("b"), hash("c")),
            (AdminToken, json!({}), until(2020), until(2040)),
            (VirtualKey, identities("a"), json!({}), identities("b")),
            (
                Provider,
                keys("main", "a"),
                keys("main", "b"),
                keys("main", "c"),
            ),
            (
                Provider,
                keys("main", "a"),
                json!({"keys": []}),
                keys("main", "c"),
            ),
            (Provider, auth("a"), auth("b"), auth("c")),
            (McpServer, header("a"), header("b"), header("c")),
            (Guardrail, api_key("a"), api_key("b"), api_key("c")),
        ] {
            assert_eq!(merged(kind, Some(&applied), &edited, &applied), edited);
            assert_eq!(merged(kind, Some(&applied), &edited, &changed), changed);
            assert_eq!(merged(kind, Some(&applied), &applied, &changed), changed);
        }
    }

    #[test]
    fn the_rest_of_the_file_applies() {
        let keys = |keys: &[(&str, &str, u32)]| {
            let keys = keys.iter().map(
                |(name, value, weight)| json!({"name": name, "value": value, "weight": weight}),
            );
            json!({"keys": Vec::from_iter(keys)})
        };
        let applied = keys(&[("main", "a", 1), ("old", "o", 1)]);
        let edited = keys(&[("main", "b", 1), ("spare", "s", 1)]);
        let file = keys(&[("main", "a", 5), ("old", "o", 1), ("new", "n", 1)]);
        assert_eq!(
            merged(EntityKind::Provider, Some(&applied), &edited, &file),
            keys(&[("main", "b", 5), ("new", "n", 1), ("spare", "s", 1)])
        );
    }

    #[test]
    fn only_a_deactivation_stays_and_no_ended_value_retires() {
        let kind = EntityKind::VirtualKey;
        let [on, off] = [json!({}), json!({"active": false})];
        for last in [Some(&on), None] {
            assert_eq!(merged(kind, last, &off, &on), off);
        }
        assert_eq!(merged(kind, Some(&off), &on, &off), off);
        let [leaked, rotated] = ["a", "b"].map(|hash| json!({"sha256": hash}));
        let file = json!({"sha256": "c", "retiring": [leaked]});
        assert_eq!(
            merged(kind, Some(&leaked), &rotated, &file),
            json!({"sha256": "c"})
        );
    }
}
