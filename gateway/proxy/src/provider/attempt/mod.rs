//! The loop over upstream choices: retries and failover.
//!
//! After a failure before the first byte to the client, the original body is
//! sent again, with the next credential or to the next choice; `error`
//! decides. The loop returns the response to relay, which may be the last
//! provider's error, or a reply that describes the last failure.

mod amend;
pub(crate) mod availability;
mod capacity;
mod changed;
mod choice_queue;
mod document;
mod embeddings;
pub(crate) mod error;
mod final_error;
mod guarded;
mod opening;
pub(crate) mod target;
pub(crate) mod target_query;
mod time_limits;
mod token_count;

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{
    ActiveRequest, ResponseBody, SendError, SendProgress, Upstream, add_configured_headers,
};
use gateway_protocol::ApiOperation;
use gateway_telemetry::otlp::TRACEPARENT;
use http::header::CONTENT_LENGTH;
use http::response::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body::Body as _;
use http_body_util::Full;
use pingora_core::protocols::http::ServerSession;
use policy::{BillingUnit, Choice, Dialect, ModelId, RetryAction};

use self::amend::AMENDMENTS_MAX;
use self::availability::{SentAttempt, record_attempt, record_disconnect, record_quota};
use self::choice_queue::{ChoiceQueue, Priority};
use self::embeddings::PartSender;
use self::error::AttemptError;
use self::final_error::{FailedChoice, final_response};
use self::opening::Opening;
use self::target::{NextTarget, PlannedAttempt, Target, TargetSelector};
use self::target_query::TargetQuery;
use self::time_limits::TimeLimits;
use crate::intake::headers::{self, UpstreamHeaderOptions};
use crate::provider::parameters::Omissions;
use crate::provider::provider_error::{self, ProviderError};
use crate::provider::translate::{Exchange, OutgoingRequest, ProviderRequest};
use crate::provider::upstream_response::{Body, UpstreamResponse};
use crate::reply::early_head;
use crate::settlement::account::{AttemptTarget, RequestAccount};
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_cancel, until_disconnect};

/// An upstream choice to try.
struct ChoiceTarget<'a> {
    choice: &'a Choice,
    upstream: &'a Arc<Upstream>,
    time_limits: TimeLimits,
    is_last_resort: bool,
    /// Another choice is left, so a slow one can be given up.
    has_alternative: bool,
    /// The client's stream may begin before the provider's.
    may_begin_early: bool,
    /// Shared by its attempts, so that a retry takes another address.
    progress: SendProgress,
}

/// What an attempt leads to.
type AttemptResult = Result<UpstreamResponse, AttemptError>;

