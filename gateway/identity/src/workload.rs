//! Maps the token of a workload to a virtual key.
//!
//! The result is only the key's hash. The caller authenticates that like the hash of a value, so
//! revocation, expiry and limits have one path.
//!
//! A signature costs more than the rest of a request, and a workload repeats its token for an hour.
//! Accepted tokens are therefore cached. An entry holds the key sets and the identities that it was
//! derived from, and counts only while these are in use, so nothing has to invalidate it. Refused
//! tokens are not cached, because anybody can get valid ones from a public issuer.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use policy::{IdentityIndex, KeyHash, Snapshot, Timestamp};
use serde_json::Value;

use crate::token::{Lifetime, TOKEN_MAX};
use crate::{JwksCache, KeySet, TokenError, TokenVerifier, claims, crypto};

/// Maximum number of cached tokens.
const CACHED_MAX: usize = 16_384;

/// The end of a token's signature. Hashing a whole token would take too long.
type CacheKey = [u8; 16];

/// An entry of `governance.issuers`.
#[derive(Debug)]
pub struct WorkloadIssuer {
    /// Its name in `identities`.
    pub name: Arc<str>,
    pub verifier: TokenVerifier,
}

/// Verifies the tokens of all issuers.
#[derive(Default)]
pub struct WorkloadResolver {
    issuers: Vec<WorkloadIssuer>,
    cache: papaya::HashMap<CacheKey, Arc<WorkloadToken>>,
}

/// An accepted token.
pub struct WorkloadToken {
    text: Box<[u8]>,
    key_name: Arc<str>,
    key_hash: KeyHash,
    lifetime: Lifetime,
    identities: Arc<IdentityIndex>,
    key_sets: Vec<(Arc<JwksCache>, Option<Arc<KeySet>>)>,
}

/// Why the token of a workload is refused. No message quotes the token or names a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WorkloadError {
    #[error("{}", .0.describe("token"))]
    Token(TokenError),
    #[error("the token is valid, but matches the `identities` of no virtual key")]
    NoKey,
    #[error("the token is ambiguous: it matches the `identities` of several virtual keys")]
    Ambiguous,
    #[error("the token now belongs to another virtual key; connect again")]
    OtherKey,
}

impl WorkloadResolver {
    pub fn new(issuers: Vec<WorkloadIssuer>) -> Self {
        crypto::install();
        Self {
            issuers,
            cache: papaya::HashMap::new(),
        }
    }

    /// Returns true if no issuer is configured.
    pub fn is_empty(&self) -> bool {
        self.issuers.is_empty()
    }

    /// Returns the keys of all issuers, which must be refreshed.
    pub fn keys(&self) -> impl Iterator<Item = Arc<JwksCache>> {
        self.issuers
            .iter()
            .map(|issuer| Arc::clone(&issuer.verifier.keys))
    }

    /// Returns `None` for a credential that must be treated as the value of a virtual key.
    ///
    /// # Errors
    /// The credential is a token, and is refused.
    pub fn identify(
        &self,
        credential: &[u8],
        policy: &Snapshot,
        now: Timestamp,
    ) -> Result<Option<Arc<WorkloadToken>>, WorkloadError> {
        // In base64, a JSON object begins with this letter.
        if self.is_empty() || !credential.starts_with(b"e") {
            return Ok(None);
        }
        if let Some(token) = self.cached(credential, policy, now) {
            return Ok(Some(token));
        }
        // The value of a key may have any form.
        if encoded_payload(credential).is_none() || policy.key(&KeyHash::new(credential)).is_some()
        {
            return Ok(None);
        }
        let token = Arc::new(self.verify(credential, policy, now)?);
        self.remember(&token, now);
        Ok(Some(token))
    }

    /// Checks the token of a running request or session again, and returns the hash of its key.
    ///
    /// # Errors
    /// The token is no longer accepted for the same key.
    pub fn renew(
        &self,
        token: &WorkloadToken,
        policy: &Snapshot,
        now: Timestamp,
    ) -> Result<KeyHash, WorkloadError> {
        match self.identify(&token.text, policy, now)? {
            Some(renewed) if renewed.key_name == token.key_name => Ok(renewed.key_hash),
            Some(_) => Err(WorkloadError::OtherKey),
            None => Err(WorkloadError::Token(TokenError::WrongIssuer)),
        }
    }

    /// Returns true if a token names a configured issuer and its audience. Nothing is verified.
    pub fn is_addressed_to_us(&self, credential: &[u8]) -> bool {
        unverified_payload(credential).is_some_and(|payload| {
            self.issuers_of(&payload).any(|issuer| {
                payload
                    .as_object()
                    .is_some_and(|it| issuer.verifier.is_for_us(it))
            })
        })
    }

    /// There can be several: many Kubernetes clusters have the same `iss`.
    fn issuers_of(&self, payload: &Value) -> impl Iterator<Item = &WorkloadIssuer> {
        self.issuers
            .iter()
            .filter(move |issuer| issuer.verifier.issuer.as_deref() == payload["iss"].as_str())
    }

