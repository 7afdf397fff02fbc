//! Settles and reports a request, exactly once.
//!
//! Every type of request ends here, whether it was admitted or refused. [`RequestGuard::settle`] charges the
//! limits, updates the metrics and writes the usage record. It runs before the end of the response, because
//! the client may send its next request at once. [`RequestGuard::finish`] then writes the access log and the
//! trace. A dropped guard does both: Pingora skips its `logging` phase for a task that is cancelled.
//!
//! Example: a request has reserved 1,500 tokens, and uses 700. `settle` replaces the 1,500 with 700 before
//! the last byte is sent, so the client's next request finds the 800 free. A later call of `settle`, or
//! the drop of the guard, charges nothing more.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::UnsettledRequest;
use cluster::site::CLOCK_STEP_MS;
use cluster_store::{
    Basis, Concern, EndReason, Phase, RefusedCaller, RefusingLimit, SkippedChoice, StoredObject,
    TimelineStep, UsageDetails, UsageRecord,
};
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::{ApiOperation, ErrorReason};
use gateway_telemetry::otlp::{RequestExporter, TraceContext};
use gateway_telemetry::tags::Tags;
use gateway_telemetry::{FinishedRequest, TeamSeries, otlp};
use policy::{ActualUsage, NanoUsd, Reservation, Timestamp, Usage, VirtualKey};

use crate::content::guardrails::stored_copy;
use crate::intake::auth::CallerIdentity;
use crate::intake::origin::Origin;
use crate::limits::wait_queue::RunningRequest;
use crate::state::context::{CallContext, RequestContext};
use crate::state::routing_notes::Routing;
use crate::state::services::Services;
use crate::state::timeline::Phases;

/// What a request asked for and what it used. Fields that do not apply keep their default.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The model or tool, as the caller named it.
    pub model: Option<String>,
    /// The name of the routing rule that selected the candidate models, if one did.
    pub rule: Option<Arc<str>>,
    pub stream: bool,
    /// The kind of stored object that the request is about.
    pub object_kind: Option<&'static str>,
    pub mcp_method: Option<String>,
    /// The provider or MCP server of the last attempt.
    pub provider: Option<Arc<str>>,
    pub credential: Option<Arc<str>>,
    pub served_model: Option<Arc<str>>,
    pub attempts: u32,
    pub upstream_request_id: Option<String>,
    /// Why the client gets an error.
    pub reason: Option<&'static str>,
    /// Why the caller was not identified. The text quotes no credential.
    pub detail: Option<String>,
    /// The limit that refused the request.
    pub limit: Option<String>,
    pub refusing_limit: Option<Box<RefusingLimit>>,
    /// The actual usage that is charged to the limits in place of the reservation.
    pub charge: ActualUsage,
    /// The usage and cost of the last attempt.
    pub usage: Usage,
    pub cost: NanoUsd,
    pub basis: Option<Basis>,
    /// The tokens and cost of earlier attempts, which have their own usage records.
    pub earlier_tokens: u64,
    pub earlier_cost: NanoUsd,
    pub details: Option<Box<UsageDetails>>,
    /// The id of the session, if it comes from the prompt because the client names none.
    pub session: Option<String>,
    pub cache_facts: Option<String>,
    /// The stored objects that the request has created or changed.
    pub objects: Vec<StoredObject>,
    pub first_byte: Option<Duration>,
    /// The time from the start of the request until the client got the first output of a stream.
    pub first_token: Option<Duration>,
    /// Who is at fault if the last attempt has failed, such as the request, the credential or the provider.
    pub concern: Option<Concern>,
    /// True for a request to a model. Only these are counted in `tyr_overhead_seconds`.
    pub has_overhead: bool,
    pub trace: TraceDetails,
    /// The request and response bodies, if the trace or the content log needs them.
    pub content: Option<Box<otlp::Content>>,
    pub guardrails: Option<Arc<crate::content::guardrails::Guardrails>>,
}

/// The parts of an outcome that only traces show.
#[derive(Debug, Default)]
pub(crate) struct TraceDetails {
    pub attempts: Vec<otlp::Attempt>,
    pub finish_reason: Option<String>,
    pub response_model: Option<String>,
}