/// Sends the request to one upstream choice after another until one responds.
/// Choices that are likely to fail come last.
pub(crate) async fn send_with_failover(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
) -> Result<UpstreamResponse, RequestError> {
    let live = ctx.live.clone();
    let start = clock::monotonic();
    let is_stream = outgoing.facts.stream;
    let may_begin_early = is_stream && early_head::suits(outgoing.endpoint);
    let mut last = None;
    // The choice that the reservation is for.
    let mut reserved = Some(outgoing.plan.first);
    let choices = &outgoing.plan.choices;
    let provider_of = |index: usize| live.policy.model(choices[index].model).provider;
    let upstream_of = |index| &live.upstreams[usize::from(provider_of(index).0)];
    let is_own = |index| upstream_of(index).config.is_self_hosted;
    let mut queue = ChoiceQueue::new(outgoing.plan.first..choices.len());
    while let Some((index, priority)) = queue.pop() {
        let choice = &choices[index];
        let provider = provider_of(index);
        let upstream = upstream_of(index).clone();
        let is_last_resort = priority != Priority::Planned;
        if !is_last_resort {
            let query = TargetQuery::for_choice(
                &live,
                outgoing,
                choice,
                &upstream,
                &account.request.caller.key,
            );
            let targets = TargetSelector::new(query, false);
            if let Some(priority) = targets.lowered_priority() {
                queue.defer(index, priority);
                continue;
            }
        }
        // The reservation moves along; a choice whose limits are used up is
        // skipped.
        if reserved != Some(index) {
            reserved = account.move_to(index).await.then_some(index);
            if reserved.is_none() {
                continue;
            }
        }
        let config = &upstream.config;
        // A timeout rules out the other models of the same provider.
        let has_fallback = queue.has_promising(|other| provider_of(other) != provider)
            && AttemptError::FirstByteTimeout.action(&config.retries.policy) != RetryAction::Stop;
        let now = clock::monotonic();
        let time_limits = TimeLimits::new(&config.timeouts, is_stream, has_fallback, start, now);
        let deadline = time_limits.deadline;
        let target = ChoiceTarget {
            choice,
            upstream: &upstream,
            time_limits,
            is_last_resort,
            has_alternative: !queue.is_empty(),
            // The errors of hosted providers must keep their status.
            may_begin_early: may_begin_early && queue.indexes().chain([index]).all(is_own),
            progress: SendProgress::for_model(
                live.policy.model(choice.model).upstream_name.clone(),
            ),
        };
        let result = match live.content.changes(choice.model) {
            _ if ctx.guardrails.is_some() => {
                Box::pin(guarded::try_choice(session, ctx, account, outgoing, target)).await
            }
            None => {
                let omitted = &mut Omissions::default();
                try_choice(session, ctx, account, outgoing, target, omitted).await
            }
            Some(_) => Box::pin(changed::try_choice(session, ctx, account, outgoing, target)).await,
        };
        let failure = match result? {
            Ok(response) => return Ok(response),
            Err(AttemptError::Avoided) if !is_last_resort => {
                queue.defer(index, Priority::LastResort);
                continue;
            }
            Err(failure) => failure,
        };
        if failure.closes_provider() {
            queue.remove(|other| provider_of(other) == provider);
        }
        let ends = failure.action(&upstream.config.retries.policy) == RetryAction::Stop;
        // The response of a provider says more than a choice that was not tried.
        if last.is_none() || !is_untried(&failure) {
            last = Some(FailedChoice {
                model: choice.model,
                failure,
                upstream,
                deadline,
            });
        }
        if ends {
            break;
        }
    }
    match last {
        Some(last) => Box::pin(final_response(ctx, account, outgoing, last)).await,
        None => Err(RequestError::Reply(Box::new(
            AttemptError::NoCredential.reply(""),
        ))),
    }
}

fn is_untried(failure: &AttemptError) -> bool {
    matches!(
        failure,
        AttemptError::Paused(_) | AttemptError::Guardrail(_)
    )
}

