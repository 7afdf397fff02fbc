//! Verifies signed tokens (JWT, RFC 7519) of users and workloads.
//!
//! A token is accepted only if a known key signed it, if it is issued for this
//! gateway, and if it is valid at the given time. The client receives the
//! [`TokenError`], which reveals nothing about the keys.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderName;
use jsonwebtoken::{Validation, decode, decode_header};
use policy::Timestamp;
use serde_json::{Map, Value};

use super::jwks::JwksCache;
use super::{UserNameError, name};

/// Maximum difference between the clocks of issuer and node, in seconds.
const LEEWAY_S: f64 = 60.0;

/// Maximum length of a token in bytes.
pub(crate) const TOKEN_MAX: usize = 16 * 1024;

/// Settings for the verification of tokens.
#[derive(Clone, Debug)]
pub struct TokenVerifier {
    /// The header that carries the token, with or without `Bearer` in front.
    /// `authorization` counts only beside `x-tyr-key`.
    pub header: HeaderName,
    /// Required value of `iss`; `None` = any.
    pub issuer: Option<String>,
    /// One of these must be in `aud`; empty = any.
    pub audience: Vec<String>,
    /// The claim that names the user: a string at the top level of the token.
    pub claim: String,
    /// The issuer's public keys.
    pub keys: Arc<JwksCache>,
}

/// Why a token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.describe("user token"))]
pub enum TokenError {
    /// No keys have been loaded yet; the same token may be accepted later.
    KeysNotLoaded,
    /// Not a JWT, or one with unsupported critical headers.
    Malformed,
    /// No key has this id, type and algorithm.
    UnknownKey,
    /// The issuer may have added the key since the last fetch. The next one is due after this time.
    NewKey(Duration),
    /// Signed with another key, or modified.
    BadSignature,
    /// `exp` is in the past or missing.
    Expired,
    /// `nbf` is in the future.
    NotYetValid,
    /// `iss` is not the configured issuer.
    WrongIssuer,
    /// `aud` does not contain the configured audience.
    WrongAudience,
    /// The claim is missing or no valid name.
    NoName(UserNameError),
}

impl TokenError {
    /// Returns the message, in which `noun` names the kind of token.
    pub(crate) fn describe(self, noun: &str) -> String {
        match self {
            Self::KeysNotLoaded => format!("the keys that verify {noun}s are not loaded yet"),
            Self::Malformed => format!("the {noun} is malformed"),
            Self::UnknownKey => format!("the {noun} is signed with an unknown key or algorithm"),
            Self::NewKey(_) => format!(
                "the {noun} is signed with a key that is not known yet; retry after the issuer's keys are fetched"
            ),
            Self::BadSignature => format!("the signature of the {noun} is invalid"),
            Self::Expired => format!("the {noun} has expired or has no `exp` claim"),
            Self::NotYetValid => format!("the {noun} is not valid yet"),
            Self::WrongIssuer => format!("the issuer of the {noun} is not accepted"),
            Self::WrongAudience => format!("the {noun} is for another audience (`aud`)"),
            Self::NoName(cause) => format!("the {noun} names no user: {cause}"),
        }
    }
}

impl TokenVerifier {
    /// Returns the user that a token names.
    ///
    /// # Errors
    /// The token is refused.
    pub(crate) fn user(&self, token: &[u8], now: Timestamp) -> Result<Arc<str>, TokenError> {
        let claims = self.claims(token, now)?;
        let value = claims.get(&self.claim).and_then(Value::as_str);
        let value = value.ok_or(TokenError::NoName(UserNameError::NoText))?;
        name(value.as_bytes()).map_err(TokenError::NoName)
    }

    /// Returns all that a token says.
    ///
    /// # Errors
    /// The token is refused.
    pub fn claims(&self, token: &[u8], now: Timestamp) -> Result<Map<String, Value>, TokenError> {
        let claims = self.verified(token, now)?;
        Lifetime::of(&claims).check(now)?;
        if let Some(issuer) = &self.issuer
            && claims.get("iss").and_then(Value::as_str) != Some(issuer)
        {
            return Err(TokenError::WrongIssuer);
        }
        if !self.is_for_us(&claims) {
            return Err(TokenError::WrongAudience);
        }
        Ok(claims)
    }

    /// Verifies the signature of a token and returns its claims.
    fn verified(&self, token: &[u8], now: Timestamp) -> Result<Map<String, Value>, TokenError> {
        if token.len() > TOKEN_MAX {
            return Err(TokenError::Malformed);
        }
        let header = decode_header(token).map_err(|_| TokenError::Malformed)?;
        // RFC 7515, section 4.1.11: a token with unknown critical headers is invalid.
        if header.crit.is_some() {
            return Err(TokenError::Malformed);
        }
        let keys = self.keys.current().ok_or(TokenError::KeysNotLoaded)?;
        let Some(key) = keys.find(header.kid.as_deref(), header.alg) else {
            let unknown = header.kid.as_deref().filter(|id| !keys.knows(id));
            let wait = unknown.and_then(|id| self.keys.request_key(id, now));
            return Err(wait.map_or(TokenError::UnknownKey, TokenError::NewKey));
        };
        let mut validation = Validation::new(header.alg);
        // The claims are checked by the caller, against our own clock.
        validation.validate_exp = false;
        validation.validate_aud = false;
        validation.required_spec_claims.clear();
        let decoded = decode(token, key, &validation);
        decoded
            .map(|decoded| decoded.claims)
            .map_err(|_| TokenError::BadSignature)
    }

    pub(crate) fn is_for_us(&self, claims: &Map<String, Value>) -> bool {
        // Cognito's access tokens have no `aud`. AWS's own services compare `client_id` instead.
        let is_access = claims.get("token_use").is_some_and(|it| it == "access");
        let audience = claims
            .get("aud")
            .or(claims.get("client_id").filter(|_| is_access));
        let ours = |value: &Value| {
            let value = value.as_str();
            value.is_some_and(|value| self.audience.iter().any(|ours| ours == value))
        };
        match audience {
            _ if self.audience.is_empty() => true,
            Some(Value::Array(several)) => several.iter().any(ours),
            Some(one) => ours(one),
            None => false,
        }
    }
}

/// The time in which a token is valid, in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime {
    not_before: f64,
    expires: f64,
}

impl Lifetime {
    /// A token without `exp`, or with a time that is not a number, is never valid.
    pub(crate) fn of(claims: &Map<String, Value>) -> Self {
        Self {
            not_before: match claims.get("nbf") {
                None | Some(Value::Null) => f64::NEG_INFINITY,
                Some(from) => from.as_f64().unwrap_or(f64::INFINITY),
            },
            expires: claims
                .get("exp")
                .and_then(Value::as_f64)
                .unwrap_or(f64::NEG_INFINITY),
        }
    }

    pub(crate) fn check(self, now: Timestamp) -> Result<(), TokenError> {
        let now_s = now.0 as f64 / 1_000.0;
        if now_s >= self.expires + LEEWAY_S {
            Err(TokenError::Expired)
        } else if now_s + LEEWAY_S < self.not_before {
            Err(TokenError::NotYetValid)
        } else {
            Ok(())
        }
    }
}
