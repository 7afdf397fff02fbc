//! Reserves what a request to a model needs, from all its limits or from none.
//!
//! If a strict limit is nearly used up, the tokens of the prompt are counted. If such a limit has
//! `on_tight: clamp`, the response is limited to what is left. If a budget refuses the request, its
//! free choices remain.

use std::pin::pin;
use std::sync::Arc;

use gateway_content::parameters::Stage;
use gateway_protocol::request::{RESPONSES_LEAST, RequestFacts};
use gateway_protocol::{ApiOperation, request};
use pingora_core::protocols::http::ServerSession;
use policy::{
    AdmissionDecision, AdmissionState, Admitted, Candidate, Choice, Dialect, ModelId, OnTight,
    Reservation, RouteDecision,
};

use super::routing;
use crate::hooks::{Flow, HookResult};
use crate::limits::admission::{Admission, Refusal, Reserved};
use crate::limits::demand::RequestProfile;
use crate::limits::{clamp, demand, message_thread};
use crate::provider::parameters;
use crate::provider::translate::UpstreamPlan;
use crate::reply::error_reply::ErrorReply;
use crate::routing::named_models;
use crate::routing::named_models::NamedModels;
use crate::routing::provider_api::provider_endpoint;
use crate::settlement::account::{AdmittedRequest, RequestAccount};
use crate::state::context::CallContext;
use crate::state::request::{ModelRequest, ProxyRequest};
use crate::state::request_error::{RequestError, until_disconnect};
use gateway_protocol::limit_headers;

/// Reserves the request's usage on its limits, and opens the `RequestAccount` that will settle it.
pub(super) async fn reserve(session: &mut ServerSession, request: &mut ProxyRequest) -> HookResult {
    let route = request
        .model
        .route
        .take()
        .ok_or_else(ErrorReply::internal)?;
    let call = request.ctx.call()?;
    // A client that leaves gives up its place in a queue.
    let (estimate, admitted) =
        until_disconnect(session, pin!(admit(call, &request.model, route))).await??;
    let Estimate {
        call,
        facts,
        route,
        profile,
        candidates,
        ..
    } = estimate;
    for full in route.choices.iter().take(admitted.chosen) {
        let why = "one of its limits has no room";
        call.origin.skip_choice(&call.live.policy, full.model, why);
    }
    tracing::debug!(
        request_id = %call.origin.request_id,
        key = &*call.caller.key.name,
        limits = admitted.reservation.limits().count(),
        reserved_tokens = admitted.reservation.reserved_tokens().0,
        "a request is admitted"
    );
    let details = AdmittedRequest {
        profile,
        model_requested: facts.model.clone(),
        stream: facts.stream,
        caller: call.caller.clone(),
        rule: route.decided_by().cloned(),
        candidates,
        named_models: facts.named_models.clone(),
        named_terms: facts.named_terms.clone(),
        stored: facts.stored.clone(),
    };
    request.ctx.live = call.live.clone();
    request.account = Some(RequestAccount::open(
        call,
        details,
        admitted.reservation,
        admitted.chosen,
    ));
    request.model.plan = Some(UpstreamPlan {
        choices: route.choices,
        first: admitted.chosen,
    });
    Ok(Flow::Continue)
}

/// Reserves the request's usage on its limits, without opening a `RequestAccount` to settle it.
pub(super) async fn try_reserve(
    session: &mut ServerSession,
    request: &ProxyRequest,
) -> Result<Reservation, RequestError> {
    let route = request
        .model
        .route
        .clone()
        .ok_or_else(ErrorReply::internal)?;
    let admitting = admit(request.ctx.call()?, &request.model, route);
    Ok(until_disconnect(session, pin!(admitting))
        .await??
        .1
        .reservation)
}

fn profile_of(call: &CallContext, request: &ModelRequest, facts: &RequestFacts) -> RequestProfile {
    RequestProfile {
        vertex_terms: facts.terms.at_vertex(&request.headers).map(Box::new),
        ..RequestProfile::from_body(call.endpoint, facts)
    }
}

