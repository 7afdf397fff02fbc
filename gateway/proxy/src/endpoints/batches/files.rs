//! What the store keeps of files.

use std::time::Duration;

use bytes::Bytes;
use cluster_store::{OBJECT_TEXT_BYTES, StoredObject};
use gateway_protocol::json_view;
use http_body_util::{BodyExt, Limited};
use policy::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::endpoints::objects::ObjectAccount;
use crate::intake::route::ObjectKind;
use crate::settlement::pending_jobs::BatchEstimate;
use crate::state::services::Services;

/// The timeout for fetching a file's description from its provider.
const DESCRIPTION_WAIT: Duration = Duration::from_secs(5);

/// How long Tyr remembers the owner of an expired file, because the provider may remove the file late.
const OWNED_AFTER_EXPIRY: Duration = Duration::from_secs(86_400);

/// The text of `StoredObject::body` for a file. Part of the store's format: add fields with a
/// default, never rename them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredFile {
    /// The file object as the provider returned it.
    pub(super) file: Box<RawValue>,
    /// For a batch input file: the estimated usage and cost of a batch that runs its requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) batch: Option<BatchEstimate>,
}

impl StoredFile {
    /// Reads the body of a stored object; `None` if it has none.
    pub(super) fn read(object: &StoredObject) -> Option<Self> {
        serde_json::from_str(object.body.as_deref()?).ok()
    }

    /// Writes the body of a stored object; `None` if the description is not JSON or is too long.
    fn write(description: &[u8], batch: Option<BatchEstimate>) -> Option<String> {
        let file = serde_json::from_slice(description).ok()?;
        let text = serde_json::to_string(&Self { file, batch }).ok()?;
        (text.len() <= OBJECT_TEXT_BYTES).then_some(text)
    }
}

/// Returns when the provider removes a file, if its description states that.
pub(super) fn expiry(description: &[u8]) -> Option<Timestamp> {
    let seconds = json_view::count(json_view::field(description, b"expires_at")?)?;
    let seconds = u32::try_from(seconds).ok().filter(|it| *it > 0)?;
    Some(Timestamp(u64::from(seconds) * 1_000))
}

/// Adds the provider's description to a new file.
pub(super) fn with_description(
    file: StoredObject,
    description: &[u8],
    batch: Option<BatchEstimate>,
) -> StoredObject {
    let owned_until = |at: Timestamp| at.max(file.created_at).plus(OWNED_AFTER_EXPIRY);
    StoredObject {
        body: StoredFile::write(description, batch),
        expires_at: expiry(description).map_or(file.expires_at, owned_until),
        ..file
    }
}

/// Returns the stored object for a file that the provider has created, such as the output of a batch. It
/// includes the provider's description if that can be fetched.
pub(crate) async fn described_file(
    services: &Services,
    account: &ObjectAccount,
    owner: &str,
    id: &str,
    now: Timestamp,
) -> StoredObject {
    let described = description(services, account, id);
    let described = tokio::time::timeout(DESCRIPTION_WAIT, described).await;
    let description = described.ok().flatten();
    let file = account.object(ObjectKind::File, owner, id, now);
    with_description(file, &description.unwrap_or_default(), None)
}

async fn description(services: &Services, account: &ObjectAccount, id: &str) -> Option<Bytes> {
    let path = format!("/files/{id}");
    let response = account.get(services, id, &path).await?.ok()?;
    let body = Limited::new(response.into_body(), OBJECT_TEXT_BYTES);
    Some(body.collect().await.ok()?.to_bytes())
}
