//! Admission: checks all limits of a request in order, and reserves them.
//!
//! Either all limits are reserved or none: a refusal releases the earlier
//! reservations. The scopes that do not depend on the upstream choice come
//! first, then those of the first choice that has room.
//!
//! For example, a key may send 10 requests a minute, its team has $1 left of a strict budget, and a request
//! may cost $2. Admission reserves 1 request on the key's limit, fails on the budget, and releases that 1
//! request.

mod claim;
mod lease;
mod preview;
mod take;

use std::sync::Arc;

use crate::applicable_scopes::{self, ApplicableScope};
use crate::decision::{AdmissionDecision, Rejection};
use crate::demand::Demand;
use crate::fair::Caller;
use crate::limit::{Enforcement, OnTight};
use crate::model::ModelId;
use crate::reservation::{Reservation, ReservationSet};
use crate::scope::{Scope, ScopeKind};
use crate::snapshot::Snapshot;
use crate::standing::Standing;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;
pub use claim::{ClaimNeed, ClaimOutcome, ClaimState};
pub use lease::{LeaseDenial, LeaseDenials, LeaseNeed, LeaseShortfall};
pub use preview::{AdmissionPreview, preview, preview_lowered_output};
use take::{force_limits, preview_rejection};
pub(crate) use take::{reserve_limits, reserve_selected_limits, top_up_rejection};

/// A model that may serve a request, and what the request would use there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub model: ModelId,
    /// The estimated usage of the request at this model.
    pub demand: Demand,
}

impl Candidate {
    /// Returns true if the request may cost money at this model.
    #[must_use]
    pub fn is_paid(&self) -> bool {
        self.demand.strict_cost.0 > 0
    }
}

/// What a request remembers between repeated tries to be admitted.
#[derive(Debug, Default)]
pub struct AdmissionState {
    /// The leases that the cluster has denied to this request.
    pub leases: LeaseDenials,
    /// What the peers have answered when the request asked for more than this node may admit on its own.
    pub claims: ClaimState,
    /// True while the request prefers to wait for its first candidate model, which has its prompt cached,
    /// rather than go to another one.
    pub stays_with_cache: bool,
}

/// One limit that applies to a request, before the request runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitCheck {
    pub standing: Standing,
    /// The amount that the request needs, in the limit's unit; 0 if the limit does not apply.
    pub requested: u64,
    /// True if the limit would admit the request.
    pub fits: bool,
    /// True if the limit counts but never refuses.
    pub shadow: bool,
}

/// Checks a request against every limit that applies to it, in order, and reserves what it may need.
///
/// The scopes common to all candidates are checked with the largest demand of any candidate, field by field.
/// Then the first candidate whose own scopes have room is chosen. The first limit that refuses is reported;
/// if every candidate is full, `is_better_refusal` selects the refusal. Without candidates, only the common
/// scopes are checked, with a demand of one request and no tokens or money.
///
/// A limit of tokens or money does not apply to a request that needs none, even if it is used up.
pub fn admit(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidates: &[Candidate],
    now: Timestamp,
) -> AdmissionDecision {
    admit_after(
        &AdmissionState::default(),
        snapshot,
        key,
        user,
        candidates,
        now,
    )
}

/// Like [`admit`], but uses the outcomes of earlier attempts in `state`. A candidate that lacks a lease or a
/// claim is skipped only after the cluster has denied it.
pub fn admit_after(
    state: &AdmissionState,
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidates: &[Candidate],
    now: Timestamp,
) -> AdmissionDecision {
    let largest = largest(candidates);
    let review = |mut rejection: Rejection, candidate: Option<&Candidate>| {
        state.leases.apply(&mut rejection);
        if let Some(shortfall) = &mut rejection.shortfall {
            let common = applicable_scopes::for_request(snapshot, key, user);
            shortfall.add_scopes(common, &largest, now);
            if let Some(Candidate { model, demand }) = candidate {
                let own = applicable_scopes::for_model(snapshot, key, *model);
                shortfall.add_scopes(own, demand, now);
            }
        }
        rejection
    };
    let (caller, claims) = (Caller { snapshot, key }, &state.claims);
    let mut shadowed = Vec::new();
    let scopes = applicable_scopes::for_request(snapshot, key, user);
    let common = match reserve_limits(scopes.clone(), caller, claims, &largest, now, &mut shadowed)
    {
        Ok(reservations) => reservations,
        Err(rejection) => return AdmissionDecision::Reject(review(rejection, candidates.first())),
    };
    let mut first_refusal: Option<Rejection> = None;
    for (chosen, candidate) in candidates.iter().enumerate() {
        // Refusals by shadow limits of a choice without room are not reported,
        // because the request does not go there.
        let mut choice_shadowed = Vec::new();
        let scopes =
            applicable_scopes::for_model_after(scopes.clone(), snapshot, key, candidate.model);
        match reserve_limits(
            scopes,
            caller,
            claims,
            &candidate.demand,
            now,
            &mut choice_shadowed,
        ) {
            Ok(choice) => {
                shadowed.append(&mut choice_shadowed);
                let mut reservation = Reservation::new(common, choice, now);
                // The common limits have counted on the first candidate's prompt cache.
                if chosen > 0 {
                    reservation.cover_attempt(&candidate.demand, now);
                }
                return reservation.confirm(claims, chosen, shadowed);
            }
            Err(rejection) => {
                let mut rejection = review(rejection, Some(candidate));
                rejection.has_other_choices = state.stays_with_cache
                    && chosen == 0
                    && rejection.on_tight == OnTight::Refuse
                    && rejection.is_due_to_reservations()
                    && rejection.would_wait();
                if rejection.shortfall.is_some() || rejection.has_other_choices {
                    first_refusal = Some(rejection);
                    break;
                }
                if is_better_refusal(&rejection, first_refusal.as_ref()) {
                    first_refusal = Some(rejection);
                }
            }
        }
    }
    match first_refusal {
        Some(rejection) => {
            common.release(now);
            AdmissionDecision::Reject(rejection)
        }
        None => {
            Reservation::new(common, ReservationSet::empty(now), now).confirm(claims, 0, shadowed)
        }
    }
}

