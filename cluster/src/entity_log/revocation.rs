//! Revocations, the only writes that persist without the store.
//!
//! A revocation is written to the last-good file first. The caller then writes it to the store, or
//! the thread `tyr-store` does once the store is reachable. It is written there only if there is
//! none, so it is stored once even if a response was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::{fmt, io};

use cluster_core::entity::{Change, Entity, EntityWrite, Expect, REVOCATION_KIND};
use cluster_store::WriteError;

use crate::entity_log::EntityLog;
use crate::entity_log::last_good::LastGoodLine;

/// Maximum number of pending revocations.
const MOST_WAITING: usize = 65_536;

/// Maximum length of a hash from a peer, in digits.
const HASH_DIGITS: usize = 128;

/// The body of a revocation. All information is in its name.
const BODY: &str = "{}";

/// True if the store has the revocation. Otherwise it is in the last-good file of the node and is
/// written to the store later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Persisted(pub bool);

/// A callback for the hash of each revocation that the store has accepted. It must not block.
pub(super) struct RevocationListener(Box<dyn Fn(&str) + Send + Sync>);

/// The revocations of this node. Locked briefly, never during disk access.
#[derive(Debug)]
pub(super) struct Revocations {
    /// Not in the store yet, by key hash.
    pending: BTreeMap<String, PendingRevocation>,
    /// Revocations that this node made or knows. A poll does not return them.
    own: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct PendingRevocation {
    change: Change,
    /// True if the last-good file has it.
    kept: bool,
}

impl Revocations {
    pub(super) fn new(pending: BTreeMap<String, Change>) -> Self {
        let waiting = |change| PendingRevocation { change, kept: true };
        Self {
            own: pending.keys().cloned().collect(),
            pending: pending
                .into_iter()
                .map(|(hash, change)| (hash, waiting(change)))
                .collect(),
        }
    }

    /// Returns the pending revocations as entities without a revision.
    pub(super) fn entities(&self) -> impl Iterator<Item = Entity> {
        self.pending.iter().map(|(hash, waiting)| Entity {
            kind: REVOCATION_KIND.to_owned(),
            name: hash.clone(),
            revision: 0,
            body: Some(BODY.into()),
            changed_at: waiting.change.at,
        })
    }

    fn is_kept(&self, hash: &str) -> bool {
        self.pending.get(hash).is_some_and(|waiting| waiting.kept)
    }

    /// Removes the revocations of this node from a page of changes.
    pub(super) fn strip_own(&mut self, page: &mut Vec<Entity>) {
        page.retain(|entity| {
            if entity.kind != REVOCATION_KIND {
                return true;
            }
            match entity.body {
                Some(_) => !self.own.contains(&entity.name),
                // The revocation was deleted. A new one for this hash is a change again.
                None => {
                    self.own.remove(&entity.name);
                    true
                }
            }
        });
    }
}

impl fmt::Debug for RevocationListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RevocationListener")
    }
}

impl EntityLog {
    /// Persists the revocation of the key with this hash (hexadecimal digits): in the last-good
    /// file at once, and in the store now or, if that is unreachable, later. Revoking again has no
    /// effect. Refuse the key before this call, because it blocks on disk and store.
    ///
    /// After an error neither has it. It is still written to the store later if the process lives
    /// long enough.
    pub fn revoke(&self, hash: &str, change: &Change) -> Result<Persisted, WriteError> {
        let kept = self.keep(hash, change);
        match self.bring(hash, change) {
            Ok(()) => Ok(Persisted(true)),
            Err(error) => {
                tracing::warn!(hash, %error, "a revocation is not in the store yet");
                kept.map(|()| Persisted(false)).map_err(|_| error)
            }
        }
    }

    /// Persists a revocation from a peer in the last-good file; [`EntityLog`] writes it to the
    /// store later, unless it is there. Refuse the key before this call. Returns false if a restart
    /// would lose the revocation. Blocks on the disk, never on the store.
    pub fn adopt_revocation(&self, hash: &str, change: &Change) -> bool {
        if hash.is_empty() || hash.len() > HASH_DIGITS {
            return false;
        }
        let is_brought = {
            let revocations = self.shared.revocations.lock();
            revocations.own.contains(hash) && !revocations.pending.contains_key(hash)
        };
        is_brought || self.keep(hash, change).is_ok()
    }

