//! Builds a new `LiveConfig` from a document, a changed base or a changed key.

use std::sync::Arc;

use gateway_mcp::{McpConfig, ToolRedaction};
use gateway_net::upstream::Upstream;
use gateway_protocol::vendor::Profile;
use policy::{BaseConfig, Snapshot};

use super::build::{self, BuiltBase, build_key};
use super::key::{KeyPlan, plan as plan_one};
use super::merge::{merge, replacement_warnings};
use super::names::EntityNames;
use super::served::ListInUse;
use super::{
    BasePlan, CheckSubject, Checks, Dangling, ResolveContext, StartupConfig, Tolerate, base_plan,
    exposure, in_order, plan, prices, removed_names,
};
use crate::encryption::KeyRing;
use crate::file::{self, ConfigFile};
use crate::index::{EntityIndex, EntityKind, Member};
use crate::live::{AdminAccess, AlertChannel, LiveConfig, RequestBounds};
use crate::load::Document;
use crate::problem::{Cause, FieldPath, Finding, Problem, api_place};
use crate::prompts::PromptLibrary;
use crate::reference::References;

/// Where a configuration gets its referenced values, its encryption keys and its prices.
struct Sources<'a> {
    references: References<'a>,
    ring: &'a KeyRing,
    in_use: &'a ListInUse,
}

/// A validated configuration that is ready to run, with its warnings.
#[derive(Debug)]
pub struct Resolved {
    /// The configuration for the request path.
    pub live: LiveConfig,
    /// Settings that are read at startup only.
    pub startup: StartupConfig,
    /// Findings that do not prevent the configuration from being used.
    pub warnings: Vec<Problem>,
    /// The keys that encrypt secrets at rest.
    pub ring: KeyRing,
}

/// The resolved settings that belong neither to the `policy` snapshot nor to a virtual key.
struct BaseRest {
    names: EntityNames,
    bounds: RequestBounds,
    admin: AdminAccess,
    alerts: Vec<AlertChannel>,
    sites: super::site::SiteTokens,
    prompts: PromptLibrary,
    mcp: McpConfig,
    content: crate::content::ContentConfig,
    tool_redaction: ToolRedaction,
    dangling: Vec<Dangling>,
}

/// Resolves a configuration file together with the stored entities that the node is running, or returns all
/// problems of the combination.
pub fn resolve(document: &Document, into: &ResolveContext<'_>) -> Result<Resolved, Vec<Problem>> {
    let references = References::Resolve(into.environment);
    let in_use = list_in_use(&document.file, into);
    let (mut plan, mut warnings) = plan(document, references, &in_use)?;
    if let Some(previous) = into.previous {
        plan.ring.inherit_site_keys(&previous.content.ring);
        plan.base.content.ring = plan.ring.clone();
    }
    let mut entries = match into.previous {
        Some(live) => live.entries.with_file(document),
        None => EntityIndex::default().with_file(document),
    };
    let dangling = into
        .previous
        .map(|live| live.dangling.clone())
        .unwrap_or_default();
    let checked = check_base(
        document,
        plan.base,
        &entries,
        Sources {
            references,
            ring: &plan.ring,
            in_use: &in_use,
        },
        Tolerate::Known(dangling.in_base()),
    );
    let mut problems = clashes(document, &plan.keys, into.previous, &entries);
    let (merged, base) = match checked {
        Ok(checked) => checked,
        Err(more) => {
            problems.extend(more);
            return Err(in_order(problems));
        }
    };
    problems.extend(removed_names::problems(
        into.previous,
        &base.names,
        &entries,
    ));
    if !problems.is_empty() {
        return Err(in_order(problems));
    }
    warnings.extend(replacement_warnings(document, &entries));
    let redacted = crate::RedactedFile::of(document);
    let document = merged.as_ref().unwrap_or(document);
    let (built, rest) = build_base(document, base, into, &entries)?;
    entries.set_names(Arc::new(rest.names));
    let policy = with_file_keys(built.parts, plan.keys, into, &entries);
    let unresolved = into.previous.map(|live| live.unresolved.clone());
    let mut live = LiveConfig {
        profiles: profiles(&policy, &built.upstreams),
        policy,
        upstreams: built.upstreams,
        counters: Arc::clone(into.counters),
        bounds: rest.bounds,
        budget_status: document.file.governance.budget_status,
        access_log_sample: document.file.telemetry.access_log.sample,
        max_teams_in_metrics: document.file.telemetry.max_teams_in_metrics(),
        cors: super::server::cors(&document.file),
        users: built.users,
        workloads: built.workloads,
        pricing: built.pricing,
        admin: Arc::new(rest.admin),
        alerts: rest.alerts.into(),
        discovered: in_use.discovered,
        prompts: Arc::new(rest.prompts),
        sites: Arc::new(rest.sites.present),
        former_site_tokens: Arc::new(rest.sites.former),
        mcp: Arc::new(rest.mcp),
        content: Arc::new(rest.content),
        tool_redaction: Arc::new(rest.tool_redaction),
        redacted: Arc::new(redacted),
        memory: into
            .previous
            .map(|live| Arc::clone(&live.memory))
            .unwrap_or_default(),
        entries,
        unresolved: unresolved.unwrap_or_default(),
        dangling,
        entity_conflict: None,
    };
    settle_references(&mut live, rest.dangling, into);
    // Add the warnings that need both the file and the stored entities, without repeating those of the
    // file.
    let mut exposures = exposure::exposure_warnings(&live);
    for warning in &warnings {
        exposures.remove(&warning.message);
    }
    for (warning, position) in exposures {
        warnings.push(document.problem(&exposure::provider_field(position), warning));
    }
    Ok(Resolved {
        live,
        startup: plan.startup,
        warnings,
        ring: plan.ring,
    })
}

