//! Sealed messages: encrypted, authenticated and protected against replays.
//!
//! A message that [`Opener::open`] returns comes unchanged from a node with one of the secrets, was
//! meant for this cluster and purpose, and was not returned before. Each [`Sealer`] numbers its
//! messages, and each [`Opener`] keeps a replay window per sender. Any invalid input gives an
//! error.
//!
//! Format: version (1 byte), key ID (4), nonce (24), then encrypted with XChaCha20-Poly1305: the
//! sender's node key (16), its boot (8), the message number (8) and the content; then the tag (16).

mod replay;
mod sources;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use chacha20poly1305::XNonce;
use chacha20poly1305::aead::{Aead, Payload};
use cluster_core::key_id::KeyId;
use cluster_core::origin::{NodeKey, Origin};

pub use self::replay::ReplayFilter;
pub use self::sources::SourceLimiter;
use super::keys::{ClusterKeys, Purpose, SEAL_VERSION};

const NONCE: usize = 24;
const TAG: usize = 16;
/// Bytes of the version, the key ID and the nonce.
const OPEN_PART: usize = 1 + 4 + NONCE;
/// Bytes of the sender and the message number.
const SENDER_PART: usize = 16 + 8 + 8;

/// Bytes that sealing adds to a message.
pub const OVERHEAD: usize = OPEN_PART + SENDER_PART + TAG;

/// The nonce of a sealed message. Random for each message.
pub type Nonce = [u8; NONCE];

/// Why a message is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Its source has sent so many invalid messages within this second that it was not decrypted.
    #[error("the source sent too many invalid messages")]
    Limited,
    /// It is too short, or has another version.
    #[error("the message is malformed or has another version")]
    Malformed,
    /// It was encrypted with a secret that this node does not have.
    #[error("the message was encrypted with an unknown secret")]
    UnknownKey,
    /// It was changed, or encrypted for another cluster or purpose, or with another secret.
    #[error("the message is not authentic")]
    NotAuthentic,
    /// It arrived before, or is too old to tell.
    #[error("the message is a replay or too old")]
    Replayed,
    /// Its sender has restarted since.
    #[error("the message was sent before its sender restarted")]
    EarlierBoot,
    /// This process sent it.
    #[error("the message was sent by this node itself")]
    Own,
}

/// Seals messages of this node. Clones share the message numbers.
#[derive(Clone, Debug)]
pub struct Sealer {
    keys: ClusterKeys,
    me: Origin,
    sent: Arc<AtomicU64>,
}

/// Opens datagrams and rejects replays.
#[derive(Debug)]
pub struct Opener {
    keys: ClusterKeys,
    me: Origin,
    senders: ReplayFilter,
    sources: SourceLimiter,
}

/// An authentic message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenedMessage {
    pub sender: Origin,
    pub number: u64,
    pub key: KeyId,
    pub nonce: Nonce,
    pub content: Vec<u8>,
}

impl Sealer {
    pub fn new(keys: ClusterKeys, me: Origin) -> Self {
        Self {
            keys,
            me,
            sent: Arc::default(),
        }
    }

    pub fn keys(&self) -> &ClusterKeys {
        &self.keys
    }

    pub fn datagram(&self, content: &[u8]) -> Vec<u8> {
        self.seal(Purpose::Datagram, &[], content).0
    }

    /// Seals `content` with the first secret. To open it, the receiver needs the same `bound`. Also
    /// returns the nonce, to which a response can be bound.
    pub fn seal(&self, purpose: Purpose, bound: &[u8], content: &[u8]) -> (Vec<u8>, Nonce) {
        let number = self.sent.fetch_add(1, Ordering::Relaxed) + 1;
        let mut plain = Vec::with_capacity(SENDER_PART + content.len() + TAG);
        plain.extend(self.me.node.0.to_be_bytes());
        plain.extend(self.me.boot.to_be_bytes());
        plain.extend(number.to_be_bytes());
        plain.extend(content);
        let nonce: Nonce = rand::random();
        let ring = self.keys.ring();
        let key = ring.first();
        let sealed = key
            .cipher(purpose)
            .encrypt(
                &XNonce::from(nonce),
                Payload {
                    msg: &plain,
                    aad: &self.keys.bound_to(purpose, bound),
                },
            )
            .expect("the cipher accepts up to 256 GiB, and a message has at most 1 MiB");
        let mut bytes = Vec::with_capacity(OPEN_PART + sealed.len());
        bytes.push(SEAL_VERSION);
        bytes.extend(key.id().0);
        bytes.extend(nonce);
        bytes.extend(sealed);
        (bytes, nonce)
    }
}

