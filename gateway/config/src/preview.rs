//! What would happen if a node loaded another configuration file.
//!
//! That file may come from a pull request that nobody has reviewed yet. So no value of a reference
//! reaches the checks, whose messages could quote it, and nothing connects to an address in the file.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use policy::{CounterTable, Snapshot, Timestamp, VirtualKey};

use crate::active_config::ActiveConfig;
use crate::difference::{self, ConfigChange};
use crate::entities::EntityKind;
use crate::reference::is_reference;
use crate::resolve::{self, DryRun, ResolveContext, Tolerate};
use crate::{Document, Problem, Reloader, parse_all};

/// A valid file, compared with the one in use.
#[derive(Debug)]
pub struct Preview {
    pub changes: Vec<ConfigChange>,
    /// The changed settings that a node reads only at its start.
    pub needs_restart: Vec<&'static str>,
    pub warnings: Vec<String>,
    pub current: PolicySandbox,
    pub proposed: PolicySandbox,
}

/// The policy of a configuration, with counters of its own that start at zero.
pub struct PolicySandbox {
    running: Arc<ActiveConfig>,
    counters: Arc<CounterTable>,
    resolved: DryRun,
}

impl Reloader {
    /// Checks files, given by name and text, together with the stored entities. Changes nothing. Blocks.
    pub fn preview(&self, files: &[(PathBuf, String)]) -> Result<Preview, Vec<Problem>> {
        let document = parse_all(files)?;
        let (in_use, ring, live) = {
            let state = self.running.lock();
            (
                state.document.clone(),
                state.ring.clone(),
                self.running.live.load_full(),
            )
        };
        let sandbox = |document| {
            let (running, counters) = (Arc::clone(&self.running), Arc::new(CounterTable::new()));
            resolve::dry_run(document, &live, &ring, &context(&running, &counters)).map(
                |resolved| PolicySandbox {
                    running,
                    counters,
                    resolved,
                },
            )
        };
        let proposed = sandbox(&document)?;
        let current = sandbox(&in_use)?;
        let changes = difference::between(&in_use, &document);
        let mut warnings: Vec<String> = proposed
            .resolved
            .warnings
            .iter()
            .map(Problem::to_string)
            .collect();
        for reference in references(&document).difference(&references(&in_use)) {
            if self.running.parts.environment.secret(reference).is_err() {
                warnings.push(format!(
                    "this node cannot read `{reference}`, and would refuse the file"
                ));
            }
        }
        if changes.iter().any(|it| it.path.starts_with("encryption")) {
            warnings.push(
                "not checked: whether the new encryption keys open the stored secrets".to_owned(),
            );
        }
        let needs_restart = current.resolved.startup.changed(&proposed.resolved.startup);
        Ok(Preview {
            changes,
            needs_restart,
            warnings,
            current,
            proposed,
        })
    }
}

impl PolicySandbox {
    pub fn policy(&self) -> &Snapshot {
        &self.resolved.policy
    }

    /// Returns a key. Those of the API are built at their first use, because there may be millions.
    pub fn key(&mut self, name: &str) -> Option<Arc<VirtualKey>> {
        let DryRun {
            policy, entries, ..
        } = &mut self.resolved;
        if policy.key_named(name).is_none() {
            let key =
                serde_json::from_str(&entries.stored(EntityKind::VirtualKey, name)?.body).ok()?;
            let plan = resolve::plan_stored_key(&key, entries.names(), Tolerate::All).ok()?;
            policy.put_key(
                0,
                resolve::build_key(plan, &context(&self.running, &self.counters), entries),
            );
        }
        policy.key_named(name).cloned()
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

fn context<'a>(running: &'a ActiveConfig, counters: &'a Arc<CounterTable>) -> ResolveContext<'a> {
    ResolveContext {
        counters,
        ..running.parts.resolve_with(0, None)
    }
}

fn references(document: &Document) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    document
        .tree
        .for_each_text(&mut |_, text| found.extend(is_reference(text).then(|| text.to_owned())));
    found
}
