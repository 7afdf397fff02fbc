//! The limits of end users. All users have the same limits, so the scope of a user is built for each request
//! from templates.
//!
//! The usage is kept in the `CounterTable`, so it survives a new configuration. Clients choose the names, so
//! there are two bounds: the users that this node has seen, and the counters that fit into its memory,
//! including the counters of other nodes' users. Nothing here takes a lock.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::counter::{CounterId, CounterTable};
use crate::limit::{Enforcement, Limit, LimitCounter, LimitQueue, OnTight, Override};
use crate::scope::{Scope, ScopeKind, Unit};
use crate::time::Timestamp;
use crate::token_count::TokenCount;
use crate::user_hash::{hashed_user, is_hashed_user};
use crate::window::{Period, WindowKind};

/// The entity of the scope that new users share when too many users are tracked.
const OTHERS: &str = "(others)";

/// How long a user without usage stays tracked.
const FORGET_AFTER_MS: u64 = 60_000;

/// A limit that each end user gets a separate copy of.
#[derive(Clone, Debug)]
pub struct LimitTemplate {
    /// What the limit counts: requests, tokens, money or requests in flight.
    pub unit: Unit,
    /// Which tokens are counted, if this is a limit of tokens.
    pub count: TokenCount,
    /// The window's length; `None` for requests in flight.
    pub period: Option<Period>,
    /// Whether the window slides with the time or resets at fixed instants.
    pub window: WindowKind,
    /// Distinguishes limits that are otherwise equal.
    pub name: Option<Arc<str>>,
    /// Requests, tokens or nano-dollars for each user.
    pub amount: u64,
    /// Decides whether a request must reserve the most that it can use, or may reserve less.
    pub enforcement: Enforcement,
    /// True if the limit counts usage but never refuses a request.
    pub shadow: bool,
    /// Whether a request that needs more than is left is refused, or gets a lower `max_tokens`.
    pub on_tight: OnTight,
    /// The queue in which requests wait for room; `None` if they are refused at once.
    pub queue: Option<LimitQueue>,
}

/// A reset or an override of one limit of one user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimitAdjustment {
    /// The generation of the user's counter, which each reset increments.
    pub generation: u32,
    /// A temporary amount that replaces the configured one.
    pub overridden: Option<Override>,
}

/// The limits of all end users.
#[derive(Debug)]
pub struct UserLimits {
    templates: Vec<LimitTemplate>,
    /// Resets and overrides, by the counter's ID in generation 0.
    adjustments: HashMap<CounterId, UserLimitAdjustment>,
    counters: Arc<CounterTable>,
    max_tracked: usize,
    max_counters: usize,
    /// The number of users in `tracked`. It is raised before an insert, so that the bound holds.
    count: AtomicUsize,
    /// When each user was last seen, in milliseconds since 1970.
    tracked: papaya::HashMap<Arc<str>, AtomicU64>,
    others: Arc<Scope>,
}

impl UserLimits {
    /// Limits for at most `max_tracked` users at a time. Users with usage in
    /// `counters` are tracked beyond that number.
    #[must_use]
    pub fn new(
        templates: Vec<LimitTemplate>,
        counters: Arc<CounterTable>,
        max_tracked: usize,
    ) -> Self {
        let others = scope_of(OTHERS.into(), &templates, &HashMap::new(), &counters);
        Self {
            templates,
            adjustments: HashMap::new(),
            counters,
            max_tracked,
            max_counters: usize::MAX,
            count: AtomicUsize::new(0),
            tracked: papaya::HashMap::new(),
            others,
        }
    }

    /// Sets the number of end-user counters from which on no new user is tracked.
    #[must_use]
    pub fn with_max_counters(self, max_counters: usize) -> Self {
        Self {
            max_counters,
            ..self
        }
    }

    /// Applies resets and overrides, by the identity of the counter. The
    /// generation in that identity is ignored.
    #[must_use]
    pub fn with_adjustments(
        mut self,
        adjustments: impl IntoIterator<Item = (CounterId, UserLimitAdjustment)>,
    ) -> Self {
        self.adjustments = adjustments
            .into_iter()
            .map(|(id, adjustment)| (id.without_generation(), adjustment))
            .collect();
        self.others = scope_of(
            OTHERS.into(),
            &self.templates,
            &self.adjustments,
            &self.counters,
        );
        self
    }

    /// The limits of this user; `None` if users have no limits.
    ///
    /// If too many users are tracked, a new user without any usage shares the
    /// scope `(others)` with all other such users.
    #[must_use]
    pub fn scope(&self, user: &str, now: Timestamp) -> Option<Arc<Scope>> {
        if self.templates.is_empty() {
            return None;
        }
        let tracked = self.tracked.pin();
        if let Some((name, last_seen)) = tracked.get_key_value(user) {
            last_seen.fetch_max(now.0, Ordering::Relaxed);
            return Some(self.own_scope(Arc::clone(name)));
        }
        let name: Arc<str> = user.into();
        if !self.make_room(&name, now) {
            self.counters.note_user_overflow(now);
            return Some(Arc::clone(&self.others));
        }
        if tracked
            .try_insert(Arc::clone(&name), AtomicU64::new(now.0))
            .is_err()
        {
            self.count.fetch_sub(1, Ordering::AcqRel);
        }
        Some(self.own_scope(name))
    }

