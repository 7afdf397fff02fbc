//! Decides which requests are the same for the cache.
//!
//! The key covers everything that a provider may receive, except what is known not to shape a
//! response. An unknown header thus costs a miss, and never serves another person's response.

use bytes::Bytes;
use gateway_net::upstream::add_configured_headers;
use http::Method;
use http::header::{HeaderMap, InvalidHeaderValue};
use policy::{Choice, DemandEstimator, RuleOutcome};

use crate::content::cache::{Digest, digest};
use crate::content::guardrails::Guardrails;
use crate::intake::headers::{self, UpstreamHeaderOptions};
use crate::reply::error_reply::ErrorReply;
use crate::routing::route_lookup::configured_order;
use crate::routing::rule_demand;
use crate::routing::rule_input::RuleInput;
use crate::state::context::CallContext;
use crate::state::request::ModelRequest;

/// Forwarded headers that describe one transmission: its cache directives, retries and trace.
const TRANSIENT_HEADERS: &[&str] = &[
    "b3",
    "cache-control",
    "cf-ray",
    "date",
    "idempotency-key",
    "pragma",
    "request-id",
    "sentry-trace",
    "traceparent",
    "tracestate",
    "uber-trace-id",
    "x-amzn-trace-id",
    "x-azure-ref",
    "x-client-request-id",
    "x-cloud-trace-context",
    "x-correlation-id",
    "x-ms-client-request-id",
    "x-request-start",
];
const TRANSIENT_PREFIXES: &[&str] = &["x-b3-", "x-datadog-", "x-stainless-"];

/// Hashes the whole body, the caller, and all settings that shape the response.
pub(super) fn of_request(
    call: &CallContext,
    request: &ModelRequest,
    chosen: Option<&Guardrails>,
) -> Result<Digest, ErrorReply> {
    let CallContext { live, caller, .. } = call;
    let facts = request.facts()?;
    let guardrails = caller
        .content
        .iter()
        .flat_map(|settings| &settings.guardrails)
        .filter_map(|name| live.content.guardrail(name))
        .filter(|guardrail| chosen.is_none_or(|chosen| chosen.applies(guardrail)));
    let generations =
        [None, Some(&*caller.key.name)].map(|key| live.cache_generation(key).to_le_bytes());
    Ok(digest([
        caller.owner().as_bytes(),
        caller.user.as_deref().unwrap_or_default().as_bytes(),
        call.endpoint.as_str().as_bytes(),
        facts.model.as_bytes(),
        &[u8::from(facts.stream)],
        request.query.as_deref().unwrap_or_default().as_bytes(),
        generations.as_flattened(),
        &of_route(call, request)?,
        &digest(guardrails.map(|guardrail| &guardrail.version[..])),
        &request.body,
    ]))
}

/// Hashes the matched routing rules, and the candidate models in an order that weights do not shuffle.
fn of_route(call: &CallContext, request: &ModelRequest) -> Result<Digest, ErrorReply> {
    let route = request.route.as_ref().ok_or_else(ErrorReply::internal)?;
    let facts = request.facts()?;
    let input = RuleInput {
        headers: &request.headers,
        query: request.query.as_deref(),
        demand: DemandEstimator(&|model| rule_demand::of_request(call, facts, model)),
    };
    let order = configured_order(call, &input, &facts.model);
    let mut choices = Vec::with_capacity(route.choices.len());
    for choice in &route.choices {
        let hash = of_choice(call, &request.headers, choice).map_err(|_| ErrorReply::internal())?;
        choices.push((order.iter().position(|other| other == choice), hash));
    }
    choices.sort_unstable();
    let rules = route
        .trace
        .iter()
        .filter(|step| step.outcome == RuleOutcome::Matched);
    let rules = digest(rules.map(|step| step.rule.as_bytes()));
    Ok(digest(
        choices
            .iter()
            .map(|(_, hash)| &hash[..])
            .chain([&rules[..]]),
    ))
}

fn of_choice(
    call: &CallContext,
    client: &HeaderMap,
    choice: &Choice,
) -> Result<Digest, InvalidHeaderValue> {
    let destination = call.live.destination(choice.model);
    let provider = &destination.upstream.config;
    // Hash the headers of an untranslated request, because a translation may act on headers that it drops.
    let options = UpstreamHeaderOptions::new(provider, "", &call.live.users);
    let forwarded = headers::towards_provider(client, options)?.headers;
    let mut request = destination
        .upstream
        .request(Method::POST, forwarded, None, Bytes::new())?;
    if let Some(changes) = destination.changes {
        add_configured_headers(request.headers_mut(), &changes.headers)?;
    }
    let parameters = destination
        .changes
        .and_then(|changes| changes.rules(call.endpoint));
    Ok(digest([
        provider.name.as_bytes(),
        destination.model.upstream_name.as_bytes(),
        choice.credential.as_deref().unwrap_or_default().as_bytes(),
        parameters
            .map(|rules| rules.to_string())
            .unwrap_or_default()
            .as_bytes(),
        &of_headers(request.headers()),
    ]))
}

fn of_headers(headers: &HeaderMap) -> Digest {
    let mut fields: Vec<_> = headers
        .iter()
        .filter(|(name, _)| !is_transient(name.as_str()))
        .map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()])
        .collect();
    // The sort is stable, because the order of one header's values has a meaning.
    fields.sort_by_key(|[name, _]| *name);
    digest(fields.into_iter().flatten())
}

fn is_transient(name: &str) -> bool {
    TRANSIENT_HEADERS.contains(&name)
        || TRANSIENT_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
}
