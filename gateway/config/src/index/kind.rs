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
use crate::problem::FieldPath;

/// Between the fields that make a name.
const SEPARATORS: [char; 2] = ['/', '@'];

/// The part of the configuration that a change of an entity resolves again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebuildScope {
    /// The base as a whole.
    Base,
    /// The virtual key of its name.
    Key,
    /// The virtual keys of the person of its name.
    Person,
    /// The virtual keys whose limit it names, else the base.
    Limit,
    /// Nothing: a key's hash is refused.
    Refusal,
    /// Nothing: it is read where it is needed.
    Nothing,
}

/// What follows once a change runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideEffect {
    /// Names that are labels of metrics may be new.
    Labels,
    /// Connections may be to a provider that is not there any more.
    Connections,
}

/// How one class of entities is kept and applied.
#[derive(Debug)]
pub struct StorageDescriptor {
    /// The word in the store.
    pub(crate) store_word: &'static str,
    pub rebuilds: RebuildScope,
    pub effects: &'static [SideEffect],
}

/// What callers see of a kind.
#[derive(Debug)]
struct KindDescriptor {
    storage: StorageDescriptor,
    path: &'static str,
    words: &'static str,
    /// The fields that make the name, such as `provider/name`.
    name: &'static str,
    resource: AdminResource,
    /// `None` for kinds that only the API has.
    section: Option<FileSection>,
    form: BodyFormat,
    example: &'static str,
}

/// The list of a kind in the configuration file.
#[derive(Clone, Copy, Debug)]
struct FileSection {
    /// Names of the fields that lead to it.
    path: &'static [&'static str],
    /// True if it is the only entity of its kind, and has no `name` there.
    is_single: bool,
    /// Adds an entity that the API made.
    add: fn(&mut ConfigFile, &str) -> Result<(), serde_json::Error>,
    remove: fn(&mut ConfigFile, usize),
    bodies: fn(&ConfigFile) -> Vec<Value>,
}