/// Owns the reservation of a request, and collects its outcome.
#[derive(Debug)]
pub(crate) struct RequestGuard {
    pub services: Arc<Services>,
    pub live: Arc<LiveConfig>,
    pub origin: Arc<Origin>,
    pub started: Instant,
    pub started_at: Timestamp,
    endpoint: Option<ApiOperation>,
    caller: Option<CallerIdentity>,
    pub reservation: Option<Reservation>,
    /// Counts the request in the queues of its limits.
    running: Vec<RunningRequest>,
    /// Keeps the request's day open from its admission until the journal has its record.
    unsettled: Option<UnsettledRequest>,
    is_admitted: bool,
    /// The status that the client gets; 0 before there is one.
    pub status: u16,
    /// How the request has ended. It starts as `Shutdown`, because only a shutdown drops a request before
    /// a step sets it.
    pub end: EndReason,
    pub outcome: Outcome,
    /// The duration of the request; `None` until it is settled.
    duration: Option<Duration>,
    /// The steps of the request, set at settlement. Empty if the other fields of the usage record imply them.
    timeline: Vec<TimelineStep>,
    /// True if a crash would leave a record of this request.
    has_checkpoint: bool,
    is_finished: bool,
}

impl RequestGuard {
    /// The guard of a call that has reserved nothing yet.
    pub(crate) fn new(call: CallContext) -> Self {
        RequestGuard {
            services: call.services,
            live: call.live,
            origin: call.origin,
            started: call.started,
            started_at: call.started_at,
            endpoint: Some(call.endpoint),
            caller: Some(call.caller),
            reservation: None,
            running: Vec::new(),
            unsettled: None,
            is_admitted: false,
            status: 0,
            end: EndReason::Shutdown,
            outcome: Outcome::default(),
            duration: None,
            timeline: Vec::new(),
            has_checkpoint: false,
            is_finished: false,
        }
    }

    /// Creates the guard of a request that may lack a valid key or path, and has reserved nothing.
    pub(crate) fn for_request(ctx: &RequestContext) -> Self {
        RequestGuard {
            services: ctx.services.clone(),
            live: ctx.live.clone(),
            origin: ctx.origin.clone(),
            started: ctx.started,
            started_at: ctx.started_at,
            endpoint: ctx.endpoint,
            caller: ctx.caller.clone(),
            reservation: None,
            running: Vec::new(),
            unsettled: None,
            is_admitted: false,
            status: 0,
            end: EndReason::Shutdown,
            outcome: Outcome {
                guardrails: ctx.guardrails.clone(),
                ..Outcome::default()
            },
            duration: None,
            timeline: Vec::new(),
            has_checkpoint: false,
            is_finished: false,
        }
    }

    /// Takes over a reservation. From now on the request gets a usage record, however it ends.
    pub(crate) fn admit(&mut self, reservation: Reservation) {
        self.reservation = Some(reservation);
        self.is_admitted = true;
        self.unsettled = Some(self.services.recorder.begin(self.started_at));
        self.count_running();
    }

    /// Counts the request as running in the queues of its `concurrent` limits. Call it whenever they change.
    pub(crate) fn count_running(&mut self) {
        if let (Some(reservation), Some(caller)) = (&self.reservation, &self.caller) {
            self.running =
                self.services
                    .queues
                    .count_reservation(reservation, &self.live.policy, &caller.key);
        }
    }

    /// Lets the caller's next request run, while this one goes on without its client.
    pub(crate) fn release_caller_slots(&mut self) {
        if let Some(reservation) = &mut self.reservation {
            reservation.release_caller_slots(self.services.clock.now());
            self.running.clear();
            self.services.queues.wake();
        }
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.duration.is_some()
    }

    /// Sets the end reason, unless the request is settled: the log must agree with the usage record.
    pub(crate) fn set_end(&mut self, end: EndReason) {
        if !self.is_settled() {
            self.end = end;
        }
    }

    /// Returns true if the trace of this request includes prompts and responses.
    pub(crate) fn exports_content(&self) -> bool {
        self.services
            .exporter
            .as_ref()
            .is_some_and(RequestExporter::has_content)
            && self
                .origin
                .trace
                .as_ref()
                .is_some_and(TraceContext::is_sampled)
    }