/// Opens one message with the secret that it names. It does not detect replays: either `bound` has
/// to be fresh, or the caller is [`Opener`].
pub fn open(
    keys: &ClusterKeys,
    purpose: Purpose,
    bound: &[u8],
    bytes: &[u8],
) -> Result<OpenedMessage, OpenError> {
    if bytes.len() < OVERHEAD {
        return Err(OpenError::Malformed);
    }
    let (&version, rest) = bytes.split_first().ok_or(OpenError::Malformed)?;
    let (&id, rest) = rest.split_first_chunk().ok_or(OpenError::Malformed)?;
    let (&nonce, sealed) = rest.split_first_chunk().ok_or(OpenError::Malformed)?;
    if version != SEAL_VERSION {
        return Err(OpenError::Malformed);
    }
    let (ring, key) = (keys.ring(), KeyId(id));
    let aad = keys.bound_to(purpose, bound);
    let mut known = false;
    let plain = ring.named(key).find_map(|derived| {
        known = true;
        let payload = Payload {
            msg: sealed,
            aad: &aad,
        };
        let cipher = derived.cipher(purpose);
        cipher.decrypt(&XNonce::from(nonce), payload).ok()
    });
    let mut plain = plain.ok_or(if known {
        OpenError::NotAuthentic
    } else {
        OpenError::UnknownKey
    })?;
    let (sender, number) = sender_of(&plain).ok_or(OpenError::Malformed)?;
    plain.drain(..SENDER_PART);
    Ok(OpenedMessage {
        sender,
        number,
        key,
        nonce,
        content: plain,
    })
}

fn sender_of(plain: &[u8]) -> Option<(Origin, u64)> {
    let (node, rest) = plain.split_first_chunk()?;
    let (boot, rest) = rest.split_first_chunk()?;
    let (number, _) = rest.split_first_chunk()?;
    let node = NodeKey(u128::from_be_bytes(*node));
    let boot = u64::from_be_bytes(*boot);
    Some((Origin { node, boot }, u64::from_be_bytes(*number)))
}

impl Opener {
    pub fn new(keys: ClusterKeys, me: Origin) -> Self {
        Self {
            keys,
            me,
            senders: ReplayFilter::default(),
            sources: SourceLimiter::default(),
        }
    }

    /// Opens a datagram that arrived from `source`. `now` is the time since the start.
    pub fn open(
        &mut self,
        source: IpAddr,
        bytes: &[u8],
        now: Duration,
    ) -> Result<OpenedMessage, OpenError> {
        if !self.sources.allows(source, now) {
            return Err(OpenError::Limited);
        }
        let opened = open(&self.keys, Purpose::Datagram, &[], bytes)
            .inspect_err(|_| self.sources.note_bad(source, now))?;
        if opened.sender == self.me {
            return Err(OpenError::Own);
        }
        match self.senders.admit(&opened, now) {
            Ok(()) => self.sources.note_good(source, now),
            Err(error) => {
                // A replay costs a decryption too, so it counts as invalid.
                self.sources.note_bad(source, now);
                return Err(error);
            }
        }
        Ok(opened)
    }

    /// Returns for each key the number of nodes that encrypted with it within the last minute.
    pub fn keys_in_use(&self, now: Duration) -> Vec<(KeyId, usize)> {
        self.senders.keys_in_use(now)
    }
}

#[cfg(test)]
mod tests;
