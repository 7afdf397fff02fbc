//! Loads the configuration file and applies its changes.
//!
//! A reload with problems returns all of them and keeps the document in use, whose
//! secret files still rotate. The new file is validated together with the entities
//! of the API. Reloads run one at a time and never block a request.
//!
//! A change is loaded only once two checks in a row find the same fingerprint, so that a half-written
//! file is not loaded. For example, if a file is written between checks 1 and 2, check 2 notes the new
//! fingerprint and check 3 reloads. A refused file is retried when it changes, or when the stored
//! entities or the lack of memory that blocked it have changed.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use gateway_net::upstream::ClientPool;
use policy::{Clock, CounterTable, Model};
use tokio::time::Interval;

use crate::active_config::{ActiveConfig, ActiveConfigState};
use crate::{EntityService, EntityTombstones, audit_key};
use gateway_config::encryption::KeyRing;
use gateway_config::index::SideEffect;
use gateway_config::live::LiveConfig;
use gateway_config::load::{Document, fingerprint, load_within, sources};
use gateway_config::prices::PriceList;
use gateway_config::problem::{FieldPath, Problem};
use gateway_config::reference::{Environment, FileValues, file_values};
use gateway_config::resolve::{ResolveContext, Resolved, StartupConfig, base, resolve};
use gateway_config::{MemoryGrant, MemoryUse, difference};

/// A change of the configuration, reported before it takes effect.
#[derive(Clone, Copy, Debug)]
pub enum ConfigEvent<'a> {
    /// The file was read; this configuration takes effect.
    Reloaded(&'a LiveConfig),
    /// The API or a secret file changed an entity; this configuration takes effect.
    EntityChanged(&'a LiveConfig),
    /// The file was refused; the previous configuration stays in effect.
    Refused,
}

/// The callback that receives each `ConfigEvent`.
pub type ConfigEventHandler = Box<dyn Fn(ConfigEvent<'_>) + Send + Sync>;

/// The paths and shared state that all revisions of the configuration use.
pub struct ReloaderParts {
    /// The file, or the directory of `*.yaml`.
    pub path: PathBuf,
    /// The environment variables and files from which `env.` and `file.` references get their values.
    pub environment: Environment,
    /// The counters of limits, shared by all revisions.
    pub counters: Arc<CounterTable>,
    /// The connections to providers, shared by all revisions.
    pub clients: Arc<ClientPool>,
    /// The source of the current time, for expiry, audit rows and dropping idle counters.
    pub clock: Arc<dyn Clock>,
    /// Called before a new configuration takes effect, and when a file is refused.
    pub on_reload: ConfigEventHandler,
}

/// The node's first configuration, and the services that change it.
#[derive(Debug)]
pub struct InitialConfig {
    /// The running configuration. A request loads it once.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// The settings that are read at startup only.
    pub startup: StartupConfig,
    /// Problems that do not prevent the start.
    pub warnings: Vec<Problem>,
    /// The keys for secrets at rest, as the file gives them at the start.
    pub ring: KeyRing,
    /// Writes `live` when the file changes.
    pub reloader: Reloader,
    /// Writes `live` when the admin API changes an entity. It has no stored entities until `open` is
    /// called.
    pub entity_service: Arc<EntityService>,
}

/// The result of a successful reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reloaded {
    /// The revision of the running configuration.
    pub revision: u64,
    /// Problems that do not prevent the reload, and changes that need a
    /// restart.
    pub warnings: Vec<Problem>,
}

/// The result of checking the files for changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileCheck {
    /// The files have not changed since the last reload.
    Unchanged,
    /// The files have changed. They are read if the next check finds them
    /// unchanged, so that a half-written file is not loaded.
    Settling,
    /// The changed files were loaded, and are in effect.
    Reloaded(Reloaded),
    /// The new files have problems; the previous configuration stays in effect.
    Refused(Vec<Problem>),
}

/// Reloads the configuration on request and when the files change.
pub struct Reloader {
    pub(crate) running: Arc<ActiveConfig>,
}

