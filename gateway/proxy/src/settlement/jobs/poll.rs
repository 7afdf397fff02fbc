//! Polls a provider for the state of a batch or background response.

use std::sync::Arc;
use std::time::Duration;

use cluster_store::StoredObject;
use http::StatusCode;
use http_body_util::{BodyExt, Limited};

use super::settle::{JobResult, settle};
use super::{batch, response};
use crate::endpoints::objects::ObjectAccount;
use crate::intake::route::ObjectKind;
use crate::settlement::pending_jobs::Job;
use crate::state::services::Services;

/// The maximum size of a poll's response, in bytes. It repeats the instructions and has the whole output.
const BODY_MAX: usize = 32 * 1024 * 1024;

/// The timeout of one poll. Batches get longer, because their results may have hundreds of megabytes.
const POLL_TIME: Duration = Duration::from_secs(30);
const BATCH_POLL_TIME: Duration = Duration::from_secs(900);

/// A job that has not ended after this time is settled with its estimate. Azure lets a batch run
/// beyond its window, and providers keep results for no longer than this.
const GIVE_UP: Duration = Duration::from_secs(30 * 86_400);

/// Polls a job of this node at once, and settles it if it has ended.
pub(crate) async fn poll_now(services: &Services, object: &Arc<StoredObject>) {
    let account = ObjectAccount::configured(&services.live.load(), object);
    if let (Some(job), Some(account)) = (Job::read(Arc::clone(object)), account) {
        poll(services, &job, &account).await;
    }
}

/// Polls a job, and settles it if it has ended. Returns false if it still runs.
pub(super) async fn poll(services: &Services, job: &Job, account: &ObjectAccount) -> bool {
    let fetching = fetch_result(services, job, account);
    let limit = match job.details.batch {
        Some(_) => BATCH_POLL_TIME,
        None => POLL_TIME,
    };
    let result = match tokio::time::timeout(limit, fetching).await {
        Ok(Some(result)) => result,
        Ok(None) | Err(_) => return give_up(services, job),
    };
    settle(services, job, result);
    true
}

/// Settles a job with its estimate if it is older than `GIVE_UP`. Returns true if it did.
pub(super) fn give_up(services: &Services, job: &Job) -> bool {
    let age = services.clock.now().since(job.object.created_at);
    if age < GIVE_UP {
        return false;
    }
    settle(services, job, lost(services, job));
    true
}

/// Returns the estimated result for a job that the provider no longer knows, or that never ended.
fn lost(services: &Services, job: &Job) -> JobResult {
    match &job.details.batch {
        Some(estimate) => batch::lost(estimate),
        None => response::lost(services, job),
    }
}

/// Returns how the job ended; `None` if it still runs, or the provider does not say.
async fn fetch_result(
    services: &Services,
    job: &Job,
    account: &ObjectAccount,
) -> Option<JobResult> {
    let kind = ObjectKind::named(&job.object.kind)?;
    let path = format!("{}/{}", kind.collection(), job.object.id);
    let id = &job.details.record.request_id;
    let body = match account.get(services, id, &path).await? {
        Ok(response) if response.status() == StatusCode::OK => response.into_body(),
        // The provider no longer has the job, usually because its owner has deleted it.
        Err(StatusCode::NOT_FOUND) => return Some(lost(services, job)),
        _ => return None,
    };
    let body = Limited::new(body, BODY_MAX)
        .collect()
        .await
        .ok()?
        .to_bytes();
    match &job.details.batch {
        Some(estimate) => batch::read(services, job, estimate, account, kind, &body).await,
        None => response::read(services, job, &body),
    }
}