/// Makes all attempts at one choice. After a success, `omitted` has the parameters that were left out.
async fn try_choice(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    target: ChoiceTarget<'_>,
    omitted: &mut Omissions,
) -> Result<AttemptResult, RequestError> {
    let ChoiceTarget {
        choice,
        upstream,
        is_last_resort,
        has_alternative,
        ..
    } = target;
    let live = ctx.live.clone();
    let destination = live.destination(choice.model);
    let preparing_since = clock::monotonic();
    // The price list may be wrong, so the provider of the last choice decides itself.
    if has_alternative && let Err(error) = outgoing.check_model(destination).await {
        return Ok(Err(AttemptError::Untranslatable(error)));
    }
    let mut written = match outgoing
        .write_for(ctx, account, destination, omitted.clone())
        .await
    {
        Ok(written) => written,
        Err(error) => return Ok(Err(AttemptError::Untranslatable(error))),
    };
    account.overhead += preparing_since.elapsed();
    if matches!(written.exchange, Exchange::Estimate) {
        return Ok(Ok(token_count::without_provider(account, &target)));
    }
    if written.body.as_ptr() != outgoing.body.as_ptr() {
        ctx.hold_bytes(written.body.len())?;
    }
    let query = TargetQuery::for_choice(
        &live,
        outgoing,
        choice,
        upstream,
        &account.request.caller.key,
    );
    let mut targets = TargetSelector::new(query, is_last_resort);
    let mut last = AttemptError::NoCredential;
    let mut attempt = 0;
    while attempt <= upstream.config.retries.max {
        let (next, slot) = capacity::next(session, &mut targets, &target, account).await?;
        let next = match next {
            NextTarget::Attempt(next) => next,
            NextTarget::Paused(pause) if attempt == 0 => {
                if pause > upstream.config.retries.backoff_max {
                    return Ok(Err(AttemptError::Paused(pause)));
                }
                wait(session, pause).await?;
                targets.note_waited();
                continue;
            }
            NextTarget::Avoided if attempt == 0 => return Ok(Err(AttemptError::Avoided)),
            NextTarget::Full if attempt == 0 => return Ok(Err(AttemptError::Full)),
            _ => break,
        };
        let delay = match attempt {
            0 => Some(Duration::ZERO),
            _ => last.retry_delay(&upstream.config.retries, attempt, &next),
        };
        let Some(delay) = delay else { break };
        let Some(plan) = targets.plan(&next, &ctx.services.metrics) else {
            attempt += 1;
            continue;
        };
        wait(session, delay).await?;
        if attempt > 0 && !account.reserve_retry().await {
            break;
        }
        attempt += 1;
        match try_target(session, ctx, account, outgoing, &target, plan, &mut written).await? {
            Ok(mut response) => {
                if let Some(active) = &mut response.active {
                    active.slot = slot;
                }
                if !written.ignored.is_empty() {
                    account.note_ignored(&written.ignored);
                }
                *omitted = written.omitted;
                return Ok(Ok(response));
            }
            Err(AttemptError::BadHeader) => return Ok(Err(AttemptError::BadHeader)),
            // No client waits for another attempt.
            Err(_) if account.is_client_gone => {
                return Err(RequestError::ClientGone);
            }
            Err(failure) => {
                targets.note_failure(next.target, &failure);
                last = failure;
            }
        }
    }
    Ok(Err(last))
}

/// Sends a request with one credential to one endpoint, and again if it can be amended.
async fn try_target(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    choice: &ChoiceTarget<'_>,
    plan: PlannedAttempt<'_>,
    written: &mut ProviderRequest,
) -> Result<AttemptResult, RequestError> {
    let mut amendments = 0;
    loop {
        let result = send_once(session, ctx, account, outgoing, choice, plan, written).await?;
        let Err(AttemptError::ErrorResponse(error)) = result else {
            return Ok(result);
        };

        let destination = ctx.live.destination(choice.choice.model);
        // Boxed, so that the futures of other requests stay small.
        if account.is_client_gone
            || amendments == AMENDMENTS_MAX
            || !Box::pin(outgoing.amend(ctx, account, destination, written, &error)).await
            || !account.reserve_retry().await
        {
            return Ok(Err(AttemptError::ErrorResponse(error)));
        }
        ctx.hold_bytes(written.body.len())?;
        amendments += 1;
    }
}

/// Waits, unless the client disconnects first.
async fn wait(session: &mut ServerSession, delay: Duration) -> Result<(), RequestError> {
    if delay.is_zero() {
        return Ok(());
    }
    until_disconnect(session, tokio::time::sleep(delay)).await
}

fn served(
    live: &Arc<LiveConfig>,
    model: ModelId,
    upstream: &Upstream,
    target: Target,
) -> AttemptTarget {
    let provider = live.policy.provider(live.policy.model(model).provider);
    AttemptTarget {
        live: live.clone(),
        model,
        provider: upstream.config.name.clone(),
        credential: provider.credentials[target.credential].name.clone(),
        endpoint: upstream.endpoints[target.endpoint].id,
    }
}

