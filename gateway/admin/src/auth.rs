//! Authentication and authorisation of calls under `/api/`.
//!
//! One guard around the whole API requires a known token. Another one before each
//! route requires the right that the route table names, so no route can be left
//! open. Programs send a bearer token, browsers the cookie of [`crate::session`].

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use gateway_config::live::AdminToken;
use gateway_config::permissions::{AdminOperation, AdminResource, Permissions, ScopedPermissions};
use gateway_config::sso::personal_key;
use gateway_entities::Actor;
use gateway_net::upstream::EgressRule;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use policy::{KeyHash, Timestamp};
use subtle::{Choice, ConditionallySelectable, ConstantTimeEq};

use crate::AdminContext;
use crate::response::ApiError;
use crate::session::{self, Session};

/// Largest body of a call.
pub(crate) const MAX_BODY_BYTES: usize = 1024 * 1024;

/// Who may call a route, and with how large a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    /// `None`: any caller.
    pub(crate) permission: Option<(AdminResource, AdminOperation)>,
    /// The permission for some teams is enough, because the handler applies an `AccessScope`.
    pub(crate) is_scoped: bool,
    pub(crate) max_body: usize,
}
/// How long a body may take to arrive.
const BODY_PATIENCE: Duration = Duration::from_secs(10);

/// The address a call comes from, as the listener saw it.
pub(crate) type ClientIp = ConnectInfo<IpAddr>;

/// The caller, once its token is known.
#[derive(Clone, Debug)]
pub(crate) struct AdminCaller {
    /// The token's name.
    pub(crate) name: Arc<str>,
    /// Its permissions, limited by the ceiling of the token.
    pub(crate) rights: Permissions,
    /// Its further permissions for some teams and customers.
    pub(crate) scoped: Vec<ScopedPermissions>,
    /// The keys of `tyr login`; `None` if the caller is no person.
    pub(crate) own_keys: Option<Vec<String>>,
    /// Where the call comes from.
    pub(crate) peer: IpAddr,
    /// The accounts of the person, or the holders of the token, its owner first.
    pub(crate) accounts: Vec<String>,
    /// When the token expires.
    pub(crate) expires_at: Option<Timestamp>,
}

impl AdminCaller {
    /// Returns an error if the caller lacks this right.
    pub(crate) fn needs(
        &self,
        resource: AdminResource,
        operation: AdminOperation,
    ) -> Result<(), ApiError> {
        if self.rights.contains(resource, operation) {
            return Ok(());
        }
        let (resource, operation) = (resource.as_str(), operation.as_str());
        let message = format!("this token or account lacks the permission {resource}:{operation}");
        Err(ApiError::forbidden(message))
    }

    /// The caller as the audit log records it.
    pub(crate) fn actor(&self) -> Actor {
        Actor {
            name: self.name.as_ref().to_owned(),
            peer: self.peer.to_string(),
            accounts: self.accounts.clone(),
            is_lead: false,
        }
    }
}

/// Refuses plain HTTP from the internet, where others could read tokens and sessions.
pub(crate) async fn require_tls(
    State(shared): State<AdminContext>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let mut proxies = shared.state.services.iter().map(|it| &it.trusted_proxies);
    if let Some(ConnectInfo(peer)) = request.extensions().get::<ClientIp>()
        && !shared.state.has_tls
        && EgressRule::PublicOnly.allows(*peer)
        && !proxies.any(|it| it.contains(*peer))
    {
        return Err(ApiError::forbidden(
            "the admin port has no TLS, so it serves only private addresses: set `server.admin_tls`, \
             or list the load balancer that terminates TLS in `server.trusted_proxies`",
        ));
    }
    Ok(next.run(request).await)
}

/// Admits calls with a known token, and logs each change.
pub(crate) async fn guard(
    State(shared): State<AdminContext>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let peer = request
        .extensions()
        .get::<ClientIp>()
        .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |peer| peer.0);
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let caller = authenticate(&shared, &method, request.headers(), peer)?;
    let by = Arc::clone(&caller.name);
    request.extensions_mut().insert(caller);
    let response = next.run(request).await;
    if !matches!(method, Method::GET | Method::HEAD) {
        let status = response.status().as_u16();
        tracing::info!(target: "tyr::audit", %by, %peer, %method, path, status, "admin call");
    }
    Ok(response)
}

/// Admits calls with this permission, once their whole body has arrived.
pub(crate) async fn authorise(
    State((shared, requirement)): State<(AdminContext, Requirement)>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let caller = request.extensions().get::<AdminCaller>();
    // Without a caller the guard is missing, so the call is refused.
    let caller = caller.ok_or_else(ApiError::internal)?;
    match requirement.permission {
        Some((resource, operation)) if requirement.is_scoped => {
            let scope = caller.scope(&shared.state.live.load().policy, resource, operation)?;
            request.extensions_mut().insert(scope);
        }
        Some((resource, operation)) => caller.needs(resource, operation)?,
        None => {}
    }
    Ok(next
        .run(with_whole_body(request, requirement.max_body).await?)
        .await)
}

