//! At a site: resolves a bundle together with the site's own file, without ever failing because of it.
//!
//! The hub has validated its entities, but it knows neither the site's file nor its version. If the
//! combination is invalid, the entities at fault are excluded, and the rest takes effect. That is how a
//! rejected bundle still removes access, and why a site starts whatever its store has.
//!
//! An exclusion never grants anything. Keys are refused without their team, customer, access profile or
//! guardrail, as on any node. Without a restriction that no key names, such as a global guardrail, the
//! site refuses all requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{GENERAL_SETTINGS, PRICE_SETTINGS};
use crate::active_config::ActiveConfigState;
use crate::remote_changes::AffectedConfig;
use crate::{EntityKind, EntityService};
use gateway_config::index::{
    EntityIndex, HUB_KINDS, HubPrices, RebuildScope, RecordId, RecordKind,
};
use gateway_config::live::LiveConfig;
use gateway_config::problem::Problem;
use gateway_config::resolve::{self, ResolveContext, Tolerate};

/// The reason for each excluded entity.
type Exclusions = BTreeMap<RecordId, String>;

impl EntityService {
    /// Resolves the configuration with `entries`, of which `affected` differ from those of `live`.
    ///
    /// # Errors
    /// The configuration is invalid even without any entity of the hub.
    pub(super) fn resolve_bundle(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        entries: EntityIndex,
        mut affected: AffectedConfig,
    ) -> Result<LiveConfig, Vec<Problem>> {
        let mut next = LiveConfig {
            entries,
            ..live.clone()
        };
        if affected.base {
            next = self.resolve_valid_base(state, live, next.entries)?;
            let losing =
                resolve::keys_losing_a_reference(live, next.entries.names(), &next.entries);
            affected.keys.extend(losing.map(|(name, _)| name));
        }
        // One update can move a value from one key to another, which must not count as a duplicate.
        for name in &affected.keys {
            if next.policy.seen_key(name).is_some() {
                next.policy = next.policy.without_key(state.revision + 1, name);
            }
        }
        self.take_keys(state, &mut next, affected);
        let refusal = missing_global_restriction(&next.entries);
        let bundle = next.entries.bundle_mut();
        bundle.refusal = refusal;
        bundle.validated_at = next.policy.revision();
        Ok(next)
    }

    fn resolve_valid_base(
        &self,
        state: &ActiveConfigState,
        live: &LiveConfig,
        mut entries: EntityIndex,
    ) -> Result<LiveConfig, Vec<Problem>> {
        let mut excluded = read_settings(&mut entries);
        // A secret file that has vanished since the last reload must not hold up the hub's changes.
        let environment = self.running.environment_in_use(state);
        let context = ResolveContext {
            environment: &environment,
            ..self.running.resolve_with(state, Some(live))
        };
        let resolve_without = |excluded: Exclusions| {
            let mut entries = entries.clone();
            entries.bundle_mut().excluded = excluded;
            resolve::base_tolerating(
                Tolerate::All,
                &state.document,
                live,
                &entries,
                &state.ring,
                &context,
            )
        };
        // Each round excludes at least one more entity.
        loop {
            let problems = match resolve_without(excluded.clone()) {
                Ok(next) => return Ok(next),
                Err(problems) => problems,
            };
            let mut suspects = base_entities(&entries);
            suspects.retain(|id| !excluded.contains_key(id));
            let mut culprits: Exclusions = problems.iter().filter_map(named_entity).collect();
            culprits.retain(|id, _| suspects.contains(id));
            if culprits.is_empty() {
                // The problem shows in the site's file. Bisection finds the entity that brings it out.
                let resolve_with_first = |count: usize| {
                    let rest = suspects[count..]
                        .iter()
                        .map(|id| (id.clone(), String::new()));
                    resolve_without(rest.chain(excluded.clone()).collect())
                };
                resolve_with_first(0)?;
                let counts: Vec<_> = (1..suspects.len()).collect();
                let valid = counts.partition_point(|count| resolve_with_first(*count).is_ok());
                let (Some(id), Some(problem)) = (suspects.get(valid), problems.first()) else {
                    return Err(problems);
                };
                culprits.insert(id.clone(), describe(id, problem));
            }
            excluded.extend(culprits);
        }
    }
}

fn describe((kind, name): &RecordId, problem: &dyn std::fmt::Display) -> String {
    format!(
        "{} '{name}': {problem}",
        kind.store_word().replace('_', " ")
    )
}

/// Parses the records of the kind `HubSettings` into the bundle's state. Returns the unreadable ones.
fn read_settings(entries: &mut EntityIndex) -> Exclusions {
    fn parse<T: Default, E: std::fmt::Display>(
        entries: &EntityIndex,
        name: &str,
        unreadable: &mut Exclusions,
        parser: impl Fn(&str) -> Result<T, E>,
    ) -> T {
        let Some(stored) = entries.stored(RecordKind::HubSettings, name) else {
            return T::default();
        };
        parser(&stored.body).unwrap_or_else(|error| {
            let id = (RecordKind::HubSettings, name.into());
            let reason = describe(&id, &error);
            unreadable.insert(id, reason);
            T::default()
        })
    }
    let mut unreadable = Exclusions::new();
    let settings = parse(entries, GENERAL_SETTINGS, &mut unreadable, |body| {
        serde_json::from_str(body)
    });
    let prices = parse(
        entries,
        PRICE_SETTINGS,
        &mut unreadable,
        HubPrices::from_body,
    );
    let bundle = entries.bundle_mut();
    bundle.settings = settings;
    bundle.prices = prices;
    unreadable
}

fn base_entities(entries: &EntityIndex) -> Vec<RecordId> {
    HUB_KINDS
        .into_iter()
        .filter(|kind| kind.storage().rebuilds == RebuildScope::Base)
        .flat_map(|kind| {
            entries
                .all_stored(kind)
                .map(move |(name, _)| (kind, Arc::clone(name)))
        })
        .collect()
}

/// Returns the entity in which a problem is, and the reason for its exclusion.
fn named_entity(problem: &Problem) -> Option<(RecordId, String)> {
    let (path, name) = problem.entity()?.split_once('/')?;
    let kind = EntityKind::from_path(path)?.kind_in_bundle();
    Some(((kind, name.into()), problem.to_string()))
}

/// Returns why the site must refuse all requests, if it must.
fn missing_global_restriction(entries: &EntityIndex) -> Option<String> {
    let is_global = |(kind, name): &RecordId| match kind {
        RecordKind::HubGovernance | RecordKind::HubSettings => true,
        RecordKind::Entity(EntityKind::Guardrail) => {
            entries.stored(*kind, name).is_some_and(|stored| {
                let body = stored.value();
                body["global"] == true || !body.is_object()
            })
        }
        _ => false,
    };
    let mut excluded = entries.bundle().excluded.iter();
    if let Some((_, reason)) = excluded.find(|(id, _)| is_global(id)) {
        return Some(reason.clone());
    }
    let kind = EntityKind::LimitOverride;
    entries.all_stored(kind).find_map(|(name, stored)| {
        let error = kind.validate(&stored.value()).err()?;
        Some(describe(&(kind.into(), Arc::clone(name)), &error))
    })
}