    pub(crate) fn logs_content(&self) -> bool {
        self.caller
            .as_ref()
            .and_then(|it| it.content.as_ref())
            .is_some_and(|it| it.log_content)
    }

    /// Keeps the bodies if the trace or the content log needs them.
    pub(crate) fn keep_content(
        &mut self,
        request: Bytes,
        request_index: Option<JsonIndex>,
        response: Bytes,
    ) {
        let is_needed = self.exports_content() || self.logs_content();
        let Some(caller) = self.caller.as_ref().filter(|_| is_needed) else {
            return;
        };
        let origin = stored_copy::Origin {
            live: &self.live,
            key: &caller.key,
            names: caller.content.as_ref().map_or(&[], |it| &it.guardrails),
            applied: self.outcome.guardrails.as_deref(),
            is_tool_call: self.endpoint == Some(ApiOperation::Mcp),
        };
        let content = origin.protect(otlp::Content {
            request,
            request_index,
            response,
            tool_redaction: self.live.tool_redaction.clone(),
            mask: None,
        });
        if content.is_none() && self.logs_content() {
            self.services.metrics.content().content_logged(false, 1);
        }
        self.outcome.content = content.map(Box::new);
    }

    /// Adds the bodies to the content log if the key has one. Returns true if the log has accepted them.
    fn log_content(&self) -> bool {
        let (Some(content), Some(endpoint)) = (&self.outcome.content, self.endpoint) else {
            return false;
        };
        self.logs_content()
            && self.services.content_log.add(
                &self.services,
                self.record().bounded(),
                endpoint,
                content,
            )
    }

    /// Counts a refusal, or a provider's error that is passed on. The log shows the first one.
    pub(crate) fn refuse(&mut self, reason: ErrorReason, limit: Option<&str>) {
        self.services.metrics.refusal(reason.label());
        if self.outcome.reason.is_none() {
            self.outcome.reason = Some(reason.label());
            self.outcome.limit = limit.map(str::to_owned);
        }
    }

    /// Charges the limits, updates the metrics and writes the usage record, unless that is done.
    pub(crate) fn settle(&mut self) {
        if self.is_settled() {
            return;
        }
        let overhead = self.stop_clock();
        let Routing { rule, skipped } = self.origin.routing.take();
        if !self.is_admitted {
            self.outcome.rule = rule;
        }
        self.running.clear();
        let reservation = self.reservation.take();
        let charges = reservation.map(|reservation| {
            let charges = reservation.settle(&self.outcome.charge, self.services.clock.now());
            self.services.queues.wake();
            charges
        });
        self.count(overhead);
        tracing::debug!(
            request_id = %self.origin.request_id,
            status = self.status,
            end = self.end.as_str(),
            reason = self.outcome.reason,
            limit = self.outcome.limit.as_deref(),
            concern = self.outcome.concern.map(Concern::as_str),
            timeline = ?self.phases(),
            "a request has ended"
        );
        if let Some(pinned) = &self.origin.pinned {
            // Ignore a failure, because the model test may have stopped waiting.
            let _ = pinned
                .settlements
                .try_send((self.record(), self.total_cost()));
        }
        // Stored objects reach the store inside a usage record.
        if self.is_admitted || !self.outcome.objects.is_empty() {
            if let (EndReason::Refused, Some(cause)) = (self.end, self.outcome.reason) {
                self.count_refusal(cause, true);
            }
            let mut details = self.outcome.details.take();
            if let Some(time) = self.outcome.first_token {
                details.get_or_insert_default().first_token_ms = Some(millis(time));
            }
            if self.log_content() {
                details.get_or_insert_default().has_content = true;
            }
            self.services.recorder.record(UsageRecord {
                details: self.with_diagnosis(details, skipped),
                objects: std::mem::take(&mut self.outcome.objects),
                charges: charges.unwrap_or_default(),
                cache_facts: self.outcome.cache_facts.take(),
                ..self.record()
            });
        } else if let (Some(cause), Some(_)) = (self.outcome.reason, self.endpoint) {
            self.count_refusal(cause, false);
            let key = self.key().map_or("", |key| &key.name);
            self.services.refusals.record(key, cause, || UsageRecord {
                details: self.with_diagnosis(None, skipped),
                end: EndReason::Refused,
                ..self.record()
            });
        }
        // The final record is with the journal by now, so a crash always leaves one of the two.
        self.end_checkpoint();
        self.unsettled = None;
    }

