//! Fetches and renews the short-lived credentials of AWS, Azure and Google Cloud.
//!
//! A credential is looked up when a node starts, and renewed in the background well before it expires. A
//! request waits for a lookup only if there is no valid credential, as after a serverless platform has frozen
//! the process. Nothing is looked up for providers without `auth`.
//!
//! For example, a token that lasts 60 minutes is renewed after 50. If that fails, requests use the old token
//! for 10 more minutes while the lookup is retried.

mod aws;
mod azure;
mod google;
mod lookup;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
pub use aws::{AwsAuth, AwsKeys, AwsRole, is_region, region_in};
use aws_credential_types::Credentials;
pub use azure::{AzureAuth, EntraApplication, EntraProof, ManagedIdentity};
use bytes::Bytes;
use futures_util::future::BoxFuture;
pub use google::GoogleAuth;
use http::{HeaderName, HeaderValue, Request, header};
use http_body_util::Full;
use lookup::FilesRead;
use parking_lot::Mutex;
use policy::{Clock, Timestamp};
use reqsign_core::StaticEnv;
use tokio::sync::Notify;

use super::error::{Causes, SendError};
use super::renewal::Renewal;
use super::secret::Secret;
use crate::clock::{self, NodeClock, SystemClock};

/// The timeout for obtaining a credential from a cloud (a lookup), which may ask several services.
const LOOKUP_TIME: Duration = Duration::from_secs(15);
/// The longest time that a request waits for a credential to be obtained.
const REQUEST_WAIT: Duration = Duration::from_secs(5);
/// Shortest time between two lookups because a file has changed or the credential has expired.
const CHANGE_PAUSE: Duration = Duration::from_secs(1);
/// The minimum time between two lookups that are due to a provider refusing the credential.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// How a provider signs in to its cloud.
#[derive(Clone)]
pub struct CloudAuth {
    /// The cloud, and what identifies this gateway there.
    pub method: CloudMethod,
    /// The environment variables by which the clouds' own SDKs find credentials.
    pub variables: BTreeMap<String, String>,
}

/// A cloud, and what identifies this gateway there.
#[derive(Clone, Debug)]
pub enum CloudMethod {
    Aws(AwsAuth),
    Azure(AzureAuth),
    Google(GoogleAuth),
}

/// The current credential of one provider.
pub struct CloudCredential {
    provider: Arc<str>,
    auth: CloudAuth,
    current: ArcSwapOption<CurrentCredential>,
    clock: Arc<NodeClock>,
    lookups: Mutex<Lookups>,
    lookup_ended: Notify,
    has_tried: AtomicBool,
    was_refused: AtomicBool,
}

#[derive(Debug)]
struct Lookups {
    renewal: Renewal,
    /// The files that the last lookup has read. A change to one of them triggers a new lookup.
    files: FilesRead,
    /// True if the last lookup has failed, and there was no valid credential when it began.
    is_in_outage: bool,
}

/// A credential as a cloud issued it.
#[derive(Debug)]
struct Issued {
    form: IssuedForm,
    /// The expiry in seconds since 1970, or `None` if the credential does not expire.
    expires_at: Option<i64>,
    /// True if the cloud accepts the expired credential for as long as it cannot issue a new credential.
    outlives_expiry: bool,
    /// The secret parts of the credential, which are masked in logs and error messages.
    secrets: Vec<Secret>,
}

#[derive(Debug)]
enum IssuedForm {
    /// Keys that sign requests.
    Aws(Credentials),
    /// A header that is added to each request, such as a bearer token.
    Header(HeaderName, HeaderValue),
}

#[derive(Debug)]
struct CurrentCredential {
    issued: Arc<Issued>,
    /// The expiry on the monotonic clock and on the wall clock. Both are checked, because the monotonic clock
    /// stands still while a machine is suspended.
    valid_until: Option<(Instant, Timestamp)>,
}

