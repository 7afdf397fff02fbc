//! Explains what would happen to a request, with the functions that decide on real ones.
//!
//! Nothing is sent, reserved or counted. Where weights decide at random, the result is one possible outcome.

use std::collections::BTreeMap;
use std::sync::Arc;

use gateway_config::live::LiveConfig;
use gateway_protocol::request::{NamedTerms, min_output_tokens};
use gateway_protocol::{ApiOperation, ClientProtocol};
use policy::{
    AdmissionPreview, Candidate, Choice, Fault, KeyRefusal, LimitCheck, RetryAction,
    RouteExplanation, RuleOutcome, Scope, ScopeKind, Snapshot, Tenant, Timestamp, TokenCount,
    UsagePredictor, VirtualKey,
};

use crate::intake::auth::{is_key_header, key_error_reply};
use crate::intake::route::{client_protocol, endpoint_at_path};
use crate::limits::demand::{self, RequestProfile};
use crate::operator::dry_run::{Admission, DryRun};
use crate::operator::explanation::{
    ExplainRequest, ExplainResponse, ExplainedChoice, ExplainedDemand, ExplainedKey,
    ExplainedLimit, ExplainedRefusal, ExplainedRetries, ExplainedRetryRule, ExplainedRule,
    ExplainedSkip, balancing, content,
};
use crate::operator::limit_status::{amount, dollars};
use crate::operator::share_status::LimitShares;
use crate::reply::error_reply::ErrorReply;
use crate::routing::named_models;
use crate::routing::named_models::NamedModels;
use crate::routing::provider_api::keep_serving;
use crate::routing::route_lookup::{route_error_reply, route_request};
use crate::routing::rule_demand;
use crate::state::routing_notes::choice_name;

/// Returns true if the reader may see the limits of the entity with this kind and name.
type LimitVisibility<'a> = &'a dyn Fn(ScopeKind, &str) -> bool;

const HIDDEN_LIMIT: &str = "a limit outside your teams has no room for this request";

/// Explains how a request would be routed and admitted. Fails with a message if `question` is invalid.
pub fn explain(
    live: &LiveConfig,
    predictor: &UsagePredictor,
    question: &ExplainRequest,
    is_visible: LimitVisibility<'_>,
    now: Timestamp,
) -> Result<ExplainResponse, String> {
    let endpoint = endpoint(question.endpoint.as_deref())?;
    let mut explanation = ExplainResponse {
        verdict: "refuse".to_owned(),
        key: ExplainedKey {
            name: question.key.clone(),
            ..ExplainedKey::default()
        },
        user: question.user.clone(),
        endpoint: endpoint.as_str().to_owned(),
        model: question.model.clone(),
        ..ExplainResponse::default()
    };
    let outcome = decide(
        live,
        predictor,
        question,
        endpoint,
        is_visible,
        now,
        &mut explanation,
    );
    match outcome {
        Ok(()) => explanation.verdict = "admit".to_owned(),
        Err(refusal) => explanation.refusal = Some(shown(&refusal, client_protocol(endpoint))),
    }
    Ok(explanation)
}