    pub(crate) fn end_checkpoint(&mut self) {
        if std::mem::take(&mut self.has_checkpoint) {
            self.services
                .recorder
                .checkpoint(&self.origin.record_id, Vec::new());
        }
    }

    /// Saves the records that the request gets if the node crashes before it is settled. `own` is the request's
    /// record so far, and `earlier` are those of its failed attempts.
    pub(crate) fn checkpoint(
        &mut self,
        mut own: UsageRecord,
        used: &ActualUsage,
        mut earlier: Vec<UsageRecord>,
    ) {
        let Some(reservation) = &self.reservation else {
            return;
        };
        let mut details = self
            .with_diagnosis(own.details.take(), Vec::new())
            .unwrap_or_default();
        (details.concern, details.reason) = (Some(Concern::Node), Some("node_crashed".to_owned()));
        earlier.push(UsageRecord {
            basis: Basis::PartialEstimate,
            end: EndReason::Shutdown,
            details: Some(details),
            charges: reservation.charges_for(used),
            ..own
        });
        self.services
            .recorder
            .checkpoint(&self.origin.record_id, earlier);
        self.has_checkpoint = true;
    }

    /// Fixes the duration and the timeline, and returns the time that was spent in Tyr itself.
    fn stop_clock(&mut self) -> Duration {
        let now = clock::monotonic();
        let duration = *self.duration.insert(now - self.started);
        let overhead = self.origin.timeline.overhead(now);
        let steps = self.origin.timeline.steps(millis(duration));
        let is_implied = |step: &TimelineStep| match step.phase {
            Phase::Provider => self.outcome.attempts == 1,
            Phase::Generation => self.outcome.first_token.is_some(),
            Phase::Processing => self.outcome.attempts == 0,
            _ => false,
        };
        if !steps.iter().all(is_implied) {
            self.timeline = steps;
        }
        overhead
    }

    /// Returns the milliseconds of each phase that the usage record shows.
    fn phases(&self) -> Phases {
        if !self.timeline.is_empty() {
            return Phases::new(&self.timeline);
        }
        let (first_token, duration) = (
            self.outcome.first_token.map(millis),
            millis(self.duration()),
        );
        Phases::new(&TimelineStep::implied(
            self.outcome.attempts,
            first_token,
            duration,
        ))
    }

    /// Adds what an operator needs to find the request and its fault.
    fn with_diagnosis(
        &self,
        mut details: Option<Box<UsageDetails>>,
        skipped: Vec<SkippedChoice>,
    ) -> Option<Box<UsageDetails>> {
        let concern = self.outcome.concern;
        if concern.is_some() || !skipped.is_empty() || !self.timeline.is_empty() {
            let details = details.get_or_insert_default();
            details.concern = concern;
            details.skipped = skipped;
            details.timeline.clone_from(&self.timeline);
        }
        if self.origin.request_id != self.origin.record_id {
            details.get_or_insert_default().client_request_id =
                Some(self.origin.request_id.clone());
        }
        if let Some(findings) = self
            .outcome
            .guardrails
            .as_ref()
            .map(|it| it.findings())
            .filter(|it| !it.is_empty())
        {
            details.get_or_insert_default().guardrails = findings;
        }
        if let Some(reason) = self.outcome.reason {
            let details = details.get_or_insert_default();
            details.reason = Some(reason.to_owned());
            details.limit = self.outcome.refusing_limit.as_deref().cloned();
        }
        details
    }

    /// Settles, then writes the access log and the trace, unless that is done.
    pub(crate) fn finish(&mut self) {
        if !std::mem::replace(&mut self.is_finished, true) {
            self.settle();
            self.log();
            self.export();
        }
    }

    /// Returns when the request began. At an edge site, the hub may correct the clock while a first
    /// request waits, and the start time then follows that correction.
    fn start_time(&self) -> Timestamp {
        if self.services.site.is_none() {
            return self.started_at;
        }
        let corrected = self
            .services
            .clock
            .now()
            .0
            .saturating_sub(millis(self.started.elapsed()));
        if corrected.abs_diff(self.started_at.0) > CLOCK_STEP_MS {
            Timestamp(corrected)
        } else {
            self.started_at
        }
    }