/// Makes one attempt.
async fn send_once(
    session: &mut ServerSession,
    ctx: &RequestContext,
    account: &mut RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    choice: &ChoiceTarget<'_>,
    plan: PlannedAttempt<'_>,
    written: &mut ProviderRequest,
) -> Result<AttemptResult, RequestError> {
    let PlannedAttempt { target, mut facts } = plan;
    let upstream = choice.upstream;
    let deadline = choice.time_limits.deadline;
    let Some(request) = prepare(ctx, account, outgoing, choice, target, written) else {
        return Ok(Err(AttemptError::BadHeader));
    };
    let now = clock::monotonic();
    let is_total = choice.time_limits.ends_request(now);
    if now >= deadline {
        return Ok(Err(AttemptError::timeout(is_total)));
    }
    account.begin_attempt(served(&ctx.live, choice.choice.model, upstream, target));
    let has_own_credential = request.headers().values().any(HeaderValue::is_sensitive);
    let endpoint = &upstream.endpoints[target.endpoint];
    facts.credential = facts.credential.filter(|_| has_own_credential);
    let mut active = upstream.begin(endpoint, facts, now);
    let profile = ctx.live.destination(choice.choice.model).profile;
    let prefix = written.prefix_at(profile, endpoint.config.base_url.path());
    let mut is_gone = false;
    let mut tried = if let Exchange::Embeddings(parts) = &mut written.exchange {
        let sender = PartSender {
            ctx,
            choice,
            endpoint,
            template: request,
            prefix,
            path: &written.path,
            has_own_credential,
        };
        Box::pin(sender.send(session, account, parts, &mut is_gone)).await?
    } else {
        let send = &choice.progress;
        let query = written.query.as_deref();
        let calling = endpoint.send_to(request, prefix.as_deref(), &written.path, query, send);
        let mut calling = pin!(calling);
        let head_by = choice.time_limits.head_deadline(now);
        let must_complete = || send.started() && account.must_complete();
        let on_disconnect = || {
            if let Some(attempt) = sent_attempt(account, upstream, target, &active) {
                record_disconnect(attempt);
            }
            must_complete()
        };
        let sent = loop {
            let until = match choice.may_begin_early {
                true => head_by.min(clock::monotonic() + ctx.live.bounds.keep_alive),
                false => head_by,
            };
            let sending = pin!(tokio::time::timeout_at(until.into(), calling.as_mut()));
            match until_cancel(session, &mut is_gone, on_disconnect, sending).await? {
                // The next wait notices a client that has left.
                Err(_) if until < head_by => {
                    let _ = Box::pin(early_head::keep_alive(session, ctx, account)).await;
                }
                sent => break sent,
            }
        };
        if let Ok(Ok(response)) = &sent {
            // A client's own credential has another account, and token counts have another quota.
            let is_shared = has_own_credential && !outgoing.endpoint.counts_tokens();
            let shared = is_shared.then_some((choice.choice.model, target));
            record_quota(ctx, &active, shared, response);
        }
        match sent {
            Ok(Ok(response)) if is_response(response.status(), written.endpoint) => {
                let opening = pin!(open(
                    ctx,
                    account,
                    choice,
                    response,
                    written.endpoint,
                    has_own_credential
                ));
                until_cancel(session, &mut is_gone, must_complete, opening).await?
            }
            Ok(Ok(response)) => {
                Err(error_response(ctx, upstream, response, has_own_credential).await)
            }
            Ok(Err(error)) => Err(AttemptError::Send(error)),
            Err(_) => Err(on_timeout(endpoint, send, now, is_total)),
        }
    };
    if outgoing.endpoint.counts_tokens() {
        tried = Box::pin(token_count::for_client(account, written, tried)).await;
    }
    account.is_client_gone = is_gone;
    let failure = tried.as_ref().err();
    end_attempt(ctx, account, upstream, target, &active, failure);
    active.latency = now.elapsed();
    Ok(tried.map(|(parts, body)| UpstreamResponse {
        parts,
        body,
        active: Some(active),
        upstream: upstream.clone(),
        hide_usage: written.hides_usage,
        endpoint: written.endpoint,
        translation: written.translation.clone(),
        deadline,
        head_at: clock::monotonic(),
    }))
}

