//! Attempts that timed out or broke off after the request was sent. Each provider may bill the
//! prompt.
//!
//! The record of the request has the last attempt. Each earlier one gets a record of its own, so
//! that usage and cost are those of the provider that bills them. Its id is that of the request
//! with the number of the attempt. The charges to limits are all in the record of the request.

use std::time::Duration;

use cluster_store::{Basis, EndReason, UsageRecord};
use http::StatusCode;
use policy::{NanoUsd, Reservation, Usage};

use super::{AttemptTarget, RequestAccount};
use crate::settlement::guard::millis;

/// An attempt whose provider may bill the prompt although another one may serve the request.
#[derive(Debug)]
pub(super) struct AbandonedAttempt {
    /// Its number among the attempts of the request.
    pub(super) number: u32,
    pub(super) target: AttemptTarget,
    pub(super) usage: Usage,
    pub(super) cost: NanoUsd,
    pub(super) ended: Duration,
    pub(super) end: EndReason,
}

impl RequestAccount {
    /// Charges the current attempt with what its provider has reported, or else with its prompt.
    pub(super) fn charge_abandoned(&mut self, reported: Option<Usage>) {
        let Some(served) = &self.served else {
            return;
        };
        let usage = match self.parts_usage.as_deref() {
            Some((usage, _)) => *usage,
            None if self.request.profile.endpoint.counts_tokens() => Usage::default(),
            None => reported
                .filter(|_| !self.is_media())
                .unwrap_or_else(|| self.abandoned_usage(served)),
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
            cost,
            ended: self.guard.started.elapsed(),
            end: self.outcome.end,
        });
    }

    /// A broken response is relayed if no other attempt follows it. It is then metered like any
    /// other response, instead of being charged the estimate.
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
            self.guard.services.recorder.record(UsageRecord {
                // After the record of the request, and before that of the next one.
                request_id: format!("{}.{}", self.guard.origin.record_id, attempt.number),
                model_served: Some(model.name.to_string()),
                provider: Some(attempt.target.provider.to_string()),
                credential: Some(attempt.target.credential.to_string()),
                usage: attempt.usage,
                cost: attempt.cost,
                basis: Basis::PartialEstimate,
                status: match attempt.end {
                    EndReason::Timeout => StatusCode::GATEWAY_TIMEOUT,
                    _ => StatusCode::BAD_GATEWAY,
                }
                .as_u16(),
                duration_ms: millis(attempt.ended),
                attempts: 1,
                end: attempt.end,
                ..self.guard.record()
            });
        }
        self.abandoned.extend(last);
    }

    /// The record's usage, cost and basis: the response, and the last attempt if it was abandoned.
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
        (response.plus(&last.usage), cost, Basis::PartialEstimate)
    }
}
