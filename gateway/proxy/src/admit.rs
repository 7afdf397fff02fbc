//! Admission: routes a request and reserves what it needs of its limits.
//!
//! The key's allow-list is checked first, then the routing rules. Then
//! `policy::admit` reserves from all limits at once, or from none. If a strict
//! limit is nearly used up, the tokens of the prompt are counted. If such a
//! limit has `on_tight: clamp`, the response is limited to what is left. If a
//! budget refuses the request, its free choices remain.

use std::cell::LazyCell;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use gateway_config::live::LiveConfig;
use gateway_protocol::Endpoint;
use gateway_protocol::request::{self, RESPONSES_LEAST, RequestFacts};
use pingora_core::protocols::http::ServerSession;
use policy::{
    AdmissionDecision, Admitted, Candidate, Choice, Dialect, LeaseDenials, OnTight, Rejection,
    RouteDecision,
};

use crate::auth::{self, CallerIdentity};
use crate::clamp::{self, Clamp};
use crate::context::RequestContext;
use crate::demand::{self, RequestProfile};
use crate::error_reply::{ErrorReply, truncated_name};
use crate::lease_wait::LeaseWait;
use crate::objects::ObjectHolder;
use crate::request_error::{RequestError, until_disconnect};
use crate::route_lookup::RouteLookup;
use crate::rule_input::RuleInput;
use crate::settle::{AdmittedRequest, RequestAccount};
use crate::translate::provider_endpoint;
use crate::wait_queue::Waiter;
use crate::{limit_headers, message_thread, named_models};

/// The upstream choices of an admitted request.
#[derive(Debug)]
pub(crate) struct UpstreamPlan {
    /// In order of preference.
    pub choices: Vec<Choice>,
    /// Index of the first choice with room; the limits of those before it are
    /// used up.
    pub first: usize,
    /// The output bounds that limits have set.
    pub clamp: Clamp,
}

/// A request before its admission.
pub(crate) struct AdmissionRequest<'a> {
    pub endpoint: Endpoint,
    pub body: &'a Bytes,
    pub facts: &'a RequestFacts,
    pub input: RuleInput<'a>,
    /// The account that has the objects which the request refers to.
    pub holder: Option<&'a ObjectHolder>,
}

/// Admits a request and opens its account in `ctx`, or returns the refusal. A client that leaves gives
/// up its place in a queue.
pub(crate) async fn admit(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    caller: CallerIdentity,
    request: &AdmissionRequest<'_>,
) -> Result<UpstreamPlan, RequestError> {
    let admitted = until_disconnect(session, pin!(admit_in_turn(ctx, caller, request))).await?;
    if admitted.is_err() {
        ctx.refused_model = Some(truncated_name(&request.facts.model));
    }
    Ok(admitted?)
}

/// A request may have waited for its body or in a queue, so it is judged by the configuration of the
/// moment of its reservation.
async fn admit_in_turn(
    ctx: &mut RequestContext,
    mut caller: CallerIdentity,
    request: &AdmissionRequest<'_>,
) -> Result<UpstreamPlan, ErrorReply> {
    let services = &*ctx.services;
    let mut waiter = Waiter::new(&services.queues, &services.metrics);
    let mut is_current = Arc::ptr_eq(&ctx.live, &services.live.load());
    let outcome = loop {
        if !is_current {
            ctx.live = services.live.load_full();
            caller = auth::renew(&ctx.live, &caller, services.clock.now())?;
        }
        match decide(ctx, &caller, request, &mut waiter).await? {
            Some(outcome) => break outcome,
            None => is_current = false,
        }
    };
    drop(waiter);
    Ok(open_account(ctx, caller, request.facts, outcome))
}

/// A request with its route and its reservation.
struct AdmissionOutcome {
    routed: RouteDecision,
    admitted: Admitted,
    profile: RequestProfile,
    candidates: Vec<Candidate>,
}