/// How bodies of a kind are read.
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
        /// A kind of entity that the admin API makes and the file may hold.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum EntityKind {
            $($(#[$says])* $kind,)*
        }

        impl EntityKind {
            /// All of them.
            pub const ALL: [EntityKind; DESCRIPTORS.len()] = [$(EntityKind::$kind,)*];
        }

        /// By position in [`EntityKind::ALL`].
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

/// What callers never see, by position after the kinds.
static HIDDEN: [(RecordKind, StorageDescriptor); 20] = [
    hidden(RecordKind::LimitReset, "limit_reset", Limit),
    hidden(RecordKind::Revocation, cluster::REVOCATION_KIND, Refusal),
    hidden(RecordKind::Holders, "holders", Nothing),
    hidden(RecordKind::EndedSessions, "sessions", Nothing),
    hidden(RecordKind::Lockout, "lockout", Nothing),
    hidden(RecordKind::KeyGenerations, "key_generations", Nothing),
    hidden(RecordKind::McpGrant, "mcp_grant", Nothing),
    hidden(RecordKind::HubGovernance, "hub_governance", Base),
    hidden(RecordKind::CachePurge, "cache_purge", Nothing),
    hidden(
        RecordKind::UserErasure,
        cluster::site::UserErasure::KIND,
        Nothing,
    ),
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

    /// The word in the path after `/api/`.
    pub fn path(self) -> &'static str {
        self.descriptor().path
    }

    /// Reads `path` back; `None` for what callers do not see.
    pub fn from_path(path: &str) -> Option<Self> {
        EntityKind::ALL.into_iter().find(|kind| kind.path() == path)
    }

    /// The word in the store.
    pub fn store_word(self) -> &'static str {
        self.descriptor().storage.store_word
    }

    /// The words in messages to people.
    pub fn words(self) -> &'static str {
        self.descriptor().words
    }

    /// The resource in permissions.
    pub fn resource(self) -> AdminResource {
        self.descriptor().resource
    }

    /// Returns true if a change of one entity resolves the whole base again.
    pub fn is_base(self) -> bool {
        self.descriptor().storage.rebuilds == RebuildScope::Base
    }

    /// A body to begin with.
    pub fn example(self) -> &'static str {
        self.descriptor().example
    }

    /// The field that is the name; `None` if two fields make it.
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

    /// The name of an entity with these fields. An alias of a model has no provider: a first part
    /// that is missing is left out.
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

    /// The fields that make the name of a prompt or deployment, with their values in `name`.
    pub fn parts_of(self, name: &str) -> Option<[(&'static str, Value); 2]> {
        let fields = self.descriptor().name.split_once('@')?;
        let (first, last) = name.split_once('@')?;
        let last = last
            .parse()
            .map_or_else(|_| last.into(), |number: u32| number.into());
        Some([(fields.0, first.into()), (fields.1, last)])
    }

    /// The section of the file; `None` for kinds that only the API has.
    pub fn section(self) -> Option<&'static [&'static str]> {
        self.descriptor().section.map(|section| section.path)
    }

    /// Returns true if its section is one entity without a `name`, instead of a list.
    pub fn is_single(self) -> bool {
        let section = self.descriptor().section;
        section.is_some_and(|section| section.is_single)
    }

    /// Returns true for the parts of `governance`. Sites receive them with the rest of that section.
    pub fn is_governance(self) -> bool {
        matches!(self.section(), Some(["governance", ..]))
    }

    /// Adds an entity that the API made to its list.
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

    /// The bodies of all entities of the file.
    pub fn bodies(self, file: &ConfigFile) -> Vec<Value> {
        let section = self.descriptor().section;
        section.map_or_else(Vec::new, |section| (section.bodies)(file))
    }

    /// Checks that the kind's type can parse this body.
    pub fn validate(self, body: &Value) -> Result<(), serde_json::Error> {
        (self.descriptor().form.validate)(body)
    }

    /// A stored body with all defaults; `None` when the type does not read it.
    pub fn with_defaults(self, body: &str) -> Option<Value> {
        (self.descriptor().form.with_defaults)(body)
    }

    /// The schema of the kind's type.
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
    /// An entity that callers see.
    Entity(EntityKind),
    /// How often a limit was reset, named as the limit.
    LimitReset,
    /// A refused virtual key, admin token or session, named by its hash.
    Revocation,
    /// Who holds the value of an admin token or a virtual key.
    Holders,
    /// The ended sessions of an account.
    EndedSessions,
    /// An account that is locked out.
    Lockout,
    /// The virtual keys that have had a name.
    KeyGenerations,
    /// The OAuth tokens that descend from a refresh token of an MCP server.
    McpGrant,
    /// At a site: the section `governance` of its hub.
    HubGovernance,
    /// The last purge of the response cache, for a virtual key or for all.
    CachePurge,
    /// The erasure of an end user, which edge sites repeat.
    UserErasure,
    /// Whether a key of `tyr login` follows its person, and the edits that the next login keeps.
    Login,
    /// At a site: a version of a prompt of its hub.
    HubPrompt,
    /// At a site: a prompt deployment of its hub.
    HubPromptDeployment,
    /// At a site: the prices and other settings of its hub.
    HubSettings,
    /// At a site: the revision of the last bundle that it has accepted.
    BundleRevision,
    /// The guardrails of a virtual key that the lead of its team has chosen.
    LeadChoices,
    /// The source that an applied entity belongs to.
    Ownership,
    /// An entry in the history of applies.
    Apply,
    /// The bodies before and after an apply.
    ApplyUndo,
    /// Someone who has signed in, with their groups.
    Person,
}

impl RecordKind {
    /// How many there are.
    pub(crate) const COUNT: usize = EntityKind::ALL.len() + HIDDEN.len();

    /// All of them.
    pub fn all() -> impl Iterator<Item = RecordKind> {
        let kinds = EntityKind::ALL.into_iter().map(RecordKind::Entity);
        kinds.chain(HIDDEN.iter().map(|(class, _)| *class))
    }

    /// How it is kept and applied.
    pub fn storage(self) -> &'static StorageDescriptor {
        match self {
            RecordKind::Entity(kind) => &kind.descriptor().storage,
            _ => &HIDDEN[self.index() - EntityKind::ALL.len()].1,
        }
    }

    /// The word in the store.
    pub fn store_word(self) -> &'static str {
        self.storage().store_word
    }

    /// Reads `store_word` back; `None` for what a newer version made.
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
