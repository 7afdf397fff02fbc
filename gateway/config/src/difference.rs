//! The difference between two configuration files or entities, for plans and the audit log.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::encryption::mask_body;
use crate::index::EntityKind;
use crate::load::Document;
use crate::redaction::{redacted, redacted_base};

/// Maximum number of changed fields whose values one row of the audit log shows.
pub const AUDITED_MAX: usize = 1_000;

/// The field of an audit row that names the entities whose changes exceed `AUDITED_MAX`.
pub const FURTHER_CHANGES: &str = "further changes";

/// A field or an entity that differs. Defaults are filled in, and secrets are masked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConfigChange {
    /// The changed field or entity, such as `teams[search].budgets[0].limit_usd`.
    pub path: String,
    /// The old value; null for an addition.
    pub before: Value,
    /// The new value; null for a removal.
    pub after: Value,
    /// The field names in `path`, without list positions or entity names.
    #[serde(skip)]
    pub fields: Vec<String>,
}

/// One value of a document, in its masked and its original form.
#[derive(Clone, Copy)]
struct Part<'a> {
    masked: &'a Value,
    /// The value with its secrets. Masked values look the same even if a secret has changed.
    written: &'a Value,
}

pub fn between(before: &Document, after: &Document) -> Vec<ConfigChange> {
    let sides = [before, after].map(|document| {
        let base = document.without_keys();
        (masked(&base), base.tree.to_json())
    });
    let mut changes = Vec::new();
    compare_sides("", &[], &sides, &mut changes);

    // Keys are converted one pair at a time, because all of them as JSON would take 12 KB each.
    const KEYS: &str = "virtual_keys";
    let documents = [before, after];
    let names =
        documents.map(|it| Vec::from_iter(it.file.virtual_keys.iter().map(|key| key.name.clone())));
    for (name, places) in pair_items(KEYS, &[KEYS], &names, &mut changes) {
        let written = [0, 1].map(|side| {
            let node = documents[side].items(&[KEYS]).get(places[side]);
            node.map(|node| node.to_json()).unwrap_or_default()
        });
        if written[0] == written[1] {
            continue;
        }
        let sides = [0, 1].map(|side| {
            let key = documents[side].file.virtual_keys.get(places[side]);
            let mut masked = key.map(redacted).unwrap_or_default();
            mask_body(EntityKind::VirtualKey.store_word(), &mut masked);
            (masked, written[side].clone())
        });
        compare_sides(&format!("{KEYS}[{name}]"), &[KEYS], &sides, &mut changes);
    }
    changes
}

/// Appends the differences between an old and a new value to `changes`. `sides` has the old value first, and
/// has each value twice: with its secrets masked, and as written.
fn compare_sides(
    path: &str,
    fields: &[&str],
    sides: &[(Value, Value); 2],
    changes: &mut Vec<ConfigChange>,
) {
    let [before, after] = sides
        .each_ref()
        .map(|(masked, written)| Part { masked, written });
    compare(path, fields, before, after, changes);
}

/// Compares two decrypted bodies of an entity. A new or removed entity is shown without its defaults.
pub fn of_entity(
    kind: EntityKind,
    name: &str,
    before: Option<&Value>,
    after: Option<&Value>,
) -> Vec<ConfigChange> {
    if before == after {
        return Vec::new();
    }
    let is_update = before.is_some() && after.is_some();
    let sides = [before, after].map(|body| {
        let written = body.unwrap_or(&Value::Null);
        let complete = is_update
            .then(|| kind.with_defaults(&written.to_string()))
            .flatten();
        let mut masked = complete.unwrap_or_else(|| written.clone());
        mask_body(kind.store_word(), &mut masked);
        (masked, written.clone())
    });
    let section = kind.section().unwrap_or_default();
    let mut changes = Vec::new();
    compare_sides(
        &format!("{}[{name}]", section.join(".")),
        section,
        &sides,
        &mut changes,
    );
    changes
}

