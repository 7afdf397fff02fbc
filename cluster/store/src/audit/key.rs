//! The keys of the hash chain.

use std::fmt;

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

/// A named key of the audit log, or the absence of one. `Debug` output does not contain the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct AuditKey {
    /// The key for new rows.
    current: Option<Keyed>,
    /// Earlier keys, which the present end of the log may have.
    former: Vec<Keyed>,
}

#[derive(Clone, PartialEq, Eq)]
struct Keyed {
    id: String,
    secret: Vec<u8>,
}

impl AuditKey {
    /// Creates a key. `secret` must be used for nothing else: derive it from the configured secret
    /// for this purpose. `id` is stored with each row and selects the key for its verification.
    pub fn from_secret(id: impl Into<String>, secret: &[u8]) -> Self {
        let id = id.into();
        let secret = secret.to_owned();
        Self {
            current: Some(Keyed { id, secret }),
            former: Vec::new(),
        }
    }

    /// Creates a value without a key. Anybody can compute its hashes.
    pub fn keyless() -> Self {
        Self {
            current: None,
            former: Vec::new(),
        }
    }

    /// Adds earlier keys, to verify the end of a log that this key continues.
    #[must_use]
    pub fn with_former(mut self, keys: impl IntoIterator<Item = Self>) -> Self {
        self.former
            .extend(keys.into_iter().filter_map(|key| key.current));
        self
    }

    /// Returns the id of the key; `None` without a key.
    pub fn id(&self) -> Option<&str> {
        self.current.as_ref().map(|keyed| keyed.id.as_str())
    }

    /// Returns the present or earlier key with this id. `None` if it is unknown.
    pub(super) fn of(&self, id: Option<&str>) -> Option<Self> {
        let Some(id) = id else {
            return Some(Self::keyless());
        };
        let keyed = self.current.iter().chain(&self.former);
        let found = keyed.into_iter().find(|keyed| keyed.id == id)?;
        Some(Self::from_secret(id, &found.secret))
    }

    /// Computes HMAC-SHA256 with a key, or SHA-256 without.
    pub(super) fn digest(&self, bytes: &[u8]) -> [u8; 32] {
        match &self.current {
            Some(keyed) => {
                let mut mac = Hmac::<Sha256>::new_from_slice(&keyed.secret)
                    .expect("HMAC takes a key of any length");
                mac.update(bytes);
                mac.finalize().into_bytes().into()
            }
            None => Sha256::digest(bytes).into(),
        }
    }

    /// Returns true if `digest` is that of `bytes`. Compares in constant time.
    pub(super) fn agrees(&self, bytes: &[u8], digest: &[u8; 32]) -> bool {
        match &self.current {
            Some(keyed) => {
                let mut mac = Hmac::<Sha256>::new_from_slice(&keyed.secret)
                    .expect("HMAC takes a key of any length");
                mac.update(bytes);
                mac.verify_slice(digest).is_ok()
            }
            None => self.digest(bytes) == *digest,
        }
    }
}

impl fmt::Debug for AuditKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AuditKey({})", self.id().unwrap_or("keyless"))
    }
}
