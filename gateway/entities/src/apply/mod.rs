//! Changes many entities in one transaction, and undoes such a change.
//!
//! An apply makes a list of entities the stored entities of a *source*. A rollback reverses one apply.
//! Both become a list of steps (`desired`, `rollback`), which `transaction` resolves with the checks of
//! single writes. The entities, their `ownership` and the entry in the `history` are then stored under
//! one revision, and reach other nodes like any other write.
//!
//! A plan does the same with counters and connections of its own, and stores nothing. Its `state` is a
//! hash of the revisions that it has read, so an apply can refuse a plan that has become stale.
//!
//! For example, the source `prod` has the teams `a` and `b`, and its files now have `a` unchanged and a
//! new `c`. The plan has two steps: create `c` and remove `b`. If either fails its checks, nothing is
//! stored.

mod desired;
mod entity_step;
mod files;
mod history;
mod outside_edits;
mod ownership;
mod rollback;
mod step;
mod transaction;

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::Change;
use gateway_net::upstream::ClientPool;
use policy::CounterTable;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::files::SourceFiles;
pub use self::history::{ApplyRecord, applies, changes_of_apply};
pub(super) use self::ownership::ownership_after_edit;
use self::step::ChangeSet;
use self::transaction::Transaction;
use super::{Actor, EntityKind, EntityService, EntityView, EntityWriteError, PointerProblem};
use crate::active_config::ActiveConfigState;
use gateway_config::difference::{self, ConfigChange};
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;
use gateway_config::resolve::ResolveContext;

/// The memory for planning and storing the change of one entity, measured with keys that have two limits.
pub const CHANGE_BYTES: usize = 26 << 10;

/// How often an apply is tried if concurrent writes of other nodes make it stale.
const ATTEMPTS: usize = 4;

/// All entities that a source should have.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The name of the source. Its entities that are not listed are removed.
    pub source: String,
    pub entities: Vec<DesiredEntity>,
    /// Takes over entities of other sources and of node files, and overwrites the edits listed in
    /// `kept`.
    #[serde(default)]
    pub adopt: bool,
    /// Lets an empty list remove all entities of the source.
    #[serde(default)]
    pub allow_empty: bool,
    /// For plans only: assumes that each `env.` or `file.` reference resolves to the stored value.
    #[serde(default)]
    pub skip_references: bool,
}

/// One entity of a source.
#[derive(Clone, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DesiredEntity {
    /// The entity kind as in API paths, such as `virtual-keys`.
    pub kind: String,
    /// The entity's fields, as in a single write.
    pub body: Value,
}

/// An apply or a rollback, which changes many entities in one transaction.
#[derive(Clone, Copy, Debug)]
pub enum Proposal<'a> {
    Apply(&'a ApplyRequest),
    /// Undoes the apply with this id.
    Rollback(u64),
}

/// What an apply or a rollback would do.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub struct ApplyPlan {
    pub source: String,
    /// Identifies the stored entities that the plan is based on.
    pub state: String,
    pub changes: Vec<EntityChange>,
    /// The number of entities that stay as they are.
    pub unchanged: usize,
    /// What a rollback does not undo, and why.
    pub left: Vec<String>,
    /// Secrets and deactivations that were set outside the source, and stay although the files differ.
    #[serde(default)]
    pub kept: Vec<String>,
    /// The budgets that appear, change or disappear, with their spend.
    #[serde(default)]
    pub budgets: Vec<String>,
    pub warnings: Vec<String>,
}

/// The change of one entity. Secrets are masked.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
pub struct EntityChange {
    /// The entity kind as in API paths, such as `virtual-keys`.
    pub kind: String,
    pub name: String,
    pub action: ChangeAction,
    pub fields: Vec<ConfigChange>,
    /// The entity's previous owner, or who has edited it since the last apply.
    pub note: Option<String>,
}

/// What happens to an entity. `adopt` moves it to this source, and may also change its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ChangeAction {
    Create,
    Update,
    Remove,
    Adopt,
}

