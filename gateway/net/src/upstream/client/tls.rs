//! TLS for outbound connections. Certificates are always verified.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::upstream::{Secret, UpstreamError};

/// Private CAs that all clients of this process trust.
static PRIVATE_ROOTS: OnceLock<RootCertStore> = OnceLock::new();

/// The TLS settings for one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ClientTls {
    /// CAs to trust in addition to the public ones, in PEM.
    pub ca_pem: Option<Arc<[u8]>>,
    /// The certificate to present if the server asks for one.
    pub identity: Option<ClientIdentity>,
}

/// A client certificate and its private key, in PEM.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClientIdentity {
    pub chain_pem: Arc<[u8]>,
    pub key_pem: Secret,
}

/// Makes all later clients trust the CAs in a PEM file. Only the first call has an effect.
/// Returns false if no certificate could be read.
pub fn trust_cas_in(file: &Path) -> bool {
    let roots = PRIVATE_ROOTS.get_or_init(|| {
        let pem = outbound::read_pem(file).unwrap_or_default();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
        roots
    });
    !roots.is_empty()
}

impl ClientTls {
    /// Builds the rustls configuration. Fails if a certificate is invalid, or the key does not match the
    /// client certificate.
    pub fn build(&self) -> Result<ClientConfig, UpstreamError> {
        let mut roots = PRIVATE_ROOTS
            .get()
            .cloned()
            .unwrap_or_else(RootCertStore::empty);
        roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        if let Some(pem) = &self.ca_pem {
            for certificate in certificates(pem).ok_or(UpstreamError::Certificate("ca"))? {
                roots.add(certificate)?;
            }
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        let Some(identity) = &self.identity else {
            return Ok(builder.with_no_client_auth());
        };
        let chain = certificates(&identity.chain_pem).ok_or(UpstreamError::Certificate("cert"))?;
        let key = PrivateKeyDer::from_pem_slice(identity.key_pem.expose().as_bytes());
        match builder.with_client_auth_cert(chain, key.map_err(|_| UpstreamError::Key)?) {
            Err(rustls::Error::InconsistentKeys(_)) => Err(UpstreamError::Key),
            config => Ok(config?),
        }
    }
}

fn certificates(pem: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let all: Result<Vec<_>, pem::Error> = CertificateDer::pem_slice_iter(pem).collect();
    all.ok().filter(|all| !all.is_empty())
}
