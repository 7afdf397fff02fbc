//! TLS certificates of the data port and the admin port.
//!
//! TLS 1.2 and 1.3 are supported. The data port prefers HTTP/2 to HTTP/1.1.
//! Certificate and key are read together and must match. If a reload fails, the
//! current pair stays in use.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use policy::Timestamp;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use thiserror::Error;

use crate::file_version::FileVersion;

/// Why a certificate cannot be served.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A file contains no valid certificate or key.
    #[error("{}: {reason}", path.display())]
    Pem { path: PathBuf, reason: String },
    /// Certificate and key do not match, or are not supported.
    #[error("certificate and key cannot be used: {0}")]
    Pair(#[from] rustls::Error),
}

/// The certificate that is served, and the files that it comes from.
#[derive(Debug)]
pub struct TlsIdentity {
    certificate: PathBuf,
    key: PathBuf,
    provider: Arc<CryptoProvider>,
    clients: Arc<dyn ClientCertVerifier>,
    /// The certificate and key for new handshakes. Locked once per handshake, to clone the `Arc`.
    current: Mutex<Arc<CertifiedKey>>,
    /// The state of the files when they were last read.
    seen: Mutex<[FileVersion; 2]>,
}

impl TlsIdentity {
    /// Reads a PEM certificate chain and its key. With `client_ca`, clients must present a certificate from a
    /// CA in that file. The CA file is never reloaded.
    pub fn load(
        certificate: &Path,
        key: &Path,
        client_ca: Option<&Path>,
    ) -> Result<Arc<Self>, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let clients = match client_ca {
            Some(path) => client_verifier(path, &provider)?,
            None => WebPkiClientVerifier::no_client_auth(),
        };
        let seen = Mutex::new(versions(certificate, key));
        let current = Mutex::new(Arc::new(read(certificate, key, &provider)?));
        let (certificate, key) = (certificate.to_owned(), key.to_owned());
        Ok(Arc::new(TlsIdentity {
            certificate,
            key,
            provider,
            clients,
            current,
            seen,
        }))
    }

    /// Reads the files again, for new handshakes. On an error, the current pair
    /// stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        let fresh = Arc::new(read(&self.certificate, &self.key, &self.provider)?);
        *self.current.lock() = fresh;
        Ok(())
    }

    /// Reloads the certificate and the key if either file has changed. A pair that does not match, as in the
    /// middle of a renewal, is retried at the next change.
    pub fn reload_if_changed(&self) {
        let now = versions(&self.certificate, &self.key);
        {
            let mut seen = self.seen.lock();
            if *seen == now {
                return;
            }
            *seen = now;
        }
        match self.reload() {
            Ok(()) => {
                tracing::info!(certificate = %self.certificate.display(), "certificate reloaded")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot load the new certificate; the old one stays in use")
            }
        }
    }

    /// Returns the path of the certificate file.
    pub fn path(&self) -> &Path {
        &self.certificate
    }

    /// Returns when the served certificate expires, or `None` if it cannot be parsed.
    pub fn expires_at(&self) -> Option<Timestamp> {
        let current = Arc::clone(&self.current.lock());
        let (_, certificate) = x509_parser::parse_x509_certificate(current.cert.first()?).ok()?;
        let seconds = certificate.validity().not_after.timestamp();
        Some(Timestamp(
            u64::try_from(seconds).ok()?.saturating_mul(1_000),
        ))
    }

    /// The certificate of new handshakes, in DER.
    #[cfg(test)]
    pub(super) fn certificate(&self) -> CertificateDer<'static> {
        self.current.lock().cert[0].clone()
    }

    /// Returns the TLS settings for the data port, which offers HTTP/2 and HTTP/1.1.
    pub fn server_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, TlsError> {
        self.config(&[b"h2", b"http/1.1"])
    }

    /// Returns the TLS settings for a port that serves only HTTP/1.1.
    pub fn http1_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, TlsError> {
        self.config(&[b"http/1.1"])
    }

    fn config(self: &Arc<Self>, protocols: &[&[u8]]) -> Result<Arc<ServerConfig>, TlsError> {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_client_cert_verifier(Arc::clone(&self.clients))
            .with_cert_resolver(Arc::clone(self) as Arc<dyn ResolvesServerCert>);
        config.alpn_protocols = protocols.iter().map(|it| it.to_vec()).collect();
        Ok(Arc::new(config))
    }
}

impl ResolvesServerCert for TlsIdentity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.current.lock()))
    }
}

fn read(
    certificate: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(certificate)?;
    let secret = PrivateKeyDer::from_pem_slice(&bytes(key)?).map_err(|error| {
        invalid(
            key,
            format!("contains no private key, or the key has a passphrase: {error}"),
        )
    })?;
    CertifiedKey::from_der(chain, secret, provider).map_err(|error| match error {
        rustls::Error::InvalidCertificate(_) => {
            invalid(certificate, outbound::with_tls_advice(error.to_string()))
        }
        other => other.into(),
    })
}

fn client_verifier(
    path: &Path,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    for authority in certificates(path)? {
        let added = roots.add(authority);
        added.map_err(|error| invalid(path, error.to_string()))?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider));
    verifier
        .build()
        .map_err(|error| invalid(path, error.to_string()))
}

/// Reads the certificates of a PEM file. Fails if the file has none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all = CertificateDer::pem_slice_iter(&bytes(path)?)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| invalid(path, format!("invalid PEM: {error}")))?;
    if all.is_empty() {
        return Err(invalid(path, "contains no certificate".to_owned()));
    }
    Ok(all)
}

fn invalid(path: &Path, reason: String) -> TlsError {
    let path = path.to_owned();
    TlsError::Pem { path, reason }
}

fn versions(certificate: &Path, key: &Path) -> [FileVersion; 2] {
    [certificate, key].map(FileVersion::read)
}

fn bytes(path: &Path) -> Result<Vec<u8>, TlsError> {
    outbound::read_pem(path).map_err(|source| TlsError::Read {
        path: path.to_owned(),
        source,
    })
}
