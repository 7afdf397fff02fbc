//! Replaces a request's reservation by its actual usage, exactly once.
//!
//! A `RequestAccount` is open from admission on, and the later steps record
//! their results in it. However the request ends, the first call of `settle`
//! takes effect and any further call does nothing. If the task panics or is
//! dropped, `abandon` settles.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{Basis, EndReason, UsageRecord};
use policy::{
    ActualUsage, Candidate, Model, ModelId, NanoUsd, Reservation, Timestamp, Tokens, Usage,
};

mod abandoned;
mod disconnect;
mod media;
mod request_cost;
mod reserve;
mod session;
mod stored;
mod trace;

use abandoned::AbandonedAttempt;
use gateway_config::live::LiveConfig;
use gateway_net::upstream::ActiveRequest;
use gateway_protocol::PriceTerms;
use gateway_protocol::meter::Meter;
use gateway_protocol::request::{NamedTerms, StoredState};
use gateway_telemetry::FinishedRequest;
pub(crate) use request_cost::{RequestCost, StatedTerms};
use reserve::TOP_UP_EVERY;
pub(crate) use trace::export_refused;

use crate::attempt_trail::AttemptTrail;
use crate::auth::CallerIdentity;
use crate::context::Services;
use crate::demand::RequestProfile;
use crate::origin::Origin;
use crate::overload::CompletionPermit;

/// What is known of a request when it is admitted.
#[derive(Debug)]
pub(crate) struct AdmittedRequest {
    pub profile: RequestProfile,
    pub caller: CallerIdentity,
    /// As the caller wrote it.
    pub model_requested: String,
    pub stream: bool,
    /// The routing rule that decided.
    pub rule: Option<Arc<str>>,
    /// What the request needs of each upstream choice.
    pub candidates: Vec<Candidate>,
    /// Additional models that the request names.
    pub named_models: Vec<Box<str>>,
    /// What it states for them.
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
    /// The number of the provider's address.
    pub endpoint: u64,
}

impl AttemptTarget {
    pub(crate) fn model(&self) -> &Model {
        self.live.policy.model(self.model)
    }

    /// The terms that a request has asked this provider for.
    pub(crate) fn terms<'a>(&self, profile: &'a RequestProfile) -> &'a PriceTerms {
        profile.terms_at(&self.live, self.model)
    }
}

/// Which providers may have received the request.
#[derive(Clone, Copy, Debug, Default)]
struct ReachedProviders {
    /// Any provider.
    any: bool,
    /// The provider of the current choice.
    here: bool,
}

