//! The account of a provider that has an object: its address and its credential.
//!
//! A new object may go to any working account (`targets_for_new`), so its account is known only from
//! the response. All later calls about the object are pinned to that account.

use std::sync::Arc;

use cluster_store::StoredObject;
use gateway_config::live::LiveConfig;
use gateway_net::upstream::ResponseBody;
use gateway_protocol::vendor::ResponsesApi;
use http::{Response, StatusCode};
use policy::{Dialect, Timestamp, VirtualKey};

use crate::intake::auth::CallerIdentity;
use crate::intake::route::ObjectKind;
use crate::provider::outcome::error::AttemptError;
use crate::provider::side_call::{ObjectAccount, SideCall, SideTargets};
use crate::reply::error_reply::{ErrorReason, ErrorReply};
use crate::state::services::Services;

impl ObjectAccount {
    /// Returns the provider account that stores `object`, such as a file or a response.
    ///
    /// # Errors
    /// The account is not configured any more, or the key may not use the provider any more.
    pub(crate) fn of(
        live: &Arc<LiveConfig>,
        key: &VirtualKey,
        object: &StoredObject,
    ) -> Result<Self, ErrorReply> {
        if !live.policy.may_use_provider(key, &object.provider) {
            let provider = &object.provider;
            let message = format!("this key may not use the provider '{provider}' any more");
            return Err(ErrorReply::new(ErrorReason::Forbidden, message));
        }
        Self::configured(live, object).ok_or_else(|| {
            let kind = &object.kind;
            let provider = &object.provider;
            let message = format!(
                "the {kind} is in an account of the provider '{provider}' that this gateway does \
                 not use any more"
            );
            ErrorReply::new(ErrorReason::NotFound, message)
        })
    }

    /// Returns the account that has an object, if it is configured.
    pub(crate) fn configured(live: &Arc<LiveConfig>, object: &StoredObject) -> Option<Self> {
        Some(Self {
            credential: object.credential.as_str().into(),
            endpoint: object.endpoint,
            targets: SideTargets::of_object(live, object)?,
        })
    }

    /// Returns where to create a stored object whose request names no model: at the key's provider that
    /// supports OpenAI's Responses API best. A file may also go to an OpenAI-compatible provider without it.
    ///
    /// # Errors
    /// The key may use no such provider.
    pub(crate) fn targets_for_new(
        live: &Arc<LiveConfig>,
        caller: &CallerIdentity,
        kind: ObjectKind,
    ) -> Result<SideTargets, ErrorReply> {
        let key = &caller.key;
        let granted = key
            .grants
            .iter()
            .filter(|grant| live.policy.owners_allow(key, &grant.provider, |_| true))
            .filter_map(|grant| {
                let id = live.policy.provider_named(&grant.provider)?;
                let config = &live.upstreams[usize::from(id.0)].config;
                let rank = match config.responses_api {
                    _ if config.dialect != Dialect::OpenAi => return None,
                    ResponsesApi::Preferred => 0,
                    ResponsesApi::Passed => 1,
                    ResponsesApi::Missing if kind == ObjectKind::File => 2,
                    ResponsesApi::Missing => return None,
                };
                Some((rank, id))
            });
        let Some((_, id)) = granted.min_by_key(|(rank, _)| *rank) else {
            let message = "none of the providers that this key may use stores this kind of object";
            return Err(ErrorReply::new(ErrorReason::UnsupportedEndpoint, message));
        };
        let targets = SideTargets::any(live, id, "")
            .ok_or_else(|| AttemptError::NoCredential.reply(&live.policy.provider(id).name))?;
        Ok(targets.for_owner(caller.owner()))
    }

    /// Returns Tyr's record of an object, such as a file, that was just created in this provider account.
    pub(crate) fn object(
        &self,
        kind: ObjectKind,
        owner: &str,
        id: &str,
        now: Timestamp,
    ) -> StoredObject {
        StoredObject {
            id: id.to_owned(),
            kind: kind.as_str().to_owned(),
            owner: owner.to_owned(),
            provider: self.targets.upstream().config.name.to_string(),
            credential: self.credential.to_string(),
            endpoint: self.endpoint,
            created_at: now,
            expires_at: kind.expiry(now),
            body: None,
            job: None,
            deleted: false,
        }
    }

    /// Sends a GET request of Tyr's own to this account. Returns a successful response or the status of an
    /// error; `None` if the provider does not respond. The caller must bound the time for reading the body.
    pub(crate) async fn get(
        &self,
        services: &Services,
        request_id: &str,
        path: &str,
    ) -> Option<Result<Response<ResponseBody>, StatusCode>> {
        let call = SideCall::get(services, &self.targets, request_id, path);
        Some(call.send().await.ok()?.result.map_err(|error| error.status))
    }
}
