//! The kinds of entities, made from the table in `entity_kinds.rs`.
//!
//! Their names, the format of their bodies and the effects of a change are looked up here, for
//! writes of this node, of other processes and of peers.

use std::fmt;

use schemars::generate::SchemaGenerator;
use schemars::{JsonSchema, Schema};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::RebuildScope::{Base, Key, Limit, Nothing, Person, Refusal};
use crate::entity_kinds;
use crate::file::{self, ConfigFile};
use crate::permissions::AdminResource;
use crate::problem::{EntityRef, FieldPath};

/// The characters that join two fields into an entity's name, as in `provider/name` and `name@version`.
const SEPARATORS: [char; 2] = ['/', '@'];

/// The part of the configuration that a change of an entity resolves again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildScope {
    /// Everything except the virtual keys.
    Base,
    /// The virtual key that has the same name as the record.
    Key,
    /// All virtual keys of the person who has the same name as the record.
    Person,
    /// The virtual keys that have the limit which the record names. For a limit that is not a key's,
    /// everything except the virtual keys.
    Limit,
    /// Nothing is resolved again. The record only marks the hash of a credential as revoked.
    Refusal,
    /// Nothing is resolved again, because the code that needs the record reads it from the index.
    Nothing,
}

/// Extra work that a node must do after a change takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideEffect {
    /// Update the metric labels, because the change may add names that are used as labels.
    Labels,
    /// Drop unused connections, because the change may remove or move a provider.
    Connections,
}

/// How the records of one kind are named in the store, and what a change to one of them requires.
#[derive(Debug)]
pub struct StorageDescriptor {
    /// The name of this kind in the database and between nodes. It never changes.
    pub(crate) store_word: &'static str,
    pub rebuilds: RebuildScope,
    pub effects: &'static [SideEffect],
}

/// One row of the table in `entity_kinds.rs`.
#[derive(Debug)]
struct KindDescriptor {
    storage: StorageDescriptor,
    path: &'static str,
    words: &'static str,
    /// The fields that make the name, such as `provider/name`.
    name: &'static str,
    resource: AdminResource,
    /// The kind's section in the configuration file, or `None` for kinds that only the admin API has.
    section: Option<FileSection>,
    form: BodyFormat,
    example: &'static str,
}

/// The list of a kind in the configuration file.
#[derive(Clone, Copy, Debug)]
struct FileSection {
    /// The field names that lead from the root of the file to the section.
    path: &'static [&'static str],
    /// True if the section is a single entity without a `name`, instead of a list.
    is_single: bool,
    /// Parses the body of a stored entity and adds it to the section.
    add: fn(&mut ConfigFile, &str) -> Result<(), serde_json::Error>,
    remove: fn(&mut ConfigFile, usize),
    bodies: fn(&ConfigFile) -> Vec<Value>,
}

/// The functions that parse and describe the bodies of one kind, which hide its Rust type.
#[derive(Clone, Copy, Debug)]
struct BodyFormat {
    validate: fn(&Value) -> Result<(), serde_json::Error>,
    with_defaults: fn(&str) -> Option<Value>,
    schema: fn(SchemaGenerator) -> Schema,
}

impl BodyFormat {
    const fn of<T: DeserializeOwned + Serialize + JsonSchema>() -> Self {
        BodyFormat {
            validate: |body| T::deserialize(body).map(|_| ()),
            with_defaults: |text| serde_json::to_value(serde_json::from_str::<T>(text).ok()?).ok(),
            schema: |generator| generator.into_root_schema_for::<T>(),
        }
    }
}