/// Fills in the explanation, up to the step that refuses the request.
fn decide(
    live: &LiveConfig,
    predictor: &UsagePredictor,
    question: &ExplainRequest,
    endpoint: ApiOperation,
    is_visible: LimitVisibility<'_>,
    now: Timestamp,
    explanation: &mut ExplainResponse,
) -> Result<(), ErrorReply> {
    let policy = &live.policy;
    let key = policy.key_named(&question.key);
    explanation.key = explain_key(live, key.map(|key| &**key), &question.key, now);
    let key = match key {
        Some(key) => policy.authenticate(&key.hash, now),
        None => Err(KeyRefusal::Unknown),
    };
    let key = key.map_err(|refusal| {
        let unresolved = live.unresolved.get(question.key.as_str());
        key_error_reply(refusal, unresolved.map(|why| &**why))
    })?;
    content::describe(live, key, explanation)?;
    // `peek` does not register the user, which could evict an active one.
    let user_scope = question
        .user
        .as_deref()
        .and_then(|user| policy.users()?.peek(user, now));
    let mut profile = RequestProfile {
        max_output_tokens: question.max_tokens,
        answers: question.answers.max(1),
        ..RequestProfile::for_text(endpoint, question.prompt_bytes)
    }
    .with_units(question.prompt_bytes);
    let routed = route(
        live,
        predictor,
        key,
        question,
        &profile,
        user_scope.as_ref(),
        now,
    );
    explanation.rules = routed.trace.iter().map(of_rule).collect();
    explanation.decided_by = routed.decided_by().map(|rule| rule.as_ref().to_owned());
    explanation.region = region(policy);
    explanation.skipped = routed.skipped.iter().map(of_skipped).collect();
    let choices = routed
        .outcome
        .map_err(|refusal| route_error_reply(refusal, &question.model))?;
    profile.by_model = content::changed_profiles(live, &profile, &choices);
    let mut run = DryRun {
        policy,
        key: Arc::clone(key),
        user: user_scope,
        now,
        choices,
        profile,
    };
    let judged = check_limits(
        live,
        predictor,
        &mut run,
        is_visible,
        &mut explanation.skipped,
    );
    let position = *judged.verdict.outcome.as_ref().unwrap_or(&0);
    if let (Ok(_), Some(candidate)) = (&judged.verdict.outcome, judged.candidates.get(position)) {
        run.profile.clamp.by_reservation = run.ask(policy::preview_lowered_output, candidate);
    }
    let choices = run.choices;
    let chosen = choices.get(position);
    explanation.clamped_to = chosen.and_then(|it| run.profile.clamp.of(policy.model(it.model)));
    explanation.limits = shown_limits(&judged.verdict.common, is_visible);
    explanation.shares = own_shares(policy, key, &judged.verdict, now);
    explanation.choices = shown_choices(live, &choices, &judged, is_visible);
    for (shown, choice) in explanation.choices.iter_mut().zip(&choices) {
        shown.changes = content::changes(live, choice.model, endpoint);
        shown
            .changes
            .extend(content::exemptions(live, key, choice.model));
    }
    explanation.retries = retries(live, &choices);
    match judged.verdict.outcome {
        Ok(chosen) => {
            explanation.chosen = choices
                .get(chosen)
                .map(|one| choice_name(&live.policy, one.model));
            let conversation = balancing::conversation(live, question);
            explanation.reasons =
                balancing::reasons(live, explanation, &choices, chosen, conversation);
            Ok(())
        }
        Err(rejection) => {
            let status = live.budget_status;
            let protocol = client_protocol(endpoint);
            let reply = ErrorReply::from_rejection(&rejection, status, protocol, now);
            if is_visible(rejection.scope, &rejection.entity) {
                return Err(reply);
            }
            // The reader may not see this limit, so drop the message and headers that describe it.
            Err(ErrorReply {
                status: reply.status,
                should_retry: reply.should_retry,
                ..ErrorReply::new(reply.reason, HIDDEN_LIMIT)
            })
        }
    }
}

fn shown_choices(
    live: &LiveConfig,
    choices: &[Choice],
    judged: &Admission<AdmissionPreview>,
    is_visible: LimitVisibility<'_>,
) -> Vec<ExplainedChoice> {
    choices
        .iter()
        .zip(&judged.candidates)
        .zip(&judged.verdict.choices)
        .map(|((choice, candidate), limits)| of_choice(live, choice, candidate, limits, is_visible))
        .collect()
}

/// Returns the node's region, if it affects the order in which models are tried.
fn region(policy: &Snapshot) -> Option<String> {
    let region = policy.region().filter(|_| policy.is_regional());
    region.map(|region| region.as_ref().to_owned())
}

fn route(
    live: &LiveConfig,
    predictor: &UsagePredictor,
    key: &VirtualKey,
    question: &ExplainRequest,
    profile: &RequestProfile,
    user_scope: Option<&Arc<Scope>>,
    now: Timestamp,
) -> RouteExplanation {
    // Prepare the headers as rules see them in a real request: with lower-case names, and without keys.
    let lower: Vec<(String, &str)> = question
        .headers
        .iter()
        .map(|(name, value)| (name.to_ascii_lowercase(), value.as_str()))
        .filter(|(name, _)| !is_key_header(name))
        .collect();
    let headers: Vec<(&str, &str)> = lower
        .iter()
        .map(|(name, value)| (&**name, *value))
        .collect();
    let params = question.params.iter();
    let params: Vec<(&str, &str)> = params.map(|(name, value)| (&**name, &**value)).collect();
    let seed = balancing::conversation(live, question).unwrap_or_else(rand::random);
    let endpoint = profile.endpoint;
    let named = NamedModels {
        named: &[],
        terms: &NamedTerms::default(),
    };
    let demand = |model| rule_demand::estimate(live, predictor, key, profile, named, model, now);
    let call = policy::RouteRequest {
        demand: policy::DemandEstimator(&demand),
        headers: &headers,
        params: &params,
        user: question.user.as_deref(),
        user_scope,
        ..route_request(&question.model, endpoint, seed, now)
    };
    let mut route = policy::explain_route(&live.policy, key, &call);
    route.outcome = route
        .outcome
        .and_then(|choices| keep_serving(live, endpoint, choices));
    route
}

