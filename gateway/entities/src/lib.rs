//! Owns the running configuration: reloads the file, and reads and writes entities.
//!
//! A write is validated by the same schema, types and rules as the file, and
//! all its problems are returned at once. It takes effect only after the store
//! has it. If the store fails, nothing changes. Entities of the file are
//! read-only here, and a name is in both only while `apply` moves it to the
//! store. Reads take no lock.
//!
//! The `EntityIndex` of the running `LiveConfig` owns the entities of the API.
//! Their bodies contain no plaintext secrets: credentials are encrypted,
//! virtual keys and admin tokens are stored as hashes. The cost of changing a
//! virtual key hardly depends on their number. A change of any other entity
//! resolves the whole base again.
//!
//! Read in this order: `active_config`, `watch` (reloads), `body` (validation of a request
//! body), `write` (the steps of a change), `keys` and `limits` (operations that
//! only these have), `remote_changes` (changes of other processes),
//! `many_keys` (many of them at once), `notifier` (notifications to other nodes),
//! `records` (what Tyr stores for itself), `bundle` (what edge sites receive),
//! `apply` (many changes in one transaction).

mod activation;
mod active_config;
pub mod apply;
mod body;
mod bundle;
pub mod cluster_events;
mod file_hashes;
mod kept_secrets;
mod keys;
mod lead_edits;
mod limits;
mod many_keys;
mod new_fields;
mod notifier;
mod opening_balance;
mod pauses;
pub mod preview;
pub mod price_schedule;
pub mod price_sync;
mod prompts;
mod records;
mod remote_changes;
mod restore;
mod site_tokens;
mod site_warnings;
mod store;
#[cfg(test)]
mod tests;
mod tombstones;
mod value;
mod warnings;
mod watch;
mod write;

use std::fmt;
use std::sync::Arc;

pub use activation::{ActivationHook, ChangedPart};
pub use bundle::{SiteExporter, is_from_hub};
use gateway_config::index::StoredEntity;
pub use gateway_config::index::{EntityKind, Holdings, Lockout};
use gateway_config::problem::{Cause, Problem};
use gateway_net::upstream::Secret;
pub use lead_edits::KeyRestriction;
pub use limits::{current_limit, key_of_limit, limits_of_key, person_of_limit};
pub use notifier::ClusterNotifier;
pub use opening_balance::{BudgetBalance, budget_balance};
pub(crate) use records::FileKeys;
pub use records::{KeyRequest, changed_person, has_session_ended};
pub use restore::kept_after_restore;
use serde_json::Value;
pub use site_tokens::SiteRotation;
pub use site_warnings::SiteChange;
pub use store::{EntityStore, audit_key};
pub(crate) use tombstones::EntityTombstones;
pub use value::{admin_token as new_admin_token, virtual_key as new_virtual_key};
pub use watch::{
    ConfigEvent, ConfigEventHandler, FileCheck, InitialConfig, Reloaded, Reloader, ReloaderParts,
    start,
};

use crate::active_config::ActiveConfig;
use gateway_config::encryption::mask_body;
use gateway_config::live::LiveConfig;

/// Where an entity is defined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntitySource {
    /// The configuration file defines the entity, so the admin API cannot change it.
    File {
        /// The location as `file:line`.
        place: String,
    },
    /// The admin API created the entity, and the store has it.
    Api,
}

/// An entity as the admin API shows it: its writable fields, and where it is defined.
#[derive(Clone, Debug, PartialEq)]
pub struct EntityView {
    pub kind: EntityKind,
    /// The entity's name, unique within its kind.
    pub name: String,
    /// Whether the file or the store defines the entity.
    pub source: EntitySource,
    /// The store revision of the entity's last change. For an entity of the file, it is the revision of
    /// the running configuration.
    pub revision: u64,
    /// The fields of the YAML with all defaults; secrets and hashes are `***`.
    pub body: Value,
}

/// The author of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Actor {
    /// The name of the admin token.
    pub name: String,
    /// The caller's address.
    pub peer: String,
    /// The ids of the people behind the change, such as `issuer/name`: those of the signed-in person, or of
    /// everyone who knows the admin token's value, with its owner first.
    pub accounts: Vec<String>,
    /// True if the permission for this change is limited to some teams or customers.
    pub is_lead: bool,
}

impl Actor {
    fn is_node(&self) -> bool {
        self.peer.is_empty()
    }

    /// Returns the actor for a change that the node makes itself. `name` says why, for the audit log.
    pub fn of_node(name: &str) -> Self {
        Actor {
            name: name.to_owned(),
            peer: String::new(),
            accounts: Vec::new(),
            is_lead: false,
        }
    }
}

/// The result of a successful write.
#[derive(Clone, Debug)]
pub struct WriteOutcome {
    /// The entity after the write.
    pub shown: EntityView,
    /// True if the entity did not exist before.
    pub created: bool,
    /// A generated credential. It is not stored and not shown again.
    pub value: Option<Secret>,
}

/// A virtual key that was revoked on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoked {
    /// True if the store has the revocation. If not, it is written there later.
    pub persisted: bool,
    /// The hashes of the key's current and former values, in hexadecimal.
    pub hashes: Vec<String>,
}