macro_rules! section {
    ($type:ty,) => {
        None
    };
    ($type:ty, single $($name:ident).+) => {
        Some(FileSection {
            path: &[$(stringify!($name)),+],
            is_single: true,
            add: |file, body| {
                file.$($name).+ = serde_json::from_str::<$type>(body)?.into();
                Ok(())
            },
            remove: |file, _| file.$($name).+ = Default::default(),
            bodies: |file| <$type>::of(&file.$($name).+).iter().map(to_json).collect(),
        })
    };
    ($type:ty, $($name:ident).+) => {
        Some(FileSection {
            path: &[$(stringify!($name)),+],
            is_single: false,
            add: |file, body| {
                file.$($name).+.push(serde_json::from_str(body)?);
                Ok(())
            },
            remove: |file, index| drop(file.$($name).+.remove(index)),
            bodies: |file| file.$($name).+.iter().map(to_json).collect(),
        })
    };
}

macro_rules! kinds {
    ($($(#[$says:meta])* $kind:ident: $type:ty, $resource:ident $path:literal $least_role:ident {
        store: $store:literal,
        words: $words:literal,
        name: $name:literal,
        file: [$($section:tt)*],
        resolves: $resolves:ident,
        effects: [$($effect:ident),*],
        example: $example:literal,
    })*) => {
        /// A kind of entity that the admin API manages. Most kinds can also be defined in the file.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum EntityKind {
            $($(#[$says])* $kind,)*
        }

        impl EntityKind {
            /// Every entity kind, in the order of the table in `entity_kinds.rs`.
            pub const ALL: [EntityKind; DESCRIPTORS.len()] = [$(EntityKind::$kind,)*];
        }

        /// The descriptor of each kind, in the order of [`EntityKind::ALL`].
        static DESCRIPTORS: [KindDescriptor; [$($store,)*].len()] = [$(
            KindDescriptor {
                storage: StorageDescriptor {
                    store_word: $store,
                    rebuilds: RebuildScope::$resolves,
                    effects: &[$(SideEffect::$effect),*],
                },
                path: $path,
                words: $words,
                name: $name,
                resource: AdminResource::$resource,
                section: section!($type, $($section)*),
                form: BodyFormat::of::<$type>(),
                example: $example,
            },
        )*];
    };
}

entity_kinds!(kinds);

fn to_json(entity: &impl Serialize) -> Value {
    serde_json::to_value(entity)
        .expect("the configuration serializes to JSON: all map keys are strings")
}

/// The internal record kinds, which the admin API does not list. Their order must match
/// `RecordKind::index`.
static HIDDEN: [(RecordKind, StorageDescriptor); 21] = [
    hidden(RecordKind::LimitReset, "limit_reset", Limit),
    hidden(RecordKind::Revocation, cluster::REVOCATION_KIND, Refusal),
    hidden(RecordKind::Holders, "holders", Nothing),
    hidden(RecordKind::EndedSessions, "sessions", Nothing),
    hidden(RecordKind::Lockout, "lockout", Nothing),
    hidden(RecordKind::KeyGenerations, "key_generations", Nothing),
    hidden(RecordKind::McpGrant, "mcp_grant", Nothing),
    hidden(RecordKind::HubGovernance, "hub_governance", Base),
    hidden(RecordKind::CachePurge, "cache_purge", Nothing),
    hidden(RecordKind::UserErasure, cluster::UserErasure::KIND, Nothing),
    hidden(RecordKind::Login, "login", Key),
    hidden(RecordKind::HubPrompt, "hub_prompt", Base),
    hidden(
        RecordKind::HubPromptDeployment,
        "hub_prompt_deployment",
        Base,
    ),
    hidden(RecordKind::HubSettings, "hub_settings", Base),
    hidden(RecordKind::BundleRevision, "bundle_revision", Nothing),
    hidden(RecordKind::LeadChoices, "lead_choices", Nothing),
    hidden(RecordKind::Ownership, "ownership", Nothing),
    hidden(RecordKind::Apply, "apply", Nothing),
    // A node accepts or rejects an apply as a whole, even one that has only keys.
    hidden(RecordKind::ApplyUndo, "apply_undo", Base),
    hidden(RecordKind::Person, "person", Person),
    hidden(
        RecordKind::AcceptedDump,
        cluster::ACCEPTED_DUMP_KIND,
        Nothing,
    ),
];

const fn hidden(
    kind: RecordKind,
    store_word: &'static str,
    rebuilds: RebuildScope,
) -> (RecordKind, StorageDescriptor) {
    let storage = StorageDescriptor {
        store_word,
        rebuilds,
        effects: &[],
    };
    (kind, storage)
}

impl EntityKind {
    fn descriptor(self) -> &'static KindDescriptor {
        &DESCRIPTORS[self as usize]
    }

    /// Returns the kind's segment in admin API paths, such as `virtual-keys`.
    pub fn path(self) -> &'static str {
        self.descriptor().path
    }

    /// Returns the kind that has this segment in admin API paths.
    pub fn from_path(path: &str) -> Option<Self> {
        EntityKind::ALL.into_iter().find(|kind| kind.path() == path)
    }

    /// Returns the name of this kind in the database and between nodes, such as `virtual_key`.
    pub fn store_word(self) -> &'static str {
        self.descriptor().storage.store_word
    }

    /// Returns the name of this kind for messages, such as "virtual key".
    pub fn words(self) -> &'static str {
        self.descriptor().words
    }

    /// Identifies the entity of this kind and name in the cause of a problem.
    pub(crate) fn named(self, name: &str) -> EntityRef {
        EntityRef {
            kind: self.path(),
            name: name.to_owned(),
        }
    }

    /// Returns the resource that a caller needs permission on to access entities of this kind.
    pub fn resource(self) -> AdminResource {
        self.descriptor().resource
    }

    /// Returns true if a change to an entity of this kind rebuilds the base, which is the whole configuration
    /// except the virtual keys.
    pub fn is_base(self) -> bool {
        self.descriptor().storage.rebuilds == RebuildScope::Base
    }

    /// Returns an example JSON body, as a template for a new entity.
    pub fn example(self) -> &'static str {
        self.descriptor().example
    }

    /// Returns the field that holds an entity's name, or `None` if the name is made of two fields.
    pub fn name_field(self) -> Option<&'static str> {
        let name = self.descriptor().name;
        (!name.contains(SEPARATORS)).then_some(name)
    }

    /// The name of an entity with this body.
    pub fn name_of(self, body: &Value) -> String {
        self.name_from(|field| match &body[field] {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        })
    }

    /// Builds an entity's name from the values that `field` returns. A missing first part is left out,
    /// because an alias has no provider.
    pub(crate) fn name_from(self, field: impl Fn(&str) -> Option<String>) -> String {
        if self.is_single() {
            return file::GlobalLimits::NAME.to_owned();
        }
        let names = self.descriptor().name;
        let Some(at) = names.find(SEPARATORS) else {
            return field(names).unwrap_or_default();
        };
        let last = field(&names[at + 1..]).unwrap_or_default();
        match field(&names[..at]) {
            Some(first) => format!("{first}{}{last}", &names[at..=at]),
            None => last,
        }
    }

    /// Splits the name of a prompt or deployment into its two fields: `greeting@3` gives `name` and
    /// `version`. Returns `None` for other kinds.
    pub fn parts_of(self, name: &str) -> Option<[(&'static str, Value); 2]> {
        let fields = self.descriptor().name.split_once('@')?;
        let (first, last) = name.split_once('@')?;
        let last = last
            .parse()
            .map_or_else(|_| last.into(), |number: u32| number.into());
        Some([(fields.0, first.into()), (fields.1, last)])
    }

    /// Returns the path of the kind's section in the file, or `None` for kinds that only the admin API
    /// has.
    pub fn section(self) -> Option<&'static [&'static str]> {
        self.descriptor().section.map(|section| section.path)
    }

    /// Returns true if the kind's section is one entity without a `name`, instead of a list.
    pub fn is_single(self) -> bool {
        let section = self.descriptor().section;
        section.is_some_and(|section| section.is_single)
    }

    /// Returns true for the parts of `governance`. Sites receive them with the rest of that section.
    pub fn is_governance(self) -> bool {
        matches!(self.section(), Some(["governance", ..]))
    }

    /// Adds a stored entity to the kind's section of `file`. Does nothing if the kind has no section.
    pub(crate) fn add_to(self, file: &mut ConfigFile, body: &str) -> Result<(), serde_json::Error> {
        match self.descriptor().section {
            Some(section) => (section.add)(file, body),
            None => Ok(()),
        }
    }

    /// Removes an entity from its list.
    pub(crate) fn remove_from(self, file: &mut ConfigFile, index: usize) {
        if let Some(section) = self.descriptor().section {
            (section.remove)(file, index);
        }
    }

    /// Returns the path of an entity in a file.
    pub fn item_path(self, index: usize) -> FieldPath {
        let section = self.section().unwrap_or_default().iter();
        let path = section.fold(FieldPath::root(), |path, name| path.key(name));
        if self.is_single() {
            path
        } else {
            path.index(index)
        }
    }

    /// Returns the JSON bodies of all entities of this kind in `file`.
    pub fn bodies(self, file: &ConfigFile) -> Vec<Value> {
        let section = self.descriptor().section;
        section.map_or_else(Vec::new, |section| (section.bodies)(file))
    }

    /// Checks that the kind's type can parse this body.
    pub fn validate(self, body: &Value) -> Result<(), serde_json::Error> {
        (self.descriptor().form.validate)(body)
    }

    /// Returns a stored body with all defaults filled in, or `None` if it cannot be parsed.
    pub fn with_defaults(self, body: &str) -> Option<Value> {
        (self.descriptor().form.with_defaults)(body)
    }

    /// Returns the JSON Schema of the bodies of this kind.
    pub(crate) fn schema(self, generator: SchemaGenerator) -> Schema {
        (self.descriptor().form.schema)(generator)
    }
}

