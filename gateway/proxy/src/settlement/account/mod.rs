//! Works out what a request to a model has used, over all its attempts.
//!
//! A `RequestAccount` is open from admission on. The attempts and the relay record their progress in
//! it, and `settle` turns that into the outcome for its guard. Only the first call takes effect. A
//! dropped account settles itself.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cluster_store::{Basis, EndReason, UsageDetails};
use policy::{
    ActualUsage, Candidate, CountedTokens, Model, ModelId, NanoUsd, OutputLength, Reservation,
    Tokens, Usage,
};

use crate::provider::outcome::AttemptOutcome;
use crate::settlement::guard::RequestGuard;
use crate::state::context::CallContext;
use crate::state::in_place;

mod abandoned;
mod agent_turn;
mod attempts;
mod cached_prompt;
mod checkpoint;
mod clamped;
mod copy;
mod disconnect;
mod estimate;
mod first_output;
mod media;
mod request_cost;
mod reserve;
mod session;
mod stored;
mod trace;
mod trail;

use abandoned::AbandonedAttempt;
use checkpoint::Checkpoints;
pub(crate) use disconnect::LONG_WAIT;
use first_output::FirstOutput;
use gateway_config::live::LiveConfig;
use gateway_net::upstream::{ActiveRequest, Upstream};
use gateway_protocol::PriceTerms;
use gateway_protocol::meter::Meter;
use gateway_protocol::request::{NamedTerms, StoredState};
pub(crate) use request_cost::{RequestCost, StatedTerms};
use reserve::TOP_UP_EVERY;

use crate::intake::auth::CallerIdentity;
use crate::intake::overload::CompletionPermit;
use crate::limits::demand::RequestProfile;
use crate::settlement::account::trail::AttemptTrail;

/// What is known of a request when it is admitted.
#[derive(Debug)]
pub(crate) struct AdmittedRequest {
    pub profile: RequestProfile,
    pub caller: CallerIdentity,
    /// The model's name as the client sent it.
    pub model_requested: String,
    pub stream: bool,
    /// The name of the routing rule that selected the candidate models, if one did.
    pub rule: Option<Arc<str>>,
    /// The models that may serve the request, each with the request's estimated usage there.
    pub candidates: Vec<Candidate>,
    /// The models that the provider runs for this request besides the requested one.
    pub named_models: Vec<Box<str>>,
    /// The request's settings for its additional models and tools, such as speeds and the number of searches.
    pub named_terms: NamedTerms,
    /// What the request says about objects that the provider keeps.
    pub stored: StoredState,
}

/// The model and provider of the current attempt.
#[derive(Debug, Clone)]
pub(crate) struct AttemptTarget {
    pub live: Arc<LiveConfig>,
    pub model: ModelId,
    pub provider: Arc<str>,
    pub credential: Arc<str>,
    /// The id of the provider's endpoint.
    pub endpoint: u64,
}

impl AttemptTarget {
    pub(crate) fn model(&self) -> &Model {
        self.live.policy.model(self.model)
    }

    pub(crate) fn upstream(&self) -> &Upstream {
        &self.live.upstreams[usize::from(self.model().provider.0)]
    }

    /// Returns the request's price terms, such as the service tier, as this provider reads them.
    pub(crate) fn terms<'a>(&self, profile: &'a RequestProfile) -> &'a PriceTerms {
        profile.terms_at(&self.live, self.model)
    }
}

/// Which providers may have received the request.
#[derive(Clone, Copy, Debug, Default)]
struct ReachedProviders {
    /// True if any provider may have received the request.
    any: bool,
    /// True if the provider of the model that is being tried may have received the request.
    here: bool,
}

