//! Previews another configuration file for `tyr plan`, without activating it.
//!
//! The file passes the checks of a reload, with separate counters and clients. Nothing connects to an
//! address in it.
//!
//! The file may come from an unreviewed pull request, and an error message can quote the value of a
//! reference. So the checks first run without references, and only those messages are shown. For
//! example, `base_url: env.DB_PASSWORD` fails only once it is resolved. The preview then names the
//! field and the reference, but not the value.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gateway_net::upstream::ClientPool;
use policy::{CounterId, CounterTable, Snapshot, Timestamp, VirtualKey};

use crate::Reloader;
use crate::active_config::ActiveConfig;
use crate::apply::PlannedApply;
use crate::{EntityKind, EntityService};
use gateway_config::difference::{self, ConfigChange};
use gateway_config::encryption::KeyRing;
use gateway_config::live::LiveConfig;
use gateway_config::load::parse_within;
use gateway_config::reference::is_reference;
use gateway_config::resolve::{self, DryRun, ResolveContext, Tolerate};
use gateway_config::schema::takes_references;
use gateway_config::{Document, MemoryGrant, Problem, References, Resolved};

/// Maximum total bytes that the node reads for the `env.` and `file.` references of a proposed file.
const REFERENCED_BYTES_MAX: usize = 64 << 20;

/// The estimated memory that one virtual key of the file takes in a [`PolicySandbox`].
const SANDBOX_KEY_BYTES: usize = 2_048;

/// A valid file, compared with the one in use.
#[derive(Debug)]
pub struct Preview {
    pub changes: Vec<ConfigChange>,
    /// The changed settings that a node reads only at its start.
    pub needs_restart: Vec<&'static str>,
    pub warnings: Vec<String>,
    pub current: PolicySandbox,
    pub proposed: PolicySandbox,
    /// The memory that is reserved for `current` and `proposed`.
    pub memory: MemoryGrant,
}

/// The policy of a configuration, with counters of its own that start at zero.
pub struct PolicySandbox {
    /// The whole configuration, for reading only: its counters may be the node's real ones.
    pub config: Arc<LiveConfig>,
    running: Arc<ActiveConfig>,
    counters: Arc<CounterTable>,
    resolved: DryRun,
}

impl Reloader {
    /// Checks files, given by name and text, together with the stored entities. Changes nothing. Blocks.
    pub fn preview(&self, files: &[(PathBuf, String)]) -> Result<Preview, Vec<Problem>> {
        let mut memory = self.memory_grant();
        let document = parse_within(files, &mut memory)?;
        let environment = &self.running.parts.environment;
        let state = self.running.lock();
        let in_use = Arc::clone(&state.document);
        let environment_in_use = self.running.environment_in_use(&state);
        let startup = state.startup.clone();
        let ring = state.ring.clone();
        let live = self.running.live.load_full();
        drop(state);
        reserve_file_keys(&mut memory, &in_use, 1)?;

        let warnings = self
            .sandbox(&document, References::Skip, &live, &ring)?
            .resolved
            .warnings;
        let resolved = self.try_reload(&document, &live)?;
        let proposed = self
            .sandbox(
                &document,
                References::Resolve(environment),
                &live,
                &resolved.ring,
            )
            .map_err(|problems| self.without_values(&document, problems))?;
        // If the configuration in use no longer resolves, skip its `env.` and `file.` references. The
        // proposed change may be the fix for a secret file that has disappeared.
        let current = self
            .sandbox(
                &in_use,
                References::Resolve(&environment_in_use),
                &live,
                &ring,
            )
            .or_else(|_| self.sandbox(&in_use, References::Skip, &live, &ring))?;
        Ok(Preview {
            changes: difference::between(&in_use, &document),
            needs_restart: startup.changed(&resolved.startup),
            warnings: warnings.iter().map(Problem::to_string).collect(),
            current,
            proposed: PolicySandbox {
                config: Arc::new(resolved.live),
                ..proposed
            },
            memory,
        })
    }

    fn sandbox(
        &self,
        document: &Document,
        references: References<'_>,
        live: &Arc<LiveConfig>,
        ring: &KeyRing,
    ) -> Result<PolicySandbox, Vec<Problem>> {
        let counters = Arc::new(CounterTable::new());
        let resolved = resolve::dry_run(
            document,
            references,
            live,
            ring,
            &context(&self.running, &counters),
        )?;
        Ok(PolicySandbox {
            config: Arc::clone(live),
            running: Arc::clone(&self.running),
            counters,
            resolved,
        })
    }

    /// Resolves a document as a reload does, but does not activate it.
    fn try_reload(&self, document: &Document, live: &LiveConfig) -> Result<Resolved, Vec<Problem>> {
        let mut bytes = 0;
        for (field, reference) in references(document) {
            bytes += self
                .running
                .parts
                .environment
                .secret(&reference)
                .map_or(0, |value| value.len());
            if bytes > REFERENCED_BYTES_MAX {
                let message = "a plan reads at most 64 MiB of referenced values".to_owned();
                return Err(vec![Problem { message, ..field }]);
            }
        }
        let counters = Arc::new(CounterTable::new());
        let context = ResolveContext {
            clients: &ClientPool::new(),
            previous: Some(live),
            ..context(&self.running, &counters)
        };
        resolve::resolve(document, &context)
            .map_err(|problems| self.without_values(document, problems))
    }

