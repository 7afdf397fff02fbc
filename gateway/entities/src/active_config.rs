//! The running configuration, which reloads of the file and writes of the admin API both change.
//!
//! `ActiveConfig` owns the only `ArcSwap<LiveConfig>`. A writer takes the `state` lock, builds a new
//! configuration from the current one and swaps it in. Requests and reads never take the lock.
//!
//! A write can hold the lock while it waits for the store, and a revocation must not wait that long. So
//! `refuse` swaps in a configuration without the lock, and lists the hash in `refused`. For example, a
//! write builds revision 8 from revision 7 while a key is revoked. `run` adds the listed hash to
//! revision 8 before the swap, so the key never works again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use parking_lot::{Mutex, MutexGuard};
use policy::KeyHash;
use tokio::sync::Notify;

use crate::watch::{ConfigEvent, ReloaderParts};
use crate::{ClusterNotifier, EntityStore, EntityTombstones, FileKeys};
use gateway_config::difference::ConfigChange;
use gateway_config::encryption::KeyRing;
use gateway_config::index::SideEffect;
use gateway_config::live::LiveConfig;
use gateway_config::load::Document;
use gateway_config::reference::{Environment, FileValues};
use gateway_config::resolve::{ResolveContext, StartupConfig};

/// The running configuration and its sources, shared by `Reloader` and `EntityService`.
pub(crate) struct ActiveConfig {
    pub(crate) parts: ReloaderParts,
    pub(crate) live: Arc<ArcSwap<LiveConfig>>,
    /// The store of API entities; unset until the node has opened it. Set once,
    /// so that readers never wait.
    pub(crate) entity_store: OnceLock<Arc<dyn EntityStore>>,
    /// Notifies the other nodes; unset on a standalone node.
    pub(crate) notifier: OnceLock<Arc<dyn ClusterNotifier>>,
    /// Runs before a change of this node takes effect; unset while the node starts.
    pub(crate) activation_hook: OnceLock<crate::ActivationHook>,
    /// Notified when changes of other processes should be polled immediately.
    pub(crate) news: Arc<Notify>,
    /// `site.token` as of the last reload.
    pub(crate) site_token: ArcSwapOption<cluster::site::BearerToken>,
    /// The number of polls in progress. They may have read changes that are not active yet.
    polls: AtomicUsize,
    /// Held during a poll, so that changes are applied in the order of their revisions.
    poll_turn: Mutex<()>,
    state: Mutex<ActiveConfigState>,
    /// The configuration changes that reloads have made, and that are not in the audit log yet.
    unaudited: Mutex<Vec<ConfigChange>>,
    /// The hashes of virtual keys that were revoked without taking the `state` lock. Every configuration that
    /// is activated meanwhile refuses them too. This lock is held only during a swap, never during I/O.
    refused: Mutex<Vec<KeyHash>>,
}

/// What the running configuration was resolved from.
#[derive(Debug)]
pub(crate) struct ActiveConfigState {
    /// The revision of the running configuration. It grows with every change on this node.
    pub(crate) revision: u64,
    /// The settings that the node was started with.
    pub(crate) startup: StartupConfig,
    /// The parsed configuration files of the last successful load.
    pub(crate) document: Arc<Document>,
    /// The document's keys that encrypt secrets at rest.
    pub(crate) ring: KeyRing,
    /// Recent deletions, so that late updates do not restore the entities.
    pub(crate) tombstones: EntityTombstones,
    /// The virtual keys of the document; unset until the node has its `data_dir`.
    pub(crate) file_keys: Option<FileKeys>,
    /// The contents of the files that `document` names in `file.` references, such as secret files.
    pub(crate) file_values: FileValues,
    /// The paths that `file.` references name, both in the configuration in use and in the last one that
    /// could be parsed.
    pub(crate) referenced: BTreeSet<PathBuf>,
    /// The fingerprint of the files at the last reload, even if that reload failed.
    pub(crate) seen: [u8; 32],
    /// The fingerprint of changed files that are not loaded yet. They are loaded if the next check
    /// finds it again.
    pub(crate) settling: Option<[u8; 32]>,
    /// The revision at which a reload failed because of stored entities. It is retried once the
    /// revision changes.
    pub(crate) refused_at: Option<u64>,
    /// The free bytes when a reload failed for lack of memory. It is retried once a quarter more is
    /// free.
    pub(crate) refused_with_free: Option<u64>,
}