/// Loads the first configuration, without the entities of the API.
/// `EntityService::open` adds these once the node has a store.
pub fn start(parts: ReloaderParts) -> Result<InitialConfig, Vec<Problem>> {
    let mut referenced = BTreeSet::new();
    let (seen, document) = parts.load(
        &mut referenced,
        &FileValues::new(),
        &mut MemoryGrant::default(),
    );
    let document = document?;
    let file_values = file_values(&referenced);
    let resolved = resolve(&document, &parts.resolve_with(1, None))?;
    (parts.on_reload)(ConfigEvent::Reloaded(&resolved.live));
    let state = ActiveConfigState {
        revision: 1,
        startup: resolved.startup.clone(),
        document: Arc::new(document),
        ring: resolved.ring.clone(),
        tombstones: EntityTombstones::default(),
        file_keys: None,
        file_values,
        referenced,
        seen,
        settling: None,
        refused_at: None,
        refused_with_free: None,
    };
    let running = Arc::new(ActiveConfig::new(parts, resolved.live, state));
    Ok(InitialConfig {
        live: Arc::clone(&running.live),
        startup: resolved.startup,
        warnings: resolved.warnings,
        ring: resolved.ring,
        entity_service: Arc::new(EntityService::new(Arc::clone(&running))),
        reloader: Reloader { running },
    })
}

impl Reloader {
    /// Reads all files again and activates the result. If there are problems,
    /// returns all of them and keeps the running configuration. Blocks on
    /// files; reloads run one at a time.
    pub fn reload(&self) -> Result<Reloaded, Vec<Problem>> {
        self.read(&mut self.running.lock())
    }

    /// Compares the files with what was read last and reloads when they have
    /// changed and settled. Blocks on files.
    pub fn check_now(&self) -> FileCheck {
        let mut state = self.running.lock();
        let now = fingerprint_files(&self.running.parts.path, &state.referenced);
        if now == state.seen {
            state.settling = None;
            let has_new_entities = state
                .refused_at
                .is_some_and(|revision| revision != state.revision);
            let has_more_memory = state
                .refused_with_free
                .is_some_and(|then| self.memory_grant().free() / 5 * 4 > then);
            if !has_new_entities && !has_more_memory {
                return FileCheck::Unchanged;
            }
        } else if state.settling != Some(now) {
            state.settling = Some(now);
            return FileCheck::Settling;
        }
        match self.read(&mut state) {
            Ok(reloaded) => FileCheck::Reloaded(reloaded),
            Err(problems) => FileCheck::Refused(problems),
        }
    }

    /// Activates another price list. If it changes a model in use, returns the new revision of
    /// the configuration. Blocks.
    pub(crate) fn use_prices(&self, list: Arc<PriceList>) -> Result<Option<u64>, Vec<Problem>> {
        self.update_models(|live| live.pricing.list = list)
    }

    /// Resolves the models again with the current price list, to apply price changes and retirements
    /// that are due.
    pub(crate) fn reapply_prices(&self) -> Result<Option<u64>, Vec<Problem>> {
        self.update_models(|_| {})
    }

    /// Activates the models that were discovered from the model lists of providers' servers.
    pub fn use_discovered(
        &self,
        models: gateway_config::live::DiscoveredModels,
    ) -> Result<Option<u64>, Vec<Problem>> {
        self.update_models(|live| live.discovered = Arc::new(models))
    }

