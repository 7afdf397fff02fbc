//! Shares the tokens that descend from a configured refresh token, between nodes and restarts.
//!
//! An authorization server may replace the refresh token with each use, and may revoke the whole
//! grant if an old one is used again (RFC 9700, 4.14). So a node takes a lease before it uses the
//! token, and stores the new tokens with the end of the lease. Other nodes use the stored access
//! token. The record is named after the configured token: a new one starts without a record.
//!
//! Taking the lease is a conditional write, which proves that the node has the newest token. While the
//! store is unavailable, no node has that proof, not even the one that refreshed last.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};
use std::time::Duration;

use gateway_net::clock::SystemClock;
use gateway_net::upstream::Secret;
use parking_lot::Mutex;
use policy::Clock;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use thiserror::Error;

use crate::OauthClient;

/// Longer than two requests for a token and a write to the store.
const LEASE_TIME: Duration = Duration::from_secs(40);
/// The time in which the holder of an expired lease stores its token, once the store is back.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
/// Time between two looks at the lease of another node.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Keeps the records of grants for all nodes.
pub trait GrantStore: Send + Sync + Debug {
    /// Replaces a record atomically by what `change` returns; `None` leaves it. `change` may be
    /// called several times. `server` is the name in the audit log. Blocks.
    fn update(
        &self,
        id: &str,
        server: &str,
        change: &mut dyn FnMut(GrantRecord) -> Option<GrantRecord>,
    ) -> Result<(), GrantStoreError>;
}

/// Why a record was not changed.
#[derive(Debug, Error)]
pub enum GrantStoreError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// This node cannot encrypt or decrypt the record.
    #[error("{0}")]
    Unusable(String),
}

/// The state of one grant. `encryption/body.rs` names its secrets.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct GrantRecord {
    /// The number of refreshes. The state with the larger one is newer.
    serial: u64,
    /// The successor of the configured token.
    refresh_token: Option<String>,
    access: Option<AccessToken>,
    lease: Option<Lease>,
}

/// An access token as nodes share it.
#[derive(Clone, PartialEq, Deserialize, Serialize)]
pub(super) struct AccessToken {
    pub(super) token: String,
    /// The server and the scopes that it was requested for.
    pub(super) audience: String,
    /// Unix milliseconds.
    pub(super) expires_at: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, Serialize)]
struct Lease {
    holder: u64,
    /// Unix milliseconds.
    until: u64,
}

/// What a node that needs an access token does next.
pub(super) enum Turn {
    /// Use the token that another node has got.
    Use(AccessToken),
    /// Request one with this refresh token, then call [`Grant::finish`].
    Refresh(Secret),
}

/// The result of one attempt to take the lease.
enum LeaseAttempt {
    Ready(Turn),
    HeldByAnother,
    /// The lease had expired. Its holder may have a new token that it could not store.
    TakenOver,
}

/// The grants in use on this node. A grant outlasts changes of its server's configuration.
#[derive(Debug, Default)]
pub(crate) struct Grants {
    store: Option<Arc<dyn GrantStore>>,
    in_use: Mutex<HashMap<String, Weak<Grant>>>,
}

/// One grant on this node.
pub(crate) struct Grant {
    id: String,
    server: String,
    configured: Secret,
    /// Identifies this process in leases.
    holder: u64,
    store: Option<Arc<dyn GrantStore>>,
    /// Held from `turn` to `finish`: the lease does not separate the tasks of one process.
    pub(super) refreshing: tokio::sync::Mutex<()>,
    local: Mutex<LocalState>,
}

#[derive(Default)]
struct LocalState {
    /// The newest state that this node knows, without a lease.
    newest: GrantRecord,
    /// True if the store may lack that state, or still have the lease.
    is_unsaved: bool,
}

impl Debug for GrantRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GrantRecord")
            .field("serial", &self.serial)
            .finish_non_exhaustive()
    }
}

impl Grants {
    pub(crate) fn new(store: Option<Arc<dyn GrantStore>>) -> Self {
        Grants {
            store,
            in_use: Mutex::default(),
        }
    }

    /// Returns the grant of a client; `None` if it has no refresh token.
    pub(crate) fn of(&self, server: &str, client: &OauthClient) -> Option<Arc<Grant>> {
        let configured = client.refresh_token.clone()?;
        let id = Sha256::new()
            .chain_update(&client.client_id)
            .chain_update([0]);
        let id = hex::encode(id.chain_update(configured.expose()).finalize());
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, grant| grant.strong_count() > 0);
        if let Some(grant) = in_use.get(&id).and_then(Weak::upgrade) {
            return Some(grant);
        }
        let grant = Arc::new(Grant {
            id: id.clone(),
            server: server.to_owned(),
            configured,
            holder: rand::random(),
            store: self.store.clone(),
            refreshing: tokio::sync::Mutex::default(),
            local: Mutex::default(),
        });
        in_use.insert(id, Arc::downgrade(&grant));
        Some(grant)
    }
}