/// Why there is no credential. The text contains no secret.
#[derive(Debug, thiserror::Error)]
enum CloudError {
    #[error("{}", Causes(.0))]
    Lookup(#[from] reqsign_core::Error),
    #[error("found none in the environment or in files, and the metadata service failed: {}",
        Causes(.0))]
    Metadata(#[source] reqsign_core::Error),
    #[error("the profile '{0}' has no credentials")]
    Profile(String),
    #[error("`credential_source` cannot be '{0}'")]
    Source(String),
    #[error("found none in the environment, in files or at the metadata service")]
    Missing,
    #[error("{who} returned {status}: {said}")]
    Refused {
        who: &'static str,
        status: u16,
        said: String,
    },
    #[error("{0}")]
    Response(&'static str),
    #[error("the lookup took longer than {LOOKUP_TIME:?}")]
    TimedOut,
}

impl CloudAuth {
    /// Returns the cloud's name, which also serves as the name of the provider's credential.
    pub fn name(&self) -> &'static str {
        match self.method {
            CloudMethod::Aws(_) => "aws",
            CloudMethod::Azure(_) => "azure",
            CloudMethod::Google(_) => "google",
        }
    }

    /// Returns a stand-in for the cloud's credential, for code that expects a provider's static key. It
    /// changes with the configuration but not with a renewal, and is replaced before a request is sent.
    pub fn placeholder(&self) -> Secret {
        let secrets = match &self.method {
            CloudMethod::Aws(aws) => {
                let keys = aws.keys.iter().flat_map(|keys| {
                    let pair = [&keys.access_key_id, &keys.secret_access_key];
                    pair.into_iter().chain(&keys.session_token)
                });
                keys.map(Secret::id).collect()
            }
            CloudMethod::Azure(AzureAuth::ApiKey { key, .. }) => vec![key.id()],
            CloudMethod::Azure(AzureAuth::Managed(identity)) => {
                identity.header.iter().map(Secret::id).collect()
            }
            CloudMethod::Azure(AzureAuth::Entra(application)) => match &application.proof {
                EntraProof::ClientSecret(secret) => vec![secret.id()],
                EntraProof::TokenFile(_) => Vec::new(),
            },
            CloudMethod::Google(google) => google.credentials.iter().map(Secret::id).collect(),
        };
        // `Debug` hides the values of secrets, so their ids are added to make the hash depend on them.
        let text = format!("{:?} {secrets:?}", self.method);
        Secret::new(format!("{}-{:016x}", self.name(), Secret::new(text).id()))
    }

    /// Returns the credential if the configuration contains it, so that no lookup is needed.
    fn fixed(&self) -> Option<Issued> {
        match &self.method {
            CloudMethod::Aws(aws) => aws.fixed(),
            CloudMethod::Azure(azure) => azure.fixed(),
            CloudMethod::Google(_) => None,
        }
    }

    async fn fetch(&self, files: &FilesRead) -> Result<Issued, CloudError> {
        let home = self.variables.get("HOME").map(PathBuf::from);
        let variables = StaticEnv {
            home_dir: home.filter(|home| !home.as_os_str().is_empty()),
            envs: self.variables.clone().into_iter().collect(),
        };
        let context = lookup::context(&variables, files);
        let fetching = async {
            match &self.method {
                CloudMethod::Aws(aws) => aws.fetch(&context).await,
                CloudMethod::Azure(azure) => azure.fetch(&context).await,
                CloudMethod::Google(google) => google.fetch(&context).await,
            }
        };
        let fetched = tokio::time::timeout(LOOKUP_TIME, fetching).await;
        fetched.unwrap_or(Err(CloudError::TimedOut))
    }
}

impl fmt::Debug for CloudAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudAuth")
            .field("method", &self.method)
            // Only the names of the variables are shown, because their values may be secrets.
            .field("variables", &self.variables.keys())
            .finish()
    }
}

impl CloudCredential {
    /// Creates the credential without a lookup. `earlier` is the provider's credential from before its `auth`
    /// changed, which stays in use until the first lookup succeeds.
    pub(super) fn new(
        provider: Arc<str>,
        auth: CloudAuth,
        clock: Arc<NodeClock>,
        earlier: Option<&Self>,
    ) -> Self {
        let current = match auth.fixed() {
            Some(fixed) => Some(Arc::new(CurrentCredential {
                issued: Arc::new(fixed),
                valid_until: None,
            })),
            None => earlier
                .filter(|earlier| earlier.auth.name() == auth.name())
                .and_then(|earlier| earlier.current.load_full()),
        };
        CloudCredential {
            provider,
            auth,
            current: ArcSwapOption::new(current),
            clock,
            lookups: Mutex::new(Lookups {
                renewal: Renewal::starting(clock::monotonic()),
                files: FilesRead::default(),
                is_in_outage: false,
            }),
            lookup_ended: Notify::new(),
            has_tried: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        }
    }

    /// Returns true if there is a credential that has not expired.
    pub fn is_valid(&self, now: Instant) -> bool {
        let current = self.current.load();
        current
            .as_ref()
            .is_some_and(|it| !self.has_expired(it, now))
    }

