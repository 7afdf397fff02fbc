//! Asks a provider how far a job is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_store::StoredObject;
use http::StatusCode;
use http_body_util::{BodyExt, Limited};

use super::settle::{JobResult, settle};
use super::{batch, response};
use crate::endpoints::objects::ObjectAccount;
use crate::settlement::pending_jobs::Job;
use crate::state::services::Services;

/// Most bytes of a response that are read. A response repeats its instructions and has the output.
const BODY_MAX: usize = 32 * 1024 * 1024;

/// How long one poll may take. The results of a batch may have hundreds of megabytes.
const POLL_TIME: Duration = Duration::from_secs(30);
const BATCH_POLL_TIME: Duration = Duration::from_secs(900);

/// A job that has not ended after this time is settled with its estimate. Batches may take a day.
const GIVE_UP: Duration = Duration::from_secs(3 * 86_400);

/// Polls a job of this node at once, and settles it if it has ended.
pub(crate) async fn poll_now(services: &Services, object: &Arc<StoredObject>) {
    let account = ObjectAccount::configured(&services.live.load(), object);
    if let (Some(job), Some(account)) = (Job::read(Arc::clone(object)), account) {
        poll(services, &job, &account).await;
    }
}

/// Polls a job, and settles it if it has ended. Returns false if it still runs.
pub(super) async fn poll(services: &Services, job: &Job, account: &ObjectAccount) -> bool {
    let asking = ask(services, job, account);
    let limit = match job.details.batch {
        Some(_) => BATCH_POLL_TIME,
        None => POLL_TIME,
    };
    let result = match tokio::time::timeout(limit, asking).await {
        Ok(Some(result)) => result,
        Ok(None) | Err(_) => return give_up(services, job),
    };
    settle(services, job, result);
    true
}

/// Settles a job with its estimate if it is too old.
pub(super) fn give_up(services: &Services, job: &Job) -> bool {
    let age = services.clock.now().since(job.object.created_at);
    if age < GIVE_UP {
        return false;
    }
    let result = match &job.details.batch {
        Some(estimate) => batch::lost(estimate),
        None => response::lost(services, job),
    };
    settle(services, job, result);
    true
}

/// Returns how the job ended; `None` if it still runs, or the provider does not say.
async fn ask(services: &Services, job: &Job, account: &ObjectAccount) -> Option<JobResult> {
    if let Some(estimate) = &job.details.batch {
        return batch::ask(services, job, estimate, account).await;
    }
    let path = format!("/responses/{}", job.object.id);
    let (status, body) = get(services, job, account, &path).await?;
    match status {
        StatusCode::OK => response::read(services, job, &body),
        // Its owner has deleted it.
        StatusCode::NOT_FOUND => Some(response::lost(services, job)),
        _ => None,
    }
}

/// Sends a request with the account's credential; `None` if there is no complete answer.
pub(super) async fn get(
    services: &Services,
    job: &Job,
    account: &ObjectAccount,
    path: &str,
) -> Option<(StatusCode, Bytes)> {
    let id = &job.details.record.request_id;
    let response = match account.get(services, id, path).await? {
        Ok(response) => response,
        Err(status) => return Some((status, Bytes::new())),
    };
    let (parts, body) = response.into_parts();
    let body = Limited::new(body, BODY_MAX).collect().await.ok()?;
    Some((parts.status, body.to_bytes()))
}
