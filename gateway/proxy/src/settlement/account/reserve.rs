//! Keeps the reservation of a request in step with its attempts and its output.
//!
//! A failover moves the reservation to the limits of the next choice, and a retry reserves beside the
//! earlier attempts. A stream that outgrows its prediction raises its reservation, so that concurrent
//! requests see its usage before it is settled.
//!
//! Example: a stream has reserved a predicted output of 300 tokens. When it reaches 256 tokens, the
//! reservation grows to cover 512, which is the next check. It never grows beyond the output bound.

use policy::{Candidate, Model, Unit};

use super::RequestAccount;
use crate::limits::admission::with_cluster;

/// Output tokens of a stream between two checks of its reservation.
pub(super) const TOP_UP_EVERY: u64 = 256;

impl RequestAccount {
    pub(super) fn estimate_prompt(&mut self) {
        let Some(candidate) = self.request.candidates.get(self.choice) else {
            return;
        };
        self.request.profile.select(candidate.model);
        let reservation = self.guard.reservation.as_ref();
        self.request.profile.clamp.by_reservation =
            reservation.and_then(|reservation| reservation.lowered_output(&candidate.demand));
        let model = self.guard.live.policy.model(candidate.model);
        let profile = &self.request.profile;
        self.prompt_estimate = profile.likely_prompt(model);
        // A strict limit has reserved only the counted tokens of the prompt, so estimate no more.
        if profile.counted.is_some() {
            self.prompt_estimate = self.prompt_estimate.min(candidate.demand.prompt_tokens);
        }
    }

    /// Returns true if a strict limit of this unit applies to the request at the model that is being tried.
    pub(crate) fn has_strict_limit(&self, unit: Unit) -> bool {
        self.reservation()
            .is_some_and(|it| it.has_strict_limit(unit))
    }

    /// Returns true if the request may cost money at the model that is being tried.
    pub(crate) fn is_paid(&self) -> bool {
        let candidate = self.request.candidates.get(self.choice);
        candidate.is_some_and(Candidate::is_paid)
    }

    /// Moves the reservation to the limits of the candidate model at index `choice`. Returns false if one has
    /// no room. The request then holds only the limits common to all candidates, and may try the next one.
    pub(crate) async fn move_to(&mut self, choice: usize) -> bool {
        let Some(candidate) = self.request.candidates.get(choice) else {
            return false;
        };
        let Some(reservation) = &mut self.guard.reservation else {
            return false;
        };
        let key = &self.request.caller.key;
        let moved = with_cluster(&self.guard.services, &self.guard.origin.timeline, |state| {
            let reached = std::mem::take(&mut self.reach.here);
            let now = self.guard.services.clock.now();
            Ok(reservation.move_to(
                &self.guard.live.policy,
                key,
                candidate,
                reached,
                &state.claims,
                now,
            )?)
        });
        let moved = Box::pin(moved).await;
        let governance = self.guard.services.metrics.governance();
        for would in reservation.take_shadowed() {
            governance.shadow_refused(would.scope, would.unit);
        }
        self.guard.count_running();
        if let Err(rejection) = &moved {
            let why = format!("the limit {} has no room", rejection.limit_label());
            let guard = &self.guard;
            guard
                .origin
                .skip_choice(&guard.live.policy, candidate.model, &why);
            return false;
        }
        self.choice = choice;
        self.estimate_prompt();
        self.reserve_attempt().await
    }

    /// Raises the reservations because the prompt for the current model has grown by `added_bytes` since
    /// admission. Returns false if a limit has no room.
    pub(crate) async fn reserve_longer_prompt(&mut self, added_bytes: u64) -> bool {
        let candidate = self.request.candidates.get_mut(self.choice);
        let (Some(candidate), Some(reservation)) = (candidate, &mut self.guard.reservation) else {
            return false;
        };
        let model = self.guard.live.policy.model(candidate.model);
        let tokens = model.estimate.estimate_strict(added_bytes);
        let added = self
            .request
            .profile
            .most_demand(model.quota, &model.price, tokens, [0; 2]);
        candidate.demand.add_worst_case(&added);
        let reserved = with_cluster(&self.guard.services, &self.guard.origin.timeline, |_| {
            let now = self.guard.services.clock.now();
            Ok(reservation.reserve_attempt(&candidate.demand, now)?)
        });
        Box::pin(reserved).await.is_ok()
    }