impl fmt::Display for EntityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}

/// A kind of record in the store: an entity, or one that only Tyr itself reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordKind {
    /// An entity that the admin API lists, such as a team or a virtual key.
    Entity(EntityKind),
    /// How many times a limit has been reset. The record is named by the limit's id.
    LimitReset,
    /// A refused virtual key, admin token or session, named by its hash.
    Revocation,
    /// Who holds the value of an admin token or a virtual key.
    Holders,
    /// The ended sessions of an account.
    EndedSessions,
    /// An account that is locked out.
    Lockout,
    /// The history of the virtual keys that have had one name.
    KeyGenerations,
    /// The OAuth tokens that Tyr has obtained with the configured refresh token of an MCP server.
    McpGrant,
    /// At a site: the section `governance` of its hub.
    HubGovernance,
    /// The last purge of the response cache, for a virtual key or for all.
    CachePurge,
    /// The erasure of an end user, which edge sites repeat.
    UserErasure,
    /// For a key of `tyr login`: whether its access follows the person's groups, and which edits of an
    /// operator the next login keeps.
    Login,
    /// At a site: a version of a prompt of its hub.
    HubPrompt,
    /// At a site: a prompt deployment of its hub.
    HubPromptDeployment,
    /// At a site: the prices and other settings of its hub.
    HubSettings,
    /// At an edge site: the revision of the last configuration bundle that it has accepted from its hub.
    BundleRevision,
    /// The guardrails of a virtual key that the lead of its team has chosen.
    LeadChoices,
    /// Which `tyr apply` source manages an entity.
    Ownership,
    /// An entry in the history of applies.
    Apply,
    /// The bodies before and after an apply.
    ApplyUndo,
    /// Someone who has signed in, with their groups.
    Person,
    /// The last run of `tyr restore --accept-dump`.
    AcceptedDump,
}

