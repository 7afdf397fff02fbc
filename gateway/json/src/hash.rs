//! Hashes the bytes of JSON values with XXH3, which is fast but not cryptographic.
//!
//! The library's functions are compiled into their caller. They are called from this crate, which is optimized
//! in debug builds too.

use std::hash::Hasher;

use twox_hash::XxHash3_64;

/// Returns the hash of one text.
pub fn hash(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// Returns the hash of two hashes, which depends on their order.
pub fn join(first: u64, second: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(first, &second.to_le_bytes())
}

/// Hashes a text that comes in pieces. The result is the same as that of [`hash`].
pub struct PieceHasher(XxHash3_64);

impl PieceHasher {
    /// Appends a piece, and returns the hash of all pieces so far.
    pub fn add(&mut self, piece: &[u8]) -> u64 {
        self.0.write(piece);
        self.0.finish()
    }
}

impl Default for PieceHasher {
    fn default() -> Self {
        Self(XxHash3_64::new())
    }
}

impl std::fmt::Debug for PieceHasher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PieceHasher").finish_non_exhaustive()
    }
}