/// Returns, for each model in `choices`, the request's profile after that model's `parameters` apply.
async fn changed_profiles(
    call: &CallContext,
    request: &ModelRequest,
    choices: &[Choice],
) -> Result<Vec<(ModelId, RequestProfile)>, ErrorReply> {
    let (facts, mut profiles) = (request.facts()?, Vec::new());
    for choice in choices {
        let changed = parameters::change_request(
            &call.live,
            choice.model,
            Stage::All,
            call.endpoint,
            &request.body,
            facts,
        )
        .await;
        let changed = changed.map_err(|error| ErrorReply::invalid(error.to_string()))?;
        let (body, facts) = changed
            .as_ref()
            .map_or((&request.body, facts), |it| (&it.body, &it.facts));
        let mut profile = profile_of(call, request, facts);
        if provider_endpoint(call.endpoint, body, call.live.destination(choice.model))
            == ApiOperation::Responses
        {
            profile.max_output_tokens = profile.max_output_tokens.map(|it| it.max(RESPONSES_LEAST));
        }
        profiles.push((choice.model, profile));
    }
    Ok(profiles)
}

async fn admit(
    call: CallContext,
    request: &ModelRequest,
    route: RouteDecision,
) -> Result<(Estimate<'_>, Admitted), ErrorReply> {
    let services = call.services.clone();
    if request.facts()?.stored.is_background {
        services.jobs.check_room()?;
    }
    let mut admission = Admission::new(&services);
    let mut estimate = Estimate::new(call, request, route).await?;
    if estimate.has_cache_to_lose() {
        admission.stay_with_cache();
    }
    loop {
        let routed_with = estimate.call.live.clone();
        let reserved = estimate.reserve(admission.state());
        let decision = admission.decide(&mut estimate.call, reserved).await;
        if let Some(admitted) = decision.map_err(|refusal| estimate.reply(*refusal))? {
            return Ok((estimate, admitted));
        }
        // A request is judged by the configuration at the moment of its reservation.
        if !Arc::ptr_eq(&routed_with, &estimate.call.live) {
            let route = routing::route(&estimate.call, request)?;
            estimate = Estimate::new(estimate.call, request, route).await?;
        } else {
            // The responses that have ended meanwhile may have cached this prompt, or shown the key's lengths.
            estimate.candidates = estimate.estimate_demand();
        }
    }
}

/// The tokens and cost that a request is expected to need at each model that may serve it.
struct Estimate<'a> {
    call: CallContext,
    request: &'a ModelRequest,
    facts: &'a RequestFacts,
    route: RouteDecision,
    profile: RequestProfile,
    candidates: Vec<Candidate>,
}

impl<'a> Estimate<'a> {
    async fn new(
        call: CallContext,
        request: &'a ModelRequest,
        route: RouteDecision,
    ) -> Result<Self, ErrorReply> {
        let facts = request.facts()?;
        let mut profile = profile_of(&call, request, facts);
        if route
            .choices
            .iter()
            .any(|it| call.live.content.changes(it.model).is_some())
        {
            profile.by_model = Box::pin(changed_profiles(&call, request, &route.choices)).await?;
        }
        if facts.stored.continues_thread {
            let now = call.services.clock.now();
            message_thread::check_room(
                &call.live.policy,
                &call.caller,
                &route.choices,
                &profile,
                now,
            )?;
        }
        let mut estimate = Estimate {
            call,
            request,
            facts,
            route,
            profile,
            candidates: Vec::new(),
        };
        estimate.raise_tiny_bound();
        estimate.candidates = estimate.estimate_demand();
        estimate.count_if_tight().await;
        Ok(estimate)
    }

    /// Returns true if moving to another model would lose a prompt cache: the request continues a
    /// conversation, and its preferred model is expected to have part of the prompt cached.
    fn has_cache_to_lose(&self) -> bool {
        matches!(&self.candidates[..], [first, _, ..] if first.demand.cached.0 > 0)
            && self
                .request
                .find_affinity(&self.call)
                .is_some_and(|it| !it.is_first_turn)
    }

    fn estimate_demand(&self) -> Vec<Candidate> {
        if self.profile.vertex_terms.is_none() && self.profile.by_model.is_empty() {
            return self.estimate(&self.profile, &self.route.choices);
        }
        let on_its_terms = |choice: &Choice| {
            let mut profile = self.profile.clone();
            profile.select(choice.model);
            profile.terms = profile.terms_at(&self.call.live, choice.model).clone();
            self.estimate(&profile, std::slice::from_ref(choice))
        };
        self.route.choices.iter().flat_map(on_its_terms).collect()
    }

