//! Credentials that clouds issue.
//!
//! They are looked up when a node starts, and renewed in the background well before they expire.
//! A request reads the current one and never waits. Nothing is looked up for providers without
//! `auth`.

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
pub use google::GoogleAuth;
use http::{HeaderName, HeaderValue, Request, header};
use http_body_util::Full;
use lookup::FilesRead;
use parking_lot::Mutex;
use policy::Clock;
use reqsign_core::StaticEnv;

use super::error::{Causes, SendError};
use super::renewal::Renewal;
use super::secret::Secret;
use crate::clock::{self, SystemClock};

/// Timeout of a whole lookup, which may ask several services.
const LOOKUP_TIME: Duration = Duration::from_secs(15);
/// Shortest time between two lookups because a file has changed.
const FILE_PAUSE: Duration = Duration::from_secs(1);
/// The same because a provider has refused the credential.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

/// How a provider signs in to its cloud.
#[derive(Clone)]
pub struct CloudAuth {
    /// The cloud, and what identifies this gateway there.
    pub method: CloudMethod,
    /// The variables by which the clouds' own SDKs find credentials.
    pub variables: BTreeMap<String, String>,
}

/// A cloud, and what identifies this gateway there.
#[derive(Clone, Debug)]
pub enum CloudMethod {
    /// Amazon Web Services.
    Aws(AwsAuth),
    /// Microsoft Azure.
    Azure(AzureAuth),
    /// Google Cloud.
    Google(GoogleAuth),
}

/// The current credential of one provider.
pub struct CloudCredential {
    provider: Arc<str>,
    auth: CloudAuth,
    current: ArcSwapOption<CurrentCredential>,
    lookups: Mutex<Lookups>,
    has_tried: AtomicBool,
    was_refused: AtomicBool,
}

#[derive(Debug)]
struct Lookups {
    renewal: Renewal,
    /// What the last one has read.
    files: FilesRead,
}

/// A credential as a cloud issued it.
#[derive(Debug)]
struct Issued {
    form: IssuedForm,
    /// In seconds since 1970; `None` if it does not expire.
    expires_at: Option<i64>,
    /// What must not be shown of it.
    secrets: Vec<Secret>,
}

#[derive(Debug)]
enum IssuedForm {
    /// Keys that sign requests.
    Aws(Credentials),
    /// A header.
    Header(HeaderName, HeaderValue),
}

#[derive(Debug)]
struct CurrentCredential {
    issued: Arc<Issued>,
    valid_until: Option<Instant>,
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
    #[error("found none in the environment, in files or on the machine")]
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
    /// The name of the provider's credential.
    pub fn name(&self) -> &'static str {
        match self.method {
            CloudMethod::Aws(_) => "aws",
            CloudMethod::Azure(_) => "azure",
            CloudMethod::Google(_) => "google",
        }
    }

    /// Stands for the credential where the keys of other providers are. It changes with the
    /// configuration, not with a renewal, and is replaced before a request is sent.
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
        // Secrets are stars in the first part.
        let text = format!("{:?} {secrets:?}", self.method);
        Secret::new(format!("{}-{:016x}", self.name(), Secret::new(text).id()))
    }

    /// The credential, if nothing has to be looked up.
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
            // Their values may be secrets.
            .field("variables", &self.variables.keys())
            .finish()
    }
}

