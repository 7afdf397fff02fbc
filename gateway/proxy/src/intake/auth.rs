//! Identifies the caller: its virtual key and its user, from the headers.
//!
//! If `x-tyr-key` is present, only it counts. Otherwise all headers that may carry a key must carry the same
//! one. Two different keys are refused, because choosing one would be a way around a limit. No store is
//! queried: a key that is not in the snapshot is unknown.
//!
//! A workload may send a token wherever a key is accepted. The token only yields the hash of its
//! key, and all later steps are the same.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use gateway_config::live::LiveConfig;
use gateway_config::users::{TokenError, UserError, WorkloadError, WorkloadToken};
use gateway_telemetry::tags::{self, Tags};
use http::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use memchr::memmem;
use pingora::http::RequestHeader;
use policy::{KeyHash, KeyRefusal, Scope, Timestamp, VirtualKey};
use subtle::ConstantTimeEq;

use crate::reply::error_reply::{ErrorReason, ErrorReply};

/// The header whose key takes precedence over all others.
pub(crate) const TYR_KEY_HEADER: HeaderName = HeaderName::from_static("x-tyr-key");

/// The other headers in which clients send keys.
pub(crate) static KEY_HEADERS: [HeaderName; 4] = [
    AUTHORIZATION,
    HeaderName::from_static("x-api-key"),
    HeaderName::from_static("api-key"),
    HeaderName::from_static("x-goog-api-key"),
];

/// The headers in which clients of Bifrost and LiteLLM send their key.
pub(crate) static ALIAS_HEADERS: [HeaderName; 2] = [
    HeaderName::from_static("x-bf-vk"),
    HeaderName::from_static("x-litellm-api-key"),
];

/// Returns true for the name of a header that may carry a key.
pub(crate) fn is_key_header(name: &str) -> bool {
    let mut others = KEY_HEADERS.iter().chain(&ALIAS_HEADERS);
    TYR_KEY_HEADER == name || others.any(|known| known == name)
}

/// Copies the key in a header of Bifrost or LiteLLM to `x-tyr-key`. A virtual key in another header
/// takes precedence, because a migrated client may still send the key of its former gateway.
pub(crate) fn adopt_alias_headers(head: &mut RequestHeader, live: &LiveConfig) {
    let headers = &head.headers;
    if !ALIAS_HEADERS.iter().any(|name| headers.contains_key(name)) {
        return;
    }
    let is_known = |key: &[u8]| {
        live.policy.key(&KeyHash::new(key)).is_some() || live.workloads.is_addressed_to_us(key)
    };
    let has_own = present(headers, TYR_KEY_HEADER, HeaderValue::as_bytes)
        .next()
        .is_some();
    if has_own || standard_keys(headers).any(is_known) {
        return;
    }
    let keys = ALIAS_HEADERS
        .iter()
        .flat_map(|name| present(headers, name.clone(), optional_bearer));
    let keys: Vec<HeaderValue> = keys.flat_map(HeaderValue::from_bytes).collect();
    for key in keys {
        // This cannot fail, because the header's name and value are valid.
        let _ = head.append_header(TYR_KEY_HEADER, key);
    }
}

/// Removes workload tokens for this gateway that are sent beside `x-tyr-key`. With
/// `client_credential: pass`, they would be forwarded as the client's provider credential.
pub(crate) fn drop_unused_tokens(head: &mut RequestHeader, live: &LiveConfig) {
    if live.workloads.is_empty()
        || present(&head.headers, TYR_KEY_HEADER, HeaderValue::as_bytes)
            .next()
            .is_none()
    {
        return;
    }
    for name in KEY_HEADERS
        .iter()
        .filter(|name| !live.users.is_private(name))
    {
        let has_token = present(&head.headers, name.clone(), optional_bearer)
            .any(|value| live.workloads.is_addressed_to_us(value));
        if has_token {
            head.remove_header(name);
        }
    }
}

/// The virtual key as the client sent it, to keep it out of what is forwarded.
#[derive(Clone, Copy)]
pub(crate) struct SentKey<'a>(Option<&'a [u8]>);

impl<'a> SentKey<'a> {
    pub(crate) fn new(headers: &'a HeaderMap) -> Self {
        // The first key is enough, because a request with different keys is refused.
        let own = present(headers, TYR_KEY_HEADER, HeaderValue::as_bytes).next();
        SentKey(own.or_else(|| standard_keys(headers).next()))
    }

    pub(crate) fn bytes(self) -> Option<&'a [u8]> {
        self.0
    }

    /// Returns true if `value` contains the key.
    pub(crate) fn is_in(self, value: &HeaderValue) -> bool {
        let value = value.as_bytes();
        (self.0).is_some_and(|key| value.len() >= key.len() && memmem::find(value, key).is_some())
    }
}

/// The `retry-after` that clients get while the public keys that verify tokens are not loaded yet.
const KEYS_RETRY: Duration = Duration::from_secs(1);

