//! Finds the upstream choices of a request, by the key's allow-list and the routing rules.

use std::sync::Arc;

use gateway_protocol::ApiOperation;
use pingora_core::protocols::http::ServerSession;
use policy::{Choice, DemandEstimator, RouteDecision};

use crate::endpoints::objects;
use crate::hooks::{Flow, HookResult};
use crate::reply::error_reply::ErrorReply;
use crate::routing::named_models;
use crate::routing::named_models::NamedModels;
use crate::routing::route_lookup::find_route;
use crate::routing::rule_demand;
use crate::routing::rule_input::RuleInput;
use crate::state::context::CallContext;
use crate::state::request::{ModelRequest, ProxyRequest};
use crate::state::routing_notes::choice_name;

/// Looks up the stored objects that a request refers to, which pin it to one provider account.
pub(super) async fn find_stored_objects(
    _: &mut ServerSession,
    request: &mut ProxyRequest,
) -> HookResult {
    let ctx = &request.ctx;
    let stored = &request.model.facts()?.stored;
    if !stored.names_objects() {
        return Ok(Flow::Continue);
    }
    request.model.holder = objects::holder(ctx, ctx.caller()?.owner(), stored).await?;
    Ok(Flow::Continue)
}

pub(super) async fn apply_rules(_: &mut ServerSession, request: &mut ProxyRequest) -> HookResult {
    let mut call = request.ctx.call()?;
    // The key may have been revoked while the body arrived.
    if !Arc::ptr_eq(&call.live, &call.services.live.load()) {
        call.reauthenticate()?;
        request.ctx.live = call.live.clone();
        request.ctx.caller = Some(call.caller.clone());
    }
    request.model.route = Some(route(&call, &request.model)?);
    Ok(Flow::Continue)
}

pub(super) fn route(
    call: &CallContext,
    request: &ModelRequest,
) -> Result<RouteDecision, ErrorReply> {
    let facts = request.facts()?;
    let input = RuleInput {
        headers: &request.headers,
        query: request.query.as_deref(),
        demand: DemandEstimator(&|model| rule_demand::of_request(call, facts, model)),
    };
    let endpoint = call.endpoint;
    let policy = &call.live.policy;
    // Identifying the conversation may hash the prompt, so do it only if rules or weights select the model.
    let may_select = !policy.rules().is_empty() || policy.is_weighted(&facts.model);
    let conversation = may_select.then(|| request.find_affinity(call)).flatten();
    let mut route = find_route(
        call,
        &input,
        &facts.model,
        endpoint,
        endpoint.crosses_protocols(),
        conversation.map(|it| it.hash),
    )?;
    let has_targets = |choice: &Choice| {
        let provider = policy.model(choice.model).provider;
        policy.provider(provider).credentials.len() > 1
            || call.live.upstreams[usize::from(provider.0)].endpoints.len() > 1
    };
    if route.choices.iter().any(has_targets) {
        request.find_affinity(call);
    }
    if let Some(holder) = &request.holder {
        let why = "another account has an object that the request refers to";
        call.origin
            .filter_choices(policy, &mut route.choices, why, |choices| {
                holder.keep_account(&call.live, choices)
            })?;
    }
    if matches!(
        endpoint,
        ApiOperation::Embeddings | ApiOperation::EmbedContent | ApiOperation::BatchEmbedContents
    ) && let Some(first) = route.choices.first()
    {
        // Fail over only to the same model: another model's vectors would corrupt the client's search index.
        let identity = &policy.model(first.model).identity;
        let why = "its embeddings cannot be compared with the first choice's";
        call.origin
            .filter_choices(policy, &mut route.choices, why, |choices| {
                choices.retain(|choice| policy.model(choice.model).identity == *identity);
                Ok(())
            })?;
    }
    let named = NamedModels {
        named: &facts.named_models,
        terms: &facts.named_terms,
    };
    let why = "the request names an additional model that the key may not use at this provider";
    call.origin
        .filter_choices(policy, &mut route.choices, why, |choices| {
            named_models::keep_allowed(&call.live, &call.caller.key, choices, named)
        })?;
    tracing::debug!(
        request_id = %call.origin.request_id,
        rule = route.decided_by().map(|rule| &**rule),
        choices = ?Vec::from_iter(route.choices.iter().map(|it| choice_name(policy, it.model))),
        "a request is routed"
    );
    Ok(route)
}
