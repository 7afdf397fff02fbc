//! The format of an encrypted value:
//! `sealed:v1:<key id>:<base64url of nonce and ciphertext>`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305};
use gateway_net::upstream::Secret;
use rand::RngExt;
use zeroize::Zeroizing;

use super::ring::{DerivedKey, KeyRing};

const PREFIX: &str = "sealed:v1:";
const NONCE: usize = 24;
const TAG: usize = 16;

/// The entity and field that a value belongs to. An encrypted value decrypts only with
/// the context it was encrypted for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SecretContext<'a> {
    /// The entity's kind, as named in the store: `provider`.
    pub kind: &'a str,
    /// The entity's name.
    pub name: &'a str,
    /// The field in the entity: `keys/main/value`.
    pub field: &'a str,
}

impl<'a> SecretContext<'a> {
    pub(crate) const fn new(kind: &'a str, name: &'a str, field: &'a str) -> Self {
        SecretContext { kind, name, field }
    }
}

/// A value could not be encrypted, and nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// `encryption.keys` is empty.
    #[error("there is no encryption key: add one to `encryption.keys`")]
    NoKey,
    /// The caller sent an encrypted value that does not belong to this field.
    #[error("it is an encrypted value of another entity or field: send the secret itself")]
    Foreign,
    /// The value exceeds the cipher's maximum message size, 256 GiB.
    #[error("it is too long to encrypt")]
    TooLong,
}

/// A stored value could not be decrypted. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The key is missing in `encryption.keys`.
    #[error("it needs encryption key '{id}', which is not in `encryption.keys`")]
    UnknownKey {
        /// The missing key's id.
        id: String,
    },
    /// A site stored the value with a token whose key it no longer has.
    #[error(
        "it was stored with another token of this site: add that one to `site.previous_tokens`"
    )]
    UnknownSiteToken,
    /// The value was changed, belongs to another field, or was encrypted with another
    /// secret under the same key id. The cipher cannot distinguish these cases.
    #[error("encryption key '{id}' cannot decrypt it: the value or the key's secret has changed")]
    Tampered {
        /// The id of the key that the value names.
        id: String,
    },
    /// The value does not have the expected format.
    #[error("it is not an encrypted value")]
    Malformed,
}

/// Returns true if a text begins like an encrypted value.
pub(crate) fn is_sealed(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// Returns the id of the key that encrypted a value; `None` if it is not encrypted.
pub fn key_id(text: &str) -> Option<&str> {
    split(text).map(|(id, _)| id)
}

/// Splits a value into key id and payload. Ids may contain colons, base64 does not.
fn split(text: &str) -> Option<(&str, &str)> {
    let (id, payload) = text.strip_prefix(PREFIX)?.rsplit_once(':')?;
    (!id.is_empty()).then_some((id, payload))
}

/// The associated data that the cipher authenticates. Each part is prefixed with its
/// length, so different contexts never produce the same bytes.
fn associated(id: &str, place: &SecretContext<'_>) -> Vec<u8> {
    let mut bytes = PREFIX.as_bytes().to_vec();
    for part in [id, place.kind, place.name, place.field] {
        bytes.extend((part.len() as u64).to_le_bytes());
        bytes.extend(part.as_bytes());
    }
    bytes
}

fn cipher(key: &DerivedKey) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(key.expose().into())
}

impl KeyRing {
    /// Encrypts `plain` for this context with the first key. The nonce is random, so
    /// results differ each time.
    pub fn seal(&self, plain: &str, place: &SecretContext<'_>) -> Result<String, SealError> {
        self.seal_bytes(plain.as_bytes(), place)
    }

    /// The same for any bytes.
    pub fn seal_bytes(&self, plain: &[u8], place: &SecretContext<'_>) -> Result<String, SealError> {
        let key = self.sealing().ok_or(SealError::NoKey)?;
        // 24 random bytes do not repeat within the lifetime of a key.
        let nonce: [u8; NONCE] = rand::rng().random();
        let payload = Payload {
            msg: plain,
            aad: &associated(key.id(), place),
        };
        let ciphertext = cipher(key)
            .encrypt(&nonce.into(), payload)
            .map_err(|_| SealError::TooLong)?;
        let mut bytes = nonce.to_vec();
        bytes.extend(ciphertext);
        let id = key.id();
        Ok(format!("{PREFIX}{id}:{}", URL_SAFE_NO_PAD.encode(bytes)))
    }

    /// Decrypts a value that was encrypted for this context, with the key it names.
    pub fn open(&self, text: &str, place: &SecretContext<'_>) -> Result<Secret, OpenError> {
        let plain = self.open_bytes(text, place)?;
        Ok(Secret::new(
            std::str::from_utf8(&plain)
                .map_err(|_| OpenError::Malformed)?
                .to_owned(),
        ))
    }

    /// The same for any bytes.
    pub fn open_bytes(
        &self,
        text: &str,
        place: &SecretContext<'_>,
    ) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        let (id, payload) = split(text).ok_or(OpenError::Malformed)?;
        let bytes = URL_SAFE_NO_PAD
            .decode(payload)
            .map_err(|_| OpenError::Malformed)?;
        let (nonce, ciphertext) = bytes
            .split_first_chunk::<NONCE>()
            .ok_or(OpenError::Malformed)?;
        if ciphertext.len() < TAG {
            return Err(OpenError::Malformed);
        }
        if super::site_keys::is_storage_key(id) && !self.has(id) {
            return Err(OpenError::UnknownSiteToken);
        }
        let id = || id.to_owned();
        let key = self
            .opening(&id())
            .ok_or_else(|| OpenError::UnknownKey { id: id() })?;
        let payload = Payload {
            msg: ciphertext,
            aad: &associated(key.id(), place),
        };
        cipher(key)
            .decrypt(nonce.into(), payload)
            .map(Zeroizing::new)
            .map_err(|_| OpenError::Tampered { id: id() })
    }
}