    /// Reserves a retry at the same model. If a limit has no room, counts a skipped retry and returns false.
    pub(crate) async fn reserve_retry(&mut self) -> bool {
        let is_reserved = self.reserve_attempt().await;
        if !is_reserved && let Some(served) = &self.served {
            self.guard
                .services
                .metrics
                .skipped_retry(&served.provider, "limit");
        }
        is_reserved
    }

    /// Reserves another attempt at the same model and provider. Returns false if a limit has no room for it
    /// in addition to the earlier attempts.
    async fn reserve_attempt(&mut self) -> bool {
        let candidate = self.request.candidates.get(self.choice);
        let (Some(candidate), Some(reservation)) = (candidate, &mut self.guard.reservation) else {
            return false;
        };
        let reserved = with_cluster(&self.guard.services, &self.guard.origin.timeline, |state| {
            let now = self.guard.services.clock.now();
            reservation.reserve_attempt(&candidate.demand, now)?;
            if self.reach.here {
                reservation.reserve_retry(
                    &self.guard.live.policy,
                    &self.request.caller.key,
                    candidate,
                    &state.claims,
                    now,
                )?;
            }
            Ok(())
        });
        let reserved = Box::pin(reserved).await;
        if let Err(rejection) = &reserved {
            tracing::warn!(request_id = %self.guard.origin.request_id, limit = %rejection.limit_label(),
                "a limit has no room for another attempt");
        }
        reserved.is_ok()
    }

    /// The tokens that all responses to the request are likely to have.
    pub(super) fn likely_output(&self, model: &Model) -> u64 {
        let (predictor, profile) = (&self.guard.services.predictor, &self.request.profile);
        let predicted = predictor
            .output
            .predict(&self.request.caller.key.name, &model.name);
        let each = profile.likely_output(model, predicted);
        each.saturating_mul(profile.answers.max(1))
    }

    /// Raises the reservation of a stream whose output exceeds the prediction.
    /// Returns at once until enough output has passed since the last check.
    pub(crate) fn top_up(&mut self) {
        if !self.is_prompt_reported {
            self.correct_prompt();
        }
        let Some(meter) = self.meter.as_ref().filter(|_| !self.is_media()) else {
            return;
        };
        let seen = meter.output_tokens();
        if seen < self.top_up_at {
            return;
        }
        self.top_up_at = seen.saturating_add(TOP_UP_EVERY);
        let Some(served) = &self.served else {
            return;
        };
        let (model, profile) = (served.model(), &self.request.profile);
        let likely = self.likely_output(model);
        let most = profile
            .most_output(model)
            .saturating_mul(profile.answers.max(1));
        // A response that exceeds its prediction is assumed to last until the
        // next check, but not past its bound.
        let output = likely.max(self.top_up_at).min(most.max(seen));
        let mut usage = meter.partial(self.prompt_estimate);
        usage.output = usage
            .output
            .max(output.saturating_sub(usage.answer() - usage.output));
        let cost = model.price.cost(&usage, served.terms(profile).as_terms());
        let now = self.guard.services.clock.now();
        let Some(reservation) = &mut self.guard.reservation else {
            return;
        };
        // A strict reservation that cannot grow stays as it is: it covers the
        // longest response, and settlement books the actual usage in any case.
        if let Err(rejection) =
            reservation.top_up(profile.reserved_tokens(model, &usage), cost, now)
        {
            tracing::debug!(record_id = %self.guard.origin.record_id, limit = %rejection.limit_label(),
                "a strict limit has no room for a longer response");
        }
    }
}
