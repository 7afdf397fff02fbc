//! The certificate authorities that connections to other services trust.

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{Error as PemError, PemObject};

/// Why a PEM text cannot be used as a list of certificate authorities.
#[derive(Debug, thiserror::Error)]
pub enum RootCertificatesError {
    #[error(transparent)]
    Pem(#[from] PemError),
    #[error(transparent)]
    Certificate(#[from] rustls::Error),
    #[error("the PEM text contains no certificate")]
    Empty,
}

/// Returns the authorities of `ca_pem`, or the public ones without it.
pub fn root_certificates(ca_pem: Option<&str>) -> Result<RootCertStore, RootCertificatesError> {
    let Some(pem) = ca_pem else {
        return Ok(RootCertStore {
            roots: webpki_roots::TLS_SERVER_ROOTS.to_vec(),
        });
    };
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
        roots.add(certificate?)?;
    }
    if roots.is_empty() {
        Err(RootCertificatesError::Empty)
    } else {
        Ok(roots)
    }
}