    /// Returns true if requests should prefer other providers. A credential that has merely expired
    /// does not count, because requests wait for the next one.
    pub(super) fn is_unavailable(&self, now: Instant) -> bool {
        self.at(now).is_none() && self.lookups.lock().is_in_outage
    }

    /// Returns true once the first lookup is over, whether it succeeded or not.
    pub fn has_tried(&self) -> bool {
        self.has_tried.load(Ordering::Acquire)
    }

    /// Returns the secret parts of the current credential, for masking in logs and error messages.
    pub(super) fn secrets(&self) -> Vec<Secret> {
        let current = self.current.load();
        let current = current.as_ref();
        current.map_or_else(Vec::new, |current| current.issued.secrets.clone())
    }

    /// Records that the provider has refused the credential, which triggers an early lookup.
    pub(super) fn note_refused(&self) {
        self.was_refused.store(true, Ordering::Relaxed);
    }

    /// Returns true if it is time for a lookup. The caller then calls `renew`.
    pub fn take_due(&self, now: Instant) -> bool {
        let mut lookups = self.lookups.lock();
        let has_lapsed = !lookups.is_in_outage && !self.is_valid(now);
        let Lookups { renewal, files, .. } = &mut *lookups;
        let was_refused = self.was_refused.load(Ordering::Relaxed);
        renewal.take_due(now, CHANGE_PAUSE, || has_lapsed || files.have_changed())
            || renewal.take_due(now, REFUSED_PAUSE, || was_refused)
    }

    /// Looks the credential up once. If that fails, the current credential is used until it expires.
    pub async fn renew(&self, now: Instant) {
        self.was_refused.store(false, Ordering::Relaxed);
        let was_valid = self.is_valid(now);
        let files = FilesRead::default();
        let began = (self.clock.signing_time(), SystemClock.now());
        let fetched = self.auth.fetch(&files).await;
        let mut lookups = self.lookups.lock();
        lookups.files = files;
        let stored = fetched.and_then(|issued| self.store(issued, now, began));
        lookups.is_in_outage = stored.is_err() && !was_valid;
        match stored {
            Ok(lifetime) => {
                lookups.renewal.succeeded(now, lifetime);
                let seconds = lifetime.map(|lifetime| lifetime.as_secs());
                tracing::debug!(provider = %self.provider, auth = self.auth.name(), seconds,
                    "signed in to a cloud");
            }
            Err(error) => {
                if lookups.renewal.failed(now) {
                    self.warn(&error, now);
                }
            }
        }
        drop(lookups);
        self.has_tried.store(true, Ordering::Release);
        self.lookup_ended.notify_waiters();
    }

    /// Makes `issued` the current credential, and returns its lifetime. Its lookup began at `now`, which
    /// was `corrected` on the node's clock and `system` on the machine's.
    fn store(
        &self,
        issued: Issued,
        now: Instant,
        (corrected, system): (Timestamp, Timestamp),
    ) -> Result<Option<Duration>, CloudError> {
        let began = match self.auth.method {
            CloudMethod::Aws(_) | CloudMethod::Azure(AzureAuth::Managed(_)) => corrected,
            // These clouds state a lifetime, from which the lookup computed the expiry on the machine's
            // clock.
            CloudMethod::Azure(_) | CloudMethod::Google(_) => system,
        };
        let lifetime = issued.expires_at.map(|at| {
            let at = u64::try_from(at).unwrap_or_default();
            // The cap of one year is above any real lifetime, and keeps additions to a time from overflowing.
            Duration::from_secs(at.saturating_sub(began.millis() / 1_000).min(365 * 86_400))
        });
        self.current.store(Some(Arc::new(CurrentCredential {
            issued: Arc::new(issued),
            valid_until: lifetime.map(|lifetime| (now + lifetime, corrected.plus(lifetime))),
        })));
        match lifetime {
            Some(Duration::ZERO) => Err(CloudError::Response("the issued credential has expired")),
            lifetime => Ok(lifetime),
        }
    }