/// Checks the request against its limits. Choices that a budget removes are added to `skipped`.
fn check_limits(
    live: &LiveConfig,
    predictor: &UsagePredictor,
    run: &mut DryRun<'_>,
    is_visible: LimitVisibility<'_>,
    skipped: &mut Vec<ExplainedSkip>,
) -> Admission<AdmissionPreview> {
    let key = Arc::clone(&run.key);
    let (least, now) = (min_output_tokens(run.profile.endpoint, 0, None), run.now);
    let admission = run.admit(policy::preview, Some(least), |profile, model| {
        let mut candidate = demand::candidate(&live.policy, predictor, &key, profile, model, now);
        let named = NamedModels {
            named: &[],
            terms: &NamedTerms::default(),
        };
        let model = live.policy.model(model);
        named_models::add_demand(live, model, named, profile, &mut candidate.demand);
        candidate
    });
    for (rejection, removed) in &admission.narrowed_by {
        let why = if is_visible(rejection.scope, &rejection.entity) {
            rejection.to_string()
        } else {
            HIDDEN_LIMIT.to_owned()
        };
        skipped.extend(removed.iter().map(|choice| ExplainedSkip {
            model: choice_name(&live.policy, choice.model),
            why: why.clone(),
        }));
    }
    admission
}

/// Finds an endpoint by its name or path, with or without a protocol's prefix.
fn endpoint(asked: Option<&str>) -> Result<ApiOperation, String> {
    let Some(asked) = asked else {
        return Ok(ApiOperation::ChatCompletions);
    };
    let mut all = ApiOperation::ALL.into_iter();
    let named = all.find(|endpoint| endpoint.as_str() == asked);
    named.or_else(|| endpoint_at_path(asked)).ok_or_else(|| {
        let names = ApiOperation::ALL.map(ApiOperation::as_str).join(", ");
        format!("no such endpoint: expected one of {names}, or a path such as /v1/messages")
    })
}

/// Returns the state of a virtual key, such as `active`, `revoked` or `expired`.
pub fn key_state(live: &LiveConfig, name: &str, now: Timestamp) -> String {
    explain_key(live, live.policy.seen_key(name).as_deref(), name, now).state
}

fn explain_key(
    live: &LiveConfig,
    key: Option<&VirtualKey>,
    name: &str,
    now: Timestamp,
) -> ExplainedKey {
    let Some(key) = key else {
        return ExplainedKey {
            name: name.to_owned(),
            state: "unknown".to_owned(),
            ..ExplainedKey::default()
        };
    };
    let (state, says) = match live.policy.authenticate(&key.hash, now) {
        Ok(_) => ("active", None),
        Err(KeyRefusal::Unknown) => ("unknown", None),
        Err(KeyRefusal::Revoked) => ("revoked", None),
        Err(KeyRefusal::Expired { at }) => ("expired", Some(at.to_rfc3339())),
        Err(KeyRefusal::NotYetValid { from }) => ("not_yet_valid", Some(from.to_rfc3339())),
        Err(KeyRefusal::Inactive) => match live.unresolved.get(name) {
            Some(why) => ("unresolved", Some(why.as_ref().to_owned())),
            None => ("inactive", None),
        },
    };
    let owned = |name: &Arc<str>| name.as_ref().to_owned();
    ExplainedKey {
        name: name.to_owned(),
        state: state.to_owned(),
        says,
        team: key.team.as_ref().map(owned),
        access_profile: key.access_profile().map(str::to_owned),
        customer: live.policy.customer_of(key).map(owned),
    }
}

fn of_rule(step: &policy::RuleStep) -> ExplainedRule {
    let (outcome, says) = match &step.outcome {
        RuleOutcome::Matched => ("matched", None),
        RuleOutcome::Shadowed => ("shadowed", None),
        RuleOutcome::NotMatched => ("not_matched", None),
        RuleOutcome::Failed(why) => ("failed", Some(why.clone())),
        RuleOutcome::DepthExceeded => ("depth_exceeded", None),
    };
    ExplainedRule {
        rule: step.rule.as_ref().to_owned(),
        outcome: outcome.to_owned(),
        says,
    }
}

fn of_skipped(skipped: &policy::SkippedChoice) -> ExplainedSkip {
    ExplainedSkip {
        model: skipped.name.clone(),
        why: skipped.why.to_string(),
    }
}

