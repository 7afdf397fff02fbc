//! The cluster's secrets and the keys that are derived from them.
//!
//! Each secret gives independent keys for datagrams, exchanges, heartbeats and the certificate
//! authority (HKDF-SHA256, one label each). The first secret encrypts; all of them decrypt. To
//! rotate a secret, add the new one on every node, then move it to the front on every node, then
//! remove the old one on every node. The key ring is replaced atomically.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use chacha20poly1305::aead::KeyInit;
use chacha20poly1305::{Key, XChaCha20Poly1305};
use cluster_core::key_id::KeyId;
use cluster_core::origin::Origin;
use hkdf::Hkdf;
use hmac::{Hmac, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

/// Most secrets that can be configured at a time.
pub const MOST_SECRETS: usize = 4;

/// Fewest bytes of a secret. It is not stretched, so it has to be random.
pub const SHORTEST_SECRET: usize = 16;

/// The secret of a cluster on one machine that has no secret configured. It protects nothing: every
/// process on this machine may join.
const LOOPBACK_SECRET: &[u8] = b"tyr cluster on one machine without a secret";

/// The version of the format of sealed messages.
pub const SEAL_VERSION: u8 = 1;

/// Why the configured secrets are rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// Addresses of other machines are configured, but no secret. Configure one.
    #[error("cluster.secret is required unless every address is a loopback address")]
    Missing,
    /// A secret is so short that it could be guessed. Use a longer one.
    #[error("a cluster secret must have at least {SHORTEST_SECRET} bytes")]
    TooShort,
    /// More secrets are configured than allowed. Remove those that no node uses any more.
    #[error("more than {MOST_SECRETS} cluster secrets are configured; remove unused ones")]
    TooMany,
}

/// The purpose of a key, so that one kind of message is never accepted as another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Datagram,
    Exchange,
}

/// The cluster's name and its key ring. Cheap to clone; clones share the ring.
#[derive(Clone)]
pub struct ClusterKeys {
    cluster: Arc<str>,
    /// True if the nodes communicate through brokers.
    through_brokers: bool,
    ring: Arc<ArcSwap<KeyRing>>,
}

/// The keys of all secrets, in the order of the configuration. Never empty.
pub struct KeyRing {
    derived: Vec<DerivedKeys>,
}

/// The keys that are derived from one secret.
pub struct DerivedKeys {
    id: KeyId,
    datagram: XChaCha20Poly1305,
    exchange: XChaCha20Poly1305,
    authority: Zeroizing<[u8; 32]>,
    heartbeat: Zeroizing<[u8; 32]>,
}

impl ClusterKeys {
    /// Derives the keys of `secrets`. Without a secret it uses a well-known key, which is allowed
    /// only if all of `addresses` (bound, advertised and peers) are loopback addresses.
    pub fn new(cluster: &str, secrets: &[Vec<u8>], addresses: &[IpAddr]) -> Result<Self, KeyError> {
        if secrets.is_empty()
            && !addresses
                .iter()
                .all(|address| address.to_canonical().is_loopback())
        {
            return Err(KeyError::Missing);
        }
        let ring = KeyRing::from_secrets(secrets)?;
        Ok(Self {
            cluster: cluster.into(),
            through_brokers: false,
            ring: Arc::new(ArcSwap::from_pointee(ring)),
        })
    }

    /// Makes heartbeats foreign to nodes that use no brokers: the two kinds cannot reach each other.
    pub fn through_brokers(self) -> Self {
        Self {
            through_brokers: true,
            ..self
        }
    }

