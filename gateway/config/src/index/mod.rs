//! The index of all entities, from the configuration file and from the admin API.
//!
//! Each `LiveConfig` owns one index, which never changes once it is published. The stored entities are
//! in persistent maps: a write clones the index and changes one entry in O(log n), and the two versions
//! share all other entries. With 100,000 keys, a write copies about 20 tree nodes. Bodies are kept as
//! they are stored, so their secrets are encrypted or hashed.
//!
//! The submodules read the records that Tyr stores beside the entities. `gateway_entities` writes them.

mod bundle;
mod holders;
mod hub_prices;
mod invalidations;
mod key_generations;
mod kind;
mod ownership;
mod people;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use self::bundle::{BundleState, DeferredEntity, HUB_KINDS, HubSettings, RecordId};
pub use self::holders::{Holdings, Lockout, has_account, holders_record};
pub use self::hub_prices::HubPrices;
pub use self::invalidations::purge_name;
pub use self::key_generations::{
    Fingerprint, Generations, KeyCounters, KeyEvent, UnsavedKeyEvents, has_history,
};
pub use self::kind::{EntityKind, RebuildScope, RecordKind, SideEffect};
pub use self::ownership::{Ownership, label};
pub use self::people::{Assignment, LoginRecord, Member, PersonRecord};
use crate::load::Document;
use crate::resolve::EntityNames;

type Map = RedBlackTreeMapSync<Arc<str>, Arc<StoredEntity>>;

/// An entity or internal record as the store has it.
#[derive(Clone, PartialEq, Eq)]
pub struct StoredEntity {
    /// The store's revision at the last change of this entity.
    pub revision: u64,
    /// The JSON body, with its secrets encrypted or hashed.
    pub body: Box<str>,
}

impl StoredEntity {
    /// Parses the body. Returns `Null` for invalid JSON, which no writer
    /// produces.
    pub fn value(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or(Value::Null)
    }
}

/// Omits the body, which contains hashes and encrypted secrets.
impl fmt::Debug for StoredEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredEntity")
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}

/// The location of an entity that the configuration file defines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntity {
    /// The location as `file:line`.
    pub place: String,
    /// The entity's position in its section's list, from 0.
    pub index: usize,
}

/// Entities of the file by kind and name.
#[derive(Debug, Default)]
struct FileEntities {
    kinds: [BTreeMap<Arc<str>, FileEntity>; EntityKind::ALL.len()],
}

/// All entities of the configuration file and of the store, by kind and name.
#[derive(Clone, Debug)]
pub struct EntityIndex {
    file: Arc<FileEntities>,
    api: [Map; RecordKind::COUNT],
    /// The names of the providers, models, teams and so on that entities may currently refer to.
    names: Arc<EntityNames>,
    unsaved_key_events: Arc<UnsavedKeyEvents>,
    bundle: Arc<BundleState>,
}

impl Default for EntityIndex {
    fn default() -> Self {
        Self {
            file: Arc::default(),
            api: std::array::from_fn(|_| Map::default()),
            names: Arc::default(),
            unsaved_key_events: Arc::default(),
            bundle: Arc::default(),
        }
    }
}

impl EntityIndex {
    /// At an edge site: which entities of its hub are in effect.
    pub fn bundle(&self) -> &BundleState {
        &self.bundle
    }

    pub fn bundle_mut(&mut self) -> &mut BundleState {
        Arc::make_mut(&mut self.bundle)
    }

    /// The names that virtual keys may refer to.
    pub fn names(&self) -> &Arc<EntityNames> {
        &self.names
    }

    pub(crate) fn set_names(&mut self, names: Arc<EntityNames>) {
        self.names = names;
    }

    /// Returns the additions and removals of this virtual key in the configuration file that the store has
    /// not recorded yet.
    pub(crate) fn unsaved_key_events(&self, name: &str) -> &[KeyEvent] {
        self.unsaved_key_events.get(name).map_or(&[], Vec::as_slice)
    }

    pub fn set_unsaved_key_events(&mut self, events: &UnsavedKeyEvents) {
        self.unsaved_key_events = Arc::new(events.clone());
    }

