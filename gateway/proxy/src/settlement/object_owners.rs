//! The owners of objects that appear only within requests and responses.
//!
//! An item or a container belongs to the key whose response has shown its id. Vector stores are
//! created at the provider, and several applications usually search the same one. So a vector store
//! belongs to the team that has used it, unless a provider lists it in `shared_vector_stores`.
//!
//! These objects do not pin a request to an account, because all credentials of one project at the
//! provider can use them.

use std::borrow::Cow;
use std::time::Duration;

use cluster_store::StoredObject;
use gateway_config::live::LiveConfig;
use gateway_protocol::request::{Reference, ReferenceKind};
use policy::Timestamp;

use crate::intake::auth::CallerIdentity;

/// How long an owner is remembered after an object's last use: the providers' 30 days, plus one.
const REMEMBERED_FOR: Duration = Duration::from_secs(31 * 86_400);

/// The caller, provider and time of a request that uses stored items, containers or vector stores.
pub(crate) struct ObjectUse<'a> {
    pub(crate) live: &'a LiveConfig,
    pub(crate) caller: &'a CallerIdentity,
    pub(crate) provider: &'a str,
    pub(crate) at: Timestamp,
    /// True if the request uses a conversation. Its items never expire, so their owner is kept forever.
    pub(crate) is_in_conversation: bool,
}

impl ObjectUse<'_> {
    /// Returns the record that makes the caller the owner; `None` for a shared object.
    pub(crate) fn claim(&self, object: &Reference) -> Option<StoredObject> {
        let is_lasting = self.is_in_conversation && object.kind == ReferenceKind::Item;
        (!is_shared(self.live, object)).then(|| StoredObject {
            id: object.id.to_string(),
            kind: object.kind.as_str().to_owned(),
            owner: owner(self.caller, object.kind).into_owned(),
            provider: self.provider.to_owned(),
            credential: String::new(),
            endpoint: 0,
            created_at: self.at,
            expires_at: if is_lasting {
                StoredObject::NEVER
            } else {
                self.at.plus(REMEMBERED_FOR)
            },
            body: None,
            job: None,
            deleted: false,
        })
    }
}

pub(crate) fn owner(caller: &CallerIdentity, kind: ReferenceKind) -> Cow<'_, str> {
    match (kind, &caller.key.team) {
        // The tab separates team owners from key owners, whose names never begin with one.
        (ReferenceKind::VectorStore, Some(team)) => format!("\t{team}").into(),
        _ => Cow::Borrowed(caller.owner()),
    }
}

pub(crate) fn is_shared(live: &LiveConfig, object: &Reference) -> bool {
    let mut listed = live
        .upstreams
        .iter()
        .flat_map(|it| &it.config.shared_vector_stores);
    object.kind == ReferenceKind::VectorStore && listed.any(|id| id == "*" || *id == *object.id)
}
