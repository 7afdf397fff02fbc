//! One limit: an amount on a counter.

pub(crate) mod discount;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::counter::{Bound, Counter, CounterId, CounterTable, Level};
use crate::model_selector::ModelSelector;
use crate::standing::Standing;
use crate::time::Timestamp;
use crate::token_count::TokenCount;

/// How much a limit reserves for a request before its real usage is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Enforcement {
    /// Its worst case, less a bounded discount. A request whose likely use fits
    /// is admitted when it runs alone.
    Eventual,
    /// The largest amount that the request can use.
    Strict,
}

/// What a limit does with a request that needs more than is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnTight {
    /// Refuses it.
    #[default]
    Refuse,
    /// Lets the caller retry with a shorter answer, if one fits
    /// (`Rejection::max_tokens_left`).
    Clamp,
}

/// How requests wait for a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LimitQueue {
    /// Most requests that wait on one node.
    pub max: u32,
    /// How long each may wait.
    pub timeout: Duration,
}

/// An amount that temporarily replaces a limit's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Override {
    /// Requests, tokens or nano-dollars.
    pub amount: u64,
    /// When the limit's own amount applies again; `None` = never.
    pub until: Option<Timestamp>,
}

/// An amount that a counter may reach.
#[derive(Clone, Debug)]
pub struct Limit {
    /// The identity of the counter; the amount is no part of it.
    pub id: CounterId,
    /// Requests, tokens or nano-dollars, by `id.unit`. `amount_at` includes
    /// overrides.
    pub amount: u64,
    /// Which tokens it counts, if it is a limit of tokens.
    pub count: TokenCount,
    /// The only models whose requests it counts; `None` = all requests.
    pub models: Option<ModelSelector>,
    /// How much is reserved for a request.
    pub enforcement: Enforcement,
    /// Its counter, which exists from the first use.
    pub counter: LimitCounter,
    /// Counts everything and refuses nothing.
    pub shadow: bool,
    /// True if it is divided among its tenants by weight.
    pub fair: bool,
    /// What happens near its end.
    pub on_tight: OnTight,
    /// How requests wait for room; `None` = they are refused at once.
    pub queue: Option<LimitQueue>,
    /// Another amount for a while.
    pub overridden: Option<Override>,
}

/// The place of a limit's counter. Most virtual keys of a large gateway are rarely used, so
/// counters are made when they are needed. Every snapshot with this limit uses the same one.
#[derive(Clone, Debug)]
pub struct LimitCounter {
    table: Arc<CounterTable>,
    made: OnceLock<Arc<Counter>>,
}

impl LimitCounter {
    /// `table`: has the counters of all limits.
    #[must_use]
    pub fn new(table: &Arc<CounterTable>) -> Self {
        Self {
            table: Arc::clone(table),
            made: OnceLock::new(),
        }
    }
}

impl Limit {
    /// The same limit for another entity, without a reset or an override.
    pub(crate) fn moved_to(&self, entity: &Arc<str>) -> Self {
        Self {
            id: CounterId {
                entity: Arc::clone(entity),
                generation: 0,
                ..self.id.clone()
            },
            models: self.models.clone(),
            counter: LimitCounter::new(&self.counter.table),
            overridden: None,
            ..*self
        }
    }

    /// The counter, made at zero if there is none.
    pub fn counter(&self) -> &Arc<Counter> {
        let LimitCounter { table, made } = &self.counter;
        made.get_or_init(|| table.counter(&self.id))
    }

    pub(crate) fn table(&self) -> &CounterTable {
        &self.counter.table
    }

    /// The counter to look at. One that was never used is not kept.
    #[must_use]
    pub fn seen_counter(&self) -> Arc<Counter> {
        let LimitCounter { table, made } = &self.counter;
        match made.get() {
            Some(counter) => Arc::clone(counter),
            None => table.seen_counter(&self.id),
        }
    }

    /// How full the limit is at `now`.
    #[must_use]
    pub fn standing(&self, now: Timestamp) -> Standing {
        Standing::new(self, now)
    }

    /// The amount in effect at `now`: that of an active override, else the
    /// limit's own.
    #[must_use]
    pub fn amount_at(&self, now: Timestamp) -> u64 {
        self.active_override(now)
            .map_or(self.amount, |active| active.amount)
    }

    /// The override in effect at `now`.
    pub(crate) fn active_override(&self, now: Timestamp) -> Option<Override> {
        self.overridden
            .filter(|other| other.until.is_none_or(|until| now < until))
    }

    /// The highest value that the counter may reach: the amount at `now`, or
    /// less if the counter has a lower ceiling.
    pub(crate) fn ceiling(&self, now: Timestamp) -> u64 {
        self.seen_counter().ceiling(self.bound(now))
    }

    /// The amount at `now` and its enforcement, for the counter.
    pub(crate) fn bound(&self, now: Timestamp) -> Bound {
        Bound {
            amount: self.amount_at(now),
            // A shadow limit must not make a request wait for a lease.
            enforcement: if self.shadow {
                Enforcement::Eventual
            } else {
                self.enforcement
            },
        }
    }

    /// What this node may still admit at `now` if `counter` is at `level`.
    pub(crate) fn left(&self, counter: &Counter, level: &Level, now: Timestamp) -> u64 {
        counter
            .own_ceiling(self.bound(now), now)
            .saturating_sub(level.own)
    }
}
