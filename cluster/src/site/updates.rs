//! Applies the updates that a site receives from its hub.

use std::sync::Arc;

use tonic::Status;

use super::lease_driver::LinkEvent;
use super::link::Link;
use super::{Contact, wire};

impl Link {
    pub(super) fn watch_request(&self) -> wire::WatchRequest {
        wire::WatchRequest {
            installation: self.context.installation,
            ..wire::WatchRequest::default()
        }
    }

    pub(super) async fn on_update(
        &self,
        mut update: wire::Update,
        is_first: bool,
    ) -> Result<(), Status> {
        let (before, now, has_changed) = (
            self.context.site.contact.load_full(),
            self.context.clock.now(),
            update.terms.is_some(),
        );
        if has_changed {
            self.erasures.borrow_mut().take_from(&mut update.entities);
            self.apply(update.entities, is_first).await?;
        }
        let terms = update.terms.unwrap_or_else(|| before.terms.clone());
        // A crash then costs at most 1 % of `offline_for`, and an idle site rarely writes to its disk.
        let save_every = (terms.offline_for_ms / 100).max(1);
        self.context.site.contact.store(Arc::new(Contact {
            terms,
            at: now,
            is_connected: true,
        }));
        if has_changed || before.at.0 / save_every != now.0 / save_every {
            self.save_contact();
        }
        self.notify(LinkEvent::Usage(update.usage)).await;
        if !update.recalled.is_empty() {
            self.notify(LinkEvent::Recalled(update.recalled)).await;
        }
        if update.lease_generation != 0 {
            self.notify(LinkEvent::LeaseGeneration(update.lease_generation))
                .await;
        }
        Ok(())
    }

    pub(super) async fn apply(
        &self,
        entities: Vec<wire::Entity>,
        is_complete: bool,
    ) -> Result<(), Status> {
        self.blocking(move |context| context.config.apply(entities, is_complete))
            .await
    }
}
