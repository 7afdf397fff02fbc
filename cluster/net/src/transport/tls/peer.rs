//! Identifies and verifies peers by their certificates.
//!
//! A certificate names its node by the URI `spiffe://<cluster>/node/<name>`, and contains no other
//! URI. Bytes of the two names other than letters, digits, `.`, `_` and `-` are percent-encoded, so
//! no two names share a URI.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

/// The URI of a node whose certificate was verified, and its certificate chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    uri: String,
    /// The node's own certificate first.
    chain: Arc<[CertificateDer<'static>]>,
}

impl PeerIdentity {
    /// Reads the identity from the certificates of a verified peer.
    pub fn from_certificates(certificates: Option<&[CertificateDer<'_>]>) -> Option<Self> {
        let certificates = certificates?;
        let uri = uri_in(certificates.first()?)?;
        let chain = certificates.iter().cloned();
        let chain = chain.map(CertificateDer::into_owned).collect();
        Some(Self { uri, chain })
    }

    #[cfg(test)]
    pub fn named(cluster: &str, node: &str) -> Self {
        let (uri, chain) = (node_uri(cluster, node), Arc::default());
        Self { uri, chain }
    }

    pub fn uri(&self) -> &str {
        &self.uri
    }

    /// Returns true if its chain is valid for one of `roots` now, as a server or as a client.
    pub(super) fn is_of(
        &self,
        roots: &RootCertStore,
        callers: &dyn ClientCertVerifier,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> bool {
        let Some((own, others)) = self.chain.split_first() else {
            return false;
        };
        let now = UnixTime::now();
        let verified = ParsedCertificate::try_from(own).and_then(|own| {
            let all = algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&own, roots, others, now, all)
        });
        verified.is_ok() || callers.verify_client_cert(own, others, now).is_ok()
    }

    /// Returns true if this is the node with the name `node` in `cluster`.
    pub fn is(&self, cluster: &str, node: &str) -> bool {
        self.uri == node_uri(cluster, node)
    }
}

/// Returns the URI of a node.
pub fn node_uri(cluster: &str, node: &str) -> String {
    format!("spiffe://{}/node/{}", encoded(cluster), encoded(node))
}

fn encoded(name: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    utf8_percent_encode(name, RESERVED).collect()
}

/// Returns the URI in a certificate if there is exactly one.
pub(super) fn uri_in(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let names = parsed.subject_alternative_name().ok()??;
    let mut uris = names
        .value
        .general_names
        .iter()
        .filter_map(|name| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        });
    let uri = uris.next()?;
    uris.next().is_none().then_some(uri)
}

fn not_this_node() -> Error {
    Error::InvalidCertificate(CertificateError::NotValidForName)
}

/// Verifies that the peer is the dialled node.
#[derive(Debug)]
pub(super) struct ClusterServerVerifier {
    pub(super) roots: Arc<RootCertStore>,
    pub(super) uri: String,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ClusterServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )?;
        if uri_in(end_entity).as_ref() != Some(&self.uri) {
            return Err(not_this_node());
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies that a connecting peer is a node of the cluster. Its hello has to match the
/// certificate.
#[derive(Debug)]
pub(super) struct ClusterClientVerifier {
    chain: Arc<dyn ClientCertVerifier>,
    /// The common prefix of all nodes' URIs.
    prefix: String,
}

impl ClusterClientVerifier {
    pub(super) fn new(chain: Arc<dyn ClientCertVerifier>, cluster: &str) -> Self {
        let prefix = node_uri(cluster, "");
        Self { chain, prefix }
    }
}

impl ClientCertVerifier for ClusterClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Peers do not need the authorities' names, and strangers should not learn their number.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self
            .chain
            .verify_client_cert(end_entity, intermediates, now)?;
        match uri_in(end_entity) {
            Some(uri) if uri.starts_with(&self.prefix) => Ok(verified),
            _ => Err(not_this_node()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
