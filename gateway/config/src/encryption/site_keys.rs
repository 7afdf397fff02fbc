//! Keeps what an edge site has stored readable when its token changes.
//!
//! Without `encryption.keys`, a site encrypts with a *storage key* that is derived from its present token.
//! It keeps the storage keys of all its tokens in a file, so no data has to be encrypted again.
//!
//! That file is encrypted with a *passphrase* that is derived from the hash of the token. The hub has
//! this hash, and appends the passphrases of a site's former tokens to each new one. So the new token
//! alone opens the file, even at a site that has been offline since before the rotation, and the hub
//! never stores a storage key.
//!
//! The file has one line for each passphrase. The site updates all lines that it can open, so it can
//! also return to its former token.

use std::io;
use std::path::Path;

use gateway_net::upstream::Secret;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::ring::{DerivedKey, KeyRing, STORED_SECRETS};
use super::sealed::{SecretContext, key_id};

const FILE: &str = "site-keys";
/// The lines of the oldest tokens are dropped. Their storage keys stay in the later lines.
const LINES_MAX: usize = 32;
const CONTEXT: SecretContext<'static> = SecretContext::new("site", "", "keys");

/// The purposes that keys are derived for.
const KEY_ID: &[u8] = b"tyr site key id v1";
const PASSPHRASE: &[u8] = b"tyr site passphrase v1";

const ID_PREFIX: &str = "site-";
const PASSPHRASE_DIGITS: usize = 32;
/// Precedes each passphrase in a token.
const SEPARATOR: char = '_';

#[derive(Debug, thiserror::Error)]
pub(crate) enum SiteKeysError {
    #[error("cannot read the keys of former tokens from `{FILE}` in `server.data_dir`: {0}")]
    Unreadable(#[from] io::Error),
    #[error(
        "cannot decrypt what the site stored with its former token: unless the site is running with that one, add it to `site.previous_tokens`"
    )]
    Locked,
}

/// Empty on a node that is no site.
#[derive(Clone, Debug, Default)]
pub struct SiteKeys {
    /// The key of the present token comes first.
    pub(super) storage: Vec<DerivedKey>,
    passphrases: Vec<Secret>,
}

/// Returns a token that also opens the file of a site whose token has one of these hashes.
pub fn successor_token<'a>(
    random: &Secret,
    former_hashes: impl Iterator<Item = &'a str>,
) -> Secret {
    let mut token = random.expose().to_owned();
    for hash in former_hashes {
        token.push(SEPARATOR);
        token.push_str(passphrase(hash).expose());
    }
    Secret::new(token)
}

pub(super) fn is_storage_key(id: &str) -> bool {
    id.starts_with(ID_PREFIX)
}

fn passphrase(token_hash: &str) -> Secret {
    let key = DerivedKey::derive(
        "",
        &Secret::new(token_hash.to_ascii_lowercase()),
        PASSPHRASE,
    );
    Secret::new(hex::encode(&key.expose()[..PASSPHRASE_DIGITS / 2]))
}

fn id_of(secret: &Secret) -> String {
    format!(
        "{ID_PREFIX}{}",
        hex::encode(&DerivedKey::derive("", secret, KEY_ID).expose()[..4])
    )
}

/// A damaged line does not affect the others.
fn read_file(data_dir: &Path) -> io::Result<String> {
    match std::fs::read(data_dir.join(FILE)) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(error),
    }
}

impl SiteKeys {
    pub(crate) fn add_token(&mut self, token: &Secret) {
        self.add_storage_key(DerivedKey::derive(&id_of(token), token, STORED_SECRETS));
        self.add_passphrase(passphrase(&hex::encode(Sha256::digest(token.expose()))));
        let appended = token.expose().split(SEPARATOR).skip(1);
        for text in appended.filter(|text| text.len() == PASSPHRASE_DIGITS) {
            self.add_passphrase(Secret::new(text.to_owned()));
        }
    }

    pub(super) fn inherit(&mut self, previous: &Self) {
        for key in &previous.storage {
            self.add_storage_key(key.clone());
        }
        for passphrase in &previous.passphrases {
            self.add_passphrase(passphrase.clone());
        }
    }

    /// Adds the storage keys of all lines that the passphrases open.
    pub(crate) fn load(&mut self, data_dir: &Path) -> Result<(), SiteKeysError> {
        let text = read_file(data_dir)?;
        let rings = self.rings();
        let mut is_locked = !text.is_empty();
        for line in text.lines() {
            let plain = rings
                .iter()
                .find_map(|ring| ring.open_bytes(line, &CONTEXT).ok());
            let keys: Option<Vec<(String, [u8; 32])>> =
                plain.and_then(|plain| serde_json::from_slice(&plain).ok());
            for (id, bytes) in keys.into_iter().flatten() {
                self.add_storage_key(DerivedKey {
                    id: id.into(),
                    bytes: Zeroizing::new(bytes),
                });
                is_locked = false;
            }
        }
        if is_locked {
            return Err(SiteKeysError::Locked);
        }
        Ok(())
    }

    /// Keeps the lines of other passphrases, so that a start with a wrong token loses nothing.
    pub(super) fn save(&self, data_dir: &Path) -> io::Result<()> {
        if self.storage.is_empty() {
            return Ok(());
        }
        // A line must not lose the keys that an earlier `load` has failed to read.
        let mut all = self.clone();
        if let Err(SiteKeysError::Unreadable(error)) = all.load(data_dir) {
            return Err(error);
        }
        let keys = Vec::from_iter(all.storage.iter().map(|key| (key.id(), key.expose())));
        let plain = Zeroizing::new(serde_json::to_vec(&keys)?);
        let rings = self.rings();
        let own = rings
            .iter()
            .map(|ring| ring.seal_bytes(&plain, &CONTEXT).map_err(io::Error::other));
        let mut lines = own.collect::<io::Result<Vec<_>>>()?;
        let is_foreign =
            |line: &&str| key_id(line).is_some_and(|id| !rings.iter().any(|ring| ring.has(id)));
        lines.extend(
            read_file(data_dir)?
                .lines()
                .filter(is_foreign)
                .map(str::to_owned),
        );
        lines.truncate(LINES_MAX);
        let path = data_dir.join(FILE);
        durable_file::replace_file(&path, &path.with_extension("new"), |file| {
            writeln!(file, "{}", lines.join("\n"))
        })
        .map(drop)
    }

    /// One ring for each passphrase.
    fn rings(&self) -> Vec<KeyRing> {
        let ring =
            |passphrase: &Secret| KeyRing::new(vec![(id_of(passphrase), passphrase.clone())]).ok();
        self.passphrases.iter().filter_map(ring).collect()
    }

    fn add_storage_key(&mut self, key: DerivedKey) {
        if self.storage.iter().all(|known| known.id != key.id) {
            self.storage.push(key);
        }
    }

    fn add_passphrase(&mut self, passphrase: Secret) {
        if self.passphrases.len() < LINES_MAX && !self.passphrases.contains(&passphrase) {
            self.passphrases.push(passphrase);
        }
    }
}
