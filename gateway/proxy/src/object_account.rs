//! The account of a provider that has an object: its address and its credential.

use std::sync::Arc;

use bytes::Bytes;
use cluster::StoredObject;
use gateway_config::live::LiveConfig;
use gateway_config::users::UserResolver;
use gateway_net::upstream::{Endpoint, ResponseBody, Secret, SendProgress, Upstream};
use gateway_protocol::vendor::ResponsesApi;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::Full;
use policy::{Dialect, ProviderId, Timestamp, VirtualKey};
use rand::RngExt;

use crate::attempt::error::AttemptError;
use crate::attempt::target::Target;
use crate::error_reply::{ErrorReason, ErrorReply};
use crate::headers::{self, UpstreamHeaderOptions};
use crate::route::ObjectKind;

/// See the module.
#[derive(Debug)]
pub(crate) struct ObjectAccount {
    pub(crate) upstream: Arc<Upstream>,
    pub(crate) credential: Arc<str>,
    target: Target,
}

impl ObjectAccount {
    /// Returns the account that has an object.
    ///
    /// # Errors
    /// It is not configured any more, or the key may not use the provider any more.
    pub(crate) fn of(
        live: &LiveConfig,
        key: &VirtualKey,
        object: &StoredObject,
    ) -> Result<Self, ErrorReply> {
        let mut grants = key.grants.iter();
        if !grants.any(|grant| *grant.provider == *object.provider)
            || !live.policy.owners_allow(key, &object.provider, |_| true)
        {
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
    pub(crate) fn configured(live: &LiveConfig, object: &StoredObject) -> Option<Self> {
        let id = live.policy.provider_named(&object.provider)?;
        let mut credentials = live.policy.provider(id).credentials.iter();
        let credential = credentials.position(|known| *known.name == *object.credential)?;
        let upstream = &live.upstreams[usize::from(id.0)];
        let mut endpoints = upstream.endpoints.iter();
        // A provider with one address keeps its objects when that changes.
        let endpoint = endpoints.position(|known| known.id == object.endpoint);
        Some(Self::new(live, id, endpoint.unwrap_or(0), credential))
    }

    /// Returns the account for an object that no model decides about: the first provider of the key
    /// that has OpenAI's Responses API, and one of its credentials by their weight.
    ///
    /// # Errors
    /// The key may use no such provider.
    pub(crate) fn for_new(
        live: &LiveConfig,
        key: &VirtualKey,
        kind: ObjectKind,
    ) -> Result<Self, ErrorReply> {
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
            let message = "this key may use no provider that keeps such objects";
            return Err(ErrorReply::new(ErrorReason::UnsupportedEndpoint, message));
        };
        let provider = live.policy.provider(id);
        let random = rand::rng().random();
        // Credentials for some models only are used if there is no other.
        let drawn = policy::credential(provider, "", None, &[], &[], random);
        match drawn.or((!provider.credentials.is_empty()).then_some(0)) {
            Some(credential) => Ok(Self::new(live, id, 0, credential)),
            None => Err(AttemptError::NoCredential.reply("")),
        }
    }

    /// `endpoint` and `credential`: their places at the provider.
    pub(crate) fn new(
        live: &LiveConfig,
        id: ProviderId,
        endpoint: usize,
        credential: usize,
    ) -> Self {
        ObjectAccount {
            upstream: live.upstreams[usize::from(id.0)].clone(),
            credential: live.policy.provider(id).credentials[credential]
                .name
                .clone(),
            target: Target {
                endpoint,
                credential,
            },
        }
    }

    pub(crate) fn endpoint(&self) -> &Endpoint {
        &self.upstream.endpoints[self.target.endpoint]
    }

    /// Returns a new object in this account.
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
            provider: self.upstream.config.name.to_string(),
            credential: self.credential.to_string(),
            endpoint: self.endpoint().id,
            created_at: now,
            expires_at: kind.expiry(now),
            body: None,
            job: None,
            deleted: false,
        }
    }

    /// Builds a request with the account's credential. `client`: the headers of the caller.
    pub(crate) fn request(
        &self,
        method: Method,
        client: &HeaderMap,
        request_id: &str,
        users: &UserResolver,
        body: Bytes,
    ) -> Result<Request<Full<Bytes>>, ErrorReply> {
        let config = &self.upstream.config;
        let secret = config.credentials.get(self.target.credential);
        let sender = UpstreamHeaderOptions {
            dialect: config.dialect,
            is_translated: false,
            credential: secret.map(Secret::expose),
            pass_client_credential: config.pass_client_credential,
            forward_identity_headers: config.forward_identity_headers,
            request_id,
            users,
        };
        let headers = headers::towards_provider(client, sender)
            .and_then(|mut all| headers::add_configured(&mut all, &config.headers).map(|()| all));
        let headers = headers.map_err(|_| AttemptError::BadHeader.reply(&config.name))?;
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.headers_mut() = headers;
        Ok(request)
    }

    /// Reads a path for Tyr itself. `None`: the provider does not answer. The caller bounds the time
    /// for the body.
    pub(crate) async fn get(
        &self,
        services: &crate::Services,
        request_id: &str,
        path: &str,
    ) -> Option<Response<ResponseBody>> {
        let live = services.live.load_full();
        let request = self.request(
            Method::GET,
            &HeaderMap::new(),
            request_id,
            &live.users,
            Bytes::new(),
        );
        self.send(request.ok()?, path, None).await.ok()
    }

    /// Sends a request to a path and query below the provider's address.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        path: &str,
        query: Option<&str>,
    ) -> Result<Response<ResponseBody>, ErrorReply> {
        let config = &self.upstream.config;
        let is_upload = request.method() == Method::POST;
        let progress = SendProgress::default();
        let sending = self
            .endpoint()
            .send_to(request, None, path, query, &progress);
        // An upload takes as long as a response that is not streamed.
        let limit = config.timeouts.first_byte.select(!is_upload);
        match tokio::time::timeout(limit, sending).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(AttemptError::Send(error).reply(&config.name)),
            Err(_) => Err(AttemptError::FirstByteTimeout.reply(&config.name)),
        }
    }
}

impl ObjectAccount {
    pub(crate) fn at(upstream: Arc<Upstream>, credential: Arc<str>, target: Target) -> Self {
        Self {
            upstream,
            credential,
            target,
        }
    }
}
