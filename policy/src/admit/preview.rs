//! A dry run of admission, which reserves nothing.

use std::sync::Arc;

use super::take::preview_rejection;
use super::{Candidate, LimitCheck, is_better_refusal, largest};
use crate::applicable_scopes::{self, ApplicableScope};
use crate::decision::Rejection;
use crate::demand::Demand;
use crate::limit::ceiling::LoweredOutput;
use crate::scope::Scope;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// The result that `admit` would return, and every limit that it would check.
#[derive(Clone, Debug)]
pub struct AdmissionPreview {
    /// The limits that apply to all candidates, checked against the largest demand.
    pub common: Vec<LimitCheck>,
    /// The further limits of each candidate, in the order of the candidates.
    pub choices: Vec<Vec<LimitCheck>>,
    /// The index of the candidate that would be chosen (0 if there are no candidates), or the refusal.
    pub outcome: Result<usize, Box<Rejection>>,
}

/// Checks a request as `admit` would do now, but reserves nothing.
#[must_use]
pub fn preview(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidates: &[Candidate],
    now: Timestamp,
) -> AdmissionPreview {
    let (common, refused) = check_scopes(
        applicable_scopes::for_request(snapshot, key, user),
        key,
        &largest(candidates),
        now,
    );
    let mut choices = Vec::with_capacity(candidates.len());
    let mut first_with_room = candidates.is_empty().then_some(0);
    let mut first_refusal: Option<Box<Rejection>> = None;
    for (position, candidate) in candidates.iter().enumerate() {
        let scopes = applicable_scopes::for_model(snapshot, key, candidate.model);
        let (limits, refused) = check_scopes(scopes, key, &candidate.demand, now);
        choices.push(limits);
        match refused {
            None => first_with_room = first_with_room.or(Some(position)),
            Some(rejection) if is_better_refusal(&rejection, first_refusal.as_deref()) => {
                first_refusal = Some(rejection);
            }
            Some(_) => {}
        }
    }
    let outcome = match (refused, first_with_room, first_refusal) {
        (Some(rejection), _, _) => Err(rejection),
        (None, Some(position), _) => Ok(position),
        (None, None, Some(rejection)) => Err(rejection),
        (None, None, None) => Ok(0),
    };
    AdmissionPreview {
        common,
        choices,
        outcome,
    }
}

/// Returns the `max_tokens` to which an eventual limit would lower a request to `candidate` now.
#[must_use]
pub fn preview_lowered_output(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidate: &Candidate,
    now: Timestamp,
) -> Option<LoweredOutput> {
    let Candidate { model, demand } = candidate;
    applicable_scopes::for_request(snapshot, key, user)
        .chain(applicable_scopes::for_model(snapshot, key, *model))
        .flat_map(ApplicableScope::limits)
        .filter(|limit| !limit.shadow && limit.seen_counter().level(now).reserved > 0)
        .filter_map(|limit| {
            limit.lowered_output(demand, limit.output_allowance(demand, || None, now)?)
        })
        .min_by_key(|lowered| lowered.tokens)
}

/// Checks every limit of `scopes`. Returns the results and the first refusal.
fn check_scopes<'a>(
    scopes: impl Iterator<Item = ApplicableScope<'a>>,
    key: &VirtualKey,
    demand: &Demand,
    now: Timestamp,
) -> (Vec<LimitCheck>, Option<Box<Rejection>>) {
    let mut all = Vec::new();
    let mut refused = None;
    for limit in scopes.flat_map(ApplicableScope::limits) {
        let rejection = preview_rejection(limit, key, demand, now);
        all.push(LimitCheck {
            standing: limit.standing(now),
            requested: limit.preview_hold(demand, now),
            fits: rejection.is_none(),
            shadow: limit.shadow,
        });
        if !limit.shadow && refused.is_none() {
            refused = rejection.map(Box::new);
        }
    }
    (all, refused)
}
