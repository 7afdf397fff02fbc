//! Entities created through the API.
//!
//! An entity is a kind, a name and a JSON text that this crate never parses. Each transaction that
//! changes entities raises one global revision and assigns it to all of them. A deleted entity
//! stays as a tombstone, so that readers by revision see the deletion. The store is the source of
//! truth; `cluster::EntityLog` reads and writes it.

use std::collections::HashSet;

use policy::Timestamp;

/// The kind of entities that revoke a virtual key. The name is the hash of the key in hexadecimal
/// digits.
pub const REVOCATION_KIND: &str = "revocation";

/// One entity as stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entity {
    /// Its kind as stored, such as `virtual_key`.
    pub kind: String,
    pub name: String,
    /// Revision of the transaction that wrote it; larger than that of every earlier transaction.
    pub revision: u64,
    /// JSON, byte for byte as it was written. `None`: deleted.
    pub body: Option<Box<str>>,
    pub changed_at: Timestamp,
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// None. Deleting an entity that does not exist is still stale.
    Any,
    /// The entity does not exist or was deleted. A deletion then only writes a tombstone.
    Absent,
    /// The entity exists with this revision.
    Revision(u64),
}

/// One entity to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityWrite {
    pub kind: String,
    pub name: String,
    pub expect: Expect,
    /// JSON; `None` deletes.
    pub body: Option<String>,
    /// The time of an earlier change that is written again; `None` for that of the audit row.
    pub changed_at: Option<Timestamp>,
}

/// One change for the audit log. The caller masks secrets in the texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at: Timestamp,
    /// Name of the admin token, of the command, or of the virtual key that called a tool.
    pub actor: String,
    /// Address of the caller.
    pub peer: String,
    /// `create`, `replace`, `delete`, `rotate`, `revoke`, `reset`, `override`, `reload`,
    /// `rotate_keys` or `call`.
    pub action: String,
    pub kind: String,
    pub name: String,
    /// Masked JSON; absent for a new entity.
    pub before: Option<String>,
    /// Masked JSON; absent for a deleted entity.
    pub after: Option<String>,
}

/// Keeps only the newest state of each entity. Entities that change between two pages are in both
/// pages.
pub fn keep_newest(entities: &mut Vec<Entity>) {
    let mut known = HashSet::with_capacity(entities.len());
    let newest: Vec<bool> = entities
        .iter()
        .rev()
        .map(|entity| known.insert((entity.kind.as_str(), entity.name.as_str())))
        .collect();
    let mut newest = newest.into_iter().rev();
    entities.retain(|_| newest.next().unwrap_or(true));
}
