//! The source of a price list, a file or a URL.
//!
//! URLs follow the same rules as providers: the address is checked after name
//! resolution, redirects are not followed and certificates are verified. The size of a
//! response is limited while it is received.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use gateway_net::file_version::FileVersion;
use gateway_net::upstream::{ClientPool, Endpoint, SendError, UpstreamError};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};

use super::list::{ListError, RAW_MAX, name_of};

/// Timeouts of a fetch and of its connection.
const FETCH_TIME: Duration = Duration::from_secs(60);
const CONNECT_TIME: Duration = Duration::from_secs(5);

/// Maximum length of an ETag, in bytes. Longer ones are ignored.
const ETAG_MAX: usize = 256;

/// A price list could not be fetched. The last good one stays in use.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The request could not be sent or was not answered.
    #[error("the request failed: {0}")]
    Send(#[source] SendError),
    /// The response took too long.
    #[error("no complete response within {FETCH_TIME:?}")]
    TimedOut,
    /// The response is a redirect.
    #[error("the server responded with status {0}: redirects are not followed")]
    Redirect(u16),
    /// The response is an error.
    #[error("the server responded with status {0}")]
    Status(u16),
    /// The response is compressed, although the request did not allow it.
    #[error("the response has an unsupported content encoding")]
    Encoded,
    /// The response is incomplete or too large.
    #[error("the response is incomplete or larger than 16 MiB")]
    Body,
    /// The file cannot be read.
    #[error("cannot read the file: {0}")]
    File(#[source] io::Error),
    /// The content is not a valid price list.
    #[error(transparent)]
    List(#[from] ListError),
    /// The task that reads or parses the list failed.
    #[error("internal error while reading the price list")]
    Lost,
}

/// The result of a fetch.
#[derive(Debug)]
pub enum Fetched {
    /// The list with the given ETag is still current.
    Unchanged,
    /// A new list.
    List {
        /// The content as received.
        raw: Vec<u8>,
        /// Its ETag.
        etag: Option<String>,
    },
}

/// The source of a price list, from the `catalogue` section.
#[derive(Clone, Debug)]
pub struct PriceSource {
    /// The time between two fetches.
    pub every: Duration,
    name: [u8; 32],
    place: PriceListLocation,
}

#[derive(Clone)]
enum PriceListLocation {
    Web { endpoint: Box<Endpoint>, uri: Uri },
    File(PathBuf),
}

impl PriceSource {
    /// Creates a source that reads a file.
    pub fn of_file(path: &Path, every: Duration) -> Self {
        Self {
            every,
            name: name_of(&path.to_string_lossy()),
            place: PriceListLocation::File(path.to_owned()),
        }
    }

    /// Creates a source that fetches an `http` or `https` URL. Nothing is fetched yet.
    ///
    /// # Errors
    /// The URL cannot be used.
    pub fn of_address(
        uri: &Uri,
        allow_private: bool,
        every: Duration,
        clients: &ClientPool,
    ) -> Result<Self, UpstreamError> {
        let endpoint = clients.documents(uri, allow_private, CONNECT_TIME)?;
        Ok(Self {
            every,
            name: name_of(&uri.to_string()),
            place: PriceListLocation::Web {
                endpoint: Box::new(endpoint),
                uri: uri.clone(),
            },
        })
    }

    /// The id of the source, which its lists carry.
    pub fn name(&self) -> &[u8; 32] {
        &self.name
    }

    /// Returns true if the source is a local file.
    pub fn is_file(&self) -> bool {
        matches!(self.place, PriceListLocation::File(_))
    }

    /// Identifies the version of a file without reading it; always the same for a URL.
    pub fn stamp(&self) -> FileVersion {
        match &self.place {
            PriceListLocation::Web { .. } => FileVersion::default(),
            PriceListLocation::File(path) => FileVersion::read(path),
        }
    }

    /// Fetches the list, unless its ETag is still `etag`.
    ///
    /// # Errors
    /// The list could not be fetched.
    pub async fn fetch(&self, etag: Option<&str>) -> Result<Fetched, FetchError> {
        match &self.place {
            PriceListLocation::File(path) => {
                let path = path.clone();
                let read = tokio::task::spawn_blocking(move || read(&path)).await;
                let raw = read.map_err(|_| FetchError::Lost)?;
                let raw = raw.map_err(FetchError::File)?;
                Ok(Fetched::List { raw, etag: None })
            }
            PriceListLocation::Web { endpoint, uri } => {
                let fetch = fetch(endpoint, uri, etag);
                let fetched = tokio::time::timeout(FETCH_TIME, fetch).await;
                fetched.map_err(|_| FetchError::TimedOut)?
            }
        }
    }

    /// Reads the file, for a start without another list. Blocks.
    ///
    /// # Errors
    /// The file could not be read, or the source is a URL.
    pub fn read_file(&self) -> Result<Vec<u8>, FetchError> {
        match &self.place {
            PriceListLocation::File(path) => read(path).map_err(FetchError::File),
            PriceListLocation::Web { .. } => Err(FetchError::Lost),
        }
    }
}

/// Omits user, password and query of a URL.
impl fmt::Display for PriceSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            PriceListLocation::File(path) => write!(f, "{}", path.display()),
            PriceListLocation::Web { uri, .. } => {
                let scheme = uri.scheme_str().unwrap_or_default();
                let host = uri.host().unwrap_or_default();
                match uri.port_u16() {
                    Some(port) => write!(f, "{scheme}://{host}:{port}{}", uri.path()),
                    None => write!(f, "{scheme}://{host}{}", uri.path()),
                }
            }
        }
    }
}

