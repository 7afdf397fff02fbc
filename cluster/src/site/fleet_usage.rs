//! What the rest of the fleet has used of a site's limits, as far as the site has heard.

use std::collections::HashMap;
use std::sync::Arc;

use policy::{CounterId, CounterTable, Timestamp, Unit};

use super::wire;
use crate::store::site::{SiteRow, SiteStore};

#[derive(Debug)]
pub(super) struct FleetUsage {
    counters: Arc<CounterTable>,
    store: SiteStore,
    /// By counter and epoch.
    known: HashMap<(CounterId, i64), u64>,
}

impl FleetUsage {
    pub(super) fn new(counters: Arc<CounterTable>, store: SiteStore) -> Self {
        Self {
            counters,
            store,
            known: HashMap::new(),
        }
    }

    /// Totals only grow, so their order does not matter. Those of budgets are kept for a start offline.
    pub(super) fn raise(&mut self, usage: Vec<wire::Usage>, now: Timestamp) {
        let row = |id: &CounterId, epoch, amount| {
            (id.unit == Unit::Usd).then(|| SiteRow::Usage {
                counter: id.to_string(),
                epoch,
                amount,
            })
        };
        let is_over = |id: &CounterId, epoch| id.expires_at(epoch).is_none_or(|end| end <= now);
        let mut changed = Vec::new();
        for wire::Usage {
            counter,
            epoch,
            amount,
            ..
        } in usage
        {
            let Ok(id) = counter.parse::<CounterId>() else {
                continue;
            };
            let known = self.known.entry((id.clone(), epoch)).or_default();
            if amount > *known && !is_over(&id, epoch) {
                self.counters.counter(&id).change_remote(
                    epoch,
                    std::mem::replace(known, amount),
                    amount,
                    now,
                );
                changed.extend(row(&id, epoch, amount));
            }
        }
        let ended: Vec<_> = self
            .known
            .extract_if(|(id, epoch), _| is_over(id, *epoch))
            .filter_map(|((id, epoch), amount)| row(&id, epoch, amount))
            .collect();
        if let Err(error) = self
            .store
            .remove(&ended)
            .and_then(|()| self.store.save(&changed))
        {
            tracing::warn!(%error, "cannot save the state of the site");
        }
    }
}