    fn update_models(
        &self,
        change: impl FnOnce(&mut LiveConfig),
    ) -> Result<Option<u64>, Vec<Problem>> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let mut with_list = LiveConfig::clone(&live);
        change(&mut with_list);
        let (next, now) = {
            let into = self.running.resolve_with(&state, Some(&with_list));
            let (entries, ring) = (&with_list.entries, &state.ring);
            (
                base(&state.document, &with_list, entries, ring, &into),
                into.now,
            )
        };
        with_list.pricing.applied_at = now;
        match next {
            Ok(next) if !have_same_models(&live, &next) => {
                let revision = next.policy.revision();
                let effects = [SideEffect::Labels];
                self.running.swap_written(&mut state, next, &effects);
                Ok(Some(revision))
            }
            // No model in use has changed. Keep the new list for the next revision anyway.
            Ok(next) => {
                with_list.pricing.delisted = next.pricing.delisted;
                self.running.swap_written(&mut state, with_list, &[]);
                Ok(None)
            }
            Err(problems) => {
                self.running.swap_written(&mut state, with_list, &[]);
                Err(problems)
            }
        }
    }

    /// Calls `check_now` at every tick until the future is dropped.
    pub async fn watch(self: Arc<Self>, mut interval: Interval) {
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            interval.tick().await;
            let reloader = Arc::clone(&self);
            // Files may be on a slow disk, so they must not block an async
            // thread.
            let looked = tokio::task::spawn_blocking(move || reloader.check_now()).await;
            if let Err(error) = looked {
                tracing::error!(%error, "cannot check the configuration files for changes");
            }
        }
    }

    pub(crate) fn memory_grant(&self) -> MemoryGrant {
        self.running
            .live
            .load()
            .memory_grant(MemoryUse::Administration)
    }

    /// Reads, validates and activates the files.
    fn read(&self, state: &mut ActiveConfigState) -> Result<Reloaded, Vec<Problem>> {
        let parts = &self.running.parts;
        let mut memory = self.memory_grant();
        let (seen, document) = parts.load(&mut state.referenced, &state.file_values, &mut memory);
        state.refused_with_free = memory.was_refused().then(|| memory.free());
        state.seen = seen;
        state.refused_at = None;
        state.settling = None;
        let read = document.and_then(|document| {
            let values = file_values(&document.referenced(&parts.environment));
            let resolved = self.resolve_with_files(state, &document, values)?;
            Ok((Arc::new(document), resolved))
        });
        match read {
            Ok((document, resolved)) => {
                let reloaded = self.swap(state, document, resolved, |live| {
                    ConfigEvent::Reloaded(live)
                });
                tracing::info!(revision = state.revision, "configuration loaded");
                Ok(reloaded)
            }
            Err(problems) => {
                for problem in &problems {
                    tracing::error!(
                        file = %problem.file.display(),
                        line = problem.line,
                        path = %problem.path,
                        problem = %problem.message,
                        "configuration refused, the previous one stays in effect",
                    );
                }
                self.rotate_secrets(state);
                state.refused_at = problems
                    .iter()
                    .all(Problem::involves_entity)
                    .then_some(state.revision);
                (parts.on_reload)(ConfigEvent::Refused);
                Err(problems)
            }
        }
    }

    /// Resolves a document with `values` as the contents of its referenced files, and remembers them if
    /// it is valid.
    fn resolve_with_files(
        &self,
        state: &mut ActiveConfigState,
        document: &Document,
        values: FileValues,
    ) -> Result<Resolved, Vec<Problem>> {
        let previous = self.running.live.load_full();
        let environment = self.running.parts.environment.with_files(values.clone());
        let context = ResolveContext {
            environment: &environment,
            ..self.running.resolve_with(state, Some(&previous))
        };
        let resolved = resolve(document, &context)?;
        state.file_values = values;
        Ok(resolved)
    }

    /// Applies changed secret files to the document in use, after a refused reload. A file that is
    /// missing or invalid keeps its last value, and does not block the other files.
    fn rotate_secrets(&self, state: &mut ActiveConfigState) {
        let mut changed = file_values(state.file_values.keys());
        changed.retain(|path, value| state.file_values.get(path) != Some(&*value));
        // Try all changed files together first, because a certificate is valid only with its key.
        if changed.is_empty() || self.rotate(state, &changed) || changed.len() == 1 {
            return;
        }
        for file in changed {
            self.rotate(state, &FileValues::from([file]));
        }
    }

    /// Activates the document in use with the `changed` secret files. Returns false if they are
    /// invalid.
    fn rotate(&self, state: &mut ActiveConfigState, changed: &FileValues) -> bool {
        let mut values = state.file_values.clone();
        values.extend(changed.clone());
        let document = Arc::clone(&state.document);
        match self.resolve_with_files(state, &document, values) {
            Ok(resolved) => {
                self.swap(state, document, resolved, |live| {
                    ConfigEvent::EntityChanged(live)
                });
                tracing::info!(files = ?changed.keys(), "secret files rotated");
                true
            }
            Err(problems) => {
                for problem in problems {
                    tracing::error!(%problem, "secret file refused, its previous value stays in use");
                }
                false
            }
        }
    }

    fn swap(
        &self,
        state: &mut ActiveConfigState,
        document: Arc<Document>,
        resolved: Resolved,
        event: fn(&LiveConfig) -> ConfigEvent<'_>,
    ) -> Reloaded {
        let parts = &self.running.parts;
        let mut warnings = resolved.warnings;
        for field in state.startup.changed(&resolved.startup) {
            let at = field
                .split('.')
                .fold(FieldPath::root(), |at, name| at.key(name));
            let message = "has changed; restart Tyr to apply the new value";
            warnings.push(document.problem(&at, message));
        }
        for warning in &warnings {
            tracing::warn!(problem = %warning, "configuration warning");
        }
        let changes = difference::between(&state.document, &document);
        let mut unaudited = self.running.unaudited();
        unaudited.extend(changes);
        unaudited.truncate(difference::AUDITED_MAX + 1);
        drop(unaudited);
        state.document = document;
        state.ring = resolved.ring;
        state.ring.save_site_keys(&state.startup.data_dir);
        // If the hub's address has changed, the new token is for another hub and must not be sent to
        // this one.
        if state.startup.hub_address() == resolved.startup.hub_address()
            && let Some(access) = &resolved.startup.site
        {
            self.running
                .site_token
                .store(Some(Arc::new(access.token.clone())));
        }
        if let Some(entity_store) = self.running.entity_store.get() {
            entity_store.use_audit_key(audit_key(&state.ring));
        }
        self.running.swap(state, resolved.live, event);
        if let Some(notifier) = self.running.notifier.get() {
            let cluster = resolved.startup.cluster.as_ref();
            if let Some(cluster) = cluster {
                notifier.set_secrets(&cluster.secrets);
            }
            notifier.set_configuration(self.running.file_hashes(state));
        }
        parts.clients.retain(&self.running.live.load().upstreams);
        parts.counters.drop_idle(parts.clock.now());
        Reloaded {
            revision: state.revision,
            warnings,
        }
    }
}