impl RecordKind {
    /// The number of record kinds, including the entity kinds.
    pub(crate) const COUNT: usize = EntityKind::ALL.len() + HIDDEN.len();

    /// Returns every record kind, beginning with the entity kinds.
    pub fn all() -> impl Iterator<Item = RecordKind> {
        let kinds = EntityKind::ALL.into_iter().map(RecordKind::Entity);
        kinds.chain(HIDDEN.iter().map(|(class, _)| *class))
    }

    /// Returns the kind's name in the store, and what a change to one of its records requires.
    pub fn storage(self) -> &'static StorageDescriptor {
        match self {
            RecordKind::Entity(kind) => &kind.descriptor().storage,
            _ => &HIDDEN[self.index() - EntityKind::ALL.len()].1,
        }
    }

    /// Returns the name of this kind in the database and between nodes.
    pub fn store_word(self) -> &'static str {
        self.storage().store_word
    }

    /// Returns the kind with this name in the store, or `None` for a kind that only a newer version
    /// knows.
    pub fn from_store_word(word: &str) -> Option<Self> {
        RecordKind::all().find(|class| class.store_word() == word)
    }

    pub(crate) fn index(self) -> usize {
        match self {
            RecordKind::Entity(kind) => kind as usize,
            RecordKind::LimitReset => EntityKind::ALL.len(),
            RecordKind::Revocation => EntityKind::ALL.len() + 1,
            RecordKind::Holders => EntityKind::ALL.len() + 2,
            RecordKind::EndedSessions => EntityKind::ALL.len() + 3,
            RecordKind::Lockout => EntityKind::ALL.len() + 4,
            RecordKind::KeyGenerations => EntityKind::ALL.len() + 5,
            RecordKind::McpGrant => EntityKind::ALL.len() + 6,
            RecordKind::HubGovernance => EntityKind::ALL.len() + 7,
            RecordKind::CachePurge => EntityKind::ALL.len() + 8,
            RecordKind::UserErasure => EntityKind::ALL.len() + 9,
            RecordKind::Login => EntityKind::ALL.len() + 10,
            RecordKind::HubPrompt => EntityKind::ALL.len() + 11,
            RecordKind::HubPromptDeployment => EntityKind::ALL.len() + 12,
            RecordKind::HubSettings => EntityKind::ALL.len() + 13,
            RecordKind::BundleRevision => EntityKind::ALL.len() + 14,
            RecordKind::LeadChoices => EntityKind::ALL.len() + 15,
            RecordKind::Ownership => EntityKind::ALL.len() + 16,
            RecordKind::Apply => EntityKind::ALL.len() + 17,
            RecordKind::ApplyUndo => EntityKind::ALL.len() + 18,
            RecordKind::Person => EntityKind::ALL.len() + 19,
            RecordKind::AcceptedDump => EntityKind::ALL.len() + 20,
        }
    }
}

impl From<EntityKind> for RecordKind {
    fn from(kind: EntityKind) -> Self {
        RecordKind::Entity(kind)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_class_has_a_word_and_a_place_of_its_own() {
        let words: BTreeSet<&str> = RecordKind::all().map(RecordKind::store_word).collect();
        assert_eq!(words.len(), RecordKind::COUNT);
        for (index, class) in RecordKind::all().enumerate() {
            assert_eq!(class.index(), index);
            assert_eq!(RecordKind::from_store_word(class.store_word()), Some(class));
        }
        for kind in EntityKind::ALL {
            assert_eq!(EntityKind::from_path(kind.path()), Some(kind));
        }
    }

    #[test]
    fn the_documentation_lists_every_kind() {
        let page = include_str!("../../../../docs/reference/admin-endpoints.md");
        let list = page
            .lines()
            .find(|line| line.starts_with("`{kind}` is one of"))
            .expect("the list of kinds");
        for kind in EntityKind::ALL {
            let name = format!("`{}`", kind.path());
            assert_eq!(list.matches(&name).count(), 1, "{name}");
        }
    }
}