    /// Returns the pending revocations: key hashes and their changes.
    pub fn pending_revocations(&self) -> Vec<(String, Change)> {
        let revocations = self.shared.revocations.lock();
        let pending = revocations.pending.iter();
        pending
            .map(|(hash, waiting)| (hash.clone(), waiting.change.clone()))
            .collect()
    }

    /// Sets the callback for the hash of each revocation of this node that the store has accepted.
    /// Only the first call has an effect; `tell` must not block.
    pub fn on_revocation_stored(&self, tell: impl Fn(&str) + Send + Sync + 'static) {
        // Further callbacks are ignored.
        let _ = self.shared.listener.set(RevocationListener(Box::new(tell)));
    }

    /// Returns the number of pending revocations.
    pub fn waiting_revocations(&self) -> usize {
        self.shared.revocations.lock().pending.len()
    }

    /// Writes pending revocations to the store. Stops at the first failure; the others stay
    /// pending.
    pub(crate) fn sync_revocations(&self) -> Result<(), WriteError> {
        let pending = self.shared.revocations.lock().pending.clone();
        for (hash, waiting) in pending {
            self.bring(&hash, &waiting.change)?;
            tracing::info!(hash, "a pending revocation is in the store now");
        }
        Ok(())
    }

    /// Writes the revocation to the last-good file.
    fn keep(&self, hash: &str, change: &Change) -> io::Result<()> {
        {
            let mut revocations = self.shared.revocations.lock();
            if revocations.is_kept(hash) {
                return Ok(());
            }
            if revocations.pending.len() >= MOST_WAITING {
                return Err(io::ErrorKind::QuotaExceeded.into());
            }
            let change = change.clone();
            let waiting = PendingRevocation {
                change,
                kept: false,
            };
            revocations.pending.insert(hash.to_owned(), waiting);
            revocations.own.insert(hash.to_owned());
        }
        let line = LastGoodLine::Pending {
            hash: hash.to_owned(),
            change: change.clone(),
        };
        match self.shared.last_good.append(&[line]) {
            Ok(()) => {
                if let Some(waiting) = self.shared.revocations.lock().pending.get_mut(hash) {
                    waiting.kept = true;
                }
                Ok(())
            }
            Err(error) => {
                tracing::error!(hash, %error, "cannot write a revocation to data_dir");
                Err(error)
            }
        }
    }

    /// Writes the revocation to the store, unless it is there.
    fn bring(&self, hash: &str, change: &Change) -> Result<(), WriteError> {
        let write = EntityWrite {
            kind: REVOCATION_KIND.to_owned(),
            name: hash.to_owned(),
            expect: Expect::Absent,
            body: Some(BODY.to_owned()),
            changed_at: None,
        };
        let written = match self.commit(&[write], change) {
            Ok(written) => written.entities,
            // An earlier attempt or another node has stored it. The last-good file needs the entity
            // anyway, because the next start may come before the next poll.
            Err(WriteError::Stale { found }) => vec![Entity {
                kind: REVOCATION_KIND.to_owned(),
                name: hash.to_owned(),
                revision: found.unwrap_or(0),
                body: Some(BODY.into()),
                changed_at: change.at,
            }],
            Err(error) => return Err(error),
        };
        if self
            .shared
            .revocations
            .lock()
            .pending
            .remove(hash)
            .is_some()
        {
            let entities = written.into_iter().map(LastGoodLine::Entity);
            let lines: Vec<LastGoodLine> = entities
                .chain([LastGoodLine::Brought {
                    hash: hash.to_owned(),
                }])
                .collect();
            if let Err(error) = self.shared.last_good.append(&lines) {
                // It stays pending in the file. The next start finds it in the store.
                tracing::warn!(hash, %error, "cannot update the local copy of the entities");
            }
        }
        if let Some(RevocationListener(tell)) = self.shared.listener.get() {
            tell(hash);
        }
        Ok(())
    }
}
