//! One limit: an amount on a counter.

pub(crate) mod ceiling;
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
    /// Reserves between the request's likely usage and the most that it can use, so the limit may be exceeded
    /// by a bounded amount. A request whose likely usage fits is admitted if no other request is running.
    Eventual,
    /// Reserves the largest amount that the request can use.
    Strict,
}

/// What a limit does with a request that needs more than is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum OnTight {
    /// Refuses the request.
    #[default]
    Refuse,
    /// Lets the caller retry with a lower `max_tokens`, if one fits (`Rejection::max_tokens_left`).
    Clamp,
}

/// How requests wait for a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LimitQueue {
    /// The most requests that may wait on one node.
    pub max: u32,
    /// How long each request may wait.
    pub timeout: Duration,
    /// Replaces `timeout` while only the reservations of running requests are in the way.
    pub timeout_for_reservations: Duration,
    /// True if all later requests leave room for a waiting one. Otherwise only those of its own key do.
    pub delays_other_keys: bool,
}

impl LimitQueue {
    /// Creates a queue for all keys, with the same timeout for every cause of a wait.
    #[must_use]
    pub const fn new(max: u32, timeout: Duration) -> Self {
        Self {
            max,
            timeout,
            timeout_for_reservations: timeout,
            delays_other_keys: true,
        }
    }
}

/// An amount that temporarily replaces a limit's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Override {
    /// The replacement amount, in requests, tokens or nano-dollars.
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
    /// Which tokens are counted, if this is a limit of tokens.
    pub count: TokenCount,
    /// The limit counts only requests to these models; `None` means all requests.
    pub models: Option<ModelSelector>,
    /// Decides whether a request must reserve the most that it can use, or may reserve less.
    pub enforcement: Enforcement,
    /// The limit's counter, which is created on first use.
    pub counter: LimitCounter,
    /// True if the limit counts usage but never refuses a request.
    pub shadow: bool,
    /// True if the limit is divided by weight among the teams or keys that use it.
    pub fair: bool,
    /// Whether a request that needs more than is left is refused, or gets a lower `max_tokens`.
    pub on_tight: OnTight,
    /// How requests wait for room; `None` = they are refused at once.
    pub queue: Option<LimitQueue>,
    /// A temporary amount that replaces the configured one.
    pub overridden: Option<Override>,
}

/// A lazy reference to a limit's counter. Most virtual keys of a large gateway are rarely used, so a counter
/// is created on first use. Every snapshot with this limit uses the same counter.
#[derive(Clone, Debug)]
pub struct LimitCounter {
    table: Arc<CounterTable>,
    made: OnceLock<Arc<Counter>>,
}

impl LimitCounter {
    /// Creates a reference to a counter in `table`, without creating the counter.
    #[must_use]
    pub fn new(table: &Arc<CounterTable>) -> Self {
        Self {
            table: Arc::clone(table),
            made: OnceLock::new(),
        }
    }
}

impl Limit {
    /// Returns a copy of this limit for another entity, without a reset or an override.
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

    /// Returns the counter, and creates it at zero if it does not exist.
    pub fn counter(&self) -> &Arc<Counter> {
        let LimitCounter { table, made } = &self.counter;
        made.get_or_init(|| table.counter(&self.id))
    }

    pub(crate) fn table(&self) -> &CounterTable {
        &self.counter.table
    }

    /// Returns the counter for reading. If it was never used, returns a temporary counter at zero.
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

    /// Returns the amount of the active override, or else the configured amount.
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
