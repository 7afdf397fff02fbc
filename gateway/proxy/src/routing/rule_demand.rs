//! Estimates what a request needs of its limits before it has a route, for rules such as `budget_used > 80`.

use gateway_config::live::LiveConfig;
use gateway_content::parameters::Stage;
use gateway_protocol::request::{RequestFacts, read_facts};
use gateway_protocol::{ApiOperation, PriceTerms};
use policy::{Demand, ModelId, Timestamp, UsagePredictor, VirtualKey};
use serde_json::json;

use crate::limits::demand::{self, RequestProfile};
use crate::routing::named_models::{self, NamedModels};
use crate::state::context::CallContext;

/// Estimates the tokens and cost of a request if `model` serves it. `facts` describes the request's body.
pub(crate) fn of_request(call: &CallContext, facts: &RequestFacts, model: ModelId) -> Demand {
    of_profile(
        call,
        &RequestProfile::from_body(call.endpoint, facts),
        facts,
        model,
    )
}

/// Like `of_request`, but takes the sizes from `profile`, which describes one request of a batch.
pub(crate) fn of_profile(
    call: &CallContext,
    profile: &RequestProfile,
    facts: &RequestFacts,
    model: ModelId,
) -> Demand {
    let named = NamedModels {
        named: &facts.named_models,
        terms: &facts.named_terms,
    };
    let (predictor, key) = (&call.services.predictor, &call.caller.key);
    estimate(
        &call.live,
        predictor,
        key,
        profile,
        named,
        model,
        call.started_at,
    )
}

/// Estimates a request's tokens and cost at `model` as admission does, but without reading the body again.
pub(crate) fn estimate(
    live: &LiveConfig,
    predictor: &UsagePredictor,
    key: &VirtualKey,
    profile: &RequestProfile,
    named: NamedModels<'_>,
    model: ModelId,
    now: Timestamp,
) -> Demand {
    let changed = with_parameters(live, profile, model);
    let profile = changed.as_ref().unwrap_or(profile);
    let mut demand = demand::candidate(&live.policy, predictor, key, profile, model, now).demand;
    named_models::add_demand(live, live.policy.model(model), named, profile, &mut demand);
    demand
}

/// Returns the request's profile as the model's configured `parameters` change it; `None` if there are none.
/// They are applied to a stand-in chat request with the same `max_tokens` and `n`.
pub(crate) fn with_parameters(
    live: &LiveConfig,
    profile: &RequestProfile,
    model: ModelId,
) -> Option<RequestProfile> {
    let rules = live.content.changes(model)?.rules(profile.endpoint)?;
    let answers = Some(profile.answers).filter(|n| *n > 1);
    let body = json!({"model": "m", "max_tokens": profile.max_output_tokens, "n": answers});
    let (body, chat) = (body.to_string(), ApiOperation::ChatCompletions);
    let model_max = live.policy.model(model).max_output_tokens;
    let changed = rules.apply(Stage::All, chat, &body, model_max).ok()?;
    let facts = read_facts(changed.body.as_bytes(), chat, live.bounds.max_json_depth).ok()?;
    let mut profile = RequestProfile {
        max_output_tokens: facts.reserved_bound(),
        answers: facts.choices_n,
        ..profile.clone()
    };
    if facts.terms != PriceTerms::default() {
        profile.terms = facts.terms;
    }
    Some(profile)
}