/// The account of one admitted request.
#[derive(Debug)]
pub(crate) struct RequestAccount {
    services: Arc<Services>,
    /// The configuration that the request runs with.
    live: Arc<LiveConfig>,
    origin: Arc<Origin>,
    started: Instant,
    started_at: Timestamp,
    pub request: AdmittedRequest,
    reservation: Option<Reservation>,
    pub served: Option<AttemptTarget>,
    /// Reads the response that is being relayed.
    pub meter: Option<Meter>,
    /// The body of the request, if it is exported.
    prompt: Option<Bytes>,
    attempts: u32,
    trail: AttemptTrail,
    /// The client wants to see the attempts.
    pub shows_attempts: bool,
    /// The index of the current choice in `request.candidates`.
    choice: usize,
    /// The estimated tokens of the prompt at that choice.
    prompt_estimate: Tokens,
    reach: ReachedProviders,
    /// `reach` as it was before the current attempt.
    reach_before: ReachedProviders,
    /// An attempt is running.
    in_attempt: bool,
    /// Attempts that ended after the request had left, and that the provider may bill.
    abandoned: Vec<AbandonedAttempt>,
    /// Output tokens at which the reservation is checked next.
    top_up_at: u64,
    pub status: u16,
    pub first_byte: Option<Duration>,
    pub overhead: Duration,
    pub upstream_request_id: Option<String>,
    /// The fields of the request that the provider's protocol does not have.
    pub ignored: Option<String>,
    /// The response is translated: the client does not see the provider's.
    pub is_translated: bool,
    /// The cost of the response, if it was known before the response was relayed.
    early_bill: Option<RequestCost>,
    /// The response is in the directory of stored objects.
    is_noted: bool,
    /// The request at the provider, while its response is relayed.
    pub active: Option<ActiveRequest>,
    /// The client has disconnected, and the request goes on to learn its usage.
    pub is_client_gone: bool,
    /// Its place among the requests that go on without a client.
    completion: OnceLock<CompletionPermit>,
    /// Why the client gets an error, and the limit.
    refusal: OnceLock<(&'static str, Option<String>)>,
    /// The end to record unless a later step sets another one.
    pub end: EndReason,
}

impl RequestAccount {
    /// Opens the account. `held`: the reservation and the index of its
    /// candidate.
    pub(crate) fn open(
        services: &Arc<Services>,
        live: &Arc<LiveConfig>,
        origin: &Arc<Origin>,
        started: (Instant, Timestamp),
        request: AdmittedRequest,
        held: (Reservation, usize),
    ) -> Self {
        let (reservation, chosen) = held;
        let mut account = RequestAccount {
            services: services.clone(),
            live: live.clone(),
            origin: origin.clone(),
            started: started.0,
            started_at: started.1,
            request,
            reservation: Some(reservation),
            served: None,
            meter: None,
            prompt: None,
            attempts: 0,
            trail: AttemptTrail::default(),
            shows_attempts: false,
            choice: chosen,
            prompt_estimate: Tokens::ZERO,
            reach: ReachedProviders::default(),
            reach_before: ReachedProviders::default(),
            in_attempt: false,
            abandoned: Vec::new(),
            top_up_at: TOP_UP_EVERY,
            status: 0,
            first_byte: None,
            overhead: Duration::ZERO,
            upstream_request_id: None,
            ignored: None,
            is_translated: false,
            early_bill: None,
            is_noted: false,
            active: None,
            is_client_gone: false,
            completion: OnceLock::new(),
            refusal: OnceLock::new(),
            end: EndReason::Shutdown,
        };
        account.estimate_prompt();
        account
    }

    /// Records the start of an attempt. The provider counts as reached unless
    /// it turns out that nothing was sent.
    pub(crate) fn begin_attempt(&mut self, served: AttemptTarget) {
        self.attempts += 1;
        self.trail.begin(&served);
        self.reach_before = self.reach;
        self.reach = ReachedProviders {
            any: true,
            here: true,
        };
        self.in_attempt = true;
        self.served = Some(served);
    }

    /// Records a failed attempt. `left`: the provider may have received the
    /// request.
    pub(crate) fn on_failure(&mut self, left: bool) {
        self.in_attempt = false;
        if !left {
            self.reach = self.reach_before;
        }
    }

    /// Records an attempt that timed out after the request was sent. The
    /// provider may complete it and bills at least the prompt, so the prompt is
    /// charged at once, even if another provider serves the request.
    pub(crate) fn on_timeout(&mut self) {
        self.on_failure(true);
        self.charge_abandoned(EndReason::Timeout);
    }

    /// Records an attempt whose response broke off before the client saw any of it. The provider
    /// may bill the prompt.
    pub(crate) fn on_broken_response(&mut self) {
        self.on_failure(true);
        self.charge_abandoned(EndReason::UpstreamError);
    }

    /// Records why the client gets an error, for the access log.
    pub(crate) fn note_refusal(&self, reason: &'static str, limit: Option<&str>) {
        // The first reason counts.
        let _ = self.refusal.set((reason, limit.map(str::to_owned)));
    }