/// A document that is valid together with the entities of the API.
#[derive(Debug)]
pub struct DryRun {
    /// The resolved policy. It has the document's virtual keys, but not the stored ones.
    pub policy: Snapshot,
    pub entries: EntityIndex,
    pub warnings: Vec<Problem>,
}

/// Runs the checks of [`resolve`] against `live`, but creates no connections.
pub fn dry_run(
    document: &Document,
    references: References<'_>,
    live: &LiveConfig,
    ring: &KeyRing,
    into: &ResolveContext<'_>,
) -> Result<DryRun, Vec<Problem>> {
    let in_use = &list_in_use(
        &document.file,
        &ResolveContext {
            previous: Some(live),
            ..*into
        },
    );
    let (plan, warnings) = plan(document, references, in_use)?;
    let mut entries = live.entries.with_file(document);
    let sources = Sources {
        references,
        ring,
        in_use,
    };
    let (merged, mut base) = check_base(
        document,
        plan.base,
        &entries,
        sources,
        Tolerate::Known(live.dangling.in_base()),
    )?;
    let mut problems = clashes(document, &plan.keys, Some(live), &entries);
    problems.extend(removed_names::problems(Some(live), &base.names, &entries));
    if !problems.is_empty() {
        return Err(in_order(problems));
    }
    entries.set_names(Arc::new(std::mem::take(&mut base.names)));
    let policy = with_file_keys(
        build::policy_base(merged.as_ref().unwrap_or(document), base, into, &entries).0,
        plan.keys,
        into,
        &entries,
    );
    Ok(DryRun {
        policy,
        entries,
        warnings,
    })
}

/// Returns the policy of a file alone, without virtual keys. It uses the built-in price list, and reads no
/// `env.` or `file.` references.
pub fn policy_of(document: &Document) -> Result<Snapshot, Vec<Problem>> {
    let (plan, _) = plan(
        document,
        References::Skip,
        &ListInUse::for_check(&document.file, None),
    )?;
    let into = ResolveContext {
        counters: &Arc::new(policy::CounterTable::new()),
        clients: &gateway_net::upstream::ClientPool::new(),
        revision: 0,
        environment: &crate::Environment::of(Default::default(), Default::default()),
        previous: None,
        now: policy::Timestamp(0),
    };
    let entries = EntityIndex::default().with_file(document);
    Ok(Snapshot::new(
        0,
        build::policy_base(document, plan.base, &into, &entries).0,
        [],
    ))
}