/// A plan with the configurations that it compares.
#[derive(Debug)]
pub struct PlannedApply {
    pub plan: ApplyPlan,
    pub before: Arc<LiveConfig>,
    pub after: Arc<LiveConfig>,
}

/// A completed apply or rollback.
#[derive(Clone, Default, Deserialize, Serialize, JsonSchema)]
pub struct ApplyOutcome {
    /// The history entry; null if nothing changed.
    pub record: Option<ApplyRecord>,
    /// A store revision that includes the change.
    pub revision: u64,
    /// The generated credentials by `kind/name`. They are shown only once.
    pub values: BTreeMap<String, String>,
    /// What a rollback did not undo, and why.
    pub left: Vec<String>,
    /// Secrets and deactivations that were set outside the source, and were kept.
    #[serde(default)]
    pub kept: Vec<String>,
    pub warnings: Vec<String>,
}

/// Why an apply or rollback changed nothing. The JSON pointers of problems refer to the
/// [`ApplyRequest`].
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    #[error("the change is invalid: {}", first_message(.0))]
    Invalid(Vec<PointerProblem>),
    #[error("the change is not permitted: {}", first_message(.0))]
    Forbidden(Vec<PointerProblem>),
    #[error("the stored entities have changed since the plan; plan again")]
    Stale,
    #[error("the history has no apply {0}")]
    Unknown(u64),
    #[error("apply {id} is already undone by {by}")]
    AlreadyUndone { id: u64, by: u64 },
    #[error(transparent)]
    NoMemory(#[from] gateway_config::NoMemory),
    #[error(transparent)]
    Write(#[from] EntityWriteError),
}

fn first_message(problems: &[PointerProblem]) -> &str {
    problems.first().map_or("", |problem| &problem.message)
}

impl ApplyError {
    fn forbidden(message: String) -> Self {
        Self::Forbidden(vec![PointerProblem::new("", message)])
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(vec![PointerProblem::new("", message)])
    }
}

/// The permissions of the author of a change.
pub trait ApplyAuthority {
    /// Returns the author for the audit log and the history.
    fn actor(&self) -> Actor;

    fn may_read(&self, live: &LiveConfig, entity: &EntityView) -> bool;

    /// Returns true if stored entities may take the place of those in the nodes' files.
    fn may_replace_files(&self) -> bool;

    /// Checks a write of `body` over `found`, and may restrict the body. Returns the author of the
    /// write, or the reason of the refusal.
    fn authorise(
        &self,
        live: &LiveConfig,
        kind: EntityKind,
        found: Option<&EntityView>,
        body: Option<&mut Value>,
    ) -> Result<Actor, String>;
}

/// The permissions of the node itself, which may roll back any apply.
#[derive(Debug)]
pub struct NodeAuthority(pub Actor);

impl ApplyAuthority for NodeAuthority {
    fn actor(&self) -> Actor {
        self.0.clone()
    }

    fn may_read(&self, _: &LiveConfig, _: &EntityView) -> bool {
        true
    }

    fn may_replace_files(&self) -> bool {
        false
    }

    fn authorise(
        &self,
        _: &LiveConfig,
        _: EntityKind,
        _: Option<&EntityView>,
        _: Option<&mut Value>,
    ) -> Result<Actor, String> {
        Ok(self.actor())
    }
}

/// The context in which an apply or rollback is prepared, while the configuration lock is held.
struct Planner<'a> {
    service: &'a EntityService,
    state: &'a ActiveConfigState,
    live: &'a LiveConfig,
    authority: &'a dyn ApplyAuthority,
    context: ResolveContext<'a>,
}

impl Planner<'_> {
    fn prepare(&self, proposal: Proposal<'_>) -> Result<(ChangeSet, Transaction), ApplyError> {
        match proposal {
            Proposal::Apply(request) => self.prepare_apply(request),
            Proposal::Rollback(id) => self.prepare_rollback(id),
        }
    }
}