impl fmt::Debug for PriceListLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PriceListLocation::Web { .. } => "Web",
            PriceListLocation::File(_) => "File",
        })
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let most = u64::try_from(RAW_MAX).unwrap_or(u64::MAX);
    let mut raw = Vec::new();
    file.take(most.saturating_add(1)).read_to_end(&mut raw)?;
    if raw.len() <= RAW_MAX {
        Ok(raw)
    } else {
        Err(io::Error::other("larger than 16 MiB"))
    }
}

async fn fetch(endpoint: &Endpoint, uri: &Uri, etag: Option<&str>) -> Result<Fetched, FetchError> {
    let mut request = Request::new(Full::new(Bytes::new()));
    *request.uri_mut() = uri.clone();
    let headers = request.headers_mut();
    headers.insert(header::ACCEPT, HeaderValue::from_static("application/json"));
    if let Some(etag) = etag.and_then(|etag| HeaderValue::from_str(etag).ok()) {
        headers.insert(header::IF_NONE_MATCH, etag);
    }
    let response = endpoint.send(request).await.map_err(FetchError::Send)?;
    let status = response.status();
    if status == StatusCode::NOT_MODIFIED && etag.is_some() {
        return Ok(Fetched::Unchanged);
    }
    if status.is_redirection() {
        return Err(FetchError::Redirect(status.as_u16()));
    }
    if status != StatusCode::OK {
        return Err(FetchError::Status(status.as_u16()));
    }
    if is_encoded(response.headers()) {
        return Err(FetchError::Encoded);
    }
    let etag = etag_of(response.headers());
    let body = Limited::new(response.into_body(), RAW_MAX).collect().await;
    let raw = body.map_err(|_| FetchError::Body)?.to_bytes().to_vec();
    Ok(Fetched::List { raw, etag })
}

fn is_encoded(headers: &HeaderMap) -> bool {
    let encoding = headers.get(header::CONTENT_ENCODING);
    encoding.is_some_and(|encoding| !encoding.as_bytes().eq_ignore_ascii_case(b"identity"))
}

fn etag_of(headers: &HeaderMap) -> Option<String> {
    let etag = headers.get(header::ETAG)?.to_str().ok()?;
    (etag.len() <= ETAG_MAX).then(|| etag.to_owned())
}
