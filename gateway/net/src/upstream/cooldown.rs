//! Remembers which credentials and providers are unavailable, so that requests
//! avoid them.
//!
//! A failure that would repeat begins a cooldown. Requests then use other
//! credentials and providers. If there are none, they try all the same, unless
//! the provider itself asked for the pause. Reading takes no lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use serde::{Deserialize, Serialize};

/// Longest pause that is remembered. The next request shows if the provider still
/// insists.
const LONGEST: Duration = Duration::from_secs(300);

/// How long a refused credential is avoided. Its account may be settled meanwhile.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// How long a credential is avoided after a rate limit without a `retry-after`.
const LIMITED_FOR: Duration = Duration::from_secs(1);

/// A provider is avoided after this many attempts in a row without a response.
const SILENT_ATTEMPTS: u32 = 3;

/// How long a provider without a response is avoided. This doubles each time.
const SILENT_FOR: Duration = Duration::from_secs(2);

/// How long others wait for the request that shows if a provider responds again.
const PROBE: Duration = Duration::from_secs(10);

/// Two cooldowns that end this close to each other count as the same.
const SAME: Duration = Duration::from_millis(250);

/// Most cooldowns of one provider; the first to end makes room.
const MOST: usize = 1_000;

/// Why something is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CooldownReason {
    /// The provider limits the credential.
    RateLimited,
    /// The provider refuses the credential, or its account.
    CredentialRefused,
    /// The account has no credit or quota left.
    QuotaExhausted,
    /// The provider does not offer the model to the credential.
    ModelNotFound,
    /// The provider has failed and asked for a pause.
    Overloaded,
    /// The provider does not respond.
    Unreachable,
    /// Another node sees many errors.
    Errors,
}

/// What is unavailable, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CooldownCause {
    /// The credential's number in `Upstream::credential_ids`; `None` = the whole
    /// provider.
    pub credential: Option<u64>,
    /// The model, as the provider names it; `None` = all.
    pub model: Option<Arc<str>>,
    /// Why.
    pub reason: CooldownReason,
}

/// A time in which something is avoided.
#[derive(Clone, Debug)]
pub struct Cooldown {
    /// What, and why.
    pub cause: CooldownCause,
    /// The provider asked for the pause and receives no request before its end.
    pub is_requested: bool,
    /// When it began.
    pub since: Instant,
    /// When it ends.
    pub until: Instant,
    /// Its length without the time for a probe.
    length: Duration,
    /// Another node has reported it.
    pub(super) is_reported: bool,
}

/// Whether a credential can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Availability {
    /// Nothing is known against it.
    Available,
    /// It is likely to fail.
    Unlikely,
    /// The provider wants no request before this time.
    Paused(Instant),
}

/// The cooldowns of one provider.
#[derive(Debug, Default)]
pub struct Cooldowns {
    list: ArcSwap<Vec<Cooldown>>,
    /// Attempts in a row without a response.
    silent: AtomicU32,
    responses: AtomicU32,
}

impl CooldownReason {
    /// Its name in the API and in logs.
    pub fn as_str(self) -> &'static str {
        match self {
            CooldownReason::RateLimited => "rate_limited",
            CooldownReason::ModelNotFound => "model_not_found",
            CooldownReason::CredentialRefused | CooldownReason::QuotaExhausted => {
                "credential_refused"
            }
            CooldownReason::Overloaded => "overloaded",
            CooldownReason::Unreachable => "unreachable",
            CooldownReason::Errors => "errors",
        }
    }
}

impl CooldownCause {
    fn is_about(&self, credential: u64, model: &str) -> bool {
        self.credential == Some(credential) && self.model.as_deref().is_none_or(|it| it == model)
    }
}

impl Cooldowns {
    /// Whether a credential can be used for a model.
    pub fn availability(&self, credential: u64, model: &str, now: Instant) -> Availability {
        let list = self.list.load();
        let known = list
            .iter()
            .filter(|one| now < one.until && one.cause.is_about(credential, model));
        known.fold(Availability::Available, |worst, one| match worst {
            Availability::Paused(until) if !one.is_requested => Availability::Paused(until),
            Availability::Paused(until) => Availability::Paused(until.max(one.until)),
            _ if one.is_requested => Availability::Paused(one.until),
            _ => Availability::Unlikely,
        })
    }

    /// Returns true unless the whole provider is avoided now.
    pub fn is_open(&self, now: Instant) -> bool {
        let list = self.list.load();
        !list
            .iter()
            .any(|one| one.cause.credential.is_none() && now < one.until)
    }

    /// Whether a request should try the provider now. After a cooldown one request
    /// shows if the provider responds again, and the others avoid it until then.
    pub fn admits(&self, now: Instant) -> bool {
        let is_whole = |one: &Cooldown| one.cause.credential.is_none();
        if !self.list.load().iter().any(is_whole) {
            return true;
        }
        let before = self.list.load_full();
        if before.iter().any(|one| is_whole(one) && now < one.until) {
            return false;
        }
        let mut after = before.to_vec();
        for one in after.iter_mut().filter(|one| is_whole(one)) {
            one.until = now + PROBE;
        }
        // Another request may have been faster.
        let found = self.list.compare_and_swap(&before, Arc::new(after));
        Arc::ptr_eq(&found, &before)
    }

