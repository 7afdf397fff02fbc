//! Encryption of secrets at rest.
//!
//! A secret of an entity that was created through the API is stored only as
//! `sealed:v1:…`, encrypted with the first key of `encryption.keys`. Every key
//! decrypts. The ciphertext is bound to its entity and field: a value that was
//! changed, or copied to another place, does not decrypt. Neither keys nor secrets
//! appear in messages or in `Debug` output.
//!
//! [`KeyRing`] holds the keys and does no I/O. A value that cannot be decrypted is an
//! error that names the entity, the field and the id of the key; it is never replaced
//! by an empty value.

mod body;
mod ring;
mod sealed;
mod site_keys;
#[cfg(test)]
mod tests;

pub use body::{BodyError, MissingSecret, SecretLocation, key_ids};
pub use body::{
    SECRET_FIELDS, has_sealed_fields, mask_body, masked_body, restore_masked, secret_values,
};
pub use ring::{DerivedKey, KeyRing, KeyRingError};
pub(crate) use sealed::is_sealed;
pub use sealed::{OpenError, SealError, SecretContext, key_id};
pub use site_keys::{SiteKeys, successor_token};

/// Replaces a secret in output. In a write, it keeps the stored secret.
pub const MASK: &str = "***";