fn profiles(policy: &Snapshot, upstreams: &[Arc<Upstream>]) -> Arc<[Profile]> {
    let profiles = policy.models().iter().map(|model| {
        let provider = &upstreams[usize::from(model.provider.0)].config;
        provider.resolve_profile(&model.base_model, &model.upstream_name)
    });
    profiles.collect()
}

/// Builds a snapshot in which `keys` replace the keys of the previous file.
fn with_file_keys(
    base: BaseConfig,
    keys: Vec<KeyPlan>,
    into: &ResolveContext<'_>,
    entries: &EntityIndex,
) -> Snapshot {
    let mut policy = match into.previous {
        Some(live) => live.policy.with_base(into.revision, base),
        None => Snapshot::new(into.revision, base, []),
    };
    for name in removed_keys(into.previous, entries) {
        policy = policy.without_key(into.revision, &name);
    }
    for key in keys {
        if !entries.replaces_file(EntityKind::VirtualKey, key.name()) {
            policy.put_key(into.revision, build_key(key, into, entries));
        }
    }
    policy
}

/// Returns `previous` with a new base, which is everything except the virtual keys, from `document` and
/// `entries`. The virtual keys in `entries` must be those of `previous`.
pub fn base(
    document: &Document,
    previous: &LiveConfig,
    entries: &EntityIndex,
    ring: &KeyRing,
    into: &ResolveContext<'_>,
) -> Result<LiveConfig, Vec<Problem>> {
    let known = Tolerate::Known(previous.dangling.in_base());
    base_tolerating(known, document, previous, entries, ring, into)
}

/// Like [`base`], but `tolerate` decides which names of missing entities are accepted. With `Tolerate::All`,
/// the caller must then resolve again the virtual keys that name a removed entity.
pub fn base_tolerating(
    tolerate: Tolerate<'_>,
    document: &Document,
    previous: &LiveConfig,
    entries: &EntityIndex,
    ring: &KeyRing,
    into: &ResolveContext<'_>,
) -> Result<LiveConfig, Vec<Problem>> {
    let references = References::Resolve(into.environment);
    let merged = merge(document, entries)?;
    let in_use = list_in_use(&merged.file, into);
    let base = check_merged(
        &merged,
        entries,
        Sources {
            references,
            ring,
            in_use: &in_use,
        },
        tolerate,
    )?;
    if let Tolerate::Known(_) = tolerate {
        let lost = removed_names::problems(Some(previous), &base.names, entries);
        if !lost.is_empty() {
            return Err(lost);
        }
    }
    let (built, rest) = build_base(&merged, base, into, entries)?;
    let mut entries = entries.clone();
    entries.set_names(Arc::new(rest.names));
    let policy = previous.policy.with_base(into.revision, built.parts);
    let mut live = LiveConfig {
        profiles: profiles(&policy, &built.upstreams),
        policy,
        upstreams: built.upstreams,
        bounds: rest.bounds,
        users: built.users,
        workloads: built.workloads,
        pricing: built.pricing,
        admin: Arc::new(rest.admin),
        alerts: rest.alerts.into(),
        prompts: Arc::new(rest.prompts),
        sites: Arc::new(rest.sites.present),
        former_site_tokens: Arc::new(rest.sites.former),
        mcp: Arc::new(rest.mcp),
        content: Arc::new(rest.content),
        tool_redaction: Arc::new(rest.tool_redaction),
        entries,
        budget_status: merged.file.governance.budget_status,
        entity_conflict: None,
        ..previous.clone()
    };
    settle_references(&mut live, rest.dangling, into);
    Ok(live)
}

/// The price list that a configuration is resolved with.
fn list_in_use(file: &ConfigFile, into: &ResolveContext<'_>) -> ListInUse {
    ListInUse {
        discovered: into
            .previous
            .map(|live| Arc::clone(&live.discovered))
            .unwrap_or_default(),
        ..ListInUse::new(prices::list_in_use(file, into.previous), file, into.now)
    }
}