/// Collects the attempts, usage and cost of an admitted request until it is settled.
#[derive(Debug)]
pub(crate) struct RequestAccount {
    pub guard: RequestGuard,
    pub request: AdmittedRequest,
    pub served: Option<AttemptTarget>,
    /// Reads the response that is being relayed.
    pub meter: Option<Meter>,
    copy: Option<Box<copy::BodyCopy>>,
    attempts: u32,
    trail: AttemptTrail,
    /// True if the client has sent `x-tyr-attempts`, and gets the list of attempts in its response.
    pub shows_attempts: bool,
    /// The index in `request.candidates` of the model that is being tried.
    choice: usize,
    /// The estimated tokens of the prompt for the model that is being tried.
    prompt_estimate: Tokens,
    reach: ReachedProviders,
    /// `reach` as it was before the current attempt.
    reach_before: ReachedProviders,
    /// True from the start of an attempt until its outcome is recorded.
    in_attempt: bool,
    /// True once the model has begun the response that the client gets.
    has_first_event: bool,
    outcome: AttemptOutcome,
    /// Failed attempts that were sent to a provider, which may bill them.
    abandoned: Vec<AbandonedAttempt>,
    checkpoints: Checkpoints,
    /// Output tokens at which the reservation is checked next.
    top_up_at: u64,
    /// True once a stream has reported its prompt tokens ahead of its final usage.
    is_prompt_reported: bool,
    pub first_byte: Option<Duration>,
    first_output: FirstOutput,
    /// The fields of the request that did not reach the provider as they were sent.
    pub ignored: Option<String>,
    /// The response is translated: the client does not see the provider's.
    pub is_translated: bool,
    /// The usage of the current attempt, if it has sent embeddings in parts. It replaces the usage in the
    /// response, which includes parts that earlier attempts were already charged for.
    pub parts_usage: Option<Box<(Usage, Basis)>>,
    /// The response is a token count that Tyr has estimated.
    pub is_count_estimated: bool,
    /// The cost of the response, if it was known before the response was relayed.
    early_bill: Option<RequestCost>,
    /// True once the response has been added to the directory of stored objects.
    is_noted: bool,
    /// The running attempt's handle for reporting to the provider's health tracking.
    pub active: Option<ActiveRequest>,
    /// The client has disconnected, and the request goes on to learn its usage.
    pub is_client_gone: bool,
    /// The tokens that the model may have reasoned before its stream was cancelled, by the time that it took.
    unseen_reasoning: u64,
    /// When the attempt's silence begins to count against the model's health, if that is before its timeout.
    pub suspect_at: Option<Instant>,
    /// True once the silence of the current attempt has counted against the model's health.
    is_suspected: bool,
    /// True if the current attempt has sent the client's own credential to the provider.
    pub has_client_credential: bool,
    /// The permit to continue after the client has disconnected.
    completion: OnceLock<CompletionPermit>,
}

impl RequestAccount {
    /// Opens the account. `chosen` is the index of the candidate that the reservation is for.
    /// It is boxed, because each move would copy several kilobytes.
    pub(crate) fn open(
        call: CallContext,
        request: AdmittedRequest,
        reservation: Reservation,
        chosen: usize,
    ) -> Box<Self> {
        let mut guard = RequestGuard::new(call);
        guard.admit(reservation);
        guard.outcome.model = Some(request.model_requested.clone());
        guard.outcome.rule.clone_from(&request.rule);
        guard.outcome.stream = request.stream;
        let first_output = if request.stream {
            FirstOutput::Awaited
        } else {
            FirstOutput::NotStreamed
        };
        let checkpoints = Checkpoints {
            due_at: guard.started + checkpoint::FIRST_AFTER,
            written: None,
        };
        let mut account = in_place::boxed(|| RequestAccount {
            guard,
            request,
            served: None,
            meter: None,
            copy: None,
            attempts: 0,
            trail: AttemptTrail::default(),
            shows_attempts: false,
            choice: chosen,
            prompt_estimate: Tokens::ZERO,
            reach: ReachedProviders::default(),
            reach_before: ReachedProviders::default(),
            in_attempt: false,
            has_first_event: false,
            outcome: AttemptOutcome::SUCCESS,
            abandoned: Vec::new(),
            checkpoints,
            top_up_at: TOP_UP_EVERY,
            is_prompt_reported: false,
            first_byte: None,
            first_output,
            ignored: None,
            is_translated: false,
            parts_usage: None,
            is_count_estimated: false,
            early_bill: None,
            is_noted: false,
            active: None,
            is_client_gone: false,
            unseen_reasoning: 0,
            suspect_at: None,
            is_suspected: false,
            has_client_credential: false,
            completion: OnceLock::new(),
        });
        account.estimate_prompt();
        account.name_session();
        account
    }

    /// Returns the estimated tokens of the prompt, and marks the response as an estimate.
    pub(crate) fn estimate_count(&mut self) -> Tokens {
        self.is_count_estimated = true;
        let model = self
            .guard
            .live
            .policy
            .model(self.request.candidates[self.choice].model);
        self.request.profile.likely_prompt(model)
    }

    /// The attempts so far, if the client wants to see them.
    pub(crate) fn shown_attempts(&self) -> Option<String> {
        self.shows_attempts.then(|| self.trail.header())
    }

