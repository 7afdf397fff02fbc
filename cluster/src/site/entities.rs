//! The bundle: all entities that a hub gives to one site.
//!
//! The revision of a bundle is a hash of its content. Every node of the hub computes the same one
//! without asking the others, so a site can reconnect to any node and receive only what it lacks.
//!
//! A bundle consists of immutable parts, such as the keys of one team. Sites and successive revisions
//! share the parts that they have in common, and a comparison skips them.

use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;

use flate2::Compression;
use flate2::read::{ZlibDecoder, ZlibEncoder};
use proto::site as wire;
use sha2::{Digest, Sha256};

/// The largest size of the entities of one update after decompression.
const MAX_DECOMPRESSED_BYTES: u64 = 256 << 20;

/// One entity of a bundle. Its JSON body has credentials in plain text.
pub struct BundleEntity {
    kind: &'static str,
    name: Box<str>,
    body: Box<str>,
    digest: [u8; 32],
}

/// Entities that are sent to the same sites.
#[derive(Debug)]
pub struct BundlePart {
    /// Sorted by kind and name.
    entities: Vec<Arc<BundleEntity>>,
    digest: [u8; 32],
}

/// The bundle of a site. The default is empty, and has revision 0.
#[derive(Debug, Default)]
pub struct SiteEntities {
    parts: Vec<Arc<BundlePart>>,
    revision: u64,
}

impl BundleEntity {
    #[must_use]
    pub fn new(kind: &'static str, name: &str, body: &str) -> Arc<Self> {
        Arc::new(Self {
            kind,
            name: name.into(),
            body: body.into(),
            digest: digest_of([kind, "\0", name, "\0", body]),
        })
    }

    fn id(&self) -> (&str, &str) {
        (self.kind, &self.name)
    }

    fn to_wire(&self, exists: bool) -> wire::Entity {
        wire::Entity {
            kind: self.kind.to_owned(),
            name: self.name.to_string(),
            body: exists.then(|| self.body.to_string()),
        }
    }
}

impl fmt::Debug for BundleEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

impl BundlePart {
    #[must_use]
    pub fn new(mut entities: Vec<Arc<BundleEntity>>) -> Self {
        entities.sort_by(|left, right| left.id().cmp(&right.id()));
        let digest = digest_of(entities.iter().map(|entity| entity.digest));
        Self { entities, digest }
    }

    /// A hash of all its entities.
    #[must_use]
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }
}

impl SiteEntities {
    #[must_use]
    pub fn new(parts: Vec<Arc<BundlePart>>) -> Self {
        let digest = digest_of(parts.iter().map(|part| part.digest));
        let prefix = digest.first_chunk().expect("a digest has 32 bytes");
        let revision = u64::from_be_bytes(*prefix).max(1);
        Self { parts, revision }
    }

    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    pub(crate) fn entity_count(&self) -> usize {
        self.parts.iter().map(|part| part.entities.len()).sum()
    }

    /// Returns the entities that differ from those of `before`, and the removed ones without a body.
    #[must_use]
    pub fn changes_since(&self, before: &Self) -> Vec<wire::Entity> {
        let mut old = before.entities_not_shared_with(self);
        let mut new = self.entities_not_shared_with(before);
        // Most changes touch one key among thousands, so only the range between equal ends is searched.
        let is_equal = |(old, new): &(&&BundleEntity, &&BundleEntity)| old.digest == new.digest;
        let from_end = old.iter().rev().zip(new.iter().rev());
        let suffix = from_end.take_while(is_equal).count();
        old.truncate(old.len() - suffix);
        new.truncate(new.len() - suffix);
        let prefix = old.iter().zip(&new).take_while(is_equal).count();
        let removed = old[prefix..]
            .iter()
            .filter(|entity| self.digest_by_id(entity.id()).is_none())
            .map(|entity| entity.to_wire(false));
        let changed = new[prefix..]
            .iter()
            .filter(|entity| before.digest_by_id(entity.id()) != Some(entity.digest))
            .map(|entity| entity.to_wire(true));
        removed.chain(changed).collect()
    }

    fn entities_not_shared_with(&self, other: &Self) -> Vec<&BundleEntity> {
        self.parts
            .iter()
            .filter(|part| other.parts.iter().all(|known| known.digest != part.digest))
            .flat_map(|part| &part.entities)
            .map(Arc::as_ref)
            .collect()
    }

    fn digest_by_id(&self, id: (&str, &str)) -> Option<[u8; 32]> {
        self.parts.iter().find_map(|part| {
            let index = part
                .entities
                .binary_search_by(|entity| entity.id().cmp(&id));
            Some(part.entities[index.ok()?].digest)
        })
    }

    pub(crate) fn names_of(&self, kind: &str) -> impl Iterator<Item = &str> {
        self.parts
            .iter()
            .flat_map(|part| &part.entities)
            .filter(move |entity| entity.kind == kind)
            .map(|entity| &*entity.name)
    }
}

fn digest_of(pieces: impl IntoIterator<Item = impl AsRef<[u8]>>) -> [u8; 32] {
    let hasher = pieces.into_iter().fold(Sha256::new(), Sha256::chain_update);
    hasher.finalize().into()
}

/// Encodes entities for `Update::compressed_entities`.
pub(crate) fn compress_entities(entities: &[wire::Entity]) -> io::Result<Vec<u8>> {
    let rows: Vec<_> = entities
        .iter()
        .map(|entity| (&entity.kind, &entity.name, &entity.body))
        .collect();
    let json = serde_json::to_vec(&rows)?;
    let mut compressed = Vec::new();
    ZlibEncoder::new(&*json, Compression::default()).read_to_end(&mut compressed)?;
    Ok(compressed)
}

/// Decodes `Update::compressed_entities`.
pub fn decompress_entities(compressed: &[u8]) -> io::Result<Vec<wire::Entity>> {
    if compressed.is_empty() {
        return Ok(Vec::new());
    }
    let json = ZlibDecoder::new(compressed).take(MAX_DECOMPRESSED_BYTES);
    let rows: Vec<_> = serde_json::from_reader(io::BufReader::new(json))?;
    let entities = rows
        .into_iter()
        .map(|(kind, name, body)| wire::Entity { kind, name, body });
    Ok(entities.collect())
}