impl ReloaderParts {
    /// Returns the context for resolving the configuration with this revision number.
    pub(crate) fn resolve_with<'a>(
        &'a self,
        revision: u64,
        previous: Option<&'a LiveConfig>,
    ) -> ResolveContext<'a> {
        ResolveContext {
            counters: &self.counters,
            clients: &self.clients,
            revision,
            environment: &self.environment,
            previous,
            now: self.clock.now(),
        }
    }

    /// Reads the document, and updates the set of files that it refers to. The set is kept even if a
    /// later step fails, because the fix may be in one of those files. The fingerprint is taken before
    /// the files are read, so that the next check notices a change during the read.
    fn load(
        &self,
        referenced: &mut BTreeSet<PathBuf>,
        in_use: &FileValues,
        memory: &mut MemoryGrant,
    ) -> ([u8; 32], Result<Document, Vec<Problem>>) {
        let mut seen = fingerprint_files(&self.path, referenced);
        let mut document = load_within(&self.path, memory);
        if let Ok(first) = &document {
            let mut now = first.referenced(&self.environment);
            now.extend(in_use.keys().cloned());
            if now != *referenced {
                *referenced = now;
                seen = fingerprint_files(&self.path, referenced);
                // Free the first document before reading again, so that only one counts against the
                // memory grant.
                drop(document);
                memory.release();
                document = load_within(&self.path, memory);
            }
        }
        (seen, document)
    }
}

/// Returns true if both configurations have the same models, with the same prices, limits and
/// capabilities.
fn have_same_models(one: &LiveConfig, other: &LiveConfig) -> bool {
    let is_same = |(one, other): (&Model, &Model)| {
        let names = |model: &Model| (model.provider, Arc::clone(&model.name));
        let limits = |model: &Model| (model.max_input_tokens, model.max_output_tokens);
        names(one) == names(other)
            && one.price == other.price
            && limits(one) == limits(other)
            && one.capabilities == other.capabilities
            && one.retires == other.retires
    };
    let (one, other) = (one.policy.models(), other.policy.models());
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

/// Returns a fingerprint of the configuration files and of the files that they refer to.
fn fingerprint_files(path: &Path, referenced: &BTreeSet<PathBuf>) -> [u8; 32] {
    // If the directory cannot be listed, hash its path and the error, so that its recovery counts as a
    // change.
    let files = sources(path).unwrap_or_else(|_| vec![path.to_path_buf()]);
    let all = files.iter().chain(referenced);
    fingerprint(all.map(PathBuf::as_path))
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader")
            .field("path", &self.running.parts.path)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for ReloaderParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReloaderParts")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}