impl Grant {
    /// Waits for an access token that `is_usable`, or for the lease.
    pub(super) async fn turn(
        self: &Arc<Self>,
        is_usable: impl Fn(&AccessToken) -> bool + Clone + Send + 'static,
    ) -> Result<Turn, GrantStoreError> {
        // The holder's clock may be far ahead.
        let deadline = tokio::time::Instant::now() + LEASE_TIME;
        loop {
            let is_overdue = tokio::time::Instant::now() > deadline;
            let (grant, is_usable) = (Arc::clone(self), is_usable.clone());
            let tried = tokio::task::spawn_blocking(move || grant.try_turn(is_usable, is_overdue));
            match tried
                .await
                .map_err(|error| GrantStoreError::Unavailable(error.to_string()))??
            {
                LeaseAttempt::TakenOver => {
                    tokio::time::sleep(RECOVERY_TIME).await;
                    self.finish().await;
                }
                LeaseAttempt::Ready(turn) => return Ok(turn),
                LeaseAttempt::HeldByAnother => tokio::time::sleep(LOOK_EVERY).await,
            }
        }
    }

    fn try_turn(
        &self,
        is_usable: impl Fn(&AccessToken) -> bool,
        is_overdue: bool,
    ) -> Result<LeaseAttempt, GrantStoreError> {
        let refresh = || LeaseAttempt::Ready(Turn::Refresh(self.refresh_token()));
        let mut attempt = LeaseAttempt::HeldByAnother;
        let updated = self.update(|stored| {
            let now = SystemClock.now();
            let mut next = self.merge(&stored);
            if let Some(access) = next.access.clone().filter(&is_usable) {
                attempt = LeaseAttempt::Ready(Turn::Use(access));
                return None;
            }
            attempt = match stored.lease.filter(|lease| lease.holder != self.holder) {
                Some(lease) if now.0 < lease.until && !is_overdue => {
                    attempt = LeaseAttempt::HeldByAnother;
                    return None;
                }
                Some(_) => LeaseAttempt::TakenOver,
                None => refresh(),
            };
            next.lease = Some(Lease {
                holder: self.holder,
                until: now.plus(LEASE_TIME).0,
            });
            Some(next)
        });
        match updated {
            Ok(()) => Ok(attempt),
            Err(error @ GrantStoreError::Unavailable(_)) if self.may_rotate() => Err(error),
            Err(_) => Ok(refresh()),
        }
    }

    /// Returns false once a refresh has shown that the issuer keeps the configured token.
    fn may_rotate(&self) -> bool {
        let newest = &self.local.lock().newest;
        newest.serial == 0 || newest.refresh_token.is_some()
    }

    /// Keeps the result of a refresh in memory.
    pub(super) fn refreshed(&self, access: AccessToken, refresh_token: Option<String>) {
        let mut local = self.local.lock();
        local.newest.serial += 1;
        local.newest.access = Some(access);
        if let Some(next) = refresh_token.filter(|it| !it.is_empty()) {
            local.newest.refresh_token = (next != self.configured.expose()).then_some(next);
        }
    }

    /// Stores the newest tokens and ends the lease.
    pub(super) async fn finish(self: &Arc<Self>) {
        let grant = Arc::clone(self);
        // A panic is logged by its hook, and the lease expires.
        let _ = tokio::task::spawn_blocking(move || grant.save()).await;
    }

    /// Repeats a `finish` that did not reach the store.
    pub(super) async fn save_if_due(self: &Arc<Self>) {
        let is_unsaved = self.local.lock().is_unsaved;
        if is_unsaved && let Ok(_turn) = self.refreshing.try_lock() {
            self.finish().await;
        }
    }

    fn save(&self) {
        let saved = self.update(|stored| {
            let mut next = self.merge(&stored);
            next.lease = stored.lease.filter(|it| it.holder != self.holder);
            (next != stored).then_some(next)
        });
        let mut local = self.local.lock();
        let was_unsaved = std::mem::replace(&mut local.is_unsaved, saved.is_err());
        if let Err(error) = saved
            && !was_unsaved
            && local.newest.refresh_token.is_some()
        {
            tracing::warn!(server = self.server, %error,
                "cannot store the new refresh token of an MCP server; a restart would lose it");
        }
    }

    /// Returns the newer of the stored and the local state, and keeps it.
    fn merge(&self, stored: &GrantRecord) -> GrantRecord {
        let mut local = self.local.lock();
        if stored.serial > local.newest.serial {
            local.newest = GrantRecord {
                lease: None,
                ..stored.clone()
            };
        }
        local.newest.clone()
    }

    fn refresh_token(&self) -> Secret {
        let replaced = self.local.lock().newest.refresh_token.clone();
        replaced.map_or_else(|| self.configured.clone(), Secret::new)
    }

    fn update(
        &self,
        mut change: impl FnMut(GrantRecord) -> Option<GrantRecord>,
    ) -> Result<(), GrantStoreError> {
        match &self.store {
            Some(store) => store.update(&self.id, &self.server, &mut change),
            None => Err(GrantStoreError::Unusable("there is no store".to_owned())),
        }
    }
}
