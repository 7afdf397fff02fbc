//! TLS for the connection to the database: rustls with ring, and the verification of each mode.

use std::path::Path;
use std::sync::Arc;

use outbound::root_certificates;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
};

use super::config::{PostgresConfig, TlsMode};
use crate::error::StoreError;

/// Builds the TLS settings for the configured mode. Returns `None` if the connection uses no TLS.
pub(super) fn client_config(config: &PostgresConfig) -> Result<Option<ClientConfig>, StoreError> {
    let verifies = matches!(config.tls, TlsMode::VerifyCa | TlsMode::VerifyFull);
    if config.ca_pem.is_some() && !verifies {
        // A configured CA that is not used would give false security.
        let reason = "a CA is configured, but the TLS mode does not verify certificates: \
            use verify-ca or verify-full";
        return Err(StoreError::failed("configure TLS for Postgres", reason));
    }
    if config.tls == TlsMode::Disable || config.tls == TlsMode::Prefer && config.has_only_sockets()
    {
        return Ok(None);
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(|source| StoreError::failed("configure TLS for Postgres", source))?;
    let ca_pem = match (&config.ca_pem, &config.ca_file) {
        (None, Some(path)) => Some(read(path)?),
        (pem, _) => pem.clone(),
    };
    let configured =
        CertificateDer::pem_slice_iter(ca_pem.as_deref().unwrap_or_default().as_bytes());
    let roots = (verifies || ca_pem.is_some()).then(|| roots(ca_pem.as_deref()));
    let verifier = Verifier {
        roots: roots.transpose()?,
        configured: configured.flatten().collect(),
        verifies_name: config.tls == TlsMode::VerifyFull,
        provider,
    };
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let Some(files) = &config.client_certificate else {
        return Ok(Some(builder.with_no_client_auth()));
    };
    let chain = CertificateDer::pem_slice_iter(read(&files.chain)?.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|source| StoreError::failed("read sslcert", source))?;
    let key = PrivateKeyDer::from_pem_slice(read(&files.key)?.as_bytes())
        .map_err(|source| StoreError::failed("read sslkey", source))?;
    builder
        .with_client_auth_cert(chain, key)
        .map(Some)
        .map_err(|source| StoreError::failed("use sslcert and sslkey", source))
}

fn read(path: &Path) -> Result<String, StoreError> {
    outbound::read_pem(path)
        .map(|pem| String::from_utf8_lossy(&pem).into_owned())
        .map_err(|error| {
            let reason = format!("{}: {error}", path.display());
            StoreError::failed("read a certificate of `store.url`", reason)
        })
}

fn roots(ca_pem: Option<&str>) -> Result<RootCertStore, StoreError> {
    root_certificates(ca_pem)
        .map_err(|source| StoreError::failed("read the CA certificates", source))
}

/// Verifies that the server has the key of its certificate. If `roots` is set, it also verifies
/// that one of these CAs signed the certificate.
#[derive(Debug)]
struct Verifier {
    roots: Option<RootCertStore>,
    /// The CA certificates that the operator has configured. Empty if the public CAs are used.
    configured: Vec<CertificateDer<'static>>,
    verifies_name: bool,
    provider: Arc<CryptoProvider>,
}

impl Verifier {
    /// Returns true if the server's certificate is itself one of the configured ones, and is valid
    /// now. A self-signed certificate is usually marked as a CA, which libpq accepts from a server
    /// and webpki does not.
    fn is_pinned(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.configured.iter().any(|it| it == certificate)
            && x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
                let validity = parsed.validity();
                let period = validity.not_before.timestamp()..=validity.not_after.timestamp();
                i64::try_from(now.as_secs()).is_ok_and(|now| period.contains(&now))
            })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        if let Some(roots) = &self.roots
            && !self.is_pinned(end_entity, now)
        {
            let algorithms = self.provider.signature_verification_algorithms.all;
            let certificate = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                algorithms,
            )?;
        }
        if self.verifies_name {
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