impl ActiveConfig {
    pub(crate) fn new(parts: ReloaderParts, live: LiveConfig, state: ActiveConfigState) -> Self {
        ActiveConfig {
            parts,
            live: Arc::new(ArcSwap::from_pointee(live)),
            entity_store: OnceLock::new(),
            notifier: OnceLock::new(),
            activation_hook: OnceLock::new(),
            news: Arc::default(),
            site_token: ArcSwapOption::empty(),
            polls: AtomicUsize::new(0),
            poll_turn: Mutex::default(),
            state: Mutex::new(state),
            refused: Mutex::default(),
            unaudited: Mutex::default(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, ActiveConfigState> {
        // The lock has no poisoning. A panic leaves at worst an old fingerprint, because `live` is
        // swapped whole.
        self.state.lock()
    }

    pub(crate) fn unaudited(&self) -> MutexGuard<'_, Vec<ConfigChange>> {
        self.unaudited.lock()
    }

    /// Runs `read`, which polls and applies changes of other processes, and
    /// counts it as a poll in progress.
    pub(crate) fn polling<T>(&self, read: impl FnOnce() -> T) -> T {
        let _turn = self.poll_turn.lock();
        self.polls.fetch_add(1, Ordering::SeqCst);
        let done = read();
        self.polls.fetch_sub(1, Ordering::SeqCst);
        done
    }

    /// Tells the other nodes up to which store revision this node has applied all entities. Does nothing if a
    /// stored entity conflicts with the file, or during a poll, which reports at its end. The caller must
    /// hold the `state` lock.
    pub(crate) fn announce_applied(&self) {
        let (Some(notifier), Some(entity_store)) = (self.notifier.get(), self.entity_store.get())
        else {
            return;
        };
        // Read the revision first, so that it cannot include changes of a poll that starts after the
        // check.
        let revision = entity_store.revision();
        if self.polls.load(Ordering::SeqCst) == 0 && self.live.load().entity_conflict.is_none() {
            notifier.applied(revision);
        }
    }

    /// Returns the context for resolving the next revision of the configuration.
    pub(crate) fn resolve_with<'a>(
        &'a self,
        state: &ActiveConfigState,
        previous: Option<&'a LiveConfig>,
    ) -> ResolveContext<'a> {
        self.parts.resolve_with(state.revision + 1, previous)
    }

    /// Returns the environment with the values that secret files had at the last reload.
    pub(crate) fn environment_in_use(&self, state: &ActiveConfigState) -> Environment {
        self.parts.environment.with_files(state.file_values.clone())
    }

    /// Activates a configuration, and reports it as `event`. The caller must hold the lock.
    pub(crate) fn swap(
        &self,
        state: &mut ActiveConfigState,
        mut live: LiveConfig,
        event: fn(&LiveConfig) -> ConfigEvent<'_>,
    ) {
        self.compare_file_keys(state, &mut live);
        self.prepare(&live, &crate::ChangedPart::All);
        state.revision = live.policy.revision();
        (self.parts.on_reload)(event(&live));
        self.run(live);
    }

    /// Activates a configuration that the API changed, and applies the side
    /// effects of the changed kinds. The caller must hold the lock.
    pub(crate) fn swap_written(
        &self,
        state: &mut ActiveConfigState,
        live: LiveConfig,
        effects: &[SideEffect],
    ) {
        state.revision = live.policy.revision();
        if effects.contains(&SideEffect::Labels) {
            (self.parts.on_reload)(ConfigEvent::EntityChanged(&live));
        }
        let upstreams = Arc::clone(&live.upstreams);
        self.run(live);
        if effects.contains(&SideEffect::Connections) {
            self.parts.clients.retain(&upstreams);
        }
    }

    fn run(&self, mut live: LiveConfig) {
        let refused = self.refused.lock();
        if !refused.is_empty() {
            live = live.with_refused(live.policy.revision(), &refused);
        }
        self.live.store(Arc::new(live));
    }

    /// Refuses these hashes immediately, without waiting for the lock. A
    /// configuration that is activated meanwhile refuses them too, until
    /// `clear_refused`.
    pub(crate) fn refuse(&self, hashes: &[KeyHash]) {
        let mut refused = self.refused.lock();
        let live = self.live.load_full();
        let news = |hash: &&KeyHash| !refused.contains(hash) && !live.is_revoked(hash);
        let news: Vec<KeyHash> = hashes.iter().filter(news).copied().collect();
        if news.is_empty() {
            return;
        }
        refused.extend_from_slice(&news);
        let revision = live.policy.revision();
        self.live
            .store(Arc::new(live.with_refused(revision, &news)));
    }

    /// Returns the key hashes that were passed to `refuse` and not yet to `clear_refused`.
    pub(crate) fn refused(&self) -> Vec<KeyHash> {
        self.refused.lock().clone()
    }

    /// Removes hashes from `refused` once the running configuration has them. The caller must hold the
    /// lock.
    pub(crate) fn clear_refused(&self, hashes: &[KeyHash]) {
        let mut refused = self.refused.lock();
        refused.retain(|hash| !hashes.contains(hash));
    }
}
