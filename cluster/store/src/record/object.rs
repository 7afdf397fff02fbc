//! Objects that providers keep for virtual keys: responses, conversations, files, batches.
//!
//! The provider's id reaches the client unchanged, so the store remembers whose object it is and
//! which account has it. A usage record carries the new state of each object that its request
//! created, changed or deleted, and the store applies it in the same transaction. So an object
//! outlives a crash and an outage of the database as the record does.
//!
//! An object may have a job: something that the provider still works on, and that costs money when
//! it ends. One node watches it. The record that settles it carries the object without the job.

use policy::Timestamp;
use serde::{Deserialize, Serialize};

use super::wire;

/// Maximum length of `body` and `job`, in bytes.
pub const OBJECT_TEXT_BYTES: usize = 16 * 1024;

/// Maximum length of an id or name, in bytes. Longer ones would not fit into an index.
const NAME_BYTES: usize = 512;

/// The state of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredObject {
    /// The provider's id.
    pub id: String,
    /// What it is, such as `response`.
    pub kind: String,
    /// The name of the virtual key that it belongs to.
    pub owner: String,
    pub provider: String,
    /// The name of the provider's credential.
    pub credential: String,
    /// Identifies the provider's address; 0 if it has only one.
    pub endpoint: u64,
    #[serde(with = "wire::Millis", rename = "created_at_ms")]
    pub created_at: Timestamp,
    /// The store forgets it then.
    #[serde(with = "wire::Millis", rename = "expires_at_ms")]
    pub expires_at: Timestamp,
    /// What a list shows of it. Only objects with a body are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body: Option<String>,
    /// What is needed to settle its cost, while the provider still works on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub job: Option<String>,
    /// The owner has deleted it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
}

impl StoredObject {
    /// The end of an object that exists until it is deleted.
    pub const NEVER: Timestamp = Timestamp(i64::MAX as u64);

    /// Returns true if the store can hold it. Objects with absurd ids are not remembered.
    pub(super) fn fits(&self) -> bool {
        let names = [
            &self.id,
            &self.kind,
            &self.owner,
            &self.provider,
            &self.credential,
        ];
        let texts = [&self.body, &self.job];
        names.iter().all(|name| name.len() <= NAME_BYTES)
            && texts
                .into_iter()
                .flatten()
                .all(|text| text.len() <= OBJECT_TEXT_BYTES)
    }
}
