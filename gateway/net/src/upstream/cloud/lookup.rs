//! What a lookup of credentials needs: HTTP, files and cryptography.
//!
//! Metadata services have link-local addresses, so these requests have no egress rule. They go
//! only to addresses that the clouds' own variables and files name.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use parking_lot::Mutex;
use reqsign_core::crypto::CryptoProvider;
use reqsign_core::{Context, Error, FileRead, HttpSend, Result, StaticEnv};
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use ring::{digest, hmac};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use super::aws::CredentialProcess;
use crate::file_version::FileVersion;
use crate::upstream::client::{Client, ClientKey};
use crate::upstream::{
    EgressRule, Http2, ProxyChoice, ResponseBody, SendProgress, UpstreamError, is_loopback_host,
};

/// Timeouts of a connection and of a whole call. Metadata services are near.
const CONNECT_TIME: Duration = Duration::from_secs(2);
const CALL_TIME: Duration = Duration::from_secs(5);
/// Maximum size of a response and of a file.
const BODY_MAX: usize = 256 * 1024;
const FILE_MAX: u64 = 1024 * 1024;

/// Returns what the library needs. `files` notes the files that it reads.
pub(super) fn context(variables: &StaticEnv, files: &FilesRead) -> Context {
    Context::new()
        .with_env(variables.clone())
        .with_file_read(files.clone())
        .with_http_send(LookupClient)
        .with_command_execute(CredentialProcess)
        .with_crypto(RingCrypto)
}

/// The files that a lookup has read, and their versions. Clones share one list.
#[derive(Clone, Debug, Default)]
pub(super) struct FilesRead(Arc<Mutex<BTreeMap<PathBuf, FileVersion>>>);

impl FilesRead {
    /// Returns true if one of the files is not what it was.
    pub(super) fn have_changed(&self) -> bool {
        let files = self.0.lock();
        let mut files = files.iter();
        files.any(|(path, known)| FileVersion::read(path) != *known)
    }

    fn read(&self, path: &Path) -> std::io::Result<Vec<u8>> {
        // Taken before reading, so that a change meanwhile is noticed.
        let version = FileVersion::read(path);
        let mut files = self.0.lock();
        files.insert(path.to_path_buf(), version);
        drop(files);
        let mut content = Vec::new();
        File::open(path)?.take(FILE_MAX).read_to_end(&mut content)?;
        Ok(content)
    }
}

impl FileRead for FilesRead {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        let (files, path) = (self.clone(), PathBuf::from(path));
        let shown = path.display().to_string();
        let reading = tokio::task::spawn_blocking(move || files.read(&path)).await;
        let read = reading.map_err(|_| Error::unexpected("reading a file was cancelled"))?;
        read.map_err(|error| Error::config_invalid(format!("cannot read {shown}: {error}")))
    }
}

/// Sends one request on a connection of its own. Redirects are not followed.
#[derive(Clone, Copy, Debug)]
struct LookupClient;

impl HttpSend for LookupClient {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let client = client(request.uri()).map_err(|error| Error::unexpected(error.to_string()))?;
        let calling = async {
            let response = client
                .send(&mut request.map(Full::new), &SendProgress::default())
                .await;
            let response = response.map_err(|error| Error::unexpected(error.to_string()))?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(ResponseBody::new(body), BODY_MAX)
                .collect()
                .await;
            let body = body.map_err(|_| Error::unexpected("the response is cut off or too large"));
            Ok(Response::from_parts(parts, body?.to_bytes()))
        };
        let called = tokio::time::timeout(CALL_TIME, calling).await;
        called.unwrap_or_else(|_| Err(Error::unexpected(format!("no response in {CALL_TIME:?}"))))
    }
}

fn client(url: &Uri) -> std::result::Result<Arc<Client>, UpstreamError> {
    let mut key = ClientKey::new(url, EgressRule::Unrestricted, CONNECT_TIME)?;
    key.http2 = Http2::Never;
    // These are services of this machine. Through a proxy, they would issue the proxy's credentials.
    if url.scheme_str() == Some("http") || is_loopback_host(key.authority.host()) {
        key.proxy = ProxyChoice::Direct;
    }
    Client::new(key)
}

/// The process's one crypto library.
#[derive(Clone, Copy, Debug)]
struct RingCrypto;

impl CryptoProvider for RingCrypto {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        sized(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input).as_ref())
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        sized(digest::digest(&digest::SHA256, input).as_ref())
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key);
        sized(hmac::sign(&key, input).as_ref())
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, key);
        sized(hmac::sign(&key, input).as_ref())
    }

    fn rsa_pkcs1v15_sha256_sign(&self, private_key_pem: &[u8], message: &[u8]) -> Result<Vec<u8>> {
        let unusable = |_| Error::credential_invalid("the private key is not a usable RSA key");
        let key = PrivateKeyDer::from_pem_slice(private_key_pem);
        let key = match key.map_err(|_| Error::credential_invalid("the private key is not PEM"))? {
            PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            key => RsaKeyPair::from_pkcs8(key.secret_der()),
        };
        let key = key.map_err(unusable)?;
        let mut signature = vec![0; key.public().modulus_len()];
        key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            message,
            &mut signature,
        )
        .map_err(|_| Error::unexpected("the private key cannot sign"))?;
        Ok(signature)
    }
}

fn sized<const N: usize>(bytes: &[u8]) -> Result<[u8; N]> {
    bytes
        .try_into()
        .map_err(|_| Error::unexpected("a digest of another length"))
}