    /// The usage record for the outcome so far, without details, objects and charges.
    pub(crate) fn record(&self) -> UsageRecord {
        let outcome = &self.outcome;
        let key = self.key();
        let customer = key.and_then(|key| self.live.policy.customer_of(key));
        let (session, agent) = self.session();
        UsageRecord {
            request_id: self.origin.record_id.clone(),
            key: key.map_or("", |key| &key.name).to_owned(),
            team: key.and_then(|key| key.team.as_deref()).map(str::to_owned),
            customer: customer.map(|customer| customer.to_string()),
            user: self.user().map(str::to_owned),
            rule: outcome.rule.as_deref().map(str::to_owned),
            model_requested: outcome.model.clone().unwrap_or_default(),
            model_served: outcome.served_model.as_deref().map(str::to_owned),
            provider: outcome.provider.as_deref().map(str::to_owned),
            credential: outcome.credential.as_deref().map(str::to_owned),
            endpoint: self.endpoint.map_or("", ApiOperation::as_str).to_owned(),
            stream: outcome.stream,
            usage: outcome.usage,
            cost: outcome.cost,
            basis: outcome.basis.unwrap_or(Basis::None),
            status: self.status,
            started_at: self.start_time(),
            first_byte_ms: outcome.first_byte.map(millis),
            duration_ms: millis(self.duration()),
            attempts: outcome.attempts,
            end: self.end,
            upstream_request_id: outcome.upstream_request_id.clone(),
            tags: self.tags(),
            session,
            agent,
            cache_facts: None,
            details: None,
            objects: Vec::new(),
            charges: Vec::new(),
        }
    }

    fn count(&self, overhead: Duration) {
        let Some(endpoint) = self.endpoint else {
            return;
        };
        let outcome = &self.outcome;
        let provider = outcome.provider.as_deref().unwrap_or_default();
        let metrics = &self.services.metrics;
        let series = match &outcome.served_model {
            // Use no model label for MCP tools, or for stored objects, which may involve several models.
            _ if endpoint == ApiOperation::Mcp || outcome.object_kind.is_some() => {
                metrics.series(provider, "")
            }
            Some(model) => metrics.series(provider, model),
            None if self.is_admitted => metrics.series("none", "none"),
            None => metrics.series("", outcome.model.as_deref().unwrap_or_default()),
        };
        series.request(&FinishedRequest {
            endpoint,
            status: self.status,
            end: self.end.as_str(),
            total: self.duration(),
            first_byte: outcome.first_byte,
            first_token: outcome.first_token,
            overhead: outcome.has_overhead.then_some(overhead),
        });
        series.tokens(&outcome.usage);
        series.cost(outcome.cost);
        if let Some(team) = self.team_series() {
            team.request(self.end.as_str());
            team.usage(&outcome.usage, outcome.cost);
        }
    }

