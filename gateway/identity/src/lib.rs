//! Identifies end users and workloads.
//!
//! `token` verifies a JWT with the keys that `jwks` keeps current. `workload` maps a token to a virtual
//! key. This module identifies the user of a request, in addition to its virtual key.
//!
//! A user name is accepted only from a trusted address or in a verified token. A request with an
//! invalid token is refused. A user header from an untrusted address is ignored, unless users have
//! limits. It is then refused, because its sender expects those limits to apply.

mod body;
mod claims;
mod crypto;
mod jwks;
mod key_set;
#[cfg(test)]
mod tests;
mod token;
mod workload;

use std::net::IpAddr;
use std::sync::Arc;

pub use body::user_in_json;
pub use claims::claim_pointer;
use gateway_protocol::header_text;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use ipnet::IpNet;
pub use jwks::{JWKS_TYPES, JwksCache, JwksFetchError, refresh_if_due as refresh_keys};
pub use key_set::{KeySet, KeySetError};
use policy::{CounterTable, Snapshot, Timestamp};
pub use token::{TokenError, TokenVerifier};
pub use workload::{WorkloadError, WorkloadIssuer, WorkloadResolver, WorkloadToken};

/// The default header that names the user.
pub const DEFAULT_HEADER: &str = "x-tyr-user";

/// Maximum length of a user name in characters.
pub const NAME_MAX: usize = 128;

/// Identifies users by the rules of `governance.users`.
#[derive(Clone, Debug)]
pub struct UserResolver {
    /// The headers that may name the user, in order of precedence.
    headers: Vec<HeaderName>,
    from_body: bool,
    trusted_from: Vec<IpNet>,
    token: Option<TokenVerifier>,
    required: bool,
    has_limits: bool,
}

/// Why a user name is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserNameError {
    /// The claim is missing or has another type.
    #[error("the claim is missing or not a string")]
    NoText,
    /// The name is empty or has only white space.
    #[error("the name is empty")]
    Empty,
    /// The name has more than [`NAME_MAX`] characters.
    #[error("the name is longer than {NAME_MAX} characters")]
    TooLong,
    #[error("the name contains control characters")]
    Unprintable,
}

/// Why a request is refused because of its user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    /// Users are required, and the request names none.
    #[error("no user: this gateway requires a verified user for every request")]
    Missing,
    /// Users have limits, and a sender that is not trusted has named one.
    #[error(
        "this address may not name a user; an operator can add it to `governance.users.trusted_from`"
    )]
    Untrusted,
    /// A trusted sender has put an invalid user name in the user header.
    #[error("invalid user header: {0}")]
    BadHeader(UserNameError),
    /// A trusted sender has put an invalid user name in the request body.
    #[error("invalid user in the body: {0}")]
    BadField(UserNameError),
    /// A trusted sender named two users, or a request carries two tokens.
    #[error("two different users or user tokens were sent; send one")]
    Ambiguous,
    /// The user's token failed verification.
    #[error(transparent)]
    Token(#[from] TokenError),
}

impl Default for UserResolver {
    /// Trusts no address and no token, so no request has a user.
    fn default() -> Self {
        UserResolver {
            headers: vec![HeaderName::from_static(DEFAULT_HEADER)],
            from_body: false,
            trusted_from: Vec::new(),
            token: None,
            required: false,
            has_limits: false,
        }
    }
}

impl UserResolver {
    /// `header` names the user if the connection comes from `trusted_from`. A
    /// token takes precedence over it. `required` refuses requests without a user.
    pub fn new(
        header: HeaderName,
        trusted_from: Vec<IpNet>,
        token: Option<TokenVerifier>,
        required: bool,
    ) -> Self {
        crypto::install();
        UserResolver {
            headers: vec![header],
            from_body: false,
            trusted_from,
            token,
            required,
            has_limits: false,
        }
    }

    /// Adds further places in which trusted senders name the user.
    #[must_use]
    pub fn with_fallbacks(mut self, headers: &[HeaderName], from_body: bool) -> Self {
        self.headers.extend_from_slice(headers);
        self.from_body = from_body;
        self
    }

    /// Sets whether users have limits. If so, a user header from an untrusted address is refused and
    /// not ignored.
    #[must_use]
    pub fn with_limits(self, has_limits: bool) -> Self {
        Self { has_limits, ..self }
    }

    /// Returns true if any client can name a user.
    pub fn can_identify(&self) -> bool {
        self.token.is_some() || !self.trusted_from.is_empty()
    }

    /// Returns true if the body of a request from `peer` may name its user.
    pub fn reads_body(&self, peer: Option<IpAddr>) -> bool {
        self.from_body && self.trusts(peer)
    }