/// The authenticated caller.
#[derive(Clone, Debug)]
pub(crate) struct CallerIdentity {
    pub key: Arc<VirtualKey>,
    /// The key's name with a number that tells it from earlier keys of that name; `None` if there were none.
    pub qualified_name: Option<Arc<str>>,
    /// The hash of the secret that the client sent. After a rotation, it may be the old secret, which
    /// expires before the key.
    pub sent_hash: KeyHash,
    /// The workload token, if the client sent one instead of the key's secret.
    pub token: Option<Arc<WorkloadToken>>,
    /// The end user, if the request names one.
    pub user: Option<Arc<str>>,
    /// The limits of the end user; `None` if there is no user or no limits apply to users.
    pub user_scope: Option<Arc<Scope>>,
    /// The tags of the request, merged with the tags of its key and team.
    pub tags: Tags,
    /// The key's settings for guardrails, the cache and the content log; `None` if it uses none of them.
    pub content: Option<Arc<policy::ContentSettings>>,
}

impl CallerIdentity {
    /// Returns the owner of the key's stored objects and MCP connections.
    pub(crate) fn owner(&self) -> &Arc<str> {
        self.qualified_name.as_ref().unwrap_or(&self.key.name)
    }
}

/// Returns the caller, or the refusal. A refusal never quotes the key that was sent.
pub(crate) fn identify(
    live: &LiveConfig,
    on_behalf_of: Option<KeyHash>,
    headers: &HeaderMap,
    peer: Option<IpAddr>,
    now: Timestamp,
) -> Result<CallerIdentity, ErrorReply> {
    let (sent_hash, token) = if let Some(hash) = on_behalf_of {
        (hash, None)
    } else {
        let sent = credential(headers)?;
        match live
            .workloads
            .identify(sent, &live.policy, now)
            .map_err(workload_error_reply)?
        {
            Some(token) => (token.key_hash(), Some(token)),
            None => (KeyHash::new(sent), None),
        }
    };
    let key = find_key(live, &sent_hash, now)?;
    let own_key = present(headers, TYR_KEY_HEADER, HeaderValue::as_bytes).next();
    let user = live.users.identify(headers, peer, own_key.is_some(), now);
    let user = user.map_err(user_error_reply)?;
    let user_scope = user
        .as_deref()
        .and_then(|user| live.policy.users()?.scope(user, now));
    let tags = tags::of_request(
        headers,
        &key.tags,
        key.team.as_deref(),
        &live.entries.names().team_tags,
    )
    .map_err(|error| {
        let message = format!("header {}: {error}", tags::HEADER);
        ErrorReply::invalid(message)
    })?;
    Ok(CallerIdentity {
        qualified_name: live.qualified_name(&key),
        content: live.content_settings(&key).map(Arc::new),
        key,
        sent_hash,
        token,
        user,
        user_scope,
        tags,
    })
}

/// Query parameters in which clients repeat their virtual key.
pub(crate) const KEY_PARAMETERS: [&str; 3] = ["key", "api-key", "api_key"];

/// The query for a provider, without parameters that would get around the gateway's checks.
pub(crate) fn upstream_query(query: &str) -> Option<String> {
    const DROPPED: [&str; 6] = [
        // Some servers take the method of a request from these parameters.
        "_method",
        "$httpMethod",
        // Some servers prefer these query parameters to the model in the body.
        "model",
        "deployment",
        // At Google, these parameters can remove the usage from the response.
        "fields",
        "$fields",
    ];
    let is_dropped = |pair: &&str| {
        let name = form_urlencoded::parse(pair.as_bytes()).next();
        let name = name.map(|(name, _)| name).unwrap_or_default();
        let mut dropped = KEY_PARAMETERS.iter().chain(&DROPPED);
        dropped.any(|it| name.eq_ignore_ascii_case(it))
    };
    let kept: Vec<&str> = query.split('&').filter(|pair| !is_dropped(pair)).collect();
    (!kept.is_empty()).then(|| kept.join("&"))
}

/// Authenticates an already identified caller again, against a newer configuration.
///
/// # Errors
/// The caller's virtual key or token is no longer valid.
pub(crate) fn renew(
    live: &LiveConfig,
    caller: &CallerIdentity,
    now: Timestamp,
) -> Result<CallerIdentity, ErrorReply> {
    let user = caller.user.as_deref();
    let hash = match &caller.token {
        Some(token) => live
            .workloads
            .renew(token, &live.policy, now)
            .map_err(workload_error_reply)?,
        None => caller.sent_hash,
    };
    let key = find_key(live, &hash, now)?;
    Ok(CallerIdentity {
        qualified_name: live.qualified_name(&key),
        content: live.content_settings(&key).map(Arc::new),
        key,
        user_scope: user.and_then(|user| live.policy.users()?.scope(user, now)),
        ..caller.clone()
    })
}