    /// Records how an attempt ended, or that its response has begun.
    pub(crate) fn end_attempt(&mut self, outcome: &'static str) {
        self.trail.end(outcome);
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

    /// The output bound that a limit has set for the current attempt, in tokens.
    pub(crate) fn clamp(&self) -> Option<u64> {
        self.request.profile.clamp.of(self.served.as_ref()?.model())
    }

    /// Prices a response that the meter has read completely, unless the client gets a stream.
    pub(crate) fn note_cost(&mut self) {
        if self.meter.is_some() && !self.request.stream && !self.is_pending() {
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
        self.reservation.as_ref()
    }

    /// Settles with the recorded end, unless the request is settled already.
    pub(crate) fn abandon(&mut self) {
        self.settle(self.end);
    }

    /// Replaces the reservation by the actual usage and writes the usage
    /// record. Only the first call has an effect.
    pub(crate) fn settle(&mut self, end: EndReason) {
        let Some(mut reservation) = self.reservation.take() else {
            return;
        };
        let now = self.services.clock.now();
        self.withdraw_if_relayed(&mut reservation);
        if !self.reach.here {
            reservation.leave_choice(false, now);
        }
        let stored = self.stored_response();
        if let Some(response) = stored.clone().filter(|_| self.is_pending()) {
            return self.defer(response, reservation, end);
        }
        let (usage, mut basis) = self.usage(end);
        self.learn(&usage, basis);
        self.judge_upstream(&usage, basis, end);
        // Usage that is not reported depends on how the request has ended.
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
        let actual = ActualUsage {
            requests,
            tokens: usage.counted_tokens(),
            cost,
        };
        let charges = reservation.settle(&actual, now);
        self.services.queues.wake();
        let earlier = self.record_abandoned();
        let (usage, cost, basis) = self.with_abandoned(usage, cost, basis);
        self.count(&usage, cost, end);
        self.log(&usage.plus(&earlier.0), cost.saturating_add(earlier.1), end);
        self.export(&usage, cost.saturating_add(earlier.1), end);
        let details = std::mem::take(&mut self.trail);
        let details = details.add_to(bill.and_then(|bill| bill.details));
        self.services.recorder.record(UsageRecord {
            usage,
            cost,
            basis,
            details,
            objects: stored.into_iter().collect(),
            charges,
            ..self.record_of_response(end)
        });
    }

    /// The record of the last attempt, without its usage.
    fn record_of_response(&self, end: EndReason) -> UsageRecord {
        let served = self.served.as_ref();
        UsageRecord {
            model_served: served.map(|served| served.model().name.to_string()),
            provider: served.map(|served| served.provider.to_string()),
            credential: served.map(|served| served.credential.to_string()),
            first_byte_ms: self.first_byte.map(millis),
            duration_ms: millis(self.started.elapsed()),
            end,
            upstream_request_id: self.upstream_request_id.clone(),
            ..self.record_of_request()
        }
    }

    /// The usage, and how it is known. The text of an error never counts.
    fn usage(&self, end: EndReason) -> (Usage, Basis) {
        if self.is_media() {
            return self.media_usage(end);
        }
        if let Some(usage) = self.meter.as_ref().and_then(Meter::reported) {
            return (usage, Basis::Reported);
        }
        match &self.meter {
            // An error instead of a response is not billed, even if the stream
            // began with a count of the prompt.
            Some(meter) if meter.saw_error() && !meter.output_seen() => {
                (Usage::default(), Basis::None)
            }
            Some(meter) if meter.output_seen() || meter.usage_seen() => {
                let usage = meter.partial(self.prompt_estimate);
                (usage, Basis::PartialEstimate)
            }
            meter if self.is_prompt_spent(meter.is_some(), end) => {
                let input = self.prompt_estimate.0;
                let usage = Usage {
                    input,
                    ..Usage::default()
                };
                (usage, Basis::PartialEstimate)
            }
            _ => (Usage::default(), Basis::None),
        }
    }

    /// Returns true if the provider bills the prompt although no usage is
    /// known: a successful response had begun, or the request was aborted
    /// during an attempt. Otherwise a client could exceed any budget by
    /// disconnecting early.
    fn is_prompt_spent(&self, answered: bool, end: EndReason) -> bool {
        let left = matches!(end, EndReason::ClientGone | EndReason::Shutdown);
        let free = self.request.profile.endpoint.counts_tokens();
        !free && (answered || (left && self.in_attempt))
    }

    /// Time since the request began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Records how the response ended, for the health of its endpoint and credential.
    fn judge_upstream(&mut self, usage: &Usage, basis: Basis, end: EndReason) {
        let (Some(active), Some(served)) = (self.active.take(), &self.served) else {
            return;
        };
        match end {
            EndReason::UpstreamError => active.broke_off(),
            _ if basis == Basis::Reported && !self.is_media() => {
                let model = &served.model().upstream_name;
                active.compare_latency(model, self.request.stream, usage.answer());
            }
            _ => {}
        }
    }

    fn learn(&self, usage: &Usage, basis: Basis) {
        let (Some(served), Basis::Reported) = (&self.served, basis) else {
            return;
        };
        let model = served.model();
        // Further calls and searches have prompts that the client did not send.
        let has_several_calls = self.meter.as_ref().is_some_and(Meter::has_several_calls);
        if has_several_calls || usage.web_search > 0 || self.is_media() {
            return;
        }
        model
            .estimate
            .learn(self.request.profile.prompt_bytes, usage.prompt());
        // A response that a limit shortened does not predict the next one.
        let answers = self.request.profile.answers.max(1);
        if self.request.profile.most_output(model) > 0 && self.clamp().is_none() {
            let output = usage.answer().div_ceil(answers);
            let key = &self.request.caller.key.name;
            self.services.predictor.learn(key, &model.name, output);
        }
    }

    /// Writes the access log line of an admitted request.
    fn log(&self, usage: &Usage, cost: NanoUsd, end: EndReason) {
        let is_fine = end == EndReason::Success && self.status < 400;
        if !self.live.logs_request(is_fine) {
            return;
        }
        let served = self.served.as_ref();
        let key = &self.request.caller.key;
        let refusal = self.refusal.get();
        tracing::info!(
            target: "tyr::access",
            request_id = &*self.origin.request_id,
            record_id = &*self.origin.record_id,
            endpoint = self.request.profile.endpoint.as_str(),
            client = self.origin.client.map(tracing::field::display),
            key = &*key.name,
            team = key.team.as_deref(),
            user = self.request.caller.user.as_deref(),
            rule = self.request.rule.as_deref(),
            model = &*self.request.model_requested,
            served = served.map(|served| served.model().name.as_ref()),
            provider = served.map(|served| served.provider.as_ref()),
            status = self.status,
            reason = refusal.map(|(reason, _)| *reason),
            limit = refusal.and_then(|(_, limit)| limit.as_deref()),
            end = end.as_str(),
            stream = self.request.stream,
            attempts = self.attempts,
            tokens = usage.total(),
            cost_nano_usd = cost.0,
            first_byte_ms = self.first_byte.map(millis),
            duration_ms = millis(self.elapsed()),
            "request",
        );
    }

    fn count(&self, usage: &Usage, cost: NanoUsd, end: EndReason) {
        let (provider, model) = match &self.served {
            Some(served) => (served.provider.as_ref(), served.model().name.as_ref()),
            None => ("none", "none"),
        };
        let series = self.services.metrics.series(provider, model);
        series.request(&FinishedRequest {
            endpoint: self.request.profile.endpoint,
            status: self.status,
            end: end.as_str(),
            total: self.elapsed(),
            first_byte: self.first_byte,
            overhead: Some(self.overhead),
        });
        series.tokens(usage);
        series.cost(cost);
    }
}

impl Drop for RequestAccount {
    fn drop(&mut self) {
        self.abandon();
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