/// Records the outcome of an attempt in the metrics, the account and the provider's health.
fn end_attempt(
    ctx: &RequestContext,
    account: &mut RequestAccount,
    upstream: &Upstream,
    target: Target,
    active: &ActiveRequest,
    failure: Option<&AttemptError>,
) {
    let outcome = failure.map_or("answered", AttemptError::label);
    ctx.services.metrics.attempt(&upstream.config.name, outcome);
    account.end_attempt(outcome, failure.and_then(AttemptError::provider_error));
    if let Some(attempt) = sent_attempt(account, upstream, target, active) {
        record_attempt(attempt, failure);
    }
    if let Some(failure) = failure {
        on_failure(ctx, account, upstream, failure);
    }
}

/// Reads an unsuccessful response.
async fn error_response(
    ctx: &RequestContext,
    upstream: &Upstream,
    response: Response<ResponseBody>,
    has_own_credential: bool,
) -> AttemptError {
    let now = ctx.services.clock.now();
    let reading = ProviderError::read(response, upstream, has_own_credential, now);
    AttemptError::ErrorResponse(Box::new(Box::pin(reading).await))
}

/// Returns the failure of an attempt whose time is over. Its connection may be broken, like the others.
pub(crate) fn on_timeout(
    endpoint: &gateway_net::upstream::Endpoint,
    send: &SendProgress,
    began: Instant,
    is_total: bool,
) -> AttemptError {
    send.note_failure();
    endpoint.drain_silent_connections(began);
    if send.started() {
        AttemptError::timeout(is_total)
    } else {
        AttemptError::Send(SendError::ConnectTimeout)
    }
}

fn sent_attempt<'a>(
    account: &'a RequestAccount,
    upstream: &'a Upstream,
    target: Target,
    active: &'a ActiveRequest,
) -> Option<SentAttempt<'a>> {
    let served = account.served.as_ref()?;
    Some(SentAttempt {
        upstream,
        endpoint: &upstream.endpoints[target.endpoint],
        active,
        credential_name: &served.credential,
        terms: served.terms(&account.request.profile),
    })
}

/// Returns true for a response without an error, or the upgrade that a session asked for.
fn is_response(status: StatusCode, endpoint: ApiOperation) -> bool {
    let upgrades = endpoint == ApiOperation::Realtime && status == StatusCode::SWITCHING_PROTOCOLS;
    upgrades || status.is_success()
}

/// Reads the beginning of a response, which may be an error or break off.
async fn open(
    ctx: &RequestContext,
    account: &RequestAccount,
    choice: &ChoiceTarget<'_>,
    response: Response<ResponseBody>,
    endpoint: ApiOperation,
    has_own_credential: bool,
) -> Result<(Parts, Body), AttemptError> {
    let upstream = choice.upstream;
    let (parts, body) = response.into_parts();
    let is_stream = account.request.stream;
    // Audio is played while it arrives.
    let is_stream = is_stream || endpoint == ApiOperation::Speech;
    let is_text = endpoint.unit() == BillingUnit::Token;
    let has_events = opening::is_readable(&parts);
    let (begins, body) = match has_events {
        true => {
            let min_rate = upstream.config.timeouts.min_tokens_per_second;
            let min_rate = min_rate.filter(|_| choice.has_alternative && is_text);
            // Boxed: large beside what a response in one piece needs.
            Box::pin(opening::read(body, endpoint, min_rate)).await
        }
        false if is_stream && !opening::is_html(&parts) && !body.is_end_stream() => {
            return Ok((parts, Body::Flowing(body)));
        }
        false => opening::read_whole(&parts, body, endpoint).await,
    };
    if !matches!(begins, Opening::Output) {
        choice.progress.note_failure();
    }
    let now = ctx.services.clock.now();
    Err(match begins {
        Opening::Output => return Ok((parts, body)),
        Opening::Slow => AttemptError::Slow,
        Opening::Invalid => {
            let why = "it is empty or a web page; check `base_url`";
            AttemptError::Send(SendError::Protocol(why.into()))
        }
        Opening::Lost => AttemptError::StreamLost(Box::new((parts, body))),
        Opening::Error(event) => {
            let mut error =
                ProviderError::in_stream(event.clone(), upstream, has_own_credential, now);
            error.stream = Some(match has_events {
                true => (parts, body),
                false => whole_response(parts, provider_error::masked(upstream, event)),
            });
            AttemptError::ErrorResponse(Box::new(error))
        }
    })
}