fn authenticate(
    shared: &AdminContext,
    method: &Method,
    headers: &HeaderMap,
    peer: IpAddr,
) -> Result<AdminCaller, ApiError> {
    let session = match bearer(headers) {
        Some(token) => match session::of_bearer(shared, token) {
            Some((session, until)) if session.has_ended(shared, until) => {
                return Err(unauthorized("this session has ended"));
            }
            Some((session, _)) => session,
            None => return identify(shared, &KeyHash::new(token), peer),
        },
        None => session::of_browser(shared, method, headers)
            .map(|(session, _)| session)
            .ok_or_else(|| {
                // A call without a token is no guess, so it does not count as a failure.
                let none = || unauthorized("an admin token is needed");
                is_open(shared, peer).err().unwrap_or_else(none)
            })?,
    };
    match session {
        Session::Token(hash) => {
            let mut token = [0; 32];
            // The session is signed, so this is a hash.
            let _ = hex::decode_to_slice(hash, &mut token);
            // It is no guess either: a forgotten page would lock its address out.
            if find(&shared.state.live.load().admin.tokens, &KeyHash(token)).is_none() {
                return Err(unauthorized("this session has ended"));
            }
            identify(shared, &KeyHash(token), peer)
        }
        Session::Person { issuer, person } => {
            is_open(shared, peer)?;
            let live = shared.state.live.load();
            let issuer = live
                .admin
                .issuer(&issuer)
                .filter(|it| it.has_signed_in(&person));
            let issuer = issuer.ok_or_else(|| unauthorized("this session has ended"))?;
            let teams = live
                .entries
                .names()
                .memberships
                .led_teams(&issuer.name, &person.groups);
            Ok(AdminCaller {
                name: format!("{}/{}", issuer.name, person.name).into(),
                rights: issuer.rights(&person.groups),
                scoped: person
                    .groups
                    .iter()
                    .filter_map(|it| issuer.scoped_roles.get(it).cloned())
                    .chain((!teams.is_empty()).then(|| ScopedPermissions {
                        rights: Permissions::of_leads(),
                        teams,
                        customers: Vec::new(),
                    }))
                    .collect(),
                own_keys: Some(personal_key::all_of(&live, &issuer.name, &person)),
                peer,
                accounts: person.accounts(&issuer.name).into(),
                expires_at: None,
            })
        }
    }
}

/// Returns the caller with this token.
pub(crate) fn identify(
    shared: &AdminContext,
    hash: &KeyHash,
    peer: IpAddr,
) -> Result<AdminCaller, ApiError> {
    is_open(shared, peer)?;
    let live = shared.state.live.load();
    let now = shared.state.clock.now();
    let Some(token) = find(&live.admin.tokens, hash) else {
        shared.throttle.failed(peer, now);
        shared.state.metrics.admin_auth_failure();
        tracing::warn!(target: "tyr::audit", %peer, "wrong admin token");
        return Err(unauthorized("the admin token is wrong"));
    };
    let accounts = live.token_holders(token);
    // A token that has ended is no guess, so it does not count as a failure.
    if live.policy.is_revoked(hash) || live.is_locked_out(&accounts) {
        return Err(unauthorized("the admin token is revoked"));
    }
    if token.expires_at.is_some_and(|end| end <= now) {
        return Err(unauthorized("the admin token has expired"));
    }
    Ok(AdminCaller {
        name: Arc::clone(&token.name),
        rights: token.rights,
        scoped: token.scoped.iter().cloned().collect(),
        own_keys: None,
        peer,
        accounts,
        expires_at: token.expires_at,
    })
}

/// Returns an error if no token or issuer is configured, or if this address has sent too many wrong tokens.
fn is_open(shared: &AdminContext, peer: IpAddr) -> Result<(), ApiError> {
    let live = shared.state.live.load();
    if live.admin.tokens.is_empty() && live.admin.issuers.is_empty() {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "admin_api_off",
            "the admin API is off because no admin token is configured; set one in the \
             configuration, for example admin: {tokens: [{name: ops, role: admin, value: \
             env.TYR_ADMIN_TOKEN}]}, and reload",
        ));
    }
    let now = shared.state.clock.now();
    if let Some(wait) = shared.throttle.wait(peer, now) {
        let seconds = wait.as_secs_f64().ceil() as u64;
        let message = "too many wrong tokens from this address; wait for the time in retry-after";
        return Err(
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too_many_failures", message)
                .with_header(header::RETRY_AFTER, HeaderValue::from(seconds)),
        );
    }
    Ok(())
}

fn unauthorized(message: &str) -> ApiError {
    let challenge = HeaderValue::from_static("Bearer realm=\"tyr admin\"");
    let message = format!("{message}: send Authorization: Bearer <admin token>");
    ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message)
        .with_header(header::WWW_AUTHENTICATE, challenge)
}

/// Returns the bearer token. A request with two Authorization headers has none.
fn bearer(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let (value, None) = (values.next()?.as_bytes(), values.next()) else {
        return None;
    };
    let (scheme, token) = value.split_at_checked("Bearer ".len())?;
    let token = token.trim_ascii();
    (scheme.eq_ignore_ascii_case(b"Bearer ") && !token.is_empty()).then_some(token)
}

/// Compares the hash with that of every token in constant time, so that the
/// response time does not reveal how close a guess was.
fn find<'a>(tokens: &'a [AdminToken], hash: &KeyHash) -> Option<&'a AdminToken> {
    let none = u64::MAX;
    let found = (0_u64..).zip(tokens).fold(none, |found, (index, token)| {
        let same: Choice = token.hash.0.ct_eq(&hash.0);
        u64::conditional_select(&found, &index, same)
    });
    tokens.get(usize::try_from(found).ok()?)
}

/// Reads the whole body before the call runs, so that a slow or large one cannot
/// leave a call half done.
async fn with_whole_body(request: Request, most: usize) -> Result<Request, ApiError> {
    let (parts, body) = request.into_parts();
    let whole = tokio::time::timeout(BODY_PATIENCE, to_bytes(body, most))
        .await
        .map_err(|_| {
            let message = format!("the body did not arrive within {BODY_PATIENCE:?}");
            ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", message)
        })?
        .map_err(|_| {
            let message = format!("the body is incomplete or larger than {most} bytes");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", message)
        })?;
    Ok(Request::from_parts(parts, Body::from(whole)))
}