    /// Returns true if a provider may still process an attempt that timed out.
    pub(crate) fn has_timed_out(&self) -> bool {
        let mut abandoned = self.abandoned.iter();
        abandoned.any(|attempt| attempt.end == EndReason::Timeout)
    }

    /// Prices a response that the meter has read completely, unless the client gets a stream.
    pub(crate) fn note_cost(&mut self) {
        if self.meter.is_some() && !self.request.stream && !self.is_pending() {
            self.count_container();
            let (usage, basis) = self.usage(EndReason::Success);
            self.early_bill = self.bill(&usage, basis);
        }
    }

    /// The cost of the request with all its attempts, after [`Self::note_cost`].
    pub(crate) fn known_cost(&self) -> Option<NanoUsd> {
        let cost = self.early_bill.as_ref()?.cost;
        let earlier = self
            .abandoned
            .iter()
            .filter(|it| it.number != self.attempts);
        Some(earlier.fold(cost, |sum, attempt| sum.saturating_add(attempt.cost)))
    }

    /// The open reservation, for the rate limit headers.
    pub(crate) fn reservation(&self) -> Option<&Reservation> {
        self.guard.reservation.as_ref()
    }

    /// Replaces the reservation by the actual usage and writes the usage
    /// record. Only the first call has an effect.
    pub(crate) fn settle(&mut self, end: EndReason) {
        let Some(mut reservation) = self.guard.reservation.take() else {
            return;
        };
        self.guard.end = end;
        self.end_attempt_with(end);
        let now = self.guard.services.clock.now();
        self.withdraw_if_relayed(&mut reservation);
        if !self.reach.here {
            reservation.leave_choice(false, now);
        }
        self.claim_contained();
        let stored = self.stored_response();
        if let Some(response) = stored.clone().filter(|_| self.is_pending()) {
            return self.defer(response, reservation);
        }
        self.count_container();
        let (usage, mut basis) = self.usage(end);
        self.learn(&usage, basis);
        self.compare_latency(&usage, basis);
        self.guard.outcome.cache_facts = self.cache_facts(&usage, basis);
        // Reuse the early cost only after a success. Otherwise the usage may have been estimated differently.
        let early = self.early_bill.take().filter(|_| end == EndReason::Success);
        let bill = early.or_else(|| self.bill(&usage, basis));
        let svg_calls = self.meter.iter().flat_map(Meter::svg_calls);
        let usage = svg_calls.fold(usage, |sum, (_, usage)| sum.plus(&usage));
        let cost = bill.as_ref().map_or(NanoUsd::ZERO, |bill| bill.cost);
        if bill.as_ref().is_some_and(|bill| !bill.is_exact) && !usage.is_zero() {
            basis = Basis::PartialEstimate;
        }
        // A request that reached no provider does not count.
        let requests = u64::from(self.reach.any);
        let tokens = match &self.served {
            Some(served) => self.request.profile.used_tokens(served.model(), &usage),
            None => CountedTokens::ZERO,
        };
        self.guard.outcome.charge = ActualUsage {
            requests,
            tokens,
            cost,
        };
        self.describe_attempts(bill.and_then(|bill| bill.details));
        let (usage, cost, basis) = self.with_abandoned(usage, cost, basis);
        let outcome = &mut self.guard.outcome;
        outcome.usage = usage;
        outcome.cost = cost;
        outcome.basis = Some(basis);
        outcome.objects.extend(stored);
        self.hand_over_copy();
        self.guard.reservation = Some(reservation);
        self.guard.settle();
    }

    /// Counts the fee for a code container by its gigabytes, for the time that no earlier response has paid
    /// for.
    fn count_container(&mut self) {
        let (services, terms) = (&self.guard.services, &self.request.named_terms);
        if let (Some(meter), Some(served)) = (&mut self.meter, &self.served) {
            meter.count_container(|id| {
                let is_by_session = served
                    .live
                    .destination(served.model)
                    .profile
                    .bills_container_sessions;
                let containers = &services.predictor.containers;
                containers.unpaid_minutes(id, is_by_session, services.clock.now())
                    * terms.container_gb.max(1)
            });
        }
    }