    fn estimate(&self, profile: &RequestProfile, choices: &[Choice]) -> Vec<Candidate> {
        let (policy, key) = (&self.call.live.policy, &self.call.caller.key);
        let predictor = &self.call.services.predictor;
        let now = self.call.started_at;
        let candidate =
            |it: &Choice| demand::candidate(policy, predictor, key, profile, it.model, now);
        let mut candidates = Vec::from_iter(choices.iter().map(candidate));
        let named = NamedModels {
            named: &self.facts.named_models,
            terms: &self.facts.named_terms,
        };
        named_models::add_to_candidates(&self.call.live, named, profile, &mut candidates);
        candidates
    }

    /// The smallest output bound that all candidate models accept. A translation raises a smaller one.
    fn least_of_choices(&self) -> u64 {
        let uses_responses = self.route.choices.iter().any(|choice| {
            let destination = self.call.live.destination(choice.model);
            provider_endpoint(self.call.endpoint, &self.request.body, destination)
                == ApiOperation::Responses
        });
        if uses_responses { RESPONSES_LEAST } else { 1 }
    }

    /// Raises a tiny output bound to the provider's minimum, so that the reservation covers it.
    fn raise_tiny_bound(&mut self) {
        if let Some(stated @ ..RESPONSES_LEAST) = self.profile.max_output_tokens
            && self.call.endpoint != ApiOperation::Responses
        {
            self.profile.max_output_tokens = Some(stated.max(self.least_of_choices()));
        }
    }

    /// Counts the tokens of the prompt if a strict limit is so close that the
    /// estimate by bytes could decide wrongly.
    async fn count_if_tight(&mut self) {
        let policy = &self.call.live.policy;
        let counts = |choice: &Choice| {
            policy.provider(policy.model(choice.model).provider).dialect == Dialect::OpenAi
        };
        // Media has far more bytes than tokens and is estimated by its kind.
        if self.facts.has_media || !self.route.choices.iter().any(counts) {
            return;
        }
        let key = &self.call.caller.key;
        let user = self.call.caller.user_scope.as_ref();
        let now = self.call.services.clock.now();
        if !policy::is_near_strict_limit(policy, key, user, &self.candidates, now) {
            return;
        }
        let counted = self.call.services.tokens.count(&self.request.body).await;
        let outcome = match &counted {
            Ok(_) => "exact",
            Err(why) => why.label(),
        };
        let governance = self.call.services.metrics.governance();
        governance.prompt_counted(outcome);
        self.profile.counted = counted.ok();
        self.candidates = self.estimate_demand();
    }

    /// Reserves what the request needs. Lowers its output bound for limits with `on_tight: clamp`, but never
    /// below what the provider accepts. If a budget still refuses, only the free models are kept.
    fn reserve(&mut self, state: &AdmissionState) -> Reserved {
        let (budget, stated) = (self.facts.reasoning.budget, self.facts.max_output_tokens);
        let least_of_body = request::min_output_tokens(self.call.endpoint, budget, stated);
        loop {
            let now = self.call.services.clock.now();
            let key = &self.call.caller.key;
            let user = self.call.caller.user_scope.as_ref();
            let policy = &self.call.live.policy;
            let rejection =
                match policy::admit_after(state, policy, key, user, &self.candidates, now) {
                    AdmissionDecision::Admit(admitted) => return Ok(admitted),
                    AdmissionDecision::Reject(rejection) => Box::new(rejection),
                };
            if rejection.is_provisional() || rejection.has_other_choices {
                return Err(rejection);
            }
            let clamps = rejection.on_tight == OnTight::Clamp;
            let least = clamps.then(|| self.least_of_choices().max(least_of_body));
            let why = "a budget or a strict limit has no room for it";
            let (profile, candidates) = (&mut self.profile, &self.candidates);
            let narrow = |choices: &mut Vec<Choice>| {
                clamp::narrow(profile, least, choices, candidates, &rejection)
            };
            let CallContext { origin, live, .. } = &self.call;
            if origin
                .filter_choices(&live.policy, &mut self.route.choices, why, narrow)
                .is_none()
            {
                return Err(rejection);
            }
            self.candidates = self.estimate_demand();
        }
    }

    /// The reply for a refusal, with headers for the caller's other limits.
    fn reply(&self, mut refusal: Refusal) -> ErrorReply {
        if let (Some(rejection), Some(candidate)) = (refusal.rejection, self.candidates.first()) {
            let call = &self.call;
            let now = call.services.clock.now();
            let user = call.caller.user_scope.as_ref();
            let checks =
                policy::check_limits(&call.live.policy, &call.caller.key, user, candidate, now);
            let others = limit_headers::beside(&rejection, &checks, call.protocol, now);
            refusal.reply.extra_headers.extend(others);
        }
        refusal.reply
    }
}
