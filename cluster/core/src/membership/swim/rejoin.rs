//! Backoff for new identities of this process.
//!
//! A node that is repeatedly declared dead rejoins less and less often, so that it causes only a
//! few packets and log lines a minute.

use std::time::Duration;

use policy::Backoff;

/// First and longest wait between two new identities.
const REJOIN_BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);

#[derive(Debug, Default)]
pub(super) struct RejoinBackoff {
    last: Option<Duration>,
    wait: Duration,
}

impl RejoinBackoff {
    /// Returns true if this node may take a new identity now.
    pub(super) fn may_rejoin(&self, now: Duration) -> bool {
        self.last.is_none_or(|last| now >= last + self.wait)
    }

    /// Records that this node took a new identity.
    pub(super) fn note(&mut self, now: Duration) {
        let is_calm = self
            .last
            .is_none_or(|last| now >= last + REJOIN_BACKOFF.max * 2);
        self.wait = if is_calm {
            REJOIN_BACKOFF.min
        } else {
            REJOIN_BACKOFF.next(self.wait)
        };
        self.last = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_identities_become_rare() {
        let mut rejoins = RejoinBackoff::default();
        let mut taken = 0;
        for second in 0..600 {
            let now = Duration::from_secs(second);
            if rejoins.may_rejoin(now) {
                rejoins.note(now);
                taken += 1;
            }
        }
        assert!((20..30).contains(&taken), "{taken}");
        // After a minute without a new identity the backoff starts again.
        let later = Duration::from_secs(700);
        rejoins.note(later);
        assert!(rejoins.may_rejoin(later + REJOIN_BACKOFF.min));
    }
}