    /// Replaces each message by one that cannot reveal the value of an `env.` or `file.` reference.
    fn without_values(&self, document: &Document, mut problems: Vec<Problem>) -> Vec<Problem> {
        const ADVICE: &str = "`tyr check --resolve` or a reload on the node shows the reason";
        let references: BTreeMap<_, _> = references(document)
            .into_iter()
            .map(|(field, reference)| ((field.file, field.path), reference))
            .collect();
        for problem in &mut problems {
            problem.message = match references.get(&(problem.file.clone(), problem.path.clone())) {
                Some(reference) if self.running.parts.environment.secret(reference).is_err() => {
                    format!("this node cannot read `{reference}`, and would refuse the file")
                }
                Some(reference) => {
                    format!("this node would refuse the value of `{reference}`; {ADVICE}")
                }
                None => format!(
                    "this node would refuse it, because a file, certificate or key that it needs is missing or invalid; {ADVICE}"
                ),
            };
        }
        problems
    }
}

impl EntityService {
    /// Prepares the sandboxes for replaying usage against a planned apply. `memory` is the grant of the
    /// apply request, and grows. Blocks.
    pub fn preview(
        &self,
        planned: PlannedApply,
        mut memory: MemoryGrant,
    ) -> Result<Preview, Vec<Problem>> {
        let state = self.running.lock();
        reserve_file_keys(&mut memory, &state.document, 2)?;
        let environment = self.running.environment_in_use(&state);
        let reloader = Reloader {
            running: Arc::clone(&self.running),
        };
        let sandbox = |config| {
            reloader.sandbox(
                &state.document,
                References::Resolve(&environment),
                config,
                &state.ring,
            )
        };
        let current = sandbox(&planned.before)?;
        let mut proposed = sandbox(&planned.after)?;
        let mut changes = Vec::new();
        for change in planned.plan.changes {
            // A renamed key is found by its value, so it must be built before its first use.
            if change.kind == EntityKind::VirtualKey.path() {
                proposed.key(&change.name);
            }
            changes.extend(change.fields);
        }
        Ok(Preview {
            changes,
            needs_restart: Vec::new(),
            warnings: Vec::new(),
            current,
            proposed,
            memory,
        })
    }
}

impl PolicySandbox {
    pub fn policy(&self) -> &Snapshot {
        &self.resolved.policy
    }

    /// Returns the sandbox's key for the value that clients of the running key `name` send. A renamed
    /// key therefore still serves them, and a key with a new value does not.
    pub fn authenticate(&mut self, name: &str, now: Timestamp) -> Option<Arc<VirtualKey>> {
        let namesake = self.key(name);
        let key = self
            .running
            .live
            .load()
            .policy
            .seen_key(name)
            .or(namesake)?;
        self.policy().authenticate(&key.hash, now).ok().cloned()
    }

    /// Returns the counters in use whose windows last a day or longer.
    pub fn long_counters(&self) -> Vec<CounterId> {
        self.counters.ids(CounterId::is_long)
    }

    /// Returns the sandbox's key with this name. Stored keys are built on first use, because there may
    /// be millions.
    fn key(&mut self, name: &str) -> Option<Arc<VirtualKey>> {
        let DryRun {
            policy, entries, ..
        } = &mut self.resolved;
        if policy.key_named(name).is_none() {
            let body = &entries.stored(EntityKind::VirtualKey, name)?.body;
            let plan = resolve::plan_stored_key(name, body, entries, Tolerate::All).ok()?;
            policy.put_key(
                0,
                resolve::build_key(plan, &context(&self.running, &self.counters), entries),
            );
        }
        policy.key_named(name).cloned()
    }

    /// Returns the number of counters that end users have in the sandbox.
    pub fn user_counters(&self) -> usize {
        self.counters.user_counters()
    }

    /// Frees the counters of end users whose windows have ended.
    pub fn drop_idle(&self, now: Timestamp) {
        self.counters.drop_idle(now);
    }
}

impl std::fmt::Debug for PolicySandbox {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PolicySandbox").finish_non_exhaustive()
    }
}

/// Reserves the memory for this many sandboxes of the file in use.
fn reserve_file_keys(
    memory: &mut MemoryGrant,
    in_use: &Document,
    sandboxes: usize,
) -> Result<(), Vec<Problem>> {
    let bytes = in_use.file.virtual_keys.len() * SANDBOX_KEY_BYTES * sandboxes;
    memory
        .grow(bytes)
        .map_err(|error| vec![Problem::of_file(&in_use.tree.file, error.to_string())])
}

fn context<'a>(running: &'a ActiveConfig, counters: &'a Arc<CounterTable>) -> ResolveContext<'a> {
    ResolveContext {
        counters,
        ..running.parts.resolve_with(0, None)
    }
}

/// Returns each `env.` and `file.` reference in the document. The location of each is returned as a `Problem`
/// without a message.
fn references(document: &Document) -> Vec<(Problem, String)> {
    let mut found = Vec::new();
    document.tree.for_each_text(&mut |path, text| {
        if is_reference(text) && takes_references(path) {
            found.push((document.problem(path, ""), text.to_owned()));
        }
    });
    found
}