fn whole_response(mut parts: Parts, body: Bytes) -> (Parts, Body) {
    parts.headers.insert(CONTENT_LENGTH, body.len().into());
    (parts, Body::Whole(Some(body)))
}

/// Updates the request's account after a failed attempt, and reports the failure.
fn on_failure(
    ctx: &RequestContext,
    account: &mut RequestAccount,
    upstream: &Upstream,
    failure: &AttemptError,
) {
    match failure {
        AttemptError::FirstByteTimeout | AttemptError::TotalTimeout | AttemptError::Slow => {
            account.on_timeout();
        }
        AttemptError::StreamLost(_) => account.on_broken_response(),
        _ if account.has_billed_parts() => account.on_broken_response(),
        other => account.on_failure(!other.is_before_sending()),
    }
    account.parts_usage = None;
    let credential = account.served.as_ref().map(|served| &*served.credential);
    failure.report(
        &ctx.services.metrics,
        &ctx.origin.request_id,
        upstream,
        credential,
    );
}

fn prepare(
    ctx: &RequestContext,
    account: &RequestAccount,
    outgoing: &OutgoingRequest<'_>,
    choice: &ChoiceTarget<'_>,
    target: Target,
    written: &ProviderRequest,
) -> Option<Request<Full<Bytes>>> {
    let upstream = choice.upstream;
    let secret = upstream.config.credentials.get(target.credential)?;
    let sender = UpstreamHeaderOptions {
        is_translated: written.translation.is_some()
            || written.dialect != outgoing.endpoint.dialect(),
        ..UpstreamHeaderOptions::new(&upstream.config, &ctx.origin.request_id, &ctx.live.users)
    };
    let mut forwarded = headers::towards_provider(outgoing.client_headers, sender).ok()?;
    written.omitted.remove_beta_flags(&mut forwarded.headers);
    let secret = (!forwarded.has_client_credential).then_some(secret);
    // Vertex AI takes a bearer token, as OpenAI does, and none of Anthropic's headers.
    let profile = ctx.live.destination(choice.choice.model).profile;
    let header_dialect = if profile.uses_raw_predict {
        Dialect::OpenAi
    } else {
        written.dialect
    };
    let mut request = upstream
        .request_in(
            header_dialect,
            Method::POST,
            forwarded.headers,
            secret,
            written.body.clone(),
        )
        .ok()?;
    let headers = request.headers_mut();
    if let Some(changes) = ctx.live.content.changes(choice.choice.model) {
        add_configured_headers(headers, &changes.headers).ok()?;
    }
    if let Some(tier) = written.vertex_tier.map(HeaderValue::from_static) {
        headers
            .entry(gateway_protocol::gemini::VERTEX_TIER)
            .or_insert(tier);
    }
    if let Some(trace) = &ctx.origin.trace {
        let number = account.next_attempt();
        headers.insert(TRACEPARENT, trace.header_of_attempt(number)?);
    }
    if written.endpoint == ApiOperation::Realtime {
        headers::make_handshake(&mut request);
    }
    Some(request)
}
