//! Verifies signed tokens (JWT, RFC 7519) that name a user.
//!
//! A token is accepted only if a known key signed it, if it is issued for this
//! gateway, and if it is valid at the given time. The client receives the
//! [`TokenError`], which reveals nothing about the keys.

use std::sync::Arc;

use http::HeaderName;
use jsonwebtoken::{Validation, decode, decode_header};
use policy::Timestamp;
use serde_json::{Map, Value};

use super::jwks::JwksCache;
use super::{UserNameError, name};

/// Maximum difference between the clocks of issuer and node, in seconds.
const LEEWAY_S: f64 = 60.0;

/// Maximum length of a token in bytes.
const TOKEN_MAX: usize = 16 * 1024;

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
pub enum TokenError {
    /// No keys have been loaded yet; the same token may be accepted later.
    #[error("the keys that verify user tokens are not loaded yet")]
    KeysNotLoaded,
    /// Not a JWT, or one with unsupported critical headers.
    #[error("the user token is malformed")]
    Malformed,
    /// No key has this id, type and algorithm.
    #[error("the user token is signed with an unknown key or algorithm")]
    UnknownKey,
    /// Signed with another key, or modified.
    #[error("the signature of the user token is invalid")]
    BadSignature,
    /// `exp` is in the past or missing.
    #[error("the user token has expired or has no `exp` claim")]
    Expired,
    /// `nbf` is in the future.
    #[error("the user token is not valid yet")]
    NotYetValid,
    /// `iss` is not the configured issuer.
    #[error("the issuer of the user token is not accepted")]
    WrongIssuer,
    /// `aud` does not contain the configured audience.
    #[error("the user token is for another audience (`aud`)")]
    WrongAudience,
    /// The claim is missing or no valid name.
    #[error("the user token names no user: {0}")]
    NoName(UserNameError),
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
    pub fn claims(
        &self,
        token: &[u8],
        now: Timestamp,
    ) -> Result<Map<String, Value>, TokenError> {
        let claims = self.verified(token)?;
        judge_time(&claims, now.0 as f64 / 1_000.0)?;
        if let Some(issuer) = &self.issuer
            && claims.get("iss").and_then(Value::as_str) != Some(issuer)
        {
            return Err(TokenError::WrongIssuer);
        }
        if !self.is_for_us(claims.get("aud")) {
            return Err(TokenError::WrongAudience);
        }
        Ok(claims)
    }

    /// Verifies the signature of a token and returns its claims.
    fn verified(&self, token: &[u8]) -> Result<Map<String, Value>, TokenError> {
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
            if header.kid.as_deref().is_some_and(|id| !keys.knows(id)) {
                self.keys.request_refresh();
            }
            return Err(TokenError::UnknownKey);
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

    fn is_for_us(&self, audience: Option<&Value>) -> bool {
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

fn judge_time(claims: &Map<String, Value>, now_s: f64) -> Result<(), TokenError> {
    let expires = claims.get("exp").and_then(Value::as_f64);
    if expires.is_none_or(|at| now_s >= at + LEEWAY_S) {
        return Err(TokenError::Expired);
    }
    match claims.get("nbf") {
        None | Some(Value::Null) => Ok(()),
        Some(from) if from.as_f64().is_some_and(|from| now_s + LEEWAY_S >= from) => Ok(()),
        Some(_) => Err(TokenError::NotYetValid),
    }
}
