//! The keys of `encryption.keys` and the keys derived from them.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use gateway_net::upstream::Secret;
use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

use super::SiteKeys;

/// Minimum length of a key's secret.
const LEAST_SECRET: usize = 32;

/// The purposes that keys are derived for.
pub(super) const STORED_SECRETS: &[u8] = b"tyr stored secrets v1";
const AUDIT_LOG: &[u8] = b"tyr audit log v1";
const CONTENT_IDS: &[u8] = b"tyr content ids v1";
const SESSIONS: &[u8] = b"tyr console sessions v1";

/// `encryption.keys` is invalid. No key of it is used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyRingError {
    /// Two keys have the same id, by which encrypted values refer to their key.
    #[error("encryption key '{id}' is defined twice")]
    Twice {
        /// The id.
        id: String,
    },
    /// The secret is short enough to be guessed.
    #[error("the secret of encryption key '{id}' must have {LEAST_SECRET} or more characters")]
    Short {
        /// The key's id.
        id: String,
    },
}

/// A key for one purpose, derived from a key of the ring. It is zeroed when dropped.
#[derive(Clone)]
pub struct DerivedKey {
    pub(super) id: Arc<str>,
    pub(super) bytes: Zeroizing<[u8; 32]>,
}

impl DerivedKey {
    pub(super) fn derive(id: &str, secret: &Secret, purpose: &[u8]) -> Self {
        let mut bytes = Zeroizing::new([0; 32]);
        // No salt: all nodes must derive the same key, and they share only the secret.
        Hkdf::<Sha256>::new(None, secret.expose().as_bytes())
            .expand(purpose, bytes.as_mut_slice())
            .expect("32 bytes are less than 255 blocks of SHA-256");
        DerivedKey {
            id: id.into(),
            bytes,
        }
    }

    /// The id of the key it was derived from.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The key's bytes.
    pub fn expose(&self) -> &[u8; 32] {
        &self.bytes
    }
}

impl fmt::Debug for DerivedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DerivedKey({}, ***)", self.id)
    }
}

/// The keys of `encryption.keys`, in their order: the first encrypts, all decrypt.
/// Without any key, nothing can be encrypted.
#[derive(Clone, Debug, Default)]
pub struct KeyRing {
    sealing: Vec<DerivedKey>,
    auditing: Vec<DerivedKey>,
    sessions: Vec<DerivedKey>,
    site: SiteKeys,
}

impl KeyRing {
    /// Derives the keys for all purposes from (id, secret) pairs. The secrets are not
    /// kept.
    pub fn new(keys: Vec<(String, Secret)>) -> Result<Self, KeyRingError> {
        let mut seen = BTreeSet::new();
        for (id, secret) in &keys {
            if !seen.insert(id) {
                return Err(KeyRingError::Twice { id: id.clone() });
            }
            if secret.expose().chars().count() < LEAST_SECRET {
                return Err(KeyRingError::Short { id: id.clone() });
            }
        }
        let derive = |purpose| {
            let keys = keys.iter();
            keys.map(move |(id, secret)| DerivedKey::derive(id, secret, purpose))
                .collect()
        };
        Ok(KeyRing {
            sealing: derive(STORED_SECRETS),
            auditing: derive(AUDIT_LOG),
            sessions: derive(SESSIONS),
            site: SiteKeys::default(),
        })
    }

    /// Adds the keys of a site's tokens, after those of `encryption.keys`.
    pub(crate) fn with_site_keys(self, site: SiteKeys) -> Self {
        Self { site, ..self }
    }

    /// Keeps the keys of the tokens that a site had before a reload.
    pub(crate) fn inherit_site_keys(&mut self, previous: &Self) {
        self.site.inherit(&previous.site);
    }

    /// At a site: saves the keys of its tokens, so that the next token can unlock them. Blocks.
    pub fn save_site_keys(&self, data_dir: &Path) {
        if let Err(error) = self.site.save(data_dir) {
            tracing::error!(%error, "cannot save the storage keys of the site");
        }
    }

    /// Returns true if there is no key, so that nothing can be encrypted.
    pub fn is_empty(&self) -> bool {
        self.sealing().is_none()
    }

    /// Returns true if values that key `id` encrypted can be decrypted.
    pub fn has(&self, id: &str) -> bool {
        self.opening(id).is_some()
    }

    /// The key that signs new rows of the audit log; `None` without keys.
    pub fn audit_key(&self) -> Option<&DerivedKey> {
        self.auditing.first()
    }

    /// The key that signs people in to the console; `None` without keys.
    pub fn session_key(&self) -> Option<&DerivedKey> {
        self.sessions.first()
    }

    /// All keys that can verify rows of the audit log.
    pub fn audit_keys(&self) -> &[DerivedKey] {
        &self.auditing
    }

    /// The key that names the messages of the content log; `None` without keys.
    pub fn content_id_key(&self) -> Option<DerivedKey> {
        let key = self.sealing()?;
        Some(DerivedKey::derive(
            key.id(),
            &Secret::new(hex::encode(key.expose())),
            CONTENT_IDS,
        ))
    }

    /// The key that encrypts.
    pub(super) fn sealing(&self) -> Option<&DerivedKey> {
        self.sealing.first().or(self.site.storage.first())
    }

    /// The key that decrypts values which key `id` encrypted.
    pub(super) fn opening(&self, id: &str) -> Option<&DerivedKey> {
        self.sealing
            .iter()
            .chain(&self.site.storage)
            .find(|key| key.id() == id)
    }
}
