//! Recognizes bytes that this process has seen before, much faster than a cryptographic digest.
//!
//! A fingerprint is an AES-GCM tag under a random key of the process. With a fixed nonce that is a universal
//! hash: two inputs of up to 1 GiB collide with a probability of about 2^-102, even if a client has
//! chosen them. The bound holds only while fingerprints are secret, so they cannot be printed or stored.

use std::fmt;
use std::sync::LazyLock;

use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};

static KEY: LazyLock<LessSafeKey> = LazyLock::new(|| {
    generate::<[u8; 16]>(&SystemRandom::new())
        .and_then(|random| UnboundKey::new(&AES_128_GCM, &random.expose()))
        .map(LessSafeKey::new)
        .expect("the operating system provides random bytes")
});

/// A key for caches in memory. It has no meaning in another process.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint([u8; 16]);

impl Fingerprint {
    pub fn of(bytes: &[u8]) -> Self {
        let nonce = Nonce::assume_unique_for_key([0; NONCE_LEN]);
        // In ring, encrypting a copy is three times as fast as authenticating associated data.
        let tag = KEY
            .seal_in_place_separate_tag(nonce, Aad::empty(), &mut bytes.to_vec())
            .expect("a body is far below the 64 GiB that GCM accepts");
        let mut fingerprint = [0; 16];
        fingerprint.copy_from_slice(tag.as_ref());
        Self(fingerprint)
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Fingerprint")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_byte_and_the_length_count() {
        let mut seen = HashSet::new();
        for length in 0..70 {
            let zeros = vec![0; length];
            assert!(seen.insert(Fingerprint::of(&zeros)));
            assert!(seen.contains(&Fingerprint::of(&zeros)));
            for position in 0..length {
                let mut changed = zeros.clone();
                changed[position] = 1;
                assert!(seen.insert(Fingerprint::of(&changed)));
            }
        }
    }
}