    /// Adds everything to the outcome that does not depend on the usage of the response.
    fn describe_attempts(&mut self, details: Option<Box<UsageDetails>>) {
        self.record_abandoned();
        self.describe_trace();
        self.guard.outcome.first_token = self.first_token();
        let outcome = &mut self.guard.outcome;
        if let Some(served) = &self.served {
            outcome.served_model = Some(served.model().name.clone());
            outcome.provider = Some(served.provider.clone());
            outcome.credential = Some(served.credential.clone());
        }
        outcome.attempts = self.attempts;
        outcome.first_byte = self.first_byte;
        outcome.has_overhead = true;
        outcome.details = std::mem::take(&mut self.trail).add_to(self.guard.started, details);
        self.describe_clamp();
    }

    /// Returns the request's usage, and whether it is reported or estimated. Error texts never count.
    fn usage(&self, end: EndReason) -> (Usage, Basis) {
        if let Some(usage) = self.parts_usage.as_deref() {
            return *usage;
        }
        if self.is_media() {
            return self.media_usage(end);
        }
        if let Some(usage) = self.meter.as_ref().and_then(Meter::reported) {
            return (usage, Basis::Reported);
        }
        if self.is_billed() {
            (
                self.likely_usage(self.meter.as_ref()),
                Basis::PartialEstimate,
            )
        } else {
            (Usage::default(), Basis::None)
        }
    }

    /// Returns true if the provider bills the last attempt, and it has not been charged yet. That
    /// includes a cancelled one, or a client could exceed any budget by disconnecting early.
    fn is_billed(&self) -> bool {
        let is_charged = self
            .abandoned
            .last()
            .is_some_and(|it| it.number == self.attempts);
        let is_free = self.request.profile.endpoint.counts_tokens();
        self.reach.any && self.outcome.is_billed && !is_charged && !is_free
    }

    /// Adds fields to the header `x-tyr-ignored`.
    pub(crate) fn note_ignored(&mut self, fields: &[String]) {
        let plain = fields
            .iter()
            .filter(|it| it.bytes().all(|byte| matches!(byte, b' '..=b'~')));
        let all = Vec::from_iter(self.ignored.iter().chain(plain).map(String::as_str)).join(", ");
        self.ignored = Some(all).filter(|it| !it.is_empty());
    }

    /// Time since the request began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.guard.started.elapsed()
    }

    /// Compares the latency of the response with that of the provider's other endpoints and credentials.
    fn compare_latency(&mut self, usage: &Usage, basis: Basis) {
        let (Some(mut active), Some(served)) = (self.active.take(), &self.served) else {
            return;
        };
        if matches!(self.first_output, FirstOutput::Awaited) {
            // The stream had no output, so use its whole duration. Early headers must not make it look fast.
            active.latency = active.began().elapsed();
        }
        let is_measured = basis == Basis::Reported || self.first_token().is_some();
        // Skip embeddings that were sent in parts, because their latency depends on the number of parts.
        if is_measured && !self.is_media() && self.parts_usage.is_none() {
            let model = &served.model().upstream_name;
            active.compare_latency(model, self.request.stream, usage.answer());
        }
    }

    fn learn(&self, usage: &Usage, basis: Basis) {
        let (Some(served), Basis::Reported) = (&self.served, basis) else {
            return;
        };
        let model = served.model();
        // Learn only from plain calls. Extra calls and searches add tokens that the client did not send.
        let has_several_calls = self.meter.as_ref().is_some_and(Meter::has_several_calls);
        let may_lack_parts = self.parts_usage.is_some() && self.attempts > 1;
        if has_several_calls || may_lack_parts || usage.has_tool_fees() || self.is_media() {
            return;
        }
        if !self.is_prompt_reported {
            self.learn_cache(model, usage);
        }
        // Media tokens would distort the learned ratio of bytes to text tokens.
        if !self.request.profile.has_media {
            let bytes = self.request.profile.prompt_bytes;
            model.estimate.learn(bytes, usage.prompt());
        }
        // A response that a limit has cut would have been longer, so it may only raise the prediction.
        let is_too_short = self.is_cut() && usage.answer() <= self.likely_output(model);
        let responses = self.request.profile.answers.max(1);
        if self.request.profile.most_output(model) > 0 && !is_too_short {
            let meter = self.meter.as_ref();
            let output = OutputLength {
                all: usage.answer().div_ceil(responses),
                hidden: meter.map_or(0, |it| it.hidden_reasoning(usage)) / responses,
            };
            let key = &self.request.caller.key.name;
            self.guard
                .services
                .predictor
                .output
                .learn(key, &model.name, output);
        }
    }
}

impl Drop for RequestAccount {
    fn drop(&mut self) {
        self.settle(self.guard.end);
    }
}

#[cfg(test)]
mod tests;
