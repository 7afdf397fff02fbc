//! Notices when a node keeps admitting requests that not all of its peers have confirmed.
//!
//! One pause or crash of a peer causes such admissions for a few seconds, which needs no operator. A slow link
//! or an overloaded machine causes them again and again, and then limits can be exceeded.

use std::time::Duration;

/// Unconfirmed admissions are reported once they span this time.
const LASTING: Duration = Duration::from_secs(10);

/// They have ended after this time without another one.
const ENDED_AFTER: Duration = Duration::from_secs(30);

/// The first and the latest admission of the current series.
#[derive(Debug, Default)]
pub(in crate::core) struct UnconfirmedAdmissions(Option<(Duration, Duration)>);

impl UnconfirmedAdmissions {
    pub(super) fn note(&mut self, now: Duration) {
        self.0 = Some((self.series(now).map_or(now, |(first, _)| first), now));
    }

    pub(in crate::core) fn are_lasting(&self, now: Duration) -> bool {
        let series = self.series(now);
        series.is_some_and(|(first, latest)| latest >= first + LASTING)
    }

    fn series(&self, now: Duration) -> Option<(Duration, Duration)> {
        self.0.filter(|(_, latest)| now < *latest + ENDED_AFTER)
    }
}
