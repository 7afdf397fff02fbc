//! Loads the CA, certificate and key that the operator provides for TLS between nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_core::config::TlsFiles;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::{TlsError, TlsMaterial, peer};

/// The raw contents of the CA, certificate and key files, kept to detect changes.
#[derive(PartialEq, Eq)]
pub(super) struct PemContents {
    ca: Vec<u8>,
    cert: Vec<u8>,
    key: Zeroizing<Vec<u8>>,
}

pub(super) fn read(files: &TlsFiles) -> Result<PemContents, TlsError> {
    let read = |path: &PathBuf| {
        outbound::read_pem(path).map_err(|source| TlsError::Read {
            path: path.clone(),
            source,
        })
    };
    Ok(PemContents {
        ca: read(&files.ca)?,
        cert: read(&files.cert)?,
        key: Zeroizing::new(read(&files.key)?),
    })
}

/// Parses the `contents` of `files`. The certificate has to contain the URI `expected`.
pub(super) fn material(
    files: &TlsFiles,
    contents: PemContents,
    expected: &str,
    provider: &CryptoProvider,
) -> Result<TlsMaterial, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(&files.ca, &contents.ca)? {
        roots.add(certificate).map_err(refused(&files.ca))?;
    }
    let chain = certificates(&files.cert, &contents.cert)?;
    let found = peer::uri_in(&chain[0]);
    if found.as_deref() != Some(expected) {
        return Err(TlsError::Name {
            path: files.cert.clone(),
            found: found.unwrap_or_else(|| "no URI".to_owned()),
            expected: expected.to_owned(),
        });
    }
    let key = PrivateKeyDer::from_pem_slice(&contents.key).map_err(refused(&files.key))?;
    let own = CertifiedKey::from_der(chain, key, provider).map_err(refused(&files.key))?;
    Ok(TlsMaterial {
        roots: Arc::new(roots),
        own: Arc::new(own),
        read: Some(contents),
    })
}

/// Parses the certificates in `pem`. Returns at least one.
fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let read: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let found = read.map_err(refused(path))?;
    if found.is_empty() {
        return Err(refused(path)("the file contains no certificate"));
    }
    Ok(found)
}

fn refused<E: ToString>(path: &Path) -> impl Fn(E) -> TlsError {
    move |error| TlsError::File {
        path: path.to_owned(),
        reason: error.to_string(),
    }
}