/// Returns `None` if the configuration has changed or the key has expired during a wait.
async fn decide(
    ctx: &RequestContext,
    caller: &CallerIdentity,
    request: &AdmissionRequest<'_>,
    waiter: &mut Waiter<'_>,
) -> Result<Option<AdmissionOutcome>, ErrorReply> {
    let live = &*ctx.live;
    let mut routed = route(ctx, live, caller, request)?;
    let facts = request.facts;
    let named = (&facts.named_models[..], &facts.named_terms);
    named_models::keep_allowed(live, &caller.key, &mut routed.choices, named)?;
    let mut admission = Admission {
        ctx,
        live,
        caller,
        choices: &mut routed.choices,
        profile: RequestProfile {
            vertex_terms: facts.terms.at_vertex(request.input.headers).map(Box::new),
            ..RequestProfile::from_body(request.endpoint, facts)
        },
        named: &facts.named_models,
        named_terms: &facts.named_terms,
        candidates: Vec::new(),
    };
    if facts.stored.continues_thread {
        let now = ctx.services.clock.now();
        message_thread::check_room(
            &live.policy,
            caller,
            admission.choices,
            &admission.profile,
            now,
        )?;
    }
    admission.raise_tiny_bound(request);
    admission.candidates = admission.estimate_demand();
    admission.count_if_tight(request).await;
    let mut leases = LeaseWait::new(&ctx.services);
    let admitted = loop {
        let mut rejection = match admission.reserve(request, leases.denials()) {
            Ok(admitted) => break admitted,
            Err(rejection) => rejection,
        };
        if !leases.wait(&mut rejection).await
            && let Err(error) = waiter.wait(&caller.key.name, &rejection).await
        {
            return Err(error.add_to(admission.refusal(&rejection)));
        }
        if !admission.is_current() {
            return Ok(None);
        }
    };
    let Admission {
        profile,
        candidates,
        ..
    } = admission;
    Ok(Some(AdmissionOutcome {
        routed,
        admitted,
        profile,
        candidates,
    }))
}

fn open_account(
    ctx: &mut RequestContext,
    caller: CallerIdentity,
    facts: &RequestFacts,
    outcome: AdmissionOutcome,
) -> UpstreamPlan {
    let AdmissionOutcome {
        routed,
        admitted,
        profile,
        candidates,
    } = outcome;
    let rule = routed.decided_by().cloned();
    let clamp = profile.clamp;
    let chosen = routed.choices.get(admitted.chosen);
    let bound = chosen.and_then(|choice| clamp.of(ctx.live.policy.model(choice.model)));
    record_admission(ctx, &admitted, bound);
    let call = AdmittedRequest {
        profile,
        model_requested: facts.model.clone(),
        stream: facts.stream,
        caller,
        rule,
        candidates,
        named_models: facts.named_models.clone(),
        named_terms: facts.named_terms.clone(),
        stored: facts.stored.clone(),
    };
    let first = admitted.chosen;
    let started = (ctx.started, ctx.started_at);
    let reservation = admitted.reservation;
    let account = RequestAccount::open(
        &ctx.services,
        &ctx.live,
        &ctx.origin,
        started,
        call,
        (reservation, first),
    );
    ctx.account = Some(account);
    UpstreamPlan {
        choices: routed.choices,
        first,
        clamp,
    }
}

fn record_admission(ctx: &RequestContext, admitted: &Admitted, clamp: Option<u64>) {
    let governance = ctx.services.metrics.governance();
    for would in &admitted.shadowed {
        governance.shadow_refused(would.scope, would.unit);
    }
    if clamp.is_some() {
        governance.clamped();
    }
}

fn route(
    ctx: &RequestContext,
    live: &LiveConfig,
    caller: &CallerIdentity,
    request: &AdmissionRequest<'_>,
) -> Result<RouteDecision, ErrorReply> {
    let lookup = RouteLookup {
        services: &ctx.services,
        origin: &ctx.origin,
        live,
        caller,
        input: &request.input,
    };
    let endpoint = request.endpoint;
    let mut routed = lookup.route(&request.facts.model, endpoint, endpoint.is_translated())?;
    if let Some(holder) = request.holder {
        holder.keep_account(live, &mut routed.choices)?;
    }
    Ok(routed)
}

/// The state of one admission.
struct Admission<'a> {
    ctx: &'a RequestContext,
    live: &'a LiveConfig,
    caller: &'a CallerIdentity,
    choices: &'a mut Vec<Choice>,
    profile: RequestProfile,
    /// Additional models that the provider runs for the request.
    named: &'a [Box<str>],
    named_terms: &'a request::NamedTerms,
    candidates: Vec<Candidate>,
}

