//! `POST /v1/batches` and `POST /v1/messages/batches`: starts a batch and reserves its cost.

use std::sync::Arc;

use bytes::Bytes;
use gateway_protocol::request::batch::BatchRequests;
use gateway_protocol::request::{RequestBodyError, miscased_in};
use pingora_core::protocols::http::ServerSession;
use policy::{
    Candidate, Demand, ModelId, NanoUsd, RejectionKind, Reservation, Snapshot, Unit, VirtualKey,
};
use serde::Deserialize;

use super::exchange::{exchange, reply};
use super::files::StoredFile;
use super::plan::{PlannedBatch, Planner, READERS};
use super::read::{id_of, listed, result_files, shown_batch};
use crate::endpoints::objects::{self, ClientHead, ObjectAccount};
use crate::intake::auth::CallerIdentity;
use crate::intake::route::{ObjectKind, ObjectRequest};
use crate::limits::admission::{Admission, Refusal};
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};
use crate::routing::named_models::has_own_limit;
use crate::settlement::guard::RequestGuard;
use crate::settlement::pending_jobs::{BatchEstimate, Job, JobDetails};
use crate::state::context::{CallContext, RequestContext};
use crate::state::request_error::{RequestError, until_disconnect};

/// The body of `POST /v1/batches`, as far as Tyr reads it.
#[derive(Deserialize)]
struct BatchBody {
    input_file_id: String,
}

pub(super) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    guard: &mut RequestGuard,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let client = ClientHead::of(session);
    let body = objects::guarded::read_body(session, ctx).await?;
    let planned = match request.kind {
        ObjectKind::MessageBatch => {
            let planner = Planner::new(session, ctx.call()?);
            plan_messages(ctx, planner, body).await?
        }
        _ => from_file(ctx, caller, body).await?,
    };
    let PlannedBatch {
        targets,
        body,
        estimate,
    } = planned;
    let cost = admit(
        ctx.call()?,
        guard,
        &targets.upstream().config.name,
        &estimate,
    );
    let cost = until_disconnect(session, cost).await??;
    // Wait for the response even if the client disconnects, because the provider may have started the batch.
    let sent = exchange(ctx, &targets, &client, request, body).await?;
    let (account, response) = sent.record(guard);
    guard.outcome.charge.requests = 1;
    let Some(id) = id_of(&response) else {
        guard.settle();
        return reply(session, ctx, &account, response).await;
    };
    let owner = caller.owner();
    let mut batch = account.object(request.kind, owner, &id, ctx.services.clock.now());
    let mut files = result_files(ctx, &account, owner, request.kind, response.body()).await;
    let response = response.map(|shown| shown_batch(request.kind, &shown));
    let details = JobDetails {
        record: guard.record().bounded(),
        image_models: Vec::new(),
        completion_window: None,
        prompt_tokens: 0,
        output_tokens: 0,
        cost: 0,
        batch: Some(estimate),
    };
    batch.body = listed(response.body());
    batch.job = details.to_text();
    files.push(batch.clone());
    objects::store(guard, files);
    let job = Job {
        object: Arc::new(batch),
        details: Arc::new(details),
    };
    ctx.services.jobs.add(job, cost);
    reply(session, ctx, &account, response).await
}

/// Plans an Anthropic message batch, whose requests are in the request body.
async fn plan_messages(
    ctx: &mut RequestContext,
    planner: Planner,
    body: Bytes,
) -> Result<PlannedBatch, ErrorReply> {
    let max_depth = ctx.live.bounds.max_json_depth;
    let received = body.as_ptr() as usize;
    let planning = READERS.run_if_large(body.len(), move || {
        let requests = BatchRequests::from_messages(&body, max_depth).map_err(invalid_body)?;
        planner.plan(&requests, &body)
    });
    let planned = planning.await?;
    if planned.body.as_ptr() as usize != received {
        // Planning has copied the body to rename the models, and the copy counts as held memory too.
        ctx.hold_bytes(planned.body.len())?;
    }
    Ok(planned)
}

/// Looks up the plan of an OpenAI batch. Its requests are in a file, which was planned at its upload.
async fn from_file(
    ctx: &RequestContext,
    caller: &CallerIdentity,
    body: Bytes,
) -> Result<PlannedBatch, ErrorReply> {
    let field = Some("input_file_id");
    // Refuse a JSON string here, because the parser's error would quote all of it.
    if body.trim_ascii_start().starts_with(b"\"") {
        return Err(invalid_body(RequestBodyError::NotAnObject));
    }
    let read: BatchBody = serde_json::from_slice(&body).map_err(|error| {
        let message = format!("the request body is not valid: {error}");
        ErrorReply::invalid(message)
    })?;
    if let Some(field) = miscased_in(&String::from_utf8_lossy(&body), &["input_file_id"]) {
        return Err(invalid_body(RequestBodyError::LetterCase { field }));
    }
    let file = objects::find(ctx, caller.owner(), ObjectKind::File, &read.input_file_id).await;
    let file = file.map_err(|refusal| refusal.param(field))?;
    let estimate = StoredFile::read(&file).and_then(|file| file.batch);
    let estimate = estimate.ok_or_else(|| {
        let message = "the file was not uploaded with the purpose 'batch'";
        ErrorReply::invalid(message).param(field)
    })?;
    // The virtual key may have changed since the upload.
    authorize(&ctx.call()?, &file.provider, &estimate).map_err(|reply| reply.param(field))?;
    let targets = ObjectAccount::of(&ctx.live, &caller.key, &file)?.targets;
    Ok(PlannedBatch {
        targets,
        body,
        estimate,
    })
}