/// A validation problem in a request body.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct PointerProblem {
    /// JSON pointer into the body (RFC 6901). Empty for the whole body, and for
    /// problems that the change causes elsewhere.
    pub pointer: String,
    /// What is wrong and how to fix it. It never contains a secret.
    pub message: String,
    /// The required field that the object at `pointer` lacks, if that is the problem.
    pub missing: Option<String>,
}

impl From<Problem> for PointerProblem {
    fn from(problem: Problem) -> Self {
        let missing = match problem.cause {
            Cause::MissingField(name) => Some(name),
            _ => None,
        };
        Self {
            missing,
            ..Self::new(problem.path, problem.message)
        }
    }
}

impl PointerProblem {
    pub fn new(pointer: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            pointer: pointer.into(),
            message: message.into(),
            missing: None,
        }
    }
}

/// Why a write failed. Nothing has changed on this node. After `Store`, the
/// change may still have reached the store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntityWriteError {
    /// The body, or the configuration that it leads to, is invalid.
    #[error("the entity is invalid")]
    Invalid(Vec<PointerProblem>),
    #[error("there is no entity with this name")]
    NotFound,
    #[error("there is already an entity with this name")]
    Exists {
        /// Where the existing entity is defined.
        r#source: EntitySource,
    },
    /// The entity is defined in the file and can only be changed there.
    #[error("the entity is defined at {place}; change it there")]
    FileOwned {
        /// The location as `file:line`.
        place: String,
    },
    /// The entity has changed since the caller read it.
    #[error("the entity has changed since it was read; read it again")]
    Stale {
        /// The entity's current revision, or `None` if it was deleted.
        found: Option<u64>,
    },
    /// The entity cannot be deleted, because other entities refer to it.
    #[error("the entity is used by {}; change these first", .by.join(", "))]
    InUse {
        /// The referring entities: `teams/search` for a stored one, `file:line` for one of the file.
        by: Vec<String>,
    },
    /// A version of a prompt cannot change while it is deployed.
    #[error("this version is used by {}; create {next} instead", .by.join(", "))]
    Deployed {
        /// The deployments that use the version, such as `prompt-deployments/greeting@production`.
        by: Vec<String>,
        /// The name of the next version.
        next: String,
    },
    /// The change would undo a restriction that an administrator has set.
    #[error("{0}: ask an administrator")]
    Restricted(#[from] KeyRestriction),
    /// The entity has a secret, and the node has no key to encrypt it with.
    #[error("cannot store a secret without a key; configure `encryption.keys`")]
    NoEncryptionKey,
    /// The store is unavailable or failed.
    #[error("cannot write to the store: {0}")]
    Store(String),
}

/// Reads and writes the entities of the node. Reads are cheap; every other
/// method may block on the store and on files.
pub struct EntityService {
    pub(crate) running: Arc<ActiveConfig>,
}

impl EntityService {
    pub(crate) fn new(running: Arc<ActiveConfig>) -> Self {
        EntityService { running }
    }

    /// Returns up to `limit` entities of a kind whose names sort after `after`, in the order of their
    /// names.
    pub fn list(&self, kind: EntityKind, after: Option<&str>, limit: usize) -> Vec<EntityView> {
        let live = self.running.live.load_full();
        let names = live.entries.names_after(kind, after, limit);
        let shown = names.iter().filter_map(|name| shown(&live, kind, name));
        shown.collect()
    }

    /// Returns an entity of the running configuration, with its secrets masked.
    pub fn show(&self, kind: EntityKind, name: &str) -> Option<EntityView> {
        shown(&self.running.live.load(), kind, name)
    }
}

/// Returns an entity of `live` as the admin API shows it. A stored entity takes precedence over the
/// file's.
fn shown(live: &LiveConfig, kind: EntityKind, name: &str) -> Option<EntityView> {
    if let Some(stored) = live.entries.stored(kind, name) {
        let completed = (kind == EntityKind::VirtualKey)
            .then(|| live.entries.completed_key(name, &stored.body))
            .flatten();
        let mut body = match completed {
            Some((body, _)) => presentable(
                kind,
                &StoredEntity {
                    body: body.to_string().into(),
                    revision: stored.revision,
                },
            ),
            None => presentable(kind, stored),
        };
        if let (EntityKind::AdminToken, Some(fields)) = (kind, body.as_object_mut())
            && let Some(owner) = live.holders(kind, name).into_iter().next()
        {
            fields.insert("owner".to_owned(), owner.into());
        }
        return Some(EntityView {
            kind,
            name: name.to_owned(),
            source: EntitySource::Api,
            revision: stored.revision,
            body,
        });
    }
    let file_entity = live.entries.file_entity(kind, name)?;
    let mut body = live.redacted.entity(kind, file_entity.index)?;
    if kind.is_single() {
        body["name"] = name.into();
    }
    mask_body(kind.store_word(), &mut body);
    Some(EntityView {
        kind,
        name: name.to_owned(),
        source: EntitySource::File {
            place: file_entity.place.clone(),
        },
        revision: live.policy.revision(),
        body,
    })
}

/// Returns a stored body with its defaults filled in and its secrets masked.
fn presentable(kind: EntityKind, stored: &StoredEntity) -> Value {
    let mut body = kind
        .with_defaults(&stored.body)
        .unwrap_or_else(|| stored.value());
    mask_body(kind.store_word(), &mut body);
    body
}

impl fmt::Debug for EntityService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EntityService").finish_non_exhaustive()
    }
}