/// Parses and validates `body`, the virtual key that the store has under `name`.
pub fn plan_stored_key(
    name: &str,
    body: &str,
    entries: &EntityIndex,
    tolerate: Tolerate<'_>,
) -> Result<KeyPlan, Vec<Problem>> {
    let (key, member) = stored_key(name, body, entries)
        .map_err(|error| vec![key_problem(name, "", error.to_string())])?;
    // The snapshot indexes a key by the name in its body, so a mismatched key could never be deleted.
    if key.name != name {
        let message = "differs from the name under which the key is stored";
        return Err(vec![key_problem(name, "/name", message)]);
    }
    let place = api_place(EntityKind::VirtualKey.path(), name);
    check_key(
        CheckSubject::Api(&place),
        References::Skip,
        &FieldPath::root(),
        (&key, member.as_ref()),
        entries.names(),
        tolerate,
    )
}

/// Parses a stored key. For a personal key, it fills in the team and providers, and also returns the
/// person.
pub(super) fn stored_key(
    name: &str,
    body: &str,
    entries: &EntityIndex,
) -> serde_json::Result<(file::VirtualKey, Option<Member>)> {
    Ok(match entries.completed_key(name, body) {
        Some((body, member)) => (serde_json::from_value(body)?, Some(member)),
        None => (serde_json::from_str(body)?, None),
    })
}

/// Returns a problem with the stored virtual key `name`. `pointer` is the JSON pointer to the field.
pub fn key_problem(name: &str, pointer: &str, finding: impl Into<Finding>) -> Problem {
    Problem {
        path: pointer.to_owned(),
        ..Problem::of_file(&api_place(EntityKind::VirtualKey.path(), name), finding)
    }
}

/// Validates one key of the file again, to rebuild it with changed limits.
pub fn plan_file_key(
    document: &Document,
    index: usize,
    names: &EntityNames,
    into: &ResolveContext<'_>,
) -> Result<KeyPlan, Vec<Problem>> {
    let at = FieldPath::root().key("virtual_keys").index(index);
    let Some(key) = document.file.virtual_keys.get(index) else {
        return Err(vec![document.problem(&at, "no longer exists")]);
    };
    let references = References::Resolve(into.environment);
    check_key(
        CheckSubject::Document(document),
        references,
        &at,
        (key, None),
        names,
        Tolerate::NONE,
    )
}

fn check_key(
    source: CheckSubject<'_>,
    references: References<'_>,
    at: &FieldPath,
    (key, member): (&file::VirtualKey, Option<&Member>),
    names: &EntityNames,
    tolerate: Tolerate<'_>,
) -> Result<KeyPlan, Vec<Problem>> {
    let nothing = KeyRing::default();
    let mut checks = Checks::new(source, references, &nothing);
    checks.tolerate = tolerate;
    checks.is_site = names.is_site;
    let plan = plan_one(&mut checks, names, at, key, member);
    checks.finish().map(|_| plan)
}

/// Merges the stored entities into the file, and validates everything except the virtual keys. Returns the
/// merged document and the validated settings. If there is nothing to merge, it returns no document and
/// `alone`, the validated settings of the file by itself.
fn check_base(
    document: &Document,
    alone: BasePlan,
    entries: &EntityIndex,
    sources: Sources<'_>,
    tolerate: Tolerate<'_>,
) -> Result<(Option<Document>, BasePlan), Vec<Problem>> {
    if !EntityKind::ALL
        .iter()
        .any(|kind| kind.is_base() && entries.has_stored(*kind))
    {
        return Ok((None, alone));
    }
    let merged = merge(document, entries)?;
    let base = check_merged(&merged, entries, sources, tolerate)?;
    Ok((Some(merged), base))
}

fn check_merged(
    merged: &Document,
    entries: &EntityIndex,
    sources: Sources<'_>,
    tolerate: Tolerate<'_>,
) -> Result<BasePlan, Vec<Problem>> {
    let mut checks = Checks::new(
        CheckSubject::Document(merged),
        sources.references,
        sources.ring,
    );
    checks.tolerate = tolerate;
    let base = base_plan(&mut checks, &merged.file, Some(entries), sources.in_use);
    checks.finish().map(|_| base)
}