    /// Returns what a request should await before `authorize`, if it lacks a valid credential. The
    /// future is boxed, because few requests need it.
    pub(super) fn awaited_lookup(
        &self,
        request: &Request<Full<Bytes>>,
    ) -> Option<BoxFuture<'_, ()>> {
        if self.is_valid(clock::monotonic()) || placeholder_header(request).is_none() {
            return None;
        }
        let waiting = async {
            // Register for the notification before the check, so that the end of a lookup is not missed.
            let mut ended = self.lookup_ended.notified();
            while self.expects_credential(clock::monotonic()) {
                ended.await;
                ended = self.lookup_ended.notified();
                if self.lookups.lock().is_in_outage {
                    break;
                }
            }
        };
        Some(Box::pin(async {
            // A timeout is ignored here, because `authorize` then reports the missing credential.
            let _ = tokio::time::timeout(REQUEST_WAIT, waiting).await;
        }))
    }

    /// Returns true if there is no valid credential, and a lookup may soon bring one.
    fn expects_credential(&self, now: Instant) -> bool {
        let lookups = self.lookups.lock();
        if lookups.is_in_outage {
            self.at(now).is_none() && lookups.renewal.is_pending(now)
        } else {
            !self.is_valid(now)
        }
    }

    fn warn(&self, error: &CloudError, now: Instant) {
        let (provider, auth) = (&self.provider, self.auth.name());
        match self.at(now) {
            Some(current) => {
                let left = current
                    .valid_until
                    .map(|(until, _)| until.saturating_duration_since(now).as_secs());
                tracing::warn!(%provider, auth, %error, valid_for_seconds = left,
                    "cannot renew the credential of a provider; the last one is still used");
            }
            None => tracing::warn!(%provider, auth, %error,
                "a provider has no valid credential, so requests to it fail"),
        }
    }

    /// Replaces the stand-in key from [`CloudAuth::placeholder`] in a request by the cloud's token or
    /// signature. A request that carries the client's own credential is left unchanged.
    pub(super) fn authorize(&self, request: &mut Request<Full<Bytes>>) -> Result<(), SendError> {
        let Some(name) = placeholder_header(request).cloned() else {
            return Ok(());
        };
        request.headers_mut().remove(name);
        let refuse = |why: &str| SendError::Credential(why.to_owned());
        let current = self.at(clock::monotonic());
        let current = current.ok_or_else(|| refuse("it is missing or has expired"))?;
        match (&current.issued.form, &self.auth.method) {
            (IssuedForm::Aws(credentials), CloudMethod::Aws(aws)) => {
                let time = UNIX_EPOCH + Duration::from_millis(self.clock.signing_time().millis());
                aws.sign(request, credentials, time)
                    .map_err(SendError::Credential)
            }
            (IssuedForm::Aws(_), _) => Err(refuse("it is of another cloud")),
            (IssuedForm::Header(name, value), _) => {
                request.headers_mut().insert(name.clone(), value.clone());
                Ok(())
            }
        }
    }

    /// Returns the credential to send requests with at `now`, or `None` if there is no usable credential.
    fn at(&self, now: Instant) -> Option<Arc<CurrentCredential>> {
        let current = self.current.load_full();
        current.filter(|it| it.issued.outlives_expiry || !self.has_expired(it, now))
    }

    fn has_expired(&self, current: &CurrentCredential, now: Instant) -> bool {
        let is_over = |(until, time)| until <= now || time <= self.clock.signing_time();
        current.valid_until.is_some_and(is_over)
    }
}

impl fmt::Debug for CloudCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CloudCredential")
            .field("provider", &self.provider)
            .field("auth", &self.auth)
            .finish_non_exhaustive()
    }
}

impl Issued {
    fn header(
        name: HeaderName,
        value: HeaderValue,
        secret: Secret,
        expires_at: Option<i64>,
    ) -> Self {
        Issued {
            form: IssuedForm::Header(name, value),
            expires_at,
            outlives_expiry: false,
            secrets: vec![secret],
        }
    }
}

/// Returns the header with the stand-in key from [`CloudAuth::placeholder`], or `None` if the request has the
/// client's own credential.
fn placeholder_header(request: &Request<Full<Bytes>>) -> Option<&HeaderName> {
    let mut headers = request.headers().iter();
    headers.find_map(|(name, value)| value.is_sensitive().then_some(name))
}

/// Wraps a token as a credential that is sent in `Authorization: Bearer`.
fn bearer(token: String, expires_at: Option<i64>) -> Result<Issued, CloudError> {
    let value = HeaderValue::from_str(&format!("Bearer {token}"));
    let mut value = value.map_err(|_| CloudError::Response("the token is not valid"))?;
    value.set_sensitive(true);
    Ok(Issued::header(
        header::AUTHORIZATION,
        value,
        Secret::new(token),
        expires_at,
    ))
}
