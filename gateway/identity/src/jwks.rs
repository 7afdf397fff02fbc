//! Fetches the public keys of a token issuer and keeps them current.
//!
//! Requests read the last valid set and never wait for a fetch. A failed fetch
//! keeps that set. Each configured source has one [`JwksCache`], which is kept
//! across reloads. Only [`refresh_if_due`] replaces its set; it runs on a thread
//! that serves no requests.
//!
//! The last valid set is also kept in `data_dir`, for a start while the issuer is unavailable.
//!
//! A set is fetched every five minutes. A token with an unknown key id causes an earlier fetch, at most
//! every 10 s, so that forged ids cannot flood the issuer. For example, a token names a new key 4 s
//! after a fetch. Its key is expected in 8 s: 6 s of pause, and 2 s for the fetch. If that fetch does
//! not bring the key, the id is marked as missing, and no further wait is suggested for it.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use gateway_net::upstream::{ClientPool, Endpoint, SendError, UpstreamError};
use http::{HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use parking_lot::Mutex;
use policy::Timestamp;
use sha2::{Digest, Sha256};

use super::key_set::{KeySet, KeySetError};

/// The age at which an issuer's JWK set (its public keys) is fetched again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Minimum time between two fetches, even if tokens name unknown keys.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
/// The timeout of a whole fetch, including the connection.
const FETCH_TIME: Duration = Duration::from_secs(10);
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// How long a fetch usually takes once it is due. It is added to the wait that `request_key` returns.
const USUAL_FETCH: Duration = Duration::from_secs(2);
/// Maximum number of unknown key ids that are remembered.
const UNKNOWN_IDS_MAX: usize = 64;
/// Maximum size of a fetched JWK set, in bytes.
const SET_MAX: usize = 1024 * 1024;

/// The `Accept` header of a JWKS request. Kubernetes serves only the first type, which RFC 7517
/// defines.
pub const JWKS_TYPES: HeaderValue =
    HeaderValue::from_static("application/jwk-set+json, application/json");

/// Why a fetch failed. The last valid set stays in use.
#[derive(Debug, thiserror::Error)]
pub enum JwksFetchError {
    /// The request could not be sent or received no response.
    #[error("the request failed")]
    Send(#[source] SendError),
    /// The response took too long.
    #[error("no complete response within {FETCH_TIME:?}")]
    TimedOut,
    /// The status is not a success.
    #[error("the server returned status {0}")]
    Status(u16),
    /// The response is incomplete or too large.
    #[error("the response is incomplete or larger than {SET_MAX} bytes")]
    Body,
    /// The response is not a usable JWK set.
    #[error("the response is not a usable JWK set")]
    Set(#[source] KeySetError),
}

/// The public keys of one issuer.
#[derive(Debug)]
pub struct JwksCache {
    source: JwksSource,
    set: ArcSwapOption<KeySet>,
    /// True if a token has named an unknown key since the last fetch began.
    wanted: AtomicBool,
    /// The hashes of key ids that tokens have named but the set lacked. The value is true once a later
    /// fetch has completed, so that waiting for the key is pointless.
    unknown_ids: Mutex<BTreeMap<u64, bool>>,
    /// When the last fetch began, in Unix milliseconds, or 0 before the first fetch.
    tried_at: AtomicU64,
}

#[derive(Debug)]
enum JwksSource {
    /// The set is a fixed text from the configuration, and changes only with a reload.
    Text,
    Web {
        endpoint: Box<Endpoint>,
        uri: Uri,
        allow_private: bool,
    },
}

impl JwksCache {
    fn new(source: JwksSource, set: Option<KeySet>) -> Self {
        JwksCache {
            source,
            set: ArcSwapOption::from_pointee(set),
            wanted: AtomicBool::new(false),
            unknown_ids: Mutex::default(),
            tried_at: AtomicU64::new(0),
        }
    }

    /// Creates a cache from the text of a JWK set, which is never refreshed.
    ///
    /// # Errors
    /// The text is not a usable JWK set.
    pub fn from_text(text: &str) -> Result<Self, KeySetError> {
        super::crypto::install();
        let set = KeySet::parse(text.as_bytes())?;
        Ok(Self::new(JwksSource::Text, Some(set)))
    }

    /// Creates an empty cache for an `http` or `https` URL, which is fetched under
    /// the same egress rule as providers.
    ///
    /// # Errors
    /// The URL cannot be used.
    pub fn from_url(
        uri: &Uri,
        allow_private: bool,
        clients: &ClientPool,
    ) -> Result<Self, UpstreamError> {
        let endpoint = clients.documents(uri, allow_private, CONNECT_TIME)?;
        let source = JwksSource::Web {
            endpoint: Box::new(endpoint),
            uri: uri.clone(),
            allow_private,
        };
        Ok(Self::new(source, None))
    }

    /// Returns true if the keys come from this URL with the same setting for private addresses, so that a
    /// reload can keep them.
    pub fn is_from_url(&self, address: &Uri, private: bool) -> bool {
        match &self.source {
            JwksSource::Text => false,
            JwksSource::Web {
                uri, allow_private, ..
            } => uri == address && *allow_private == private,
        }
    }

    /// Returns the last valid set, or `None` before the first successful fetch.
    pub(crate) fn current(&self) -> Option<Arc<KeySet>> {
        self.set.load_full()
    }

    /// Returns true if `set` is still the set in use.
    pub(crate) fn is_current(&self, set: Option<&Arc<KeySet>>) -> bool {
        self.set.load().as_ref().map(Arc::as_ptr) == set.map(Arc::as_ptr)
    }

    /// Returns true if there are no keys, so that every token is refused.
    pub fn is_empty(&self) -> bool {
        self.set.load().is_none()
    }

    /// Loads the set that was last fetched from the same URL, unless there is one already. Blocks.
    pub fn load_last_good(&self, data_dir: &Path) {
        let JwksSource::Web { uri, .. } = &self.source else {
            return;
        };
        if !self.is_empty() {
            return;
        }
        let path = last_good_path(data_dir, uri);
        let parse = |text: Vec<u8>| KeySet::parse(&text).map_err(io::Error::other);
        match fs::read(&path).and_then(parse) {
            Ok(set) => self.set.store(Some(Arc::new(set))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read the saved keys that verify user tokens");
            }
        }
    }

    /// Requests a fetch, because a token named an unknown key. Returns the time after which the key may
    /// be known, or `None` if waiting is pointless: the set is fixed, or was fetched since the id first
    /// appeared.
    pub(crate) fn request_key(&self, id: &str, now: Timestamp) -> Option<Duration> {
        if matches!(self.source, JwksSource::Text) {
            return None;
        }
        self.wanted.store(true, Ordering::Relaxed);
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(id);
        let mut ids = self.unknown_ids.lock();
        if ids.len() >= UNKNOWN_IDS_MAX && !ids.contains_key(&hash) {
            // Evict an id that a fetch did not bring, so that forged ids neither fill memory nor block
            // a real one for long.
            let missing = *ids.iter().find(|(_, is_missing)| **is_missing)?.0;
            ids.remove(&missing);
        }
        let waited = now.since(Timestamp(self.tried_at.load(Ordering::Relaxed)));
        (!*ids.entry(hash).or_default())
            .then(|| FETCH_INTERVAL_MIN.saturating_sub(waited) + USUAL_FETCH)
    }

    /// Returns true if the keys were never fetched or are old. An empty cache or a token with an unknown key
    /// shortens the wait to `FETCH_INTERVAL_MIN`.
    fn is_due(&self, now: Timestamp) -> bool {
        if matches!(self.source, JwksSource::Text) {
            return false;
        }
        let tried_at = Timestamp(self.tried_at.load(Ordering::Relaxed));
        let waited = now.since(tried_at);
        let soon = self.wanted.load(Ordering::Relaxed) || self.is_empty();
        tried_at.0 == 0 || waited >= REFRESH_INTERVAL || (soon && waited >= FETCH_INTERVAL_MIN)
    }

    /// Fetches the set once. If that fails, the last valid set stays in use.
    ///
    /// # Errors
    /// The fetch failed.
    pub async fn refresh(&self, data_dir: &Path, now: Timestamp) -> Result<(), JwksFetchError> {
        let JwksSource::Web { endpoint, uri, .. } = &self.source else {
            return Ok(());
        };
        self.tried_at.store(now.0.max(1), Ordering::Relaxed);
        self.wanted.store(false, Ordering::Relaxed);
        let requested = Vec::from_iter(self.unknown_ids.lock().keys().copied());
        let fetched = tokio::time::timeout(FETCH_TIME, fetch(endpoint, uri)).await;
        let text = fetched.map_err(|_| JwksFetchError::TimedOut)??;
        let set = KeySet::parse(&text).map_err(JwksFetchError::Set)?;
        if let Err(error) = save(&last_good_path(data_dir, uri), &text) {
            tracing::warn!(%error, "cannot save the keys that verify user tokens");
        }
        self.set.store(Some(Arc::new(set)));
        for (hash, is_missing) in self.unknown_ids.lock().iter_mut() {
            *is_missing |= requested.contains(hash);
        }
        Ok(())
    }
}

/// Returns the file that keeps the last good set. Its name is a hash of the URL, so that one issuer's
/// keys never verify another's tokens.
fn last_good_path(data_dir: &Path, uri: &Uri) -> PathBuf {
    let hash = Sha256::digest(uri.to_string());
    data_dir.join(format!("jwks-{}.json", hex::encode(&hash[..16])))
}

fn save(path: &Path, text: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|saved| saved == text) {
        return Ok(());
    }
    durable_file::replace_shared_file(path, text)
}

async fn fetch(endpoint: &Endpoint, uri: &Uri) -> Result<Bytes, JwksFetchError> {
    let mut request = Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = uri.clone();
    request.headers_mut().insert(header::ACCEPT, JWKS_TYPES);
    let response = endpoint.send(request).await.map_err(JwksFetchError::Send)?;
    let status = response.status();
    if !status.is_success() {
        return Err(JwksFetchError::Status(status.as_u16()));
    }
    let body = Limited::new(response.into_body(), SET_MAX).collect().await;
    Ok(body.map_err(|_| JwksFetchError::Body)?.to_bytes())
}

/// Fetches the set if a fetch is due.
pub async fn refresh_if_due(keys: &JwksCache, data_dir: &Path, now: Timestamp) {
    if !keys.is_due(now) {
        return;
    }
    // After a reload has changed the URL, the new cache is empty, and may have a saved set.
    keys.load_last_good(data_dir);
    match keys.refresh(data_dir, now).await {
        Ok(()) => tracing::debug!("fetched the keys that verify user tokens"),
        Err(error) => {
            let cause = std::error::Error::source(&error).map(ToString::to_string);
            let host = match &keys.source {
                JwksSource::Web { uri, .. } => uri.host(),
                JwksSource::Text => None,
            };
            let kept = keys.current().is_some();
            tracing::warn!(%error, cause, kept, host, "cannot fetch the keys that verify user tokens");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_is_due_by_age_and_on_demand_with_a_pause() {
        let uri = Uri::from_static("https://issuer.example/keys?p=a");
        let keys = JwksCache::from_url(&uri, false, &ClientPool::new()).unwrap();
        let at = |seconds: u64| Timestamp(1_000_000 + seconds * 1_000);
        assert!(keys.is_due(at(0)), "never tried");
        keys.tried_at.store(at(0).0, Ordering::Relaxed);
        assert!(!keys.is_due(at(9)), "tried just now");
        assert!(keys.is_due(at(10)), "still without a set");
        let set = KeySet::parse(super::super::tests::ED_SET.as_bytes()).unwrap();
        keys.set.store(Some(Arc::new(set)));
        assert!(!keys.is_due(at(299)));
        assert!(keys.is_due(at(300)), "old");
        assert_eq!(keys.request_key("new", at(7)), Some(Duration::from_secs(5)));
        assert!(!keys.is_due(at(9)), "asked for too soon");
        assert!(keys.is_due(at(10)), "asked for");
        assert!(keys.is_from_url(&uri, false));
        assert!(!keys.is_from_url(&uri, true));
    }

    #[test]
    fn only_web_addresses_are_taken() {
        for address in ["ftp://issuer.example/keys", "/keys"] {
            let uri: Uri = address.parse().unwrap();
            assert!(
                JwksCache::from_url(&uri, false, &ClientPool::new()).is_err(),
                "{address}"
            );
        }
    }
}