impl EntityService {
    /// Checks a proposal and returns its effect. Changes nothing.
    pub fn plan(
        &self,
        proposal: Proposal<'_>,
        authority: &dyn ApplyAuthority,
    ) -> Result<PlannedApply, ApplyError> {
        self.poll();
        let state = self.running.lock();
        let live = self.running.live.load_full();
        let counters = Arc::new(CounterTable::new());
        let clients = ClientPool::new();
        let context = ResolveContext {
            counters: &counters,
            clients: &clients,
            ..self.running.resolve_with(&state, Some(&live))
        };
        let planner = Planner {
            service: self,
            state: &state,
            live: &live,
            authority,
            context,
        };
        let (mut set, transaction) = planner.prepare(proposal)?;
        set.warnings
            .extend(planner.warnings(&set.steps, &transaction.next));
        Ok(set.planned(&live, &transaction.next))
    }

    /// Stores and activates an apply or a rollback. Fails as stale if its plan's `state` differs from
    /// `expected_state`. `watch` returns the state of `tyr apply --watch` to store in the history: the first
    /// state of a new apply, or the final state of the apply that is undone.
    pub fn apply(
        &self,
        proposal: Proposal<'_>,
        authority: &dyn ApplyAuthority,
        expected_state: Option<&str>,
        watch: impl Fn(&PlannedApply) -> Option<Value>,
    ) -> Result<ApplyOutcome, ApplyError> {
        if matches!(proposal, Proposal::Apply(request) if request.skip_references) {
            return Err(ApplyError::invalid("only a plan can skip references"));
        }
        for _ in 0..ATTEMPTS {
            self.poll();
            match self.try_apply(proposal, authority, expected_state, &watch) {
                // Retry: the concurrent write may concern another source, in which case the plan is
                // still valid.
                Err(ApplyError::Write(EntityWriteError::Stale { .. })) => {}
                result => return result,
            }
        }
        Err(ApplyError::Stale)
    }

    fn try_apply(
        &self,
        proposal: Proposal<'_>,
        authority: &dyn ApplyAuthority,
        expected_state: Option<&str>,
        watch: &dyn Fn(&PlannedApply) -> Option<Value>,
    ) -> Result<ApplyOutcome, ApplyError> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let context = self.running.resolve_with(&state, Some(&live));
        let planner = Planner {
            service: self,
            state: &state,
            live: &live,
            authority,
            context,
        };
        let (set, Transaction { next, mut writes }) = planner.prepare(proposal)?;
        let planned = set.planned(&live, &next);
        if expected_state.is_some_and(|expected| expected != planned.plan.state) {
            return Err(ApplyError::Stale);
        }
        if set.steps.is_empty() && set.undoes.is_none() {
            let store = self.running.entity_store.get();
            return Ok(ApplyOutcome {
                revision: store.map_or(0, |store| store.revision()),
                kept: planned.plan.kept,
                ..ApplyOutcome::default()
            });
        }
        let record = planner.add_to_history(&set, watch(&planned), &mut writes)?;
        let fields: Vec<_> = planned
            .plan
            .changes
            .into_iter()
            .flat_map(|change| change.fields)
            .collect();
        let [before, after] = difference::for_audit(&fields);
        let action = if set.undoes.is_some() {
            "rollback"
        } else {
            "apply"
        };
        let change = Change {
            before,
            after,
            ..self.audit_row(
                &authority.actor(),
                action,
                RecordKind::Apply,
                &record.audit_name(),
            )
        };
        self.running.prepare(&next, &crate::ChangedPart::All);
        let revision = self.store(&mut state, &live, next, &writes, &change)?;
        let values = set
            .steps
            .iter()
            .filter_map(|step| Some((step.label(), step.value.as_ref()?.expose().to_owned())));
        Ok(ApplyOutcome {
            record: Some(ApplyRecord { revision, ..record }),
            revision,
            values: values.collect(),
            left: planned.plan.left,
            kept: planned.plan.kept,
            warnings: Vec::new(),
        })
    }
}

/// Omits the body, which has secrets in plain text.
impl std::fmt::Debug for DesiredEntity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DesiredEntity").finish_non_exhaustive()
    }
}

/// Omits the generated credentials.
impl std::fmt::Debug for ApplyOutcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.record.fmt(f)
    }
}