    /// Returns the metrics of the caller's team, if they are enabled.
    pub(crate) fn team_series(&self) -> Option<TeamSeries<'_>> {
        let max_teams = self.live.max_teams_in_metrics?;
        let team = self.key().and_then(|key| key.team.as_deref());
        Some(self.services.metrics.teams().series(team, max_teams))
    }

    fn count_refusal(&self, cause: &'static str, is_admitted: bool) {
        let caller = self.key().map(|key| RefusedCaller {
            key: Some(key.name.clone()),
            team: key.team.clone(),
            customer: self.live.policy.customer_of(key).cloned(),
        });
        self.services.refusals.count(
            self.start_time(),
            caller.unwrap_or_default(),
            cause,
            self.outcome.limit.as_deref(),
            is_admitted,
        );
    }

    fn log(&self) {
        if !self
            .live
            .logs_request(self.end == EndReason::Success && self.status < 400)
        {
            return;
        }
        let outcome = &self.outcome;
        let is_served = self.is_admitted || outcome.reason.is_none();
        let tokens = outcome.usage.total().saturating_add(outcome.earlier_tokens);
        let phases = if is_served {
            self.phases()
        } else {
            Phases::default()
        };
        tracing::info!(
            target: "tyr::access",
            request_id = &*self.origin.request_id,
            record_id = &*self.origin.record_id,
            endpoint = self.endpoint.map(ApiOperation::as_str),
            client = self.origin.client.map(tracing::field::display),
            key = self.key().map(|key| &*key.name),
            team = self.key().and_then(|key| key.team.as_deref()),
            user = self.user(),
            rule = outcome.rule.as_deref(),
            model = outcome.model.as_deref(),
            served = outcome.served_model.as_deref(),
            provider = outcome.provider.as_deref(),
            kind = outcome.object_kind,
            method = outcome.mcp_method.as_deref(),
            status = self.status,
            reason = outcome.reason,
            detail = outcome.detail.as_deref(),
            limit = outcome.limit.as_deref(),
            end = is_served.then_some(self.end.as_str()),
            concern = outcome.concern.map(Concern::as_str),
            stream = self.is_admitted.then_some(outcome.stream),
            attempts = self.is_admitted.then_some(outcome.attempts),
            tokens = self.is_admitted.then_some(tokens),
            cost_nano_usd = self.is_admitted.then_some(self.total_cost().0),
            first_byte_ms = outcome.first_byte.map(millis),
            first_token_ms = outcome.first_token.map(millis),
            duration_ms = is_served.then_some(millis(self.duration())),
            node_ms = phases.of(Phase::Node),
            read_ms = phases.of(Phase::Read),
            guardrails_ms = phases.of(Phase::Guardrails),
            queue_ms = phases.of(Phase::Queue),
            cluster_ms = phases.of(Phase::Cluster),
            backoff_ms = phases.of(Phase::Backoff),
            provider_ms = phases.of(Phase::Provider),
            generation_ms = phases.of(Phase::Generation),
            processing_ms = phases.of(Phase::Processing),
            "{}",
            if is_served { "request" } else { "refused" },
        );
    }

    fn export(&mut self) {
        let (Some(exporter), Some(trace), Some(endpoint)) =
            (&self.services.exporter, &self.origin.trace, self.endpoint)
        else {
            return;
        };
        let (cost, phases) = (self.total_cost(), self.phases());
        let (session, agent) = self.session();
        let outcome = std::mem::take(&mut self.outcome);
        exporter.export(otlp::FinishedRequest {
            trace: trace.clone(),
            started_at: self.started_at,
            duration: self.duration(),
            endpoint,
            method: self.origin.method.clone(),
            request_id: self.origin.request_id.clone(),
            record_id: self.origin.record_id.clone(),
            status: self.status,
            end: self.end.as_str(),
            reason: outcome.reason,
            limit: outcome.limit,
            client: self.origin.client,
            key: self.key().map(|key| key.name.clone()),
            team: self.key().and_then(|key| key.team.clone()),
            user: self.user().map(Arc::from),
            tags: self.tags(),
            session,
            agent,
            rule: outcome.rule,
            model: outcome.model.unwrap_or_default(),
            stream: outcome.stream,
            attempts: outcome.trace.attempts,
            usage: outcome.usage,
            cost,
            first_byte: outcome.first_byte,
            first_token: outcome.first_token,
            phases: phases.named().collect(),
            finish_reason: outcome.trace.finish_reason,
            response_model: outcome.trace.response_model,
            content: outcome
                .content
                .filter(|_| self.exports_content())
                .map(|it| *it),
        });
    }

    fn key(&self) -> Option<&VirtualKey> {
        Some(&self.caller.as_ref()?.key)
    }

    pub(crate) fn user(&self) -> Option<&str> {
        self.caller.as_ref()?.user.as_deref()
    }

    /// Returns the ids of the request's session and subagent.
    fn session(&self) -> (Option<String>, Option<String>) {
        let Some(session) = &self.origin.session else {
            return (None, None);
        };
        let id = session.id.as_ref().or(self.outcome.session.as_ref());
        (id.cloned(), id.and(session.agent.clone()))
    }

    fn tags(&self) -> Tags {
        self.caller
            .as_ref()
            .map(|caller| caller.tags.clone())
            .unwrap_or_default()
    }

    fn duration(&self) -> Duration {
        self.duration.unwrap_or_else(|| self.started.elapsed())
    }

    fn total_cost(&self) -> NanoUsd {
        self.outcome.cost.saturating_add(self.outcome.earlier_cost)
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.finish();
    }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