    /// Replaces the secrets. On an error, or if `secrets` is empty, the old ones stay in use.
    pub fn replace(&self, secrets: &[Vec<u8>]) -> Result<(), KeyError> {
        if secrets.is_empty() {
            return Err(KeyError::Missing);
        }
        self.ring.store(Arc::new(KeyRing::from_secrets(secrets)?));
        Ok(())
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    pub fn ring(&self) -> Arc<KeyRing> {
        self.ring.load_full()
    }

    /// Returns the tag that authenticates a member's heartbeat in the store.
    pub fn heartbeat_tag(&self, of: Origin, name: &str) -> Vec<u8> {
        let mac = self.heartbeat_mac(self.ring().first(), of, name);
        mac.finalize().into_bytes().to_vec()
    }

    /// Returns true if `tag` was made for this heartbeat with one of the secrets.
    pub fn is_heartbeat_tag(&self, tag: &[u8], of: Origin, name: &str) -> bool {
        let ring = self.ring();
        let mut secrets = ring.all().iter();
        secrets.any(|derived| {
            let mac = self.heartbeat_mac(derived, of, name);
            mac.verify_slice(tag).is_ok()
        })
    }

    fn heartbeat_mac(&self, derived: &DerivedKeys, of: Origin, name: &str) -> Hmac<Sha256> {
        let mut mac = Hmac::<Sha256>::new_from_slice(derived.heartbeat.as_slice())
            .expect("HMAC takes keys of any length");
        // The length makes the boundary between the two names unambiguous.
        mac.update(&(self.cluster.len() as u64).to_be_bytes());
        mac.update(self.cluster.as_bytes());
        mac.update(&of.node.0.to_be_bytes());
        mac.update(&of.boot.to_be_bytes());
        mac.update(name.as_bytes());
        if self.through_brokers {
            // No name contains a zero.
            mac.update(b"\0broker");
        }
        mac
    }

    /// Returns the associated data of a sealed message: the version, its purpose, the cluster's
    /// name and `more`.
    pub fn bound_to(&self, purpose: Purpose, more: &[u8]) -> Vec<u8> {
        let kind = match purpose {
            Purpose::Datagram => b'd',
            Purpose::Exchange => b'x',
        };
        let mut bytes = Vec::with_capacity(6 + self.cluster.len() + more.len());
        bytes.extend([SEAL_VERSION, kind]);
        // The length makes the boundary between the name and `more` unambiguous.
        bytes.extend((self.cluster.len() as u32).to_be_bytes());
        bytes.extend(self.cluster.as_bytes());
        bytes.extend(more);
        bytes
    }
}

impl fmt::Debug for ClusterKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKeys")
            .field("cluster", &self.cluster)
            .field("ids", &self.ring.load().ids())
            .finish_non_exhaustive()
    }
}

impl KeyRing {
    fn from_secrets(secrets: &[Vec<u8>]) -> Result<Self, KeyError> {
        if secrets.len() > MOST_SECRETS {
            return Err(KeyError::TooMany);
        }
        if secrets.iter().any(|secret| secret.len() < SHORTEST_SECRET) {
            return Err(KeyError::TooShort);
        }
        let derived = match secrets {
            [] => vec![DerivedKeys::from_secret(LOOPBACK_SECRET)],
            secrets => secrets
                .iter()
                .map(|secret| DerivedKeys::from_secret(secret))
                .collect(),
        };
        Ok(Self { derived })
    }

    /// The key that encrypts.
    pub fn first(&self) -> &DerivedKeys {
        self.derived
            .first()
            .expect("a ring is never empty: `from_secrets` puts a key into it")
    }

    /// The keys that may decrypt a message with the key ID `id`. IDs are short, so two secrets may
    /// share one.
    pub fn named(&self, id: KeyId) -> impl Iterator<Item = &DerivedKeys> {
        self.derived.iter().filter(move |derived| derived.id == id)
    }

    /// All keys. The first one encrypts.
    pub fn all(&self) -> &[DerivedKeys] {
        &self.derived
    }

    pub fn ids(&self) -> Vec<KeyId> {
        self.derived.iter().map(|derived| derived.id).collect()
    }
}

impl DerivedKeys {
    fn from_secret(secret: &[u8]) -> Self {
        // The salt and the labels are part of the cluster protocol.
        let hkdf = Hkdf::<Sha256>::new(Some(b"tyr cluster 1"), secret);
        let expand = |label: &str, bytes: &mut [u8]| {
            hkdf.expand(label.as_bytes(), bytes)
                .expect("HKDF-SHA256 outputs up to 8,160 bytes, and at most 32 are requested");
        };
        let cipher = |label: &str| {
            let mut key = Zeroizing::new([0; 32]);
            expand(label, key.as_mut_slice());
            XChaCha20Poly1305::new(&Key::from(*key))
        };
        let mut id = [0; 4];
        expand("id", &mut id);
        let mut authority = Zeroizing::new([0; 32]);
        expand("certificate authority", authority.as_mut_slice());
        let mut heartbeat = Zeroizing::new([0; 32]);
        expand("heartbeat", heartbeat.as_mut_slice());
        Self {
            id: KeyId(id),
            datagram: cipher("datagram"),
            exchange: cipher("exchange"),
            authority,
            heartbeat,
        }
    }

    pub fn id(&self) -> KeyId {
        self.id
    }

    pub fn cipher(&self, purpose: Purpose) -> &XChaCha20Poly1305 {
        match purpose {
            Purpose::Datagram => &self.datagram,
            Purpose::Exchange => &self.exchange,
        }
    }

    /// The seed of the certificate authority's Ed25519 key.
    pub fn authority(&self) -> &[u8; 32] {
        &self.authority
    }
}

impl fmt::Debug for DerivedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DerivedKeys")
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.ids()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes with other keys cannot connect to those of a released version.
    #[test]
    fn derived_keys_are_those_of_released_versions() {
        let keys = DerivedKeys::from_secret(b"0123456789abcdef");
        assert_eq!(keys.id.0, 0xce72bfac_u32.to_be_bytes());
        assert_eq!(keys.authority[..4], 0xff7fd7d2_u32.to_be_bytes());
        assert_eq!(keys.heartbeat[..4], 0xd54ce7f9_u32.to_be_bytes());
    }
}