    /// Completes [`identify`](Self::identify) for a request whose head names no user. `named` is
    /// the name in its body.
    ///
    /// # Errors
    /// The request must be refused.
    pub fn identify_by_body(&self, named: Option<&str>) -> Result<Option<Arc<str>>, UserError> {
        match named {
            Some(name) => body::name(name).map(Some).map_err(UserError::BadField),
            None if self.required => Err(UserError::Missing),
            None => Ok(None),
        }
    }

    /// Returns the keys of the token issuer, which must be refreshed.
    pub fn keys(&self) -> Option<Arc<JwksCache>> {
        self.token.as_ref().map(|token| Arc::clone(&token.keys))
    }

    /// Returns true if a header is for the gateway only and must not reach a
    /// provider.
    pub fn is_private(&self, name: &HeaderName) -> bool {
        let token = self.token.as_ref().map(|token| &token.header);
        self.headers.contains(name) || token == Some(name)
    }

    /// Returns the user of a request on a connection from `peer`. `own_key` is
    /// true if the virtual key came in `x-tyr-key`.
    ///
    /// # Errors
    /// The request must be refused.
    pub fn identify(
        &self,
        headers: &HeaderMap,
        peer: Option<IpAddr>,
        own_key: bool,
        now: Timestamp,
    ) -> Result<Option<Arc<str>>, UserError> {
        let user = match self.of_token(headers, own_key, now)? {
            Some(user) => Some(user),
            None if self.trusts(peer) => self.of_header(headers)?,
            None if self.has_limits && self.headers.iter().any(|it| headers.contains_key(it)) => {
                return Err(UserError::Untrusted);
            }
            None => None,
        };
        match user {
            None if self.required && !self.reads_body(peer) => Err(UserError::Missing),
            user => Ok(user),
        }
    }

    fn of_token(
        &self,
        headers: &HeaderMap,
        own_key: bool,
        now: Timestamp,
    ) -> Result<Option<Arc<str>>, UserError> {
        let Some(rule) = &self.token else {
            return Ok(None);
        };
        // Without `x-tyr-key`, the `authorization` header holds the virtual key and not a user token.
        if rule.header == header::AUTHORIZATION && !own_key {
            return Ok(None);
        }
        match one(headers, &rule.header, token_of)? {
            Some(token) => Ok(Some(rule.user(token, now)?)),
            None => Ok(None),
        }
    }

    fn of_header(&self, headers: &HeaderMap) -> Result<Option<Arc<str>>, UserError> {
        for header in &self.headers {
            if let Some(value) = one(headers, header, HeaderValue::as_bytes)? {
                return name(value).map(Some).map_err(UserError::BadHeader);
            }
        }
        Ok(None)
    }

    fn trusts(&self, peer: Option<IpAddr>) -> bool {
        // A dual-stack socket reports IPv4 addresses as mapped IPv6.
        let peer = peer.map(|peer| peer.to_canonical());
        peer.is_some_and(|peer| self.trusted_from.iter().any(|net| net.contains(&peer)))
    }
}

/// Removes idle users and their counters. Clients choose the names of users, so
/// memory would otherwise grow until the next reload.
pub fn forget_idle(policy: &Snapshot, counters: &CounterTable, now: Timestamp) {
    if let Some(users) = policy.users() {
        users.sweep(now);
        counters.drop_idle(now);
    }
}

/// Parses a user name by the rules for the user header of a request.
pub fn parse_user_name(text: &str) -> Result<Arc<str>, UserNameError> {
    name(text.as_bytes())
}

/// Returns the only value of a header. Empty values count as absent.
fn one<'a>(
    headers: &'a HeaderMap,
    name: &HeaderName,
    read: fn(&'a HeaderValue) -> &'a [u8],
) -> Result<Option<&'a [u8]>, UserError> {
    let values = headers.get_all(name).iter();
    let mut values = values
        .map(|value| read(value).trim_ascii())
        .filter(|value| !value.is_empty());
    let first = values.next();
    if values.all(|value| Some(value) == first) {
        Ok(first)
    } else {
        Err(UserError::Ambiguous)
    }
}

/// Returns a token without its scheme `Bearer`, which is optional (RFC 6750,
/// section 2.1). Other schemes carry no token.
fn token_of(value: &HeaderValue) -> &[u8] {
    let bytes = value.as_bytes().trim_ascii();
    match bytes.iter().position(|byte| *byte == b' ') {
        None => bytes,
        Some(end) if bytes[..end].eq_ignore_ascii_case(b"bearer") => &bytes[end..],
        Some(_) => &[],
    }
}

/// Validates a user name.
fn name(value: &[u8]) -> Result<Arc<str>, UserNameError> {
    let text = header_text::decode(value);
    let text = text.trim();
    if text.is_empty() {
        return Err(UserNameError::Empty);
    }
    if text.chars().any(char::is_control) {
        return Err(UserNameError::Unprintable);
    }
    if text.chars().count() > NAME_MAX {
        return Err(UserNameError::TooLong);
    }
    Ok(text.into())
}
