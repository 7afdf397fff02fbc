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

/// The default limit on the size of a request body.
pub(crate) const MAX_BODY_BYTES: usize = 1024 * 1024;

/// Who may call a route, and with how large a body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requirement {
    /// The permission that the route requires. `None` admits any authenticated caller.
    pub(crate) permission: Option<(AdminResource, AdminOperation)>,
    /// If true, a permission for only some teams suffices, because the handler applies an `AccessScope`.
    pub(crate) is_scoped: bool,
    pub(crate) max_body: usize,
}
/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The peer address of the admin connection.
pub(crate) type ClientIp = ConnectInfo<IpAddr>;

/// The authenticated caller of the admin API.
#[derive(Clone, Debug)]
pub(crate) struct AdminCaller {
    /// The name of the admin token, or `issuer/person`.
    pub(crate) name: Arc<str>,
    /// The permissions that apply to all teams. A token's `ceiling` setting may narrow them below its role.
    pub(crate) rights: Permissions,
    /// Further permissions that apply only to some teams and customers.
    pub(crate) scoped: Vec<ScopedPermissions>,
    /// The names of the person's keys from `tyr login`. `None` if the caller uses an admin token.
    pub(crate) own_keys: Option<Vec<String>>,
    pub(crate) peer: IpAddr,
    /// The accounts whose lock-out also locks out the caller. For a person, these are their own. For an admin
    /// token, they are its owner and everyone else who is recorded as knowing its value.
    pub(crate) accounts: Vec<String>,
    pub(crate) expires_at: Option<Timestamp>,
}

impl AdminCaller {
    /// Returns 403 unless the caller has this permission everywhere.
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

/// Middleware that authenticates the caller, and logs each request other than GET and HEAD.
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

/// Middleware that checks the route's permission, and reads the whole body before the handler runs.
pub(crate) async fn authorise(
    State((shared, requirement)): State<(AdminContext, Requirement)>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let caller = request.extensions().get::<AdminCaller>();
    // Only `guard` inserts the caller. If a route lacks that middleware, fail closed.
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
                // A request without a token is not a guess, so it does not count toward the throttle.
                let none = || unauthorized("an admin token is needed");
                check_access_allowed(shared, peer)
                    .err()
                    .unwrap_or_else(none)
            })?,
    };
    match session {
        Session::Token(hash) => {
            let mut token = [0; 32];
            // This node or a peer signed the session, so the hash is valid hexadecimal.
            let _ = hex::decode_to_slice(hash, &mut token);
            // A session of a deleted token must not count toward the throttle. Otherwise a page left open
            // would lock its address out.
            if find(&shared.state.live.load().admin.tokens, &KeyHash(token)).is_none() {
                return Err(unauthorized("this session has ended"));
            }
            identify(shared, &KeyHash(token), peer)
        }
        Session::Person { issuer, person } => {
            check_access_allowed(shared, peer)?;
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

/// Returns the caller whose admin token has this hash. An unknown token counts toward the throttle.
pub(crate) fn identify(
    shared: &AdminContext,
    hash: &KeyHash,
    peer: IpAddr,
) -> Result<AdminCaller, ApiError> {
    check_access_allowed(shared, peer)?;
    let live = shared.state.live.load();
    let now = shared.state.clock.now();
    let Some(token) = find(&live.admin.tokens, hash) else {
        shared.throttle.failed(peer, now);
        shared.state.metrics.admin_auth_failure();
        tracing::warn!(target: "tyr::audit", %peer, "wrong admin token");
        return Err(unauthorized("the admin token is wrong"));
    };
    let accounts = live.token_holders(token);
    // A revoked or expired token is not a guess, so it does not count toward the throttle.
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
fn check_access_allowed(shared: &AdminContext, peer: IpAddr) -> Result<(), ApiError> {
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

/// Finds the token with this hash in constant time, so that the response time does not reveal how close a
/// guess was.
fn find<'a>(tokens: &'a [AdminToken], hash: &KeyHash) -> Option<&'a AdminToken> {
    let none = u64::MAX;
    let found = (0_u64..).zip(tokens).fold(none, |found, (index, token)| {
        let same: Choice = token.hash.0.ct_eq(&hash.0);
        u64::conditional_select(&found, &index, same)
    });
    tokens.get(usize::try_from(found).ok()?)
}

/// Reads the whole body before the handler runs, so that a slow or oversized body cannot leave a change
/// half done.
async fn with_whole_body(request: Request, most: usize) -> Result<Request, ApiError> {
    let (parts, body) = request.into_parts();
    let whole = tokio::time::timeout(BODY_TIMEOUT, to_bytes(body, most))
        .await
        .map_err(|_| {
            let message = format!("the body did not arrive within {BODY_TIMEOUT:?}");
            ApiError::new(StatusCode::REQUEST_TIMEOUT, "timeout", message)
        })?
        .map_err(|_| {
            let message = format!("the body is incomplete or larger than {most} bytes");
            ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "body_too_large", message)
        })?;
    Ok(Request::from_parts(parts, Body::from(whole)))
}
