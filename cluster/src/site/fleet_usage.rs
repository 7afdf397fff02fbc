//! What the fleet has used of a site's limits, as far as the site has heard.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_store::site::{SiteRow, SiteStore};
use policy::{CounterId, CounterTable, Timestamp, Unit};

use super::state_writer::StateWriter;
use super::wire;

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    others: u64,
    own: u64,
}

#[derive(Debug)]
pub(super) struct FleetUsage {
    counters: Arc<CounterTable>,
    store: SiteStore,
    /// By counter and epoch.
    known: HashMap<(CounterId, i64), Totals>,
}

/// Only the usage of budgets is kept for a start offline.
fn row(id: &CounterId, epoch: i64, amount: u64) -> Option<SiteRow> {
    (id.unit == Unit::Usd).then(|| SiteRow::Usage {
        counter: id.to_string(),
        epoch,
        amount,
    })
}

impl FleetUsage {
    pub(super) fn new(counters: Arc<CounterTable>, store: SiteStore) -> Self {
        Self {
            counters,
            store,
            known: HashMap::new(),
        }
    }

    /// Totals only grow, so their order does not matter. `writer` is `None` for saved ones.
    pub(super) fn raise(
        &mut self,
        usage: Vec<wire::Usage>,
        now: Timestamp,
        mut writer: Option<&mut StateWriter>,
    ) {
        for wire::Usage {
            counter,
            epoch,
            amount,
            own,
        } in usage
        {
            let Ok(id) = counter.parse::<CounterId>() else {
                continue;
            };
            let counter = self.counters.counter(&id);
            let known = self.known.entry((id.clone(), epoch)).or_default();
            if amount > known.others {
                counter.change_remote(epoch, known.others, amount, now);
                known.others = amount;
                if let Some(writer) = writer.as_mut().filter(|_| id.unit == Unit::Usd) {
                    writer.note_usage(id.to_string(), epoch, amount);
                }
            }
            known.own = known.own.max(own);
            // A start with a clock that was ahead has removed this period from the site's store.
            if id.unit == Unit::Usd && own > 0 && epoch == id.epoch(now) {
                counter.raise(epoch, own);
            }
            if writer.is_some() {
                counter.record_fleet_usage(now);
            }
        }
    }

    /// Gives the counters of budgets what they have dropped while they were in a later period.
    pub(super) fn restore(&self, now: Timestamp) {
        for ((id, epoch), known) in &self.known {
            if id.unit == Unit::Usd && *epoch == id.epoch(now) {
                let counter = self.counters.counter(id);
                let counted = counter.total(now).saturating_sub(counter.own_total(now));
                counter.change_remote(*epoch, counted.min(known.others), known.others, now);
                counter.raise(*epoch, known.own);
            }
        }
    }

    /// Removes the windows that have ended by the hub's time.
    pub(super) fn expire(&mut self, hub_time: Timestamp) {
        let ended = self
            .known
            .extract_if(|(id, epoch), _| id.expires_at(*epoch).is_none_or(|end| end <= hub_time));
        let rows: Vec<_> = ended
            .filter_map(|((id, epoch), known)| row(&id, epoch, known.others))
            .collect();
        if let Err(error) = self.store.remove(&rows) {
            tracing::warn!(%error, "cannot save the state of the site");
        }
    }
}
