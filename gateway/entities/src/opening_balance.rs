//! Opening balances of budgets.
//!
//! The balance is charged to the budget's counter. It is also noted in the record of the budget's last
//! reset, so that the next call replaces it instead of adding to it, and a reset forgets it.

use policy::{Charge, CounterId, NanoUsd, Period, Timestamp, Unit};
use serde_json::json;

use super::body::invalid;
use super::limits::{find, next_generation};
use super::write::PendingChange;
use super::{Actor, EntityService, EntityWriteError};
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;

/// A billion dollars, which leaves room for requests in the 63 bits of a stored counter.
const MAX_BALANCE: NanoUsd = NanoUsd(1_000_000_000_000_000_000);

/// The two parts of what a budget has used in its current period.
#[derive(Clone, Debug)]
pub struct BudgetBalance {
    pub counter: CounterId,
    pub period: Period,
    pub opening: NanoUsd,
    pub of_requests: NanoUsd,
}

/// Returns the balance of the budget that has this id in the list of limits.
pub fn budget_balance(
    live: &LiveConfig,
    id: &str,
    now: Timestamp,
) -> Result<BudgetBalance, EntityWriteError> {
    let limit = find(live, id, now).ok_or(EntityWriteError::NotFound)?;
    let (Unit::Usd, Some(period)) = (limit.id.unit, limit.id.period) else {
        return Err(invalid(
            "/limit",
            "is a rate limit; only a budget has an opening balance",
        ));
    };
    let opening = live
        .entries
        .stored(RecordKind::LimitReset, id)
        .map(|stored| stored.value())
        .filter(|note| note["epoch"] == period.epoch(now))
        .and_then(|note| note["opening_balance_nano_usd"].as_u64())
        .unwrap_or(0);
    Ok(BudgetBalance {
        opening: NanoUsd(opening),
        of_requests: NanoUsd(limit.standing(now).used.saturating_sub(opening)),
        counter: limit.id,
        period,
    })
}

impl EntityService {
    /// Stores the opening balance of a budget for its current period. Returns the revision of the
    /// change, and the charge that the caller must book.
    pub fn set_opening_balance(
        &self,
        id: &str,
        amount: NanoUsd,
        actor: &Actor,
    ) -> Result<(u64, Charge), EntityWriteError> {
        if amount > MAX_BALANCE {
            return Err(invalid("/amount_usd", "must be at most 1000000000"));
        }
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let now = self.running.parts.clock.now();
        let BudgetBalance {
            mut counter,
            period,
            opening,
            of_requests,
        } = budget_balance(&live, id, now)?;
        let charged = if amount >= opening {
            amount.0 - opening.0
        } else {
            // Counters only grow, so a lower balance needs a new one.
            counter.generation = next_generation(counter.generation, now);
            amount.0.saturating_add(of_requests.0)
        };
        let epoch = period.epoch(now);
        let note = json!({"generation": counter.generation, "epoch": epoch, "opening_balance_nano_usd": amount.0});
        let step = PendingChange {
            class: RecordKind::LimitReset,
            name: id,
            owner: None,
            body: Some(note.to_string()),
            action: "opening_balance",
            actor,
        };
        let charge = Charge {
            counter: counter.to_string().into(),
            epoch,
            amount: charged,
            expires_at: period.end(epoch),
        };
        Ok((self.write(&mut state, &live, step)?, charge))
    }
}
