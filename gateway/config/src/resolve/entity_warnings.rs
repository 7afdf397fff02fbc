//! Runs the checks of `tyr check` on entities of the API, and returns only their warnings.
//!
//! The entities are already in use, so errors are ignored. Unlike `tyr check`, a node can check model
//! names against its own price list and the models that its servers report.

use policy::Timestamp;

use super::served::ListInUse;
use super::{CheckSubject, Checks, base_plan, identity, in_order, key, merge};
use crate::encryption::KeyRing;
use crate::index::EntityKind;
use crate::live::LiveConfig;
use crate::load::Document;
use crate::problem::{FieldPath, Problem, api_place};
use crate::reference::References;

/// Returns the warnings about everything except virtual keys.
pub fn base_warnings(
    document: &Document,
    live: &LiveConfig,
    ring: &KeyRing,
    now: Timestamp,
) -> Vec<Problem> {
    let Ok(merged) = merge::merge(document, &live.entries) else {
        return Vec::new();
    };
    let mut checks = Checks::new(CheckSubject::Document(&merged), References::Skip, ring);
    base_plan(
        &mut checks,
        &merged.file,
        Some(&live.entries),
        &ListInUse::of_node(live, now),
    );
    in_order(checks.warnings)
}

/// Returns the warnings about one stored key.
pub fn key_warnings(live: &LiveConfig, name: &str) -> Vec<Problem> {
    let stored = live.entries.stored(EntityKind::VirtualKey, name);
    let Some(Ok((stored, member))) =
        stored.map(|stored| super::whole::stored_key(name, &stored.body, &live.entries))
    else {
        return Vec::new();
    };
    let place = api_place(EntityKind::VirtualKey.path(), name);
    let ring = KeyRing::default();
    let mut checks = Checks::new(CheckSubject::Api(&place), References::Skip, &ring);
    let plan = key::plan(
        &mut checks,
        live.entries.names(),
        &FieldPath::root(),
        &stored,
        member.as_ref(),
    );
    identity::check_overlaps(&mut checks, &live.policy, &plan);
    in_order(checks.warnings)
}
