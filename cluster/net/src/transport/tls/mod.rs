//! Mutual TLS for links, with certificates derived from the cluster's secret or given by the
//! operator.
//!
//! Both sides verify that the peer's certificate chains to a trusted authority and names a node of
//! this cluster. The dialling side also verifies that it is the expected node. Only TLS 1.3 is
//! allowed, and sessions are never resumed, so every link is verified in full.
//!
//! If an authority is no longer trusted, links to nodes that depend on it close
//! ([`TlsCredentials::wait_until_untrusted`]); other links stay up. [`TlsCredentials`] is replaced
//! atomically, and each handshake uses the current version.
//!
//! Without files from the operator every node derives an Ed25519 authority from each secret, so the
//! secret alone establishes trust. At its start the node issues itself a certificate from the first
//! authority. It does not expire in practice, so that a node with a wrong clock can still connect
//! and correct it.

mod authority;
mod files;
mod peer;

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use cluster_core::config::TlsFiles;
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig, version};
use tokio::sync::watch;

use self::peer::{ClusterClientVerifier, ClusterServerVerifier};
pub use self::peer::{PeerIdentity, node_uri};
use super::keys::ClusterKeys;

/// Why certificates are rejected.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file of the operator cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// A file contains no valid certificate or private key, or the two do not match.
    #[error("cannot use {path}: {reason}")]
    File { path: PathBuf, reason: String },
    /// The operator's certificate belongs to another node.
    #[error("the certificate in {path} names {found}, but this node needs the URI {expected}")]
    Name {
        path: PathBuf,
        found: String,
        expected: String,
    },
    /// The TLS library rejected something that this node generated.
    #[error("cannot create TLS credentials: {0}")]
    Made(String),
}

/// This node's certificate and the authorities it trusts. Clones share them.
#[derive(Clone)]
pub struct TlsCredentials {
    shared: Arc<Shared>,
}

struct Shared {
    keys: ClusterKeys,
    node: String,
    files: Option<TlsFiles>,
    provider: Arc<CryptoProvider>,
    material: ArcSwap<TlsMaterial>,
    /// Notified after each replacement.
    swapped: watch::Sender<()>,
}

/// The credentials that handshakes use.
pub(super) struct TlsMaterial {
    roots: Arc<RootCertStore>,
    own: Arc<CertifiedKey>,
    /// The file contents that it was parsed from, to detect a change.
    read: Option<files::PemContents>,
}

impl TlsCredentials {
    /// Reads `files`, or derives certificates from `keys` for the node with the name `node`.
    pub fn new(keys: ClusterKeys, node: &str, files: Option<TlsFiles>) -> Result<Self, TlsError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let material = match &files {
            None => authority::material(&keys, node, &provider)?,
            Some(files) => {
                let contents = files::read(files)?;
                let expected = node_uri(keys.cluster(), node);
                files::material(files, contents, &expected, &provider)?
            }
        };
        let shared = Arc::new(Shared {
            keys,
            node: node.to_owned(),
            files,
            provider,
            material: ArcSwap::from_pointee(material),
            swapped: watch::Sender::new(()),
        });
        Ok(Self { shared })
    }

    /// Derives new certificates after the secrets changed.
    pub fn renew(&self) {
        let shared = &self.shared;
        if shared.files.is_some() {
            return;
        }
        match authority::material(&shared.keys, &shared.node, &shared.provider) {
            Ok(material) => self.swap(material),
            Err(error) => tracing::error!(%error, "cannot renew the cluster certificates"),
        }
    }

    /// Reads the operator's files and uses them if they changed. If they are invalid, it logs the
    /// error and keeps the old ones. Blocks on the disk.
    pub fn reload_files(&self) {
        let shared = &self.shared;
        let Some(files) = &shared.files else { return };
        let fresh = files::read(files).and_then(|contents| {
            if shared.material.load().read.as_ref() == Some(&contents) {
                return Ok(None);
            }
            let expected = node_uri(shared.keys.cluster(), &shared.node);
            files::material(files, contents, &expected, &shared.provider).map(Some)
        });
        match fresh {
            Ok(None) => {}
            Ok(Some(material)) => {
                self.swap(material);
                tracing::info!("cluster certificates reloaded");
            }
            Err(error) => {
                tracing::warn!(%error, "cannot reload the cluster certificates; the old ones stay");
            }
        }
    }

    fn swap(&self, material: TlsMaterial) {
        self.shared.material.store(Arc::new(material));
        self.shared.swapped.send_replace(());
    }

    /// Waits until this node no longer trusts the certificates of `peer`. Cancel safe.
    pub async fn wait_until_untrusted(&self, peer: &PeerIdentity) {
        let mut swapped = self.shared.swapped.subscribe();
        while self.trusts(peer) {
            if swapped.changed().await.is_err() {
                // The credentials can no longer change.
                std::future::pending().await
            }
        }
    }

    fn trusts(&self, peer: &PeerIdentity) -> bool {
        let algorithms = self.shared.provider.signature_verification_algorithms;
        let roots = Arc::clone(&self.shared.material.load().roots);
        match self.callers(&roots) {
            Ok(callers) => peer.is_of(&roots, &*callers, algorithms),
            Err(error) => {
                tracing::error!(%error, "cannot verify a peer's certificate; closing its link");
                false
            }
        }
    }

    fn callers(&self, roots: &Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        let provider = Arc::clone(&self.shared.provider);
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), provider)
            .build()
            .map_err(made)
    }

    /// The client configuration to dial the node with the name `node`. Other nodes are rejected.
    pub fn client(&self, node: &str) -> Result<Arc<ClientConfig>, TlsError> {
        let (shared, material) = (&self.shared, self.shared.material.load());
        let called = ClusterServerVerifier {
            roots: Arc::clone(&material.roots),
            uri: node_uri(shared.keys.cluster(), node),
            algorithms: shared.provider.signature_verification_algorithms,
        };
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&shared.provider))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(made)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(called))
            .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&material.own))));
        config.enable_sni = false;
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// The server configuration. It accepts any node of the cluster.
    pub fn server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        let (shared, material) = (&self.shared, self.shared.material.load());
        let chain = self.callers(&material.roots)?;
        let callers = ClusterClientVerifier::new(chain, shared.keys.cluster());
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&shared.provider))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(made)?
            .with_client_cert_verifier(Arc::new(callers))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&material.own))));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }
}

fn made(error: impl fmt::Display) -> TlsError {
    TlsError::Made(error.to_string())
}

impl fmt::Debug for TlsCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsCredentials")
            .field("node", &self.shared.node)
            .field("files", &self.shared.files)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
pub mod tests;
