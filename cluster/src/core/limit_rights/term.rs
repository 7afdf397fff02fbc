//! Terms: for how long rights are given to another node. Pure.
//!
//! For a counter of periods, a term is a period. For a sliding window, it lasts longer than the
//! window. What is used in a term still counts for one window after it, so the rights return then.

use policy::{CounterId, Timestamp, Unit, WindowKind};

use crate::cell::GRACE_MS;

/// Shortest term of a sliding window, in milliseconds.
const SHORTEST_MS: u64 = 60_000;

/// A term of a sliding window lasts this many windows.
const WINDOWS: u64 = 2;

/// How much the clocks of nodes may differ, in milliseconds.
const SKEW_MS: u64 = 5_000;

/// How long before the preceding term begins rights may be known, in milliseconds.
const AHEAD_MS: u64 = 60_000;

/// One term of a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Term {
    pub(crate) index: i64,
    pub(crate) from: Timestamp,
    pub(crate) until: Timestamp,
    /// When rights that were given for this term are back.
    pub(crate) returns_at: Timestamp,
}

// === impl Term ===

impl Term {
    /// Returns the term at `now`. `None` for requests in flight, whose end is unknown.
    pub(crate) fn at(id: &CounterId, now: Timestamp) -> Option<Self> {
        if id.unit == Unit::Concurrent {
            return None;
        }
        match is_sliding(id) {
            true => {
                let length = length_ms(id)?;
                Self::new(id, i64::try_from(now.0 / length).ok()?)
            }
            false => Self::new(id, id.epoch(now)),
        }
    }

    /// Returns the term with this index.
    pub(crate) fn new(id: &CounterId, index: i64) -> Option<Self> {
        if !is_sliding(id) {
            let until = id.expires_at(index)?;
            return Some(Self {
                index,
                from: id.expires_at(index.checked_sub(1)?)?,
                until,
                returns_at: until,
            });
        }
        let length = length_ms(id)?;
        let from = u64::try_from(index).ok()?.saturating_mul(length);
        let until = from.saturating_add(length);
        let returns_at = until.saturating_add(window_ms(id)?).saturating_add(SKEW_MS);
        Some(Self {
            index,
            from: Timestamp(from),
            until: Timestamp(until),
            returns_at: Timestamp(returns_at),
        })
    }

    /// Returns until when an announcement of this term is valid: in all windows that end before its
    /// cell expires. So periods of a few seconds need not wait for one of their own.
    pub(crate) fn announced_until(&self, id: &CounterId) -> Timestamp {
        match is_sliding(id) {
            true => self.returns_at,
            false => id.window_began(Timestamp(self.returns_at.0.saturating_add(GRACE_MS))),
        }
    }

    /// Returns true if the giver of rights for this term blocks them at `now`. A term that is far
    /// ahead is known only after clocks were wrong; its rights are blocked when it comes near.
    pub(crate) fn is_blocked(&self, now: Timestamp) -> bool {
        let ahead = (self.until.0 - self.from.0).saturating_add(AHEAD_MS);
        now < self.returns_at && self.from.0 <= now.0.saturating_add(ahead)
    }

    /// Returns when the others can use what a node holds that stays away. `None` if that needs its
    /// removal from the assignment, and there is no time for it.
    pub(crate) fn return_from_absent(
        &self,
        id: &CounterId,
        removed_at: Option<Timestamp>,
    ) -> Option<Timestamp> {
        match (is_sliding(id), id.is_long()) {
            (false, false) => Some(self.until),
            (false, true) => Some(removed_at.map_or(self.until, |at| at.min(self.until))),
            (true, true) => removed_at,
            // The end of a term returns only what the node was given, not its share.
            (true, false) => {
                let share_at = removed_at?.0.saturating_add(window_ms(id)?);
                Some(self.returns_at.max(Timestamp(share_at)))
            }
        }
    }

    /// Returns true if the term has begun on no node, although clocks differ.
    pub(crate) fn is_future(&self, now: Timestamp) -> bool {
        now.0.saturating_add(SKEW_MS) < self.from.0
    }

