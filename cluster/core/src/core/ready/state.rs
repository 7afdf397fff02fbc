//! What a starting node knows, and the decision when it may serve.

use std::time::Duration;

/// How long a node waits for a store and peers that do not respond.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// What this node knows since its start.
#[derive(Debug)]
pub(crate) struct StartupState {
    pub(super) began: Duration,
    /// When the first clock was measured.
    pub(super) measured: Option<Duration>,
    /// Cluster time is known, so this node counts usage.
    pub(super) clock_known: bool,
    /// The cells of the store are loaded.
    pub(super) loaded: bool,
    /// Loading them has failed.
    pub(super) store_away: bool,
    /// The cells of a peer are merged.
    pub(super) merged: bool,
    pub(super) caught_up: bool,
    /// The names of the seeds are resolved.
    pub(super) seeds_known: bool,
    /// There is no local copy of an earlier run, and the store was unreachable.
    pub(super) starts_empty: bool,
}

impl StartupState {
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            began: now,
            measured: None,
            clock_known: false,
            loaded: false,
            store_away: false,
            merged: false,
            caught_up: false,
            seeds_known: false,
            starts_empty: false,
        }
    }

    /// Records that the names of the seeds are resolved.
    pub(crate) fn note_seeds(&mut self) {
        self.seeds_known = true;
    }

    /// Records that the cells of a peer are merged.
    pub(crate) fn note_merged(&mut self) {
        self.merged = true;
    }

    /// Records whether the cells of the store were loaded. Returns true for the first success.
    pub(crate) fn note_load(&mut self, ok: bool) -> bool {
        if ok {
            !std::mem::replace(&mut self.loaded, true)
        } else {
            self.store_away = true;
            false
        }
    }

    pub(crate) fn knows_clock(&self) -> bool {
        self.clock_known
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.caught_up
    }

    pub(crate) fn has_loaded(&self) -> bool {
        self.loaded
    }

    pub(crate) fn has_merged(&self) -> bool {
        self.merged
    }

    /// Returns true if neither the store nor a peer has sent what was counted before.
    pub(crate) fn has_no_counts(&self) -> bool {
        !self.loaded && !self.merged
    }

    pub(crate) fn runs_for(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began)
    }

    /// Returns true if this node may serve. `alone`: there is no other node to ask. `behind`: a
    /// peer has newer entities.
    pub(crate) fn may_serve(&self, alone: bool, behind: bool, now: Duration) -> bool {
        let waited = now.saturating_sub(self.began) >= STARTUP_TIMEOUT;
        if behind && !waited {
            return false;
        }
        match (self.loaded, self.merged) {
            (true, true) => true,
            (true, false) => alone || waited,
            (false, true) => self.store_away || waited,
            // From the local copy.
            (false, false) => waited && !self.starts_empty,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_a_node_may_serve() {
        let early = Duration::from_secs(4);
        let late = Duration::from_secs(10);
        // (loaded, store away, merged, alone, when, may it serve)
        let cases = [
            (true, false, true, false, early, true),
            (true, false, false, true, early, true),
            (true, false, false, false, early, false),
            (true, false, false, false, late, true),
            (false, false, true, false, early, false),
            (false, true, true, false, early, true),
            (false, true, false, true, early, false),
            (false, true, false, true, late, true),
            (false, false, false, false, early, false),
        ];
        for (loaded, store_away, merged, alone, when, expected) in cases {
            let ready = StartupState {
                loaded,
                store_away,
                merged,
                ..StartupState::new(Duration::ZERO)
            };
            let case = (loaded, store_away, merged, alone, when);
            assert_eq!(ready.may_serve(alone, false, when), expected, "{case:?}");
            let behind = ready.may_serve(alone, true, when);
            assert_eq!(behind, expected && when == late, "{case:?}");
        }
    }
}