fn of_choice(
    live: &LiveConfig,
    choice: &Choice,
    candidate: &Candidate,
    limits: &[LimitCheck],
    is_visible: LimitVisibility<'_>,
) -> ExplainedChoice {
    let demand = &candidate.demand;
    let provider = live.policy.model(choice.model).provider;
    let provider = live.policy.provider(provider);
    ExplainedChoice {
        model: choice_name(&live.policy, choice.model),
        credential: choice.credential.as_deref().map(str::to_owned),
        profile: live.profiles[choice.model.0 as usize]
            .name
            .map(str::to_owned),
        region: provider.region.as_deref().map(str::to_owned),
        nearness: live.policy.nearness(choice.model).as_str().to_owned(),
        changes: Vec::new(),
        demand: ExplainedDemand {
            tokens: demand.tokens[TokenCount::Uncached],
            cost_usd: dollars(demand.cost),
            strict_tokens: demand.strict_tokens[TokenCount::Uncached],
            strict_cost_usd: dollars(demand.strict_cost),
        },
        fits: limits.iter().all(|limit| limit.fits || limit.shadow),
        limits: shown_limits(limits, is_visible),
    }
}

/// The retry policies of the providers of `choices`.
fn retries(live: &LiveConfig, choices: &[Choice]) -> Vec<ExplainedRetries> {
    let mut shown: Vec<ExplainedRetries> = Vec::new();
    for choice in choices {
        let provider = live.policy.model(choice.model).provider;
        let Some(upstream) = live.upstreams.get(usize::from(provider.0)) else {
            continue;
        };
        let config = &upstream.config;
        if shown.iter().any(|one| one.provider == *config.name) {
            continue;
        }
        let policy = &config.retries.policy;
        let configured = policy
            .rules()
            .iter()
            .map(|rule| (rule.to_string(), rule.action));
        let defaults = RetryAction::ALL.into_iter().filter_map(|action| {
            let mut faults = Fault::ALL.to_vec();
            faults.retain(|fault| policy.default_action(*fault) == action);
            let names: Vec<&str> = faults.into_iter().map(Fault::as_str).collect();
            (!names.is_empty()).then(|| (names.join(" or "), action))
        });
        let rules = configured.chain(defaults);
        let rules = rules.map(|(when, action)| ExplainedRetryRule {
            when,
            action: action.as_str().to_owned(),
        });
        shown.push(ExplainedRetries {
            provider: config.name.as_ref().to_owned(),
            max: config.retries.max,
            rules: rules.collect(),
        });
    }
    shown
}

fn shown_limits(limits: &[LimitCheck], is_visible: LimitVisibility<'_>) -> Vec<ExplainedLimit> {
    limits
        .iter()
        .filter(|limit| is_visible(limit.standing.scope, &limit.standing.name))
        .map(of_limit)
        .collect()
}

/// Returns the caller's share of each limit with fair shares. It is shown even if the limit is hidden.
fn own_shares(
    policy: &Snapshot,
    key: &VirtualKey,
    preview: &AdmissionPreview,
    now: Timestamp,
) -> Vec<LimitShares> {
    let checks = preview
        .common
        .iter()
        .chain(preview.choices.iter().flatten());
    let mut shares = BTreeMap::new();
    for standing in checks
        .map(|check| &check.standing)
        .filter(|standing| standing.fair)
    {
        let id = standing.id_text();
        let caller = Tenant::of(key, standing.scope);
        if let Some(scope) = policy.scope(standing.scope, &standing.name, now)
            && let Some(limit) = scope
                .limits
                .iter()
                .find(|limit| limit.id.without_generation().to_string() == id)
        {
            shares.insert(id, LimitShares::new(limit, |tenant| *tenant == caller));
        }
    }
    shares
        .into_values()
        .filter(|limit| !limit.shares.is_empty())
        .collect()
}

fn of_limit(judged: &LimitCheck) -> ExplainedLimit {
    ExplainedLimit {
        asked: amount(judged.standing.unit, judged.requested),
        fits: judged.fits,
        standing: (&judged.standing).into(),
    }
}

fn shown(refusal: &ErrorReply, protocol: ClientProtocol) -> ExplainedRefusal {
    let headers = refusal.headers().into_iter();
    let headers: BTreeMap<String, String> = headers
        .map(|(name, value)| (name.as_str().to_owned(), value))
        .collect();
    ExplainedRefusal {
        status: refusal.status(protocol).as_u16(),
        headers,
        body: serde_json::from_slice(&refusal.body(protocol, "explained")).unwrap_or_default(),
    }
}