    /// Returns true in the last quarter of a term that is followed by another one with the same
    /// usage. Rights are renewed then.
    pub(crate) fn is_ending(&self, now: Timestamp) -> bool {
        let last = (self.until.0 - self.from.0) / 4;
        self.returns_at > self.until && now.0 >= self.until.0 - last
    }
}

/// Returns the latest time by which a process that was killed can have counted. If its clock was
/// ahead, it has used again what had left its sliding window, and has yet to leave this node's.
pub(in crate::core) fn latest_time(id: &CounterId, now: Timestamp) -> Timestamp {
    match is_sliding(id) {
        true => Timestamp(now.0.saturating_add(SKEW_MS)),
        false => now,
    }
}

fn is_sliding(id: &CounterId) -> bool {
    matches!(id.window, WindowKind::Sliding | WindowKind::Smooth)
}

/// How long an amount may count.
fn window_ms(id: &CounterId) -> Option<u64> {
    Some(id.expires_at(0)?.0)
}

fn length_ms(id: &CounterId) -> Option<u64> {
    Some(window_ms(id)?.saturating_mul(WINDOWS).max(SHORTEST_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn term(text: &str) -> Option<Term> {
        Term::at(&text.parse().expect("a counter"), NOW)
    }

    #[test]
    fn rights_return_when_nothing_used_with_them_counts_any_more() {
        let minute = term("team/a/requests/1m/sliding").expect("a term");
        assert!(minute.from <= NOW && NOW < minute.until);
        assert_eq!(minute.until.0 - minute.from.0, 124_000);
        assert_eq!(minute.returns_at.0 - minute.until.0, 62_000 + SKEW_MS);
        let second = term("team/a/requests/1s/sliding").expect("a term");
        assert_eq!(second.until.0 - second.from.0, SHORTEST_MS);
        let day = term("team/a/usd/1d/calendar").expect("a term");
        assert_eq!(day.until.0 - day.from.0, 86_400_000);
        assert_eq!(day.returns_at, day.until);
        assert!(!day.is_ending(Timestamp(day.until.0 - 1)));
        assert_eq!(term("team/a/concurrent/-/fixed"), None);
    }

    #[test]
    fn rights_are_blocked_from_before_the_preceding_term_until_they_return() {
        for window in ["1s/fixed", "1m/fixed", "1m/sliding"] {
            let term = term(&format!("team/a/requests/{window}")).expect("a term");
            let preceding = 2 * term.from.0 - term.until.0;
            for (at, is_blocked) in [
                (NOW.0 - 3_600_000, false),
                (preceding - SKEW_MS, true),
                (term.returns_at.0 - 1, true),
                (term.returns_at.0, false),
            ] {
                assert_eq!(term.is_blocked(Timestamp(at)), is_blocked, "{window} {at}");
            }
        }
    }

    #[test]
    fn the_share_of_a_sliding_window_returns_only_after_a_removal() {
        let removed_at = Timestamp(NOW.0 + 630_000);
        for (window, with_removal, without) in [
            ("1m/fixed", Some(60), Some(60)),
            ("1d/calendar", Some(630), Some(57_600)),
            ("1m/sliding", Some(692), None),
            ("1d/sliding", Some(630), None),
        ] {
            let text = format!("team/a/requests/{window}");
            let (term, id) = (term(&text).unwrap(), text.parse().unwrap());
            let seconds = |at| Some(term.return_from_absent(&id, at)?.since(NOW).as_secs());
            let found = (seconds(Some(removed_at)), seconds(None));
            assert_eq!(found, (with_removal, without), "{window}");
        }
    }

    #[test]
    fn an_announcement_is_valid_in_the_periods_that_its_cell_outlives() {
        for (every, longer_ms) in [("1s", 5_000), ("2s", 4_000), ("10s", 0), ("1h", 0)] {
            let text = format!("team/a/requests/{every}/fixed");
            let term = term(&text).expect("a term");
            let until = term.announced_until(&text.parse().expect("a counter"));
            assert_eq!(until.0 - term.until.0, longer_ms, "{every}");
        }
    }
}
