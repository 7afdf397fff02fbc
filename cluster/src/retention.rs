//! Retention of usage records, audit rows and the content log.

use std::time::{Duration, Instant};

use policy::Timestamp;

use crate::archive::Archive;
use crate::entity_log::EntityLog;
use crate::error::StoreError;
use crate::store::Store;

/// Longest time of one purge, because usage records wait meanwhile.
const FORGET_FOR: Duration = Duration::from_secs(1);

/// Longest time for adding records of a version without reports to the sums of usage.
const SUMMARISE_FOR: Duration = Duration::from_secs(5);

/// How far a clock may be ahead while rows are removed, and the time to correct one that has jumped.
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// How long rows are kept in the store; `None` keeps them for ever.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub usage: Option<Duration>,
    pub audit: Option<Duration>,
    pub content: Option<Duration>,
    /// Keeps the removed rows.
    pub archive: Option<Archive>,
}

/// Pauses the retention while a clock may be far ahead, because removed rows do not come back.
#[derive(Debug, Default)]
pub(crate) struct RetentionGuard {
    /// The node's time at the last check.
    last: Option<(Instant, Timestamp)>,
    jumped_at: Option<Instant>,
}

/// Why no rows are removed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RetentionPause {
    #[error("the clock of the store ({store}) is more than a day ahead of this node ({node})")]
    StoreAhead { store: Timestamp, node: Timestamp },
    #[error("the time of this node jumped ahead by more than a day, less than a day ago")]
    Jumped,
}

impl RetentionGuard {
    /// Compares the node's time with the monotonic clock, and with the store's if that has one.
    pub(crate) fn check(
        &mut self,
        at: Instant,
        node: Timestamp,
        store: Option<Timestamp>,
    ) -> Result<(), RetentionPause> {
        if let Some((then, before)) = self.last.replace((at, node))
            && node > before.plus(at.duration_since(then) + DAY)
        {
            self.jumped_at = Some(at);
        }
        if let Some(store) = store.filter(|store| *store > node.plus(DAY)) {
            return Err(RetentionPause::StoreAhead { store, node });
        }
        match self.jumped_at.is_some_and(|jump| at < jump + DAY) {
            true => Err(RetentionPause::Jumped),
            false => Ok(()),
        }
    }
}

impl Retention {
    /// Removes older rows, and objects that have expired, for about [`FORGET_FOR`]. The next call continues.
    pub(crate) fn apply(
        &self,
        store: &dyn Store,
        entities: Option<&EntityLog>,
    ) -> Result<(), StoreError> {
        let (begun, archive) = (Instant::now(), self.archive.as_ref());
        let all = |forget: &dyn Fn() -> Result<u64, StoreError>| {
            let mut removed = 0;
            loop {
                let some = forget()?;
                removed += some;
                if some == 0 || begun.elapsed() > FORGET_FOR {
                    return Ok::<_, StoreError>(removed);
                }
            }
        };
        if let (Some(kept), Some(entities)) = (self.audit, entities) {
            let rows = all(&|| entities.purge_audit(kept, archive))?;
            if rows > 0 {
                tracing::info!(rows, "old rows of the audit log were removed");
            }
        }
        if let Some(kept) = self.usage {
            let records = all(&|| store.purge_usage(kept, archive))?;
            if records > 0 {
                tracing::info!(records, "old usage records were removed");
            }
        }
        if let (Some(kept), Some(store)) = (self.content, store.sql()) {
            all(&|| crate::store::content::purge(store, kept))?;
        }
        all(&|| store.expire_objects())?;
        while store.maintain_summary()? && begun.elapsed() < SUMMARISE_FOR {}
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn retention_pauses_while_a_clock_may_be_far_ahead() {
        let (start, mut guard) = (Instant::now(), RetentionGuard::default());
        let time = |hours| Timestamp(1_800_000_000_000).plus(HOUR * hours);
        // Hours on the monotonic clock, on the node's and on the store's.
        for (passed, node, store, removes) in [
            (0, 0, Some(23), true),
            (1, 1, Some(26), false),
            (2, 2, Some(0), true),
            (50, 50, None, true),
            (51, 100, Some(100), false),
            (74, 123, None, false),
            (75, 124, Some(124), true),
        ] {
            let checked = guard.check(start + HOUR * passed, time(node), store.map(time));
            assert_eq!(checked.is_ok(), removes, "after {passed} h: {checked:?}");
        }
    }
}
