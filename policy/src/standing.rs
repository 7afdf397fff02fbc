//! How full a limit is, for response headers and the admin API.

use std::sync::Arc;

use crate::counter::{CounterId, LimitMode};
use crate::limit::{Enforcement, Limit};
use crate::model_selector::ModelSelector;
use crate::scope::{ScopeKind, Unit};
use crate::time::Timestamp;
use crate::window::{Period, WindowKind};

/// The usage of a limit at one moment. Amounts are in the limit's unit,
/// nano-dollars for money.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The kind of entity the limit belongs to.
    pub scope: ScopeKind,
    /// The name of the entity that owns the limit.
    pub name: Arc<str>,
    /// What the limit counts: requests, tokens, money or requests in flight.
    pub unit: Unit,
    /// The window's length; `None` for requests in flight.
    pub period: Option<Period>,
    /// Whether the window slides with the time or resets at fixed instants.
    pub window: WindowKind,
    /// The optional name that distinguishes the limit from similar limits of its entity.
    pub limit_name: Option<Arc<str>>,
    /// The limit counts only requests to these models; `None` means all requests.
    pub models: Option<ModelSelector>,
    pub enforcement: Enforcement,
    /// The limit's amount in effect, which may be an override.
    pub limit: u64,
    /// Usage of settled requests on all nodes. A reservation that outlives a
    /// sliding window leaves the window like settled usage, so admission
    /// compares `used + reserved`.
    pub used: u64,
    /// Amount reserved by requests in flight on all nodes.
    pub reserved: u64,
    /// What this node may still admit.
    pub remaining: u64,
    /// When the whole limit is available again, if no other request arrives.
    pub resets_at: Timestamp,
    /// The amount without an override.
    pub configured: u64,
    /// True if `limit` is the amount of an override.
    pub overridden: bool,
    /// True if the limit counts but never refuses.
    pub shadow: bool,
    /// True if the limit is divided into fair shares.
    pub fair: bool,
    /// How the nodes of a cluster share the limit.
    pub mode: LimitMode,
    /// The maximum overshoot: by how much all nodes together may exceed the limit. It is `None` if that is
    /// unknown, or if there are no other nodes and no request has reserved less than its worst case.
    pub overshoot_bound: Option<u64>,
}

impl Standing {
    pub(crate) fn new(limit: &Limit, now: Timestamp) -> Self {
        let counter = limit.seen_counter();
        let level = counter.level(now);
        let (mode, of_cluster) = counter.mode(limit.bound(now));
        let of_discounts = counter.discount_bound(limit.amount_at(now), limit.table().nodes());
        let overshoot_bound = match mode {
            LimitMode::Single if of_discounts > 0 => Some(of_discounts),
            _ => of_cluster.map(|bound| bound.saturating_add(of_discounts)),
        };
        Self {
            scope: limit.id.scope,
            name: Arc::clone(&limit.id.entity),
            unit: limit.id.unit,
            period: limit.id.period,
            window: limit.id.window,
            limit_name: limit.id.name.clone(),
            models: limit.models.clone(),
            enforcement: limit.enforcement,
            limit: limit.amount_at(now),
            used: level.used,
            reserved: level.reserved,
            remaining: limit.left(&counter, &level, now),
            resets_at: level.resets_at,
            configured: limit.amount,
            overridden: limit.active_override(now).is_some(),
            shadow: limit.shadow,
            fair: limit.fair,
            mode,
            overshoot_bound,
        }
    }

    /// The limit's name in the admin API: the counter's text without its
    /// generation, so that a reset does not rename it.
    #[must_use]
    pub fn id_text(&self) -> String {
        CounterId {
            scope: self.scope,
            entity: Arc::clone(&self.name),
            unit: self.unit,
            period: self.period,
            window: self.window,
            name: self.limit_name.clone(),
            generation: 0,
        }
        .to_string()
    }

    /// Returns when the limit resets; `None` for a budget with `every: never`.
    #[must_use]
    pub fn next_reset(&self) -> Option<Timestamp> {
        (self.period != Some(Period::Never)).then_some(self.resets_at)
    }

    /// Returns true if a smaller fraction of this limit is left than of the
    /// other.
    pub(crate) fn is_tighter_than(&self, other: &Self) -> bool {
        u128::from(self.remaining) * u128::from(other.limit)
            < u128::from(other.remaining) * u128::from(self.limit)
    }
}