/// Returns the old and the new values for an audit row, each as a JSON object keyed by path.
pub fn for_audit(changes: &[ConfigChange]) -> [Option<String>; 2] {
    let (mut before, mut after) = (Map::new(), Map::new());
    for change in changes.iter().take(AUDITED_MAX) {
        before
            .entry(&change.path)
            .or_insert_with(|| change.before.clone());
        after.insert(change.path.clone(), change.after.clone());
    }
    if changes.len() > AUDITED_MAX {
        // List the remaining entities by name, so that a search for one of them still finds this row.
        let rest = changes[AUDITED_MAX..]
            .iter()
            .map(|it| it.path.find("].").map_or(&*it.path, |end| &it.path[..=end]));
        after.insert(
            FURTHER_CHANGES.to_owned(),
            BTreeSet::from_iter(rest).into_iter().collect(),
        );
    }
    [before, after].map(|it| (!changes.is_empty()).then(|| Value::Object(it).to_string()))
}

fn masked(document: &Document) -> Value {
    let mut file = redacted_base(&document.file);
    for kind in EntityKind::ALL {
        let list = kind
            .section()
            .and_then(|path| file.pointer_mut(&format!("/{}", path.join("/"))));
        for entity in list.and_then(Value::as_array_mut).into_iter().flatten() {
            mask_body(kind.store_word(), entity);
        }
    }
    file
}

fn compare(
    path: &str,
    fields: &[&str],
    before: Part<'_>,
    after: Part<'_>,
    changes: &mut Vec<ConfigChange>,
) {
    let mut note = |path: &str, before: Value, after: Value| {
        changes.push(ConfigChange {
            path: path.to_owned(),
            before,
            after,
            fields: fields.iter().copied().map(str::to_owned).collect(),
        })
    };
    match (before.masked, after.masked) {
        (old, new) if old == new && before.written == after.written => {}
        (Value::Object(old), Value::Object(new)) => {
            for field in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
                compare(
                    format!("{path}.{field}").trim_start_matches('.'),
                    &[fields, &[field.as_str()]].concat(),
                    before.at(field),
                    after.at(field),
                    changes,
                );
            }
        }
        (Value::Array(old), Value::Array(new)) if old.iter().chain(new).all(Value::is_object) => {
            let names = [old, new].map(|items| names(path, items));
            for (name, [old, new]) in pair_items(path, fields, &names, changes) {
                compare(
                    &format!("{path}[{name}]"),
                    fields,
                    before.at(old),
                    after.at(new),
                    changes,
                );
            }
        }
        (old, new) if old != new => note(path, old.clone(), new.clone()),
        (old, _) if old.to_string().contains("***") => {
            note(path, old.clone(), "*** (changed)".into())
        }
        _ => {}
    }
}

/// Returns each item name with its positions in the old and the new list, or `usize::MAX` where a list
/// lacks it. Also records a change if the items that are in both lists were reordered.
fn pair_items<'a>(
    path: &str,
    fields: &[&str],
    names: &'a [Vec<String>; 2],
    changes: &mut Vec<ConfigChange>,
) -> BTreeMap<&'a String, [usize; 2]> {
    let mut places = BTreeMap::new();
    for (side, names) in names.iter().enumerate() {
        for (place, name) in names.iter().enumerate() {
            places.entry(name).or_insert([usize::MAX; 2])[side] = place;
        }
    }
    let [before, after] = names.each_ref().map(|names| {
        let shared = names
            .iter()
            .filter(|name| !places[name].contains(&usize::MAX));
        shared.cloned().collect::<Value>()
    });
    if before != after {
        changes.push(ConfigChange {
            path: format!("{path} (order)"),
            before,
            after,
            fields: fields.iter().copied().map(str::to_owned).collect(),
        });
    }
    places
}

/// The names of a list's items, or their positions if they have no unique names.
fn names(path: &str, items: &[Value]) -> Vec<String> {
    let kind = EntityKind::ALL
        .into_iter()
        .find(|kind| kind.section() == Some(&[path]));
    let name = |item: &Value| {
        kind.map(|kind| kind.name_of(item))
            .or_else(|| item["name"].as_str().map(str::to_owned))
    };
    let names: Vec<String> = items.iter().filter_map(name).collect();
    if names.iter().collect::<BTreeSet<_>>().len() == items.len() {
        names
    } else {
        (0..items.len()).map(|index| index.to_string()).collect()
    }
}

impl Part<'_> {
    fn at(self, index: impl serde_json::value::Index) -> Self {
        Part {
            masked: &self.masked[&index],
            written: &self.written[&index],
        }
    }
}