impl Admission<'_> {
    fn estimate_demand(&self) -> Vec<Candidate> {
        if self.profile.vertex_terms.is_none() {
            return self.estimate(&self.profile, self.choices);
        }
        let on_its_terms = |choice: &Choice| {
            let profile = RequestProfile {
                terms: self.profile.terms_at(self.live, choice.model).clone(),
                ..self.profile.clone()
            };
            self.estimate(&profile, std::slice::from_ref(choice))
        };
        self.choices.iter().flat_map(on_its_terms).collect()
    }

    fn estimate(&self, profile: &RequestProfile, choices: &[Choice]) -> Vec<Candidate> {
        let mut candidates = demand::candidates(
            &self.live.policy,
            &self.ctx.services.predictor,
            &self.caller.key.name,
            profile,
            choices.iter().map(|choice| choice.model),
        );
        let named = (self.named, self.named_terms);
        named_models::add_to_candidates(self.live, named, profile, &mut candidates);
        candidates
    }

    /// The smallest output bound that every choice accepts. A translation raises a smaller one.
    fn least_of_choices(&self, request: &AdmissionRequest<'_>) -> u64 {
        let uses_responses = self.choices.iter().any(|choice| {
            let model = self.live.policy.model(choice.model);
            let upstream = &self.live.upstreams[usize::from(model.provider.0)];
            provider_endpoint(request.endpoint, request.body, model, upstream)
                == Endpoint::Responses
        });
        if uses_responses { RESPONSES_LEAST } else { 1 }
    }

    /// Makes the reservation cover the bound that providers will get.
    fn raise_tiny_bound(&mut self, request: &AdmissionRequest<'_>) {
        if let Some(stated @ ..RESPONSES_LEAST) = self.profile.max_output_tokens
            && request.endpoint != Endpoint::Responses
        {
            self.profile.max_output_tokens = Some(stated.max(self.least_of_choices(request)));
        }
    }

    /// Counts the tokens of the prompt if a strict limit is so close that the
    /// estimate by bytes could decide wrongly.
    async fn count_if_tight(&mut self, request: &AdmissionRequest<'_>) {
        let policy = &self.live.policy;
        let counts = |choice: &Choice| {
            policy.provider(policy.model(choice.model).provider).dialect == Dialect::OpenAi
        };
        // Media has far more bytes than tokens and is estimated by its kind.
        if request.facts.has_media || !self.choices.iter().any(counts) {
            return;
        }
        let (key, user) = (&self.caller.key, self.caller.user_scope.as_ref());
        let now = self.ctx.services.clock.now();
        if !policy::is_near_strict_limit(policy, key, user, &self.candidates, now) {
            return;
        }
        let counted = self.ctx.services.tokens.count(request.body).await;
        let outcome = match &counted {
            Ok(_) => "exact",
            Err(why) => why.label(),
        };
        let governance = self.ctx.services.metrics.governance();
        governance.prompt_counted(outcome);
        self.profile.counted = counted.ok();
        self.candidates = self.estimate_demand();
    }

    /// Returns true if the configuration and the validity of the key are as at the start.
    fn is_current(&self) -> bool {
        let services = &self.ctx.services;
        Arc::ptr_eq(&self.ctx.live, &services.live.load())
            && auth::renew(self.live, self.caller, services.clock.now()).is_ok()
    }

    /// Reserves what the request needs. Lowers its output bound for limits with
    /// `on_tight: clamp`, but never below what the provider accepts. If a budget
    /// still refuses, only the free choices are kept.
    fn reserve(
        &mut self,
        request: &AdmissionRequest<'_>,
        denials: &LeaseDenials,
    ) -> Result<Admitted, Box<Rejection>> {
        let least_of_body = LazyCell::new(|| {
            let stated = request.facts.max_output_tokens;
            request::min_output_tokens(request.endpoint, request.body, stated)
        });
        loop {
            let now = self.ctx.services.clock.now();
            let (key, user) = (&self.caller.key, self.caller.user_scope.as_ref());
            let policy = &self.live.policy;
            let rejection =
                match policy::admit_after(denials, policy, key, user, &self.candidates, now) {
                    AdmissionDecision::Admit(admitted) => return Ok(admitted),
                    AdmissionDecision::Reject(rejection) => Box::new(rejection),
                };
            if rejection.shortfall.is_some() {
                return Err(rejection);
            }
            let clamps = rejection.on_tight == OnTight::Clamp;
            let least = clamps.then(|| self.least_of_choices(request).max(*least_of_body));
            if !least.is_some_and(|least| self.profile.lower_bound(&rejection, least))
                && clamp::remove_paid(self.choices, &self.candidates, &rejection).is_empty()
            {
                return Err(rejection);
            }
            self.candidates = self.estimate_demand();
        }
    }

    /// The reply for a rejection, with headers for the caller's other limits.
    fn refusal(&self, rejection: &Rejection) -> ErrorReply {
        let now = self.ctx.services.clock.now();
        let governance = self.ctx.services.metrics.governance();
        governance.limit_refused(rejection.scope, rejection.unit);
        let budget_status = self.live.budget_status;
        let mut refusal =
            ErrorReply::from_rejection(rejection, budget_status, self.ctx.protocol, now);
        if let Some(candidate) = self.candidates.first() {
            let (key, user) = (&self.caller.key, self.caller.user_scope.as_ref());
            let judged = policy::check_limits(&self.live.policy, key, user, candidate, now);
            let others = limit_headers::beside(rejection, &judged, self.ctx.protocol, now);
            refusal.standing.extend(others);
        }
        refusal
    }
}