    fn own_scope(&self, user: Arc<str>) -> Arc<Scope> {
        scope_of(user, &self.templates, &self.adjustments, &self.counters)
    }

    /// Like `scope`, but does not track the user. Queries use it, so that they do not displace users who send
    /// requests.
    #[must_use]
    pub fn peek(&self, user: &str, now: Timestamp) -> Option<Arc<Scope>> {
        if self.templates.is_empty() {
            return None;
        }
        let name: Arc<str> = user.into();
        let is_own = self.tracked.pin().contains_key(user)
            || self.has_room(self.tracked())
            || self.is_counted(&name, now);
        Some(if is_own {
            self.own_scope(name)
        } else {
            Arc::clone(&self.others)
        })
    }

    /// Removes idle users that were not seen for a minute. Visits every user, so
    /// it must not run on the request path.
    pub fn sweep(&self, now: Timestamp) {
        let tracked = self.tracked.pin();
        let is_idle = |user: &Arc<str>, last_seen: &AtomicU64| {
            now.0.saturating_sub(last_seen.load(Ordering::Relaxed)) >= FORGET_AFTER_MS
                && !self.is_counted(user, now)
        };
        for (user, _) in tracked.iter().filter(|(user, seen)| is_idle(user, seen)) {
            // A request that arrives at this moment loses nothing, because its usage is in the table.
            let gone = tracked.remove_if(user, is_idle);
            if let Ok(Some(_)) = gone {
                self.count.fetch_sub(1, Ordering::AcqRel);
            }
        }
    }

    /// Returns the number of users that are currently tracked.
    #[must_use]
    pub fn tracked(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    fn has_room(&self, tracked: usize) -> bool {
        tracked < self.max_tracked && self.counters.user_counters() < self.max_counters
    }

    /// Reserves a place for one more tracked user. Returns false if there are too many, unless the user
    /// already has usage.
    fn make_room(&self, user: &Arc<str>, now: Timestamp) -> bool {
        let free = self
            .count
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, |count| {
                self.has_room(count).then_some(count + 1)
            });
        if free.is_ok() {
            return true;
        }
        let counted = self.is_counted(user, now);
        if counted {
            self.count.fetch_add(1, Ordering::AcqRel);
        }
        counted
    }

    /// Returns true if this user has usage, for example restored from the store.
    fn is_counted(&self, user: &Arc<str>, now: Timestamp) -> bool {
        self.templates.iter().any(|template| {
            let (id, _) = adjusted_id(user, template, &self.adjustments);
            self.counters.is_counting(&id, now)
        })
    }
}

fn scope_of(
    entity: Arc<str>,
    templates: &[LimitTemplate],
    adjustments: &HashMap<CounterId, UserLimitAdjustment>,
    counters: &Arc<CounterTable>,
) -> Arc<Scope> {
    let limits = templates
        .iter()
        .map(|template| {
            let (id, overridden) = adjusted_id(&entity, template, adjustments);
            Limit {
                amount: template.amount,
                count: template.count,
                enforcement: template.enforcement,
                models: None,
                counter: LimitCounter::new(counters),
                id,
                shadow: template.shadow,
                fair: false,
                on_tight: template.on_tight,
                queue: template.queue,
                overridden,
            }
        })
        .collect();
    Arc::new(Scope {
        kind: ScopeKind::User,
        entity,
        limits,
    })
}

fn adjusted_id(
    user: &Arc<str>,
    template: &LimitTemplate,
    adjustments: &HashMap<CounterId, UserLimitAdjustment>,
) -> (CounterId, Option<Override>) {
    let mut id = CounterId {
        scope: ScopeKind::User,
        entity: Arc::clone(user),
        unit: template.unit,
        period: template.period,
        window: template.window,
        name: template.name.clone(),
        generation: 0,
    };
    let adjustment = adjustment_of(&id, adjustments).unwrap_or_default();
    id.generation = adjustment.generation;
    (id, adjustment.overridden)
}

/// Looks up an adjustment by the user's name, and by the hash that an edge site has in its place.
fn adjustment_of(
    id: &CounterId,
    adjustments: &HashMap<CounterId, UserLimitAdjustment>,
) -> Option<UserLimitAdjustment> {
    if adjustments.is_empty() || is_hashed_user(&id.entity) {
        return None;
    }
    let hashed_id = || CounterId {
        entity: hashed_user(&id.entity).into(),
        ..id.clone()
    };
    adjustments
        .get(id)
        .or_else(|| adjustments.get(&hashed_id()))
        .copied()
}

#[cfg(test)]
mod tests;