/// Reserves the remaining demand of a request that another node or an earlier process admitted. No limit can
/// refuse it. `model` is `None` if the model was removed from the configuration.
pub fn readmit(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    model: Option<ModelId>,
    demand: &Demand,
    now: Timestamp,
) -> Reservation {
    let scopes = applicable_scopes::for_request(snapshot, key, user);
    let common = force_limits(scopes, demand, now);
    let choice = match model {
        Some(model) => {
            let scopes = applicable_scopes::for_model(snapshot, key, model);
            force_limits(scopes, demand, now)
        }
        None => ReservationSet::empty(now),
    };
    Reservation::new(common, choice, now)
}

/// The state of every limit that applies to one candidate, in order. Reserves
/// nothing.
#[must_use]
pub fn check_limits(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidate: &Candidate,
    now: Timestamp,
) -> Vec<LimitCheck> {
    let common = applicable_scopes::for_request(snapshot, key, user);
    let choice = applicable_scopes::for_model(snapshot, key, candidate.model);
    common
        .chain(choice)
        .flat_map(ApplicableScope::limits)
        .map(|limit| LimitCheck {
            standing: limit.standing(now),
            requested: limit.preview_hold(&candidate.demand, now),
            fits: preview_rejection(limit, key, &candidate.demand, now).is_none(),
            shadow: limit.shadow,
        })
        .collect()
}

/// Returns true if a strict limit of tokens or money of any candidate has less
/// than twice the needed amount left, so that an exact token count is worth its
/// cost.
#[must_use]
pub fn is_near_strict_limit(
    snapshot: &Snapshot,
    key: &VirtualKey,
    user: Option<&Arc<Scope>>,
    candidates: &[Candidate],
    now: Timestamp,
) -> bool {
    let tight = |scope: ApplicableScope<'_>, demand: &Demand| {
        scope.limits().any(|limit| {
            limit.id.unit.is_estimated()
                && limit.enforcement == Enforcement::Strict
                && !limit.shadow
                && limit.standing(now).remaining < limit.worst_case(demand).saturating_mul(2)
        })
    };
    let largest = largest(candidates);
    applicable_scopes::for_request(snapshot, key, user).any(|scope| tight(scope, &largest))
        || candidates.iter().any(|candidate| {
            applicable_scopes::for_model(snapshot, key, candidate.model)
                .any(|scope| tight(scope, &candidate.demand))
        })
}

/// Returns true if the refusal of a later choice should be reported instead of the earlier refusal.
///
/// A refusal that lets the request wait in a queue is preferred. If the caller has used up its own limit on
/// the earlier choice, the refusal with the shorter retry delay is preferred.
fn is_better_refusal(later: &Rejection, earlier: Option<&Rejection>) -> bool {
    earlier.is_none_or(|earlier| {
        let is_of_caller = matches!(
            earlier.scope,
            ScopeKind::VirtualKey | ScopeKind::Person | ScopeKind::Team | ScopeKind::Customer
        );
        earlier.on_tight == OnTight::Refuse
            && !earlier.would_wait()
            && (later.would_wait() || is_of_caller && later.retry_after < earlier.retry_after)
    })
}

fn largest(candidates: &[Candidate]) -> Demand {
    candidates
        .iter()
        .map(|candidate| candidate.demand)
        .reduce(|left, right| left.largest(&right))
        .unwrap_or_default()
}

#[cfg(test)]
mod tests;
