//! A provider's credential in memory.
//!
//! The text cannot reach a log, a page or a file by accident: there is no
//! `Display` and no serialization, and `Debug` prints stars. The memory is wiped
//! when the last clone is dropped.

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Shorter values are placeholders or settings, such as `none` or `1`, which any text may contain.
pub const SECRET_MIN: usize = 6;

/// A secret text, which only `expose` returns. Clones share one copy.
#[derive(Clone)]
pub struct Secret(Arc<Zeroizing<String>>);

impl Secret {
    /// Takes the text over; the caller keeps no copy.
    pub fn new(text: String) -> Self {
        Secret(Arc::new(Zeroizing::new(text)))
    }

    /// The text itself, for the one header that carries it.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Identifies the secret by a part of its hash, which is the same on every node.
    pub fn id(&self) -> u64 {
        let hash = Sha256::digest(self.0.as_bytes());
        let first = hash.iter().take(8);
        first.fold(0, |id, byte| id << 8 | u64::from(*byte))
    }
}

/// Equal texts are equal secrets. The comparison is for configurations, not for checks of a
/// caller's secret.
impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        *self.0 == *other.0
    }
}

impl Eq for Secret {}

impl std::hash::Hash for Secret {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// Returns the text with `***` in place of each secret.
pub fn mask_secrets(text: &str, secrets: &[&str]) -> String {
    let mut secrets = secrets.to_vec();
    // One may be a part of another.
    secrets.sort_unstable_by_key(|secret| Reverse(secret.len()));
    let mask = |text: String, secret| text.replace(secret, "***");
    secrets.into_iter().fold(text.to_owned(), mask)
}

#[cfg(test)]
mod tests {
    use super::Secret;

    #[test]
    fn debug_shows_nothing_of_the_text() {
        let secret = Secret::new("sk-very-secret".to_owned());
        assert_eq!(format!("{secret:?} {secret:#?}"), "*** ***");
        assert_eq!(secret.clone().expose(), "sk-very-secret");
        assert_ne!(secret.id(), Secret::new("sk-other".to_owned()).id());
    }
}