    /// Returns a copy of the index in which the entities of `document` replace the previous file's.
    pub(crate) fn with_file(&self, document: &Document) -> Self {
        EntityIndex {
            file: Arc::new(FileEntities::of(document)),
            ..self.clone()
        }
    }

    /// Adds a stored entity or record to the index, or replaces the one with this name.
    pub fn put(
        &mut self,
        class: impl Into<RecordKind>,
        name: impl Into<Arc<str>>,
        stored: StoredEntity,
    ) {
        self.api[class.into().index()].insert_mut(name.into(), Arc::new(stored));
    }

    /// Removes a stored entity or record from the index. The store itself is not changed.
    pub fn remove(&mut self, class: impl Into<RecordKind>, name: &str) {
        self.api[class.into().index()].remove_mut(name);
    }

    /// Returns the entity or record that the store has under this kind and name.
    pub fn stored(&self, class: impl Into<RecordKind>, name: &str) -> Option<&Arc<StoredEntity>> {
        self.api[class.into().index()].get(name)
    }

    /// Returns a stored record as `T`, or `None` if it is missing or cannot be parsed.
    pub fn record<T: DeserializeOwned>(&self, class: RecordKind, name: &str) -> Option<T> {
        serde_json::from_str(&self.stored(class, name)?.body).ok()
    }

    /// Returns where the configuration file defines this entity, if it does.
    pub fn file_entity(&self, kind: EntityKind, name: &str) -> Option<&FileEntity> {
        self.file.kinds[kind as usize].get(name)
    }

    /// Returns the stored entities or records of a kind, ordered by name.
    pub fn all_stored(
        &self,
        class: impl Into<RecordKind>,
    ) -> impl Iterator<Item = (&Arc<str>, &Arc<StoredEntity>)> {
        self.api[class.into().index()].iter()
    }

    /// All entities of a kind that the file has, by name.
    pub fn file_entities(
        &self,
        kind: EntityKind,
    ) -> impl Iterator<Item = (&Arc<str>, &FileEntity)> {
        self.file.kinds[kind as usize].iter()
    }

    /// Returns the provider pauses of the admin API. At an edge site, this includes the hub's pauses.
    pub fn pauses(&self) -> Vec<crate::file::ProviderPause> {
        let kind = RecordKind::from(EntityKind::ProviderPause);
        let own = self
            .all_stored(kind)
            .filter_map(|(name, _)| self.record(kind, name));
        own.chain(self.bundle.settings.pauses.iter().cloned())
            .collect()
    }

    /// Returns true if the store has any entity or record of this kind.
    pub fn has_stored(&self, class: impl Into<RecordKind>) -> bool {
        !self.api[class.into().index()].is_empty()
    }

    /// Returns up to `limit` entity names that sort after `after`, from both the file and the store.
    pub fn names_after(
        &self,
        kind: EntityKind,
        after: Option<&str>,
        limit: usize,
    ) -> Vec<Arc<str>> {
        let from = match after {
            Some(name) => Bound::Excluded(Arc::<str>::from(name)),
            None => Bound::Unbounded,
        };
        let range = (from, Bound::Unbounded);
        let file = self.file.kinds[kind as usize].range(range.clone());
        let api = self.api[RecordKind::Entity(kind).index()].range(range);
        let mut names: Vec<Arc<str>> = file
            .take(limit)
            .map(|(name, _)| Arc::clone(name))
            .chain(api.take(limit).map(|(name, _)| Arc::clone(name)))
            .collect();
        names.sort();
        names.truncate(limit);
        names
    }
}

impl FileEntities {
    fn of(document: &Document) -> Self {
        let mut all = FileEntities::default();
        for kind in EntityKind::ALL {
            let Some(section) = kind.section() else {
                continue;
            };
            for (index, node) in document.items(section).iter().enumerate() {
                let name = kind.name_from(|field| node.entry(field)?.node.text());
                let place = document.place(&kind.item_path(index));
                let file_entity = FileEntity { place, index };
                all.kinds[kind as usize].insert(name.into(), file_entity);
            }
        }
        all
    }
}