    fn verify(
        &self,
        text: &[u8],
        policy: &Snapshot,
        now: Timestamp,
    ) -> Result<WorkloadToken, WorkloadError> {
        let payload =
            unverified_payload(text).ok_or(WorkloadError::Token(TokenError::Malformed))?;
        let identities = Arc::clone(policy.identities());
        let mut key_sets = Vec::new();
        let mut keys = BTreeMap::new();
        let mut lifetime = None;
        let mut refusal = TokenError::WrongIssuer;
        for WorkloadIssuer { name, verifier } in self.issuers_of(&payload) {
            // Read first, so that a refresh during the verification outdates the entry.
            key_sets.push((Arc::clone(&verifier.keys), verifier.keys.current()));
            match verifier.claims(text, now) {
                Ok(verified) => {
                    lifetime = Some(Lifetime::of(&verified));
                    keys.extend(identities.matching_keys(name, &claims::flatten(verified)));
                }
                Err(error) => {
                    refusal = std::cmp::max_by_key(refusal, error, |error| relevance(*error))
                }
            }
        }
        let lifetime = lifetime.ok_or(WorkloadError::Token(refusal))?;
        if keys.len() > 1 {
            tracing::debug!(keys = ?keys.keys(), "a token matches several virtual keys");
            return Err(WorkloadError::Ambiguous);
        }
        let (key_name, key_hash) = keys.pop_first().ok_or(WorkloadError::NoKey)?;
        Ok(WorkloadToken {
            text: text.into(),
            key_name,
            key_hash,
            lifetime,
            identities,
            key_sets,
        })
    }

    fn cached(&self, text: &[u8], policy: &Snapshot, now: Timestamp) -> Option<Arc<WorkloadToken>> {
        let cache_key: &CacheKey = text.last_chunk()?;
        let token = Arc::clone(self.cache.pin().get(cache_key)?);
        let is_valid = is_same_secret(&token.text, text)
            && token.lifetime.check(now).is_ok()
            && Arc::ptr_eq(&token.identities, policy.identities())
            && token
                .key_sets
                .iter()
                .all(|(keys, set)| keys.is_current(set.as_ref()));
        is_valid.then_some(token)
    }

    fn remember(&self, token: &Arc<WorkloadToken>, now: Timestamp) {
        let guard = self.cache.guard();
        if self.cache.len() >= CACHED_MAX {
            // Frees at least a quarter, so that this scan is rare.
            let mut valid = 0;
            for (cache_key, cached) in self.cache.iter(&guard) {
                if valid < CACHED_MAX / 4 * 3 && cached.lifetime.check(now).is_ok() {
                    valid += 1;
                } else {
                    self.cache.remove(cache_key, &guard);
                }
            }
        }
        if let Some(cache_key) = token.text.last_chunk() {
            self.cache.insert(*cache_key, Arc::clone(token), &guard);
        }
    }
}

impl WorkloadToken {
    /// The hash of its virtual key.
    pub fn key_hash(&self) -> KeyHash {
        self.key_hash
    }
}

/// Among issuers with the same `iss`, the one that has signed a token knows best why it is refused.
fn relevance(error: TokenError) -> u8 {
    match error {
        TokenError::WrongIssuer | TokenError::UnknownKey => 0,
        TokenError::BadSignature => 1,
        TokenError::KeysNotLoaded | TokenError::NewKey(_) => 2,
        _ => 3,
    }
}

/// Compares without an early exit. `subtle` would take a function call for each byte.
fn is_same_secret(one: &[u8], other: &[u8]) -> bool {
    let (words, rest) = one.as_chunks::<16>();
    let (other_words, other_rest) = other.as_chunks::<16>();
    let mut difference = 0;
    for (left, right) in words.iter().zip(other_words) {
        difference |= u128::from_ne_bytes(*left) ^ u128::from_ne_bytes(*right);
    }
    for (left, right) in rest.iter().zip(other_rest) {
        difference |= u128::from(left ^ right);
    }
    std::hint::black_box(difference) == 0 && one.len() == other.len()
}

/// Returns the second of exactly three parts.
fn encoded_payload(token: &[u8]) -> Option<&[u8]> {
    let mut parts = token.split(|byte| *byte == b'.');
    let payload = parts.nth(1)?;
    (parts.count() == 1).then_some(payload)
}

fn unverified_payload(token: &[u8]) -> Option<Value> {
    let encoded = encoded_payload(token).filter(|_| token.len() <= TOKEN_MAX)?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

/// The cache has credentials.
impl fmt::Debug for WorkloadResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkloadResolver")
            .field("issuers", &self.issuers)
            .finish_non_exhaustive()
    }
}

/// The text is a credential.
impl fmt::Debug for WorkloadToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkloadToken")
            .field("key_name", &self.key_name)
            .finish_non_exhaustive()
    }
}
