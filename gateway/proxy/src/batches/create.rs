//! `POST /v1/batches` and `POST /v1/messages/batches`: starts a batch and reserves its cost.

use std::sync::Arc;

use bytes::Bytes;
use cluster::UsageRecord;
use gateway_protocol::request::batch::BatchRequests;
use gateway_protocol::request::{RequestBodyError, miscased_in};
use pingora_core::protocols::http::ServerSession;
use policy::{
    ActualUsage, Candidate, Demand, ModelId, NanoUsd, Rejection, RejectionKind, Reservation, Unit,
};
use serde::Deserialize;

use super::exchange::{ClientHead, exchange, reply};
use super::files::StoredFile;
use super::plan::{PlannedBatch, Planner, READERS};
use super::read::{id_of, listed, result_files, shown_batch};
use crate::auth::CallerIdentity;
use crate::body;
use crate::context::RequestContext;
use crate::error_reply::{ErrorReason, ErrorReply};
use crate::jobs::{Job, JobDetails};
use crate::lease_wait::with_leases;
use crate::named_models::has_own_limit;
use crate::objects::{self, ObjectAccount};
use crate::pipeline::invalid_body;
use crate::request_error::RequestError;
use crate::route::{ObjectKind, ObjectRequest};

/// The body of `POST /v1/batches`, as far as Tyr reads it.
#[derive(Deserialize)]
struct BatchBody {
    input_file_id: String,
}

/// What a batch reserves.
struct BatchReservation {
    /// The model that costs most.
    model: ModelId,
    /// The request that starts the batch.
    request: Reservation,
    /// The cost, until the batch has ended.
    cost: Reservation,
}

pub(super) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let client = ClientHead::of(session);
    let body = body::read(session, ctx).await?;
    let planned = match request.kind {
        ObjectKind::MessageBatch => {
            let planner = Planner::new(session, ctx, caller);
            plan_messages(ctx, planner, body).await?
        }
        _ => from_file(ctx, caller, body).await?,
    };
    let PlannedBatch {
        account,
        body,
        estimate,
    } = planned;
    let reserved = reserve(ctx, caller, &account, &estimate).await?;
    // Also if the client leaves, because the provider may have started the batch.
    let answer = exchange(ctx, &account, &client, request, body).await?;
    let status = answer.status().as_u16();
    let now = ctx.services.clock.now();
    let actual = ActualUsage {
        requests: 1,
        ..ActualUsage::default()
    };
    let charges = reserved.request.settle(&actual, now);
    let model = ctx.live.policy.model(reserved.model).name.to_string();
    let owner = caller.owner();
    let id = id_of(&answer);
    let mut batch = account.object(request.kind, owner, id.as_deref().unwrap_or_default(), now);
    let record = UsageRecord {
        model_requested: model.clone(),
        model_served: Some(model),
        charges,
        ..objects::record_of(ctx, caller, &batch, status)
    };
    if id.is_none() {
        objects::keep(ctx, Vec::new(), record);
        reply(session, ctx, &account, answer).await?;
        objects::log(ctx, caller, request, &account, status);
        return Ok(());
    }
    let mut files = result_files(ctx, &account, owner, request.kind, answer.body()).await;
    let answer = answer.map(|shown| shown_batch(request.kind, &shown));
    let details = JobDetails {
        record: record.clone().bounded(),
        image_models: Vec::new(),
        completion_window: None,
        prompt_tokens: 0,
        output_tokens: 0,
        cost: 0,
        batch: Some(estimate),
    };
    batch.body = listed(answer.body());
    batch.job = details.to_text();
    files.push(batch.clone());
    objects::keep(ctx, files, record);
    let job = Job {
        object: Arc::new(batch),
        details: Arc::new(details),
    };
    ctx.services.jobs.add(job, reserved.cost);
    reply(session, ctx, &account, answer).await?;
    objects::log(ctx, caller, request, &account, status);
    Ok(())
}

/// Anthropic's requests are in the body.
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
        // The copy with other names of the models.
        ctx.hold_bytes(planned.body.len())?;
    }
    Ok(planned)
}

