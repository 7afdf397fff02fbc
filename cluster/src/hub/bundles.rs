//! Sends each edge site its bundle, the part of the configuration that it may have, and then the
//! changes to it.
//!
//! A site names the revision that it has when it connects. If that is the current one or a recent
//! one, it receives only the difference. Otherwise it receives the whole bundle. Large updates are
//! compressed, which matters on slow links.
//!
//! The hub keeps up to 32 earlier revisions of a site, but only about 200,000 entities in them. For
//! example, it keeps 4 revisions of a bundle with 50,000 keys. A site that has missed 3 revisions
//! then gets the difference, and one that has missed 5 gets everything.

use std::sync::Arc;

use proto::site as wire;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::Hub;
use super::session::Session;
use crate::site::{SiteEntities, compress_entities};

/// The maximum number of earlier revisions that are kept for a site. `MAX_EARLIER_ENTITIES` bounds
/// their total size.
const MAX_EARLIER_REVISIONS: usize = 32;
const MAX_EARLIER_ENTITIES: usize = 200_000;
/// Updates below this size, such as a revocation, are sent uncompressed, so they never wait while an update
/// for another site is compressed.
const MIN_COMPRESSED_BYTES: usize = 4 << 10;

/// Allows one compression at a time. Hundreds of sites may connect at once, and must not take the
/// cores that serve requests.
static COMPRESSION_TURN: Semaphore = Semaphore::const_new(1);

/// The current bundle of one edge site (the part of the configuration that it may have), and the recent ones
/// from which differences can be sent.
#[derive(Clone, Debug, Default)]
pub struct SiteExport {
    pub(super) current: Arc<SiteEntities>,
    /// The previous revisions of the bundle, newest first.
    earlier: Vec<Arc<SiteEntities>>,
}

/// The settings and entities that the hub has sent to a site, on which the next update builds.
pub(super) struct SentBundle {
    /// The site's own settings, such as its offline allowance, as last sent. `None` before the first update.
    terms: Option<wire::Terms>,
    entities: Arc<SiteEntities>,
}

impl SiteExport {
    /// Replaces the bundle, and remembers the previous revision.
    pub fn advance(&mut self, current: Arc<SiteEntities>) {
        if current.revision() == self.current.revision() {
            return;
        }
        let previous = std::mem::replace(&mut self.current, current);
        let affordable = MAX_EARLIER_ENTITIES / previous.entity_count().max(1);
        self.earlier.insert(0, previous);
        self.earlier.truncate(affordable.min(MAX_EARLIER_REVISIONS));
    }

    fn at_revision(&self, revision: u64) -> Option<Arc<SiteEntities>> {
        let mut known = std::iter::once(&self.current).chain(&self.earlier);
        known.find(|bundle| bundle.revision() == revision).cloned()
    }
}

impl Hub {
    /// Returns the revision of the configuration bundle that a site should have. `None` on a node without
    /// `hub.listen`.
    pub fn bundle_revision(&self, site: &str) -> Option<u64> {
        Some(self.exports.borrow().get(site)?.current.revision())
    }
}

impl Session {
    fn export(&self) -> Result<SiteExport, Status> {
        let export = self
            .hub
            .exports
            .borrow()
            .get(&self.caller.site_name)
            .cloned();
        export
            .ok_or_else(|| Status::unavailable("the hub has no bundle for this site at the moment"))
    }

    /// Returns the bundle that the site has from an earlier connection, or else an empty one.
    pub(super) fn bundle_at_site(&self) -> Result<SentBundle, Status> {
        let entities = self.export()?.at_revision(self.request.revision);
        Ok(SentBundle {
            terms: None,
            entities: entities.unwrap_or_default(),
        })
    }

    pub(super) async fn send_changes(&self, sent: &mut SentBundle) -> Result<(), Status> {
        let terms = Some(self.hub.site(&self.caller.token)?.terms.clone());
        let entities = self.export()?.current;
        if terms == sent.terms && entities.revision() == sent.entities.revision() {
            return Ok(());
        }
        let mut update = wire::Update {
            terms: terms.clone(),
            entities: entities.changes_since(&sent.entities),
            revision: entities.revision(),
            base_revision: sent.entities.revision(),
            ..wire::Update::default()
        };
        *sent = SentBundle { terms, entities };
        compress(&mut update).await?;
        self.send(update).await
    }
}

async fn compress(update: &mut wire::Update) -> std::io::Result<()> {
    let size =
        |entity: &wire::Entity| entity.name.len() + entity.body.as_ref().map_or(0, String::len);
    if update.entities.iter().map(size).sum::<usize>() >= MIN_COMPRESSED_BYTES {
        let entities = std::mem::take(&mut update.entities);
        let _turn = COMPRESSION_TURN.acquire().await;
        update.compressed_entities = spawn_blocking(move || compress_entities(&entities)).await??;
    }
    Ok(())
}
