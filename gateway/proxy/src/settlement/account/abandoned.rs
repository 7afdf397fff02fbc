//! Attempts that timed out or broke off after the request was sent. Each provider may bill its part.
//!
//! The request's record has the last attempt. Each earlier billed attempt gets its own record, so that usage
//! and cost appear under the provider that bills them. All charges to limits are in the request's record.
//!
//! Example: attempt 1 of request `R` times out at provider A, and is estimated at $0.01. Attempt 2
//! succeeds at B for $0.03. The record `R.1` has A and $0.01, and the record `R` has B and $0.03. The
//! key's budget is charged $0.04.

use std::time::Duration;

use cluster_store::{Basis, EndReason, UsageRecord};
use gateway_protocol::meter::Meter;
use http::StatusCode;
use policy::{NanoUsd, Reservation, Usage};

use super::{AttemptTarget, RequestAccount};
use crate::settlement::guard::millis;

/// A failed attempt that its provider may bill, even if a later attempt serves the request.
#[derive(Debug)]
pub(super) struct AbandonedAttempt {
    /// The number of this attempt within its request, from 1.
    pub(super) number: u32,
    pub(super) target: AttemptTarget,
    pub(super) usage: Usage,
    basis: Basis,
    pub(super) cost: NanoUsd,
    pub(super) ended: Duration,
    pub(super) end: EndReason,
}

impl RequestAccount {
    /// Charges the current attempt with what its provider has reported, or else with an estimate.
    pub(super) fn charge_abandoned(&mut self, meter: Option<&Meter>) {
        let Some(served) = &self.served else {
            return;
        };
        let reported = meter.and_then(Meter::reported).filter(|_| !self.is_media());
        let (usage, basis) = match (self.parts_usage.as_deref(), reported) {
            (Some((usage, _)), _) => (*usage, Basis::PartialEstimate),
            (None, Some(usage)) => (usage, Basis::Reported),
            (None, None) => (self.likely_usage(meter), Basis::PartialEstimate),
        };
        let Some(reservation) = &mut self.guard.reservation else {
            return;
        };
        let cost = served
            .model()
            .price
            .cost(&usage, served.terms(&self.request.profile).as_terms());
        let tokens = self.request.profile.used_tokens(served.model(), &usage);
        reservation.add_spent(tokens, cost);
        self.trail.set_cost(cost);
        self.abandoned.push(AbandonedAttempt {
            number: self.attempts,
            target: served.clone(),
            usage,
            basis,
            cost,
            ended: self.guard.started.elapsed(),
            end: self.outcome.end,
        });
    }

    /// Withdraws the estimated charge for the last attempt if its broken response was relayed after all.
    /// That response is metered like any other, and would otherwise be charged twice.
    pub(super) fn withdraw_if_relayed(&mut self, reservation: &mut Reservation) {
        let is_relayed = |attempt: &mut AbandonedAttempt| {
            attempt.number == self.attempts && self.meter.is_some()
        };
        if let Some(attempt) = self.abandoned.pop_if(is_relayed) {
            let (profile, model) = (&self.request.profile, attempt.target.model());
            reservation.remove_spent(profile.used_tokens(model, &attempt.usage), attempt.cost);
            self.trail.set_cost(NanoUsd::ZERO);
        }
    }

    /// Writes a usage record for each abandoned attempt that was followed by another one.
    pub(super) fn record_abandoned(&mut self) {
        let is_last = |attempt: &AbandonedAttempt| attempt.number == self.attempts;
        let last = self.abandoned.pop_if(|attempt| is_last(attempt));
        for attempt in std::mem::take(&mut self.abandoned) {
            let model = attempt.target.model();
            let series = self
                .guard
                .services
                .metrics
                .series(&attempt.target.provider, &model.name);
            series.tokens(&attempt.usage);
            series.cost(attempt.cost);
            if let Some(team) = self.guard.team_series() {
                team.usage(&attempt.usage, attempt.cost);
            }
            let outcome = &mut self.guard.outcome;
            outcome.earlier_tokens = outcome.earlier_tokens.saturating_add(attempt.usage.total());
            outcome.earlier_cost = outcome.earlier_cost.saturating_add(attempt.cost);
            self.guard
                .services
                .recorder
                .record(self.record_of(&attempt));
        }
        self.abandoned.extend(last);
    }

    pub(super) fn record_of(&self, attempt: &AbandonedAttempt) -> UsageRecord {
        UsageRecord {
            // This id sorts directly after the id of the request's own record.
            request_id: format!("{}.{}", self.guard.origin.record_id, attempt.number),
            model_served: Some(attempt.target.model().name.to_string()),
            provider: Some(attempt.target.provider.to_string()),
            credential: Some(attempt.target.credential.to_string()),
            usage: attempt.usage,
            cost: attempt.cost,
            basis: attempt.basis,
            status: match attempt.end {
                EndReason::Timeout => StatusCode::GATEWAY_TIMEOUT,
                _ => StatusCode::BAD_GATEWAY,
            }
            .as_u16(),
            duration_ms: millis(attempt.ended),
            attempts: 1,
            end: attempt.end,
            ..self.guard.record()
        }
    }

    /// Adds the last attempt, if it failed but is billed, to the response's usage and cost for the record.
    pub(super) fn with_abandoned(
        &self,
        response: Usage,
        cost: NanoUsd,
        basis: Basis,
    ) -> (Usage, NanoUsd, Basis) {
        let last = self.abandoned.last().filter(|last| !last.usage.is_zero());
        let Some(last) = last else {
            return (response, cost, basis);
        };
        let cost = cost.saturating_add(last.cost);
        (response.plus(&last.usage), cost, last.basis)
    }
}
