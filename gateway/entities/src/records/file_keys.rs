//! Notices when virtual keys leave the configuration file, even while the node is stopped.
//!
//! Each node compares its file with the one that it ran before. A shared list would change back and
//! forth while the files of nodes differ. An event applies on this node at once, and waits in
//! `server.data_dir` until the store has it.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use policy::VirtualKey;
use serde::{Deserialize, Serialize};

use super::key_generations;
use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::{Actor, EntityService};
use gateway_config::index::{
    EntityKind, Fingerprint, KeyCounters, KeyEvent, RecordKind, UnsavedKeyEvents,
};
use gateway_config::live::LiveConfig;

const FILE: &str = "file-keys.json";

/// Number of names that one call writes to the store, while it holds the lock of all changes.
const STORED_AT_ONCE: usize = 64;

/// The virtual keys of the last file that this node ran.
#[derive(Debug, PartialEq, Deserialize, Serialize)]
pub(crate) struct FileKeys {
    keys: BTreeMap<Arc<str>, FileKey>,
    unsaved: UnsavedKeyEvents,
    /// The keys whose removal is in `unsaved`.
    #[serde(default)]
    removed: BTreeMap<Arc<str>, KeyCounters>,
}

#[derive(Debug, PartialEq, Deserialize, Serialize)]
struct FileKey {
    value: Fingerprint,
    #[serde(flatten)]
    counters: KeyCounters,
}

impl FileKey {
    /// A new value alone is a rotation, and a new team alone is a move. Both make another key.
    fn lives_on_as(&self, key: &VirtualKey) -> bool {
        let mut values = key.retiring.iter().map(|(hash, _)| hash).chain([&key.hash]);
        values.any(|hash| Fingerprint::of(hash) == self.value)
            || self.counters.team == key.team && self.counters.customer == key.customer
    }
}

impl FileKeys {
    fn of(live: &LiveConfig) -> Self {
        let names = live.entries.file_entities(EntityKind::VirtualKey);
        let keys = names.filter_map(|(name, _)| {
            let key = live.policy.seen_key(name)?;
            let key = FileKey {
                value: Fingerprint::of(&key.hash),
                counters: KeyCounters::of(&key),
            };
            Some((Arc::clone(name), key))
        });
        FileKeys {
            keys: keys.collect(),
            unsaved: UnsavedKeyEvents::new(),
            removed: BTreeMap::new(),
        }
    }

    fn load(data_dir: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(data_dir.join(FILE))?)?)
    }

    fn save(&self, data_dir: &Path) {
        let replace =
            || durable_file::replace_shared_file(&data_dir.join(FILE), &serde_json::to_vec(self)?);
        if let Err(error) = replace() {
            tracing::warn!(file = FILE, %error, "cannot save the list of virtual keys to data_dir");
        }
    }
}

impl ActiveConfig {
    /// Adds the events of a new file to its configuration, before that is activated.
    pub(crate) fn compare_file_keys(&self, state: &mut ActiveConfigState, next: &mut LiveConfig) {
        let Some(before) = &state.file_keys else {
            return;
        };
        let mut now = FileKeys::of(next);
        now.unsaved = before.unsaved.clone();
        now.removed = before.removed.clone();
        for (name, old) in &before.keys {
            let key = next.policy.seen_key(name);
            // If the API has the name by now, another node has reported the removal.
            let is_reported = next.entries.stored(EntityKind::VirtualKey, name).is_some();
            if !is_reported && key.is_none_or(|key| !old.lives_on_as(&key)) {
                now.removed
                    .entry(Arc::clone(name))
                    .or_insert_with(|| old.counters.clone());
                let events = now.unsaved.entry(Arc::clone(name)).or_default();
                events.push(KeyEvent::Removed(old.value));
                events.extend(now.keys.get(name).map(|new| KeyEvent::Added(new.value)));
            }
        }
        next.entries.set_unsaved_key_events(&now.unsaved);
        for (name, new) in &now.keys {
            if !before.keys.contains_key(name)
                && let Some(event) = self.event_of_new_key(state, &next.entries, name, new.value)
            {
                now.unsaved.entry(Arc::clone(name)).or_default().push(event);
            }
        }
        next.entries.set_unsaved_key_events(&now.unsaved);
        if now != *before {
            now.save(&state.startup.data_dir);
            state.file_keys = Some(now);
            self.news.notify_one();
        }
    }
}

impl EntityService {
    /// Compares the file with that of the last run, and each later one with the one before it. Call
    /// it after `open`, once the node has its `server.data_dir`.
    pub fn follow_file_keys(&self) {
        let mut state = self.running.lock();
        let mut next = LiveConfig::clone(&self.running.live.load());
        let data_dir = &state.startup.data_dir;
        let before = FileKeys::load(data_dir).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(file = FILE, %error, "cannot read the list of virtual keys in data_dir");
            }
            let first = FileKeys::of(&next);
            first.save(data_dir);
            first
        });
        state.file_keys = Some(before);
        self.running.compare_file_keys(&mut state, &mut next);
        self.running.swap_written(&mut state, next, &[]);
    }

    /// Writes waiting events to the store. Those that fail wait for the next call.
    pub(crate) fn store_key_events(&self, state: &mut ActiveConfigState) {
        let Some(mut file_keys) = state.file_keys.take_if(|it| !it.unsaved.is_empty()) else {
            return;
        };
        let actor = Actor::of_node("file change");
        for _ in 0..STORED_AT_ONCE {
            let Some((name, events)) = file_keys.unsaved.first_key_value() else {
                break;
            };
            let live = self.running.live.load_full();
            let removed = file_keys.removed.get(name).cloned();
            let now = self.running.parts.clock.now();
            let writes = key_generations::after(&live, name, events, removed, now);
            let change = self.audit_row(&actor, "replace", RecordKind::KeyGenerations, name);
            if !writes.is_empty()
                && let Err(error) = self
                    .with_records(state, LiveConfig::clone(&live), name, &writes)
                    .and_then(|next| self.store(state, &live, next, &writes, &change))
            {
                tracing::debug!(key = %name, %error, "cannot store the generation of a virtual key");
                break;
            }
            file_keys.removed.remove(name);
            file_keys.unsaved.pop_first();
        }
        file_keys.save(&state.startup.data_dir);
        let mut next = LiveConfig::clone(&self.running.live.load());
        next.entries.set_unsaved_key_events(&file_keys.unsaved);
        self.running.swap_written(state, next, &[]);
        state.file_keys = Some(file_keys);
    }
}