fn authorize(
    call: &CallContext,
    provider: &str,
    estimate: &BatchEstimate,
) -> Result<(), ErrorReply> {
    let policy = &call.live.policy;
    for name in &estimate.models {
        let model = policy.model_of(provider, name);
        if model.is_none_or(|id| {
            policy
                .grant_of(&call.caller.key, policy.model(id))
                .is_none()
        }) {
            let message = format!("this key may not use the model '{name}' any more");
            return Err(ErrorReply::new(ErrorReason::Forbidden, message));
        }
    }
    Ok(())
}

/// Admits the request that creates the batch, and puts its reservation into `guard`. Returns a second
/// reservation for the batch's estimated cost, which stays until the batch has ended.
async fn admit(
    mut call: CallContext,
    guard: &mut RequestGuard,
    provider: &str,
    estimate: &BatchEstimate,
) -> Result<Reservation, ErrorReply> {
    let services = call.services.clone();
    services.jobs.check_room()?;
    let mut admission = Admission::new(&services);
    loop {
        let model = charged_model(&call.live.policy, &call.caller.key, provider, estimate)?;
        let reserve = |demand| {
            let user = call.caller.user_scope.as_ref();
            let candidates = [Candidate { model, demand }];
            let now = services.clock.now();
            let (policy, key) = (&call.live.policy, &call.caller.key);
            policy::admit_after(admission.state(), policy, key, user, &candidates, now)
                .into_result()
        };
        let reserved = reserve(Demand::default()).and_then(|request| {
            let mut cost = reserve(estimate.demand())?;
            // Collect what shadow limits, which only count, would have refused. Budgets apply to the batch's
            // cost, and other limits to the creating request.
            cost.shadowed.retain(|it| it.unit == Unit::Usd);
            cost.shadowed.extend(
                request
                    .shadowed
                    .into_iter()
                    .filter(|it| it.unit != Unit::Usd),
            );
            guard.admit(request.reservation);
            Ok(cost)
        });
        let decision = admission.decide(&mut call, reserved).await;
        if let Some(cost) = decision.map_err(|refusal| explain(*refusal))? {
            let name = &call.live.policy.model(model).name;
            guard.outcome.model = Some(name.to_string());
            guard.outcome.served_model = Some(name.clone());
            return Ok(cost.reservation);
        }
        authorize(&call, provider, estimate)?;
    }
}

/// Returns the model whose limits are charged: the most expensive one of the batch. Fails if another model
/// of the batch would thereby escape a limit.
fn charged_model(
    policy: &Snapshot,
    key: &VirtualKey,
    provider: &str,
    estimate: &BatchEstimate,
) -> Result<ModelId, ErrorReply> {
    let main = estimate.models.first();
    let model = main.and_then(|name| policy.model_of(provider, name));
    let model = model.ok_or_else(|| {
        ErrorReply::new(
            ErrorReason::ModelNotFound,
            "the model of the batch is no longer configured",
        )
    })?;
    // A batch is charged to the limits of one model.
    let has_budget = |name: &&str| {
        let model = policy.model_of(provider, name);
        model.is_some_and(|id| has_own_limit(policy.model(id), Unit::Usd))
    };
    let mut names = estimate.models.iter().map(|name| &**name);
    if let Some(name) = names.find(has_budget).filter(|_| estimate.models.len() > 1) {
        let message =
            format!("the model '{name}' has a budget of its own; send a separate batch for it");
        return Err(ErrorReply::invalid(message).param(Some("model")));
    }
    for selector in policy::model_selectors(policy, key, model) {
        let is_covered = |name: &str| {
            policy
                .model_of(provider, name)
                .is_some_and(|id| selector.covers(policy, policy.model(id)))
        };
        if let Some(name) = estimate.models.iter().find(|name| is_covered(name))
            && !estimate.models.iter().all(|name| is_covered(name))
        {
            let message = format!(
                "a limit of this key names the model '{name}'; send a separate batch for it"
            );
            return Err(ErrorReply::invalid(message).param(Some("model")));
        }
    }
    Ok(model)
}

fn explain(mut refusal: Refusal) -> ErrorReply {
    if let Some(rejection) = refusal.rejection
        && matches!(rejection.kind, RejectionKind::TooLargeForLimit { .. })
    {
        refusal.reply.message = format!(
            "this batch may cost {}, more than the whole budget {}; send fewer requests, or set the \
             maximum output tokens of each request",
            NanoUsd(rejection.requested),
            rejection.limit_label(),
        );
    }
    refusal.reply
}