impl CloudCredential {
    /// `earlier`: the provider's credential before a change of its `auth`. It is used until
    /// there is another one.
    pub(super) fn new(provider: Arc<str>, auth: CloudAuth, earlier: Option<&Self>) -> Self {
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
            lookups: Mutex::new(Lookups {
                renewal: Renewal::starting(clock::monotonic()),
                files: FilesRead::default(),
            }),
            has_tried: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        }
    }

    /// Returns true if requests can be sent with it.
    pub fn is_valid(&self, now: Instant) -> bool {
        self.at(now).is_some()
    }

    /// Returns true once the first lookup is over, whether it succeeded or not.
    pub fn has_tried(&self) -> bool {
        self.has_tried.load(Ordering::Acquire)
    }

    /// The texts that must not be shown.
    pub(super) fn secrets(&self) -> Vec<Secret> {
        let current = self.current.load();
        let current = current.as_ref();
        current.map_or_else(Vec::new, |current| current.issued.secrets.clone())
    }

    /// The provider has refused it, so another one may be needed before it expires.
    pub(super) fn note_refused(&self) {
        self.was_refused.store(true, Ordering::Relaxed);
    }

    /// Returns true if it is time for a lookup. The caller then calls `renew`.
    pub fn take_due(&self, now: Instant) -> bool {
        let mut lookups = self.lookups.lock();
        let Lookups { renewal, files } = &mut *lookups;
        let was_refused = self.was_refused.load(Ordering::Relaxed);
        renewal.take_due(now, FILE_PAUSE, || files.have_changed())
            || renewal.take_due(now, REFUSED_PAUSE, || was_refused)
    }

    /// Looks the credential up once. If that fails, the last one is used until it expires.
    /// `now`: the time of the call.
    pub async fn renew(&self, now: Instant) {
        self.was_refused.store(false, Ordering::Relaxed);
        let wall = i64::try_from(SystemClock.now().millis() / 1_000).unwrap_or(i64::MAX);
        let files = FilesRead::default();
        let fetched = self.auth.fetch(&files).await;
        let mut lookups = self.lookups.lock();
        lookups.files = files;
        match fetched {
            Ok(issued) => {
                let lifetime = issued.expires_at.map(|at| {
                    let seconds = u64::try_from(at.saturating_sub(wall)).unwrap_or_default();
                    // Longer ones do not exist, and this can be added to any time.
                    Duration::from_secs(seconds.min(365 * 86_400))
                });
                lookups.renewal.succeeded(now, lifetime);
                self.current.store(Some(Arc::new(CurrentCredential {
                    issued: Arc::new(issued),
                    valid_until: lifetime.map(|lifetime| now + lifetime),
                })));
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
    }

    fn warn(&self, error: &CloudError, now: Instant) {
        let (provider, auth) = (&self.provider, self.auth.name());
        match self.at(now) {
            Some(current) => {
                let left = current.valid_until.map(|until| (until - now).as_secs());
                tracing::warn!(%provider, auth, %error, valid_for_seconds = left,
                    "cannot renew the credential of a provider; the last one is still used");
            }
            None => tracing::warn!(%provider, auth, %error,
                "a provider has no valid credential, so requests to it fail"),
        }
    }

    /// Replaces the placeholder in a request by the credential, for exactly this request. One
    /// that carries the client's own credential is left as it is.
    pub(super) fn authorize(&self, request: &mut Request<Full<Bytes>>) -> Result<(), SendError> {
        let headers = request.headers();
        let ours = headers.iter().find(|(_, value)| value.is_sensitive());
        let Some(name) = ours.map(|(name, _)| name.clone()) else {
            return Ok(());
        };
        request.headers_mut().remove(name);
        let refuse = |why: &str| SendError::Credential(why.to_owned());
        let current = self.at(clock::monotonic());
        let current = current.ok_or_else(|| refuse("it is missing or has expired"))?;
        match (&current.issued.form, &self.auth.method) {
            (IssuedForm::Aws(credentials), CloudMethod::Aws(aws)) => {
                let time = UNIX_EPOCH + Duration::from_millis(SystemClock.now().millis());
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

    fn at(&self, now: Instant) -> Option<Arc<CurrentCredential>> {
        let current = self.current.load_full();
        current.filter(|it| it.valid_until.is_none_or(|until| now < until))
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
            secrets: vec![secret],
        }
    }
}

/// A token for `Authorization: Bearer`.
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
