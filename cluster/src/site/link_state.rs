//! Which kinds of calls to the hub work, and when a failed one is repeated.
//!
//! A site is *connected* while updates, leases and reports all work. The first retry of a call is
//! immediate, because most failures come from a restart or a reload. Later ones back off. For a short
//! grace period, requests go on waiting for their leases. After it, they fail over or fail at once.

use std::time::{Duration, Instant};

use policy::Backoff;

const BACKOFF: Backoff = Backoff::from_millis(100, 5_000);
/// Lower, because requests may depend on the next attempt.
const LEASE_BACKOFF: Backoff = Backoff::from_millis(100, 2_000);
pub(super) const GRACE_PERIOD: Duration = Duration::from_secs(3);
/// A stream that ends sooner does not reset the backoff.
const STABLE_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallKind {
    Watch,
    Lease,
    Report,
}

#[derive(Clone, Copy, Debug, Default)]
struct CallState {
    working_since: Option<Instant>,
    grace_until: Option<Instant>,
    retry_at: Option<Instant>,
    /// The wait after the next failure.
    backoff: Duration,
}

/// Indexed by [`CallKind`].
#[derive(Debug, Default)]
pub(super) struct LinkState([CallState; 3]);

impl LinkState {
    pub(super) fn works(&self, kind: CallKind) -> bool {
        self.0[kind as usize].working_since.is_some()
    }

    pub(super) fn is_connected(&self) -> bool {
        self.0.iter().all(|call| call.working_since.is_some())
    }

    pub(super) fn retry_delay(&self, kind: CallKind, now: Instant) -> Duration {
        let retry_at = self.0[kind as usize].retry_at;
        retry_at.map_or(Duration::ZERO, |time| time.saturating_duration_since(now))
    }

    /// Returns true if such calls have failed for longer than the grace period.
    pub(super) fn is_down(&self, kind: CallKind, now: Instant) -> bool {
        let grace_until = self.0[kind as usize].grace_until;
        grace_until.is_some_and(|end| now >= end)
    }

    /// Returns true if a request should wait for a lease.
    pub(super) fn can_lease(&self, now: Instant) -> bool {
        let is_backing_off =
            self.is_down(CallKind::Lease, now) && !self.retry_delay(CallKind::Lease, now).is_zero();
        let watch_grace = self.0[CallKind::Watch as usize].grace_until;
        let has_updates = self.works(CallKind::Watch) || watch_grace.is_some_and(|end| now < end);
        has_updates && !is_backing_off
    }

    /// Returns true if a request should wait for the fleet's usage. Unlike a lease, that is optional, so
    /// requests do not wait for a new stream.
    pub(super) fn can_query(&self, now: Instant) -> bool {
        self.works(CallKind::Watch)
            && !self.is_down(CallKind::Lease, now)
            && !self.is_down(CallKind::Report, now)
    }

    pub(super) fn on_success(&mut self, kind: CallKind, now: Instant) {
        if kind == CallKind::Watch && !self.works(kind) {
            // After a gap, earlier results say nothing about the other calls.
            self.0[CallKind::Lease as usize] = CallState::default();
            self.0[CallKind::Report as usize] = CallState::default();
        }
        let call = &mut self.0[kind as usize];
        call.working_since.get_or_insert(now);
        call.grace_until = None;
        call.retry_at = None;
    }

    pub(super) fn on_failure(&mut self, kind: CallKind, now: Instant) {
        let call = &mut self.0[kind as usize];
        let working_since = call.working_since.take();
        let is_stream = kind == CallKind::Watch;
        if working_since.is_some_and(|since| !is_stream || now >= since + STABLE_AFTER) {
            call.backoff = Duration::ZERO;
        }
        // A site that starts offline has no reason to expect its hub.
        if working_since.is_some() || !is_stream {
            call.grace_until.get_or_insert(now + GRACE_PERIOD);
        }
        call.retry_at = Some(now + call.backoff.mul_f64(rand::random_range(0.5..1.0)));
        let backoff = match kind {
            CallKind::Lease => LEASE_BACKOFF,
            CallKind::Watch | CallKind::Report => BACKOFF,
        };
        call.backoff = backoff.next(call.backoff);
    }
}

#[cfg(test)]
mod tests {
    use super::CallKind::{Lease, Report, Watch};
    use super::*;

    fn connected(now: Instant) -> LinkState {
        let mut state = LinkState::default();
        for kind in [Watch, Lease, Report] {
            assert!(!state.is_connected());
            state.on_success(kind, now);
        }
        assert!(state.is_connected());
        state
    }

    #[test]
    fn requests_wait_for_leases_only_during_the_grace_period() {
        let now = Instant::now();
        for (kind, can_lease_later) in [(Watch, false), (Lease, false), (Report, true)] {
            let mut state = connected(now);
            state.on_failure(kind, now);
            assert!(!state.is_connected() && state.can_lease(now));
            assert_eq!(state.retry_delay(kind, now), Duration::ZERO);
            state.on_failure(kind, now + GRACE_PERIOD);
            assert_eq!(state.can_lease(now + GRACE_PERIOD), can_lease_later);
        }
    }

    #[test]
    fn streams_that_end_at_once_back_off() {
        let now = Instant::now();
        let mut state = LinkState::default();
        for _ in 0..10 {
            state.on_success(Watch, now);
            state.on_failure(Watch, now);
        }
        assert!((BACKOFF.max / 2..=BACKOFF.max).contains(&state.retry_delay(Watch, now)));
    }
}