    /// Begins a cooldown because of an error response to an attempt that began at
    /// `began`. `retry_after`: when the provider wants the next request. Returns
    /// true if nothing was known before.
    pub fn begin(
        &self,
        cause: CooldownCause,
        retry_after: Option<Duration>,
        began: Instant,
        now: Instant,
    ) -> bool {
        let length = retry_after.unwrap_or(match cause.reason {
            CooldownReason::CredentialRefused => REFUSED_FOR,
            _ => LIMITED_FOR,
        });
        let length = length.min(LONGEST);
        // Other providers can take the load of a failed one, but another
        // credential may not exist.
        let is_requested = retry_after.is_some() && cause.credential.is_some();
        let before = self.list.rcu(|list| {
            let same = list.iter().find(|one| one.cause == cause);
            // Of requests that were sent before, only a longer pause counts.
            if same.is_some_and(|one| began < one.since && one.until + SAME >= now + length) {
                return Arc::clone(list);
            }
            with(list, &cause, is_requested, length, now)
        });
        !before.iter().any(|one| one.cause == cause)
    }

    /// Begins a cooldown that another node has reported, unless this node knows a longer one.
    pub(super) fn begin_reported(
        &self,
        cause: CooldownCause,
        is_requested: bool,
        left: Duration,
        now: Instant,
    ) {
        let length = left.min(LONGEST);
        self.list.rcu(|list| {
            let same = list.iter().find(|one| one.cause == cause);
            if same.is_some_and(|one| one.until >= now + length) {
                return Arc::clone(list);
            }
            let mut list = with(list, &cause, is_requested, length, now);
            if let Some(new) = Arc::make_mut(&mut list).last_mut() {
                new.is_reported = true;
            }
            list
        });
    }

    /// Ends a cooldown, because another node has had a response.
    pub(super) fn end_reported(&self, cause: &CooldownCause) {
        if cause.reason == CooldownReason::Unreachable {
            self.silent.store(0, Ordering::Relaxed);
        }
        self.end(|one| one.cause == *cause);
    }

    /// All cooldowns, also those that have ended but are not removed yet.
    pub(super) fn list(&self) -> Arc<Vec<Cooldown>> {
        self.list.load_full()
    }

    /// An attempt that began at `began` has received no response. Returns true if
    /// requests avoid the provider from now on.
    pub fn silent(&self, began: Instant, now: Instant, longest: Duration) -> bool {
        if self.silent.fetch_add(1, Ordering::Relaxed) + 1 < SILENT_ATTEMPTS {
            return false;
        }
        let cause = CooldownCause {
            credential: None,
            model: None,
            reason: CooldownReason::Unreachable,
        };
        let before = self.list.rcu(|list| {
            let length = match list.iter().find(|one| one.cause == cause) {
                // Its failure is no news.
                Some(one) if began < one.since => return Arc::clone(list),
                Some(one) => (one.length * 2).min(longest),
                None => SILENT_FOR,
            };
            with(list, &cause, false, length, now)
        });
        !before.iter().any(|one| one.cause == cause)
    }

    /// An attempt that began at `began` has received a response.
    pub fn responded(&self, began: Instant) {
        self.count_response();
        self.end(|one| one.cause.reason == CooldownReason::Unreachable && one.since <= began);
    }

    /// An attempt that began at `began` has succeeded.
    pub fn succeeded(&self, credential: u64, model: &str, began: Instant) {
        self.count_response();
        self.end(|one| {
            let cause = &one.cause;
            one.since <= began && (cause.credential.is_none() || cause.is_about(credential, model))
        });
    }

    /// The cooldowns that have not ended.
    pub fn current(&self, now: Instant) -> Vec<Cooldown> {
        let list = self.list.load();
        let current = list.iter().filter(|one| now < one.until);
        current.cloned().collect()
    }

    /// The number of responses so far. It wraps around.
    pub fn responses(&self) -> u32 {
        self.responses.load(Ordering::Relaxed)
    }

    fn count_response(&self) {
        self.silent.store(0, Ordering::Relaxed);
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    fn end(&self, is_over: impl Fn(&Cooldown) -> bool) {
        if self.list.load().iter().any(&is_over) {
            self.list.rcu(|list| {
                let rest = list.iter().filter(|one| !is_over(one));
                Arc::new(rest.cloned().collect())
            });
        }
    }
}

/// Adds a cooldown, or replaces the one with the same cause.
fn with(
    list: &[Cooldown],
    cause: &CooldownCause,
    is_requested: bool,
    length: Duration,
    now: Instant,
) -> Arc<Vec<Cooldown>> {
    // Those of the whole provider last until it responds.
    let lasts = |one: &&Cooldown| now < one.until || one.cause.credential.is_none();
    let others = list.iter().filter(|one| one.cause != *cause).filter(lasts);
    let mut list: Vec<Cooldown> = others.cloned().collect();
    if list.len() >= MOST
        && let Some(first) = (0..list.len()).min_by_key(|place| list[*place].until)
    {
        list.swap_remove(first);
    }
    list.push(Cooldown {
        cause: cause.clone(),
        is_requested,
        since: now,
        until: now + length,
        length,
        is_reported: false,
    });
    Arc::new(list)
}

#[cfg(test)]
mod tests;