fn find_key(
    live: &LiveConfig,
    hash: &KeyHash,
    now: Timestamp,
) -> Result<Arc<VirtualKey>, ErrorReply> {
    let found = live.policy.authenticate(hash, now);
    found.cloned().map_err(|refusal| {
        let key = live.policy.key(hash);
        let unresolved = key.and_then(|key| live.unresolved.get(&key.name));
        key_error_reply(refusal, unresolved.map(|why| &**why))
    })
}

/// Unknown, revoked and expired keys are refused with 401, keys that may become valid with 403.
pub(crate) fn key_error_reply(refusal: KeyRefusal, unresolved: Option<&str>) -> ErrorReply {
    match (refusal, unresolved) {
        (KeyRefusal::Inactive, Some(why)) => {
            let message = format!("the virtual key cannot be used on this node: {why}");
            ErrorReply::new(ErrorReason::UnresolvedReference, message)
        }
        (KeyRefusal::Unknown, _) => refuse("the virtual key is not known"),
        (KeyRefusal::Revoked, _) => refuse("the virtual key was revoked"),
        (KeyRefusal::Expired { at }, _) => refuse(&format!("the virtual key expired at {at}")),
        (KeyRefusal::Inactive, None) => {
            ErrorReply::new(ErrorReason::Forbidden, "the virtual key is not active")
        }
        (KeyRefusal::NotYetValid { from }, _) => {
            let message = format!("the virtual key is not valid before {from}");
            ErrorReply::new(ErrorReason::Forbidden, message)
        }
    }
}

pub(crate) fn user_error_reply(problem: UserError) -> ErrorReply {
    let message = problem.to_string();
    match problem {
        UserError::Token(cause) => token_error_reply(Some(cause), ErrorReason::NoUser, message),
        UserError::BadHeader(_) | UserError::BadField(_) | UserError::Ambiguous => {
            ErrorReply::invalid(message)
        }
        UserError::Missing | UserError::Untrusted => ErrorReply::new(ErrorReason::NoUser, message),
    }
}

fn workload_error_reply(error: WorkloadError) -> ErrorReply {
    let cause = match error {
        WorkloadError::Token(cause) => Some(cause),
        _ => None,
    };
    token_error_reply(cause, ErrorReason::Unauthenticated, error.to_string())
}

/// Returns the reply for a refused token. If the public key to verify it may still be loaded, the reply
/// asks the client to retry.
fn token_error_reply(
    cause: Option<TokenError>,
    reason: ErrorReason,
    message: String,
) -> ErrorReply {
    let retry_after = match cause {
        Some(TokenError::KeysNotLoaded) => Some(KEYS_RETRY),
        Some(TokenError::NewKey(wait)) => Some(wait),
        _ => None,
    };
    ErrorReply {
        retry_after,
        ..ErrorReply::new(
            retry_after.map_or(reason, |_| ErrorReason::NotReady),
            message,
        )
    }
}

fn refuse(message: &str) -> ErrorReply {
    ErrorReply::new(ErrorReason::Unauthenticated, message)
}

fn credential(headers: &HeaderMap) -> Result<&[u8], ErrorReply> {
    let own = present(headers, TYR_KEY_HEADER, HeaderValue::as_bytes);
    if let Some(value) = agreed_key(own)? {
        return Ok(value);
    }
    agreed_key(standard_keys(headers))?.ok_or_else(|| {
        refuse(
            "no virtual key: send it as 'Authorization: Bearer', 'x-api-key', 'api-key', \
             'x-goog-api-key' or 'x-tyr-key'",
        )
    })
}

fn standard_keys(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    KEY_HEADERS.iter().flat_map(|name| {
        let read = if name == AUTHORIZATION {
            bearer
        } else {
            HeaderValue::as_bytes
        };
        present(headers, name.clone(), read)
    })
}

fn present<'a>(
    headers: &'a HeaderMap,
    name: HeaderName,
    read: fn(&'a HeaderValue) -> &'a [u8],
) -> impl Iterator<Item = &'a [u8]> {
    headers
        .get_all(name)
        .iter()
        .map(read)
        .map(<[u8]>::trim_ascii)
        .filter(|value| !value.is_empty())
}

/// Returns the key that all headers agree on, or `None` if there is no key. Fails if two keys differ.
fn agreed_key<'a>(
    mut values: impl Iterator<Item = &'a [u8]>,
) -> Result<Option<&'a [u8]>, ErrorReply> {
    let Some(first) = values.next() else {
        return Ok(None);
    };
    if values.all(|value| bool::from(value.ct_eq(first))) {
        Ok(Some(first))
    } else {
        Err(refuse(
            "two different keys were sent in two headers; send one",
        ))
    }
}

/// The token of a `Bearer` credential (RFC 6750, section 2.1); another scheme counts as absent.
fn bearer(value: &HeaderValue) -> &[u8] {
    let bytes = value.as_bytes();
    match bytes.split_at_checked(7) {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case(b"bearer ") => token,
        _ => &[],
    }
}

fn optional_bearer(value: &HeaderValue) -> &[u8] {
    match bearer(value) {
        [] => value.as_bytes(),
        token => token,
    }
}

#[cfg(test)]
mod tests;