/// OpenAI's requests are in a file, which was planned when it was uploaded.
async fn from_file(
    ctx: &RequestContext,
    caller: &CallerIdentity,
    body: Bytes,
) -> Result<PlannedBatch, ErrorReply> {
    let field = Some("input_file_id");
    // The parser would quote all of a string.
    if body.trim_ascii_start().starts_with(b"\"") {
        return Err(invalid_body(RequestBodyError::NotAnObject));
    }
    let read: BatchBody = serde_json::from_slice(&body).map_err(|error| {
        let message = format!("the request body is not valid: {error}");
        ErrorReply::new(ErrorReason::InvalidRequest, message)
    })?;
    if let Some(field) = miscased_in(&String::from_utf8_lossy(&body), &["input_file_id"]) {
        return Err(invalid_body(RequestBodyError::LetterCase { field }));
    }
    let file = objects::find(ctx, caller.owner(), ObjectKind::File, &read.input_file_id).await;
    let file = file.map_err(|refusal| refusal.param(field))?;
    let estimate = StoredFile::read(&file).and_then(|file| file.batch);
    let estimate = estimate.ok_or_else(|| {
        let message = "the file was not uploaded with the purpose 'batch'";
        ErrorReply::new(ErrorReason::InvalidRequest, message).param(field)
    })?;
    // The virtual key may have changed since the upload.
    let policy = &ctx.live.policy;
    for name in &estimate.models {
        let model = policy.model_of(&file.provider, name);
        if model.is_none_or(|id| policy.grant_of(&caller.key, policy.model(id)).is_none()) {
            let message = format!("this key may not use the model '{name}' any more");
            return Err(ErrorReply::new(ErrorReason::Forbidden, message).param(field));
        }
    }
    let account = ObjectAccount::of(&ctx.live, &caller.key, &file)?;
    Ok(PlannedBatch {
        account,
        body,
        estimate,
    })
}

/// Reserves one request, and the estimated cost of the batch.
async fn reserve(
    ctx: &RequestContext,
    caller: &CallerIdentity,
    account: &ObjectAccount,
    estimate: &super::BatchEstimate,
) -> Result<BatchReservation, ErrorReply> {
    let policy = &ctx.live.policy;
    let provider = &account.upstream.config.name;
    let main = estimate.models.first();
    let model = main.and_then(|name| policy.model_of(provider, name));
    let model = model.ok_or_else(|| {
        ErrorReply::new(ErrorReason::ModelNotFound, "the model of the batch is gone")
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
        return Err(ErrorReply::new(ErrorReason::InvalidRequest, message).param(Some("model")));
    }
    let admit = |demand| {
        let (user, now) = (caller.user_scope.as_ref(), ctx.services.clock.now());
        policy::admit(
            policy,
            &caller.key,
            user,
            &[Candidate { model, demand }],
            now,
        )
        .into_result()
    };
    let both = || Ok((admit(Demand::default())?, admit(estimate.demand())?));
    let admitted = with_leases(&ctx.services, both).await;
    let (request, cost) = admitted.map_err(|rejection| refusal(ctx, &rejection))?;
    // A budget sees only the cost, and other limits only the request.
    let of_request = request.shadowed.iter().filter(|it| it.unit != Unit::Usd);
    for would in of_request.chain(cost.shadowed.iter().filter(|it| it.unit == Unit::Usd)) {
        ctx.services
            .metrics
            .governance()
            .shadow_refused(would.scope, would.unit);
    }
    Ok(BatchReservation {
        model,
        request: request.reservation,
        cost: cost.reservation,
    })
}

fn refusal(ctx: &RequestContext, rejection: &Rejection) -> ErrorReply {
    let governance = ctx.services.metrics.governance();
    governance.limit_refused(rejection.scope, rejection.unit);
    let now = ctx.services.clock.now();
    let refusal = ErrorReply::from_rejection(rejection, ctx.live.budget_status, ctx.protocol, now);
    match rejection.kind {
        RejectionKind::TooLargeForLimit { .. } => ErrorReply {
            message: format!(
                "this batch may cost {}, more than the whole budget {}; send fewer requests, or \
                 set the most tokens of each response",
                NanoUsd(rejection.requested),
                rejection.limit_label(),
            ),
            ..refusal
        },
        _ => refusal,
    }
}
