//! Finds the earlier runs of this node that may have used a strict limit without announcing it.

use std::collections::BTreeSet;

use policy::Timestamp;

use super::state::CounterSync;
use crate::origin::{NodeKey, Origin};

impl CounterSync {
    /// Records which processes the rights log has cells of.
    pub(in crate::core) fn note_logged_runs(&mut self, runs: impl Iterator<Item = Origin>) {
        self.logged_runs.extend(runs);
    }

    /// Returns the keys of the runs in the rights log.
    pub(in crate::core) fn logged_keys(&self) -> BTreeSet<NodeKey> {
        self.logged_runs.iter().map(|run| run.node).collect()
    }

    /// Returns the earlier runs that were killed, if `counts` is true for the start of the next one.
    /// Runs with another key forfeit all of their rights instead.
    pub(super) fn killed_runs(&self, counts: impl Fn(Timestamp) -> bool) -> Vec<Origin> {
        let runs = self.store.origins().map(|(run, _)| run);
        let earlier = runs.filter(|run| run.node == self.me.node && *run != self.me);
        let runs: Vec<Origin> = earlier.chain([self.me]).collect();
        let recent = runs
            .windows(2)
            .filter(|pair| counts(Timestamp(pair[1].boot)));
        let recent = recent.map(|pair| pair[0]);
        recent
            .filter(|run| !self.has_ended(*run) && self.records_its_end(*run))
            .collect()
    }

    /// Returns false for a run of 0.1.0, which records no end, so that every shutdown would look like a
    /// crash. Later versions write to the rights log when they start, and confirm each assignment.
    fn records_its_end(&self, run: Origin) -> bool {
        self.logged_runs.contains(&run) || self.confirmations().any(|it| it.process == run)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use policy::{CounterId, CounterTable};

    use super::*;
    use crate::message::WireCell;
    use crate::origin::NodeKey;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);
    const USAGE: &str = "team/a/requests/1h/fixed";

    #[test]
    fn only_a_run_that_would_have_recorded_its_end_counts_as_killed() {
        let run = |boot| Origin {
            node: NodeKey(1),
            boot,
        };
        let epoch = USAGE.parse::<CounterId>().unwrap().epoch(NOW);
        for (cells, is_logged, is_killed) in [
            (&[USAGE][..], false, false),
            (&[USAGE], true, true),
            // Its disk accepted no writes.
            (&[USAGE, "rights/confirmed"], false, true),
            (&[USAGE, "rights/confirmed", "rights/ended"], true, false),
        ] {
            let table = Arc::new(CounterTable::tracking());
            let mut sync = CounterSync::new(run(2), table, Duration::ZERO);
            sync.note_logged_runs(is_logged.then(|| run(1)).into_iter());
            for name in cells {
                let cell = WireCell {
                    counter: (*name).into(),
                    epoch,
                    ver: 0,
                    used: 2,
                    held: 0,
                    expires_at: NOW.plus(Duration::from_secs(60)),
                };
                sync.merge(run(1), &cell, NOW).unwrap();
            }
            assert!(sync.store.origin(run(1)).is_some());
            let killed = sync.killed_runs(|_| true);
            assert_eq!(killed == [run(1)], is_killed, "{cells:?}, {is_logged}");
        }
    }
}