fn build_base(
    document: &Document,
    mut base: BasePlan,
    into: &ResolveContext<'_>,
    entries: &EntityIndex,
) -> Result<(BuiltBase, BaseRest), Vec<Problem>> {
    let rest = BaseRest {
        names: std::mem::take(&mut base.names),
        bounds: base.bounds,
        admin: std::mem::take(&mut base.admin),
        sites: std::mem::take(&mut base.sites),
        alerts: std::mem::take(&mut base.alerts),
        prompts: std::mem::take(&mut base.prompts),
        mcp: base.mcp.clone(),
        content: std::mem::take(&mut base.content),
        tool_redaction: std::mem::take(&mut base.tool_redaction),
        dangling: std::mem::take(&mut base.dangling),
    };
    let built = build::base(document, base, into, entries)?;
    Ok((built, rest))
}

/// Reports keys of the file that also exist in the API, by name or by value.
fn clashes(
    document: &Document,
    keys: &[KeyPlan],
    previous: Option<&LiveConfig>,
    entries: &EntityIndex,
) -> Vec<Problem> {
    let Some(previous) = previous else {
        return Vec::new();
    };
    let all = FieldPath::root().key("virtual_keys");
    let mut problems = Vec::new();
    for (index, key) in keys.iter().enumerate() {
        if entries.replaces_file(EntityKind::VirtualKey, key.name()) {
            continue;
        }
        let at = all.index(index);
        let place = |name: &str| api_place(EntityKind::VirtualKey.path(), name);
        if entries.stored(EntityKind::VirtualKey, key.name()).is_some() {
            let place = place(key.name());
            let message = format!(
                "virtual key '{}' was also created by the API: {}",
                key.name(),
                place.display()
            );
            problems.push(document.problem(
                &at.key("name"),
                Cause::ConflictWithStore.with_message(message),
            ));
        }
        let twins = key.hashes().filter_map(|hash| previous.policy.key(&hash));
        let twin = twins
            .filter(|twin| entries.stored(EntityKind::VirtualKey, &twin.name).is_some())
            .find(|twin| twin.name != *key.name());
        if let Some(twin) = twin {
            let place = place(&twin.name);
            let message = format!("has the same value as {}", place.display());
            problems.push(document.problem(&at, Cause::ConflictWithStore.with_message(message)));
        }
    }
    problems
}

/// Returns the keys of the previous file that the new one lacks.
fn removed_keys(previous: Option<&LiveConfig>, entries: &EntityIndex) -> Vec<Arc<str>> {
    let before = previous
        .into_iter()
        .flat_map(|live| live.entries.file_entities(EntityKind::VirtualKey));
    before
        .map(|(name, _)| name)
        .filter(|name| entries.file_entity(EntityKind::VirtualKey, name).is_none())
        .filter(|name| entries.stored(EntityKind::VirtualKey, name).is_none())
        .cloned()
        .collect()
}

/// Removes a virtual key from the snapshot, unless the file defines it.
pub fn withdraw_stored_key(live: &mut LiveConfig, name: &str, revision: u64) {
    if live.policy.seen_key(name).is_some()
        && live
            .entries
            .file_entity(EntityKind::VirtualKey, name)
            .is_none()
    {
        live.policy = live.policy.without_key(revision, name);
    }
}

/// Records `in_base`, the missing names that entities other than virtual keys refer to. Then resolves again
/// the keys that referred to missing names, or whose access profile or team membership has changed.
fn settle_references(live: &mut LiveConfig, in_base: Vec<Dangling>, into: &ResolveContext<'_>) {
    live.dangling.set_base(in_base);
    let waiting = live.unresolved.keys().chain(live.dangling.key_names());
    let mut waiting: Vec<Arc<str>> = waiting.cloned().collect();
    if let Some(previous) = into.previous {
        waiting.extend(super::access_profile::outdated_keys(
            previous.entries.names(),
            live,
        ));
    }
    for name in waiting {
        let Some(stored) = live.entries.stored(EntityKind::VirtualKey, &name) else {
            withdraw_stored_key(live, &name, into.revision);
            live.unresolved.remove_mut(&name);
            continue;
        };
        if let Ok(plan) = plan_stored_key(&name, &stored.body, &live.entries, Tolerate::All) {
            live.dangling.set_key(&name, &plan.dangling);
            let key = build_key(plan, into, &live.entries);
            live.policy.put_key(into.revision, key);
            live.unresolved.remove_mut(&name);
        }
    }
}
