//! Tells up to when the store has all usage records, and who may have more.
//!
//! Each process and each edge site publishes a mark: the start of its oldest request that still runs or is not
//! stored. The lowest mark, and the oldest job that is not settled, bound what the store has completely.
//! Reports and the export both read this.
//!
//! For example, a site went offline at 23:50 and the nodes are up to date. Yesterday's report is incomplete and
//! names the site, and the export keeps that day open until the site returns or an operator forgets it.

use std::ops::Range;

use cluster_core::origin::Origin;
use policy::Timestamp;

use crate::error::StoreError;
use crate::statement::{SqlStore, Statement, json_rows};

/// The number of unsettled jobs that are listed, oldest first.
const JOBS_LISTED: u64 = 20;

/// What a process or a site says about its own records.
#[derive(Clone, Copy, Debug)]
pub struct Mark<'a> {
    pub origin: Origin,
    pub name: &'a str,
    /// The start of its oldest request that runs or is not stored; `None` leaves the stored time as it is.
    pub stored_until: Option<Timestamp>,
    /// False while it has a backlog of records.
    pub is_caught_up: bool,
    /// True if the records of the earlier processes of its node are stored, so that their marks can go.
    pub covers_earlier: bool,
    /// The id and the start of the last record that it has stored. A database that has lost this record
    /// refuses the mark.
    pub last_stored: Option<&'a (String, Timestamp)>,
}

/// A process, site or job from which usage records may still come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UsageSource {
    /// The name of a node, `site/NAME`, or the kind and the id of a job.
    pub name: String,
    /// The store has all its records of requests that began before this time.
    pub stored_until: Timestamp,
    pub state: SourceState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceState {
    /// Only requests that run, or have just ended, lack their records.
    Current,
    /// The provider has not finished this batch or background response.
    Job,
    /// A node of a version without marks. Nobody knows how far its records are stored.
    Outdated,
    /// It is down or offline, or has a backlog of records.
    Behind,
    /// Its records were given up at this time.
    Forgotten(Timestamp),
}

/// The sources of usage records, and the times in which records were lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Completeness {
    /// The sources, lowest mark first.
    pub sources: Vec<UsageSource>,
    /// The times in which a restore or a failover has lost records that no node had any more.
    pub lost: Vec<Range<Timestamp>>,
}

impl UsageSource {
    /// Returns the name of the edge site, if this is one.
    pub fn site(&self) -> Option<&str> {
        self.name.strip_prefix("site/")
    }

    /// Returns true if it may have records of this range that the store lacks.
    pub fn may_lack(&self, range: &Range<Timestamp>) -> bool {
        let has_ended = matches!(self.state, SourceState::Forgotten(at) if at <= range.start);
        self.stored_until < range.end && !has_ended
    }
}

impl Completeness {
    /// Adds the unsettled jobs to the marks of processes and sites. The marks must be read first, because a job
    /// appears in the store before the mark passes the request that has started it.
    pub fn read(store: &dyn SqlStore, mut sources: Vec<UsageSource>) -> Result<Self, StoreError> {
        let array = store.dialect().json_array;
        let mut select = Statement::new("SELECT CAST(");
        select.push(array).push(
            "(kind, id, created_at_ms) AS TEXT) FROM stored_object WHERE job IS NOT NULL
            ORDER BY created_at_ms LIMIT ",
        );
        let jobs: Vec<(String, String, u64)> =
            json_rows(store, select.push_number(JOBS_LISTED), "read the jobs")?;
        sources.extend(jobs.into_iter().map(|(kind, id, created_at)| UsageSource {
            name: format!("{kind} {id}"),
            stored_until: Timestamp(created_at),
            state: SourceState::Job,
        }));
        sources.sort_by(|a, b| (a.stored_until, &a.name).cmp(&(b.stored_until, &b.name)));
        let mut select = Statement::new("SELECT CAST(");
        select.push(array);
        select.push("(from_ms, until_ms) AS TEXT) FROM usage_gap ORDER BY from_ms");
        let gaps: Vec<[u64; 2]> = json_rows(store, &select, "read the gaps")?;
        let lost = Vec::from_iter(gaps.iter().map(|it| Timestamp(it[0])..Timestamp(it[1])));
        Ok(Self { sources, lost })
    }

    /// Returns the sources that are still expected to store their records, lowest mark first.
    pub fn expected(&self) -> impl Iterator<Item = &UsageSource> {
        let sources = self.sources.iter();
        sources.filter(|it| !matches!(it.state, SourceState::Forgotten(_)))
    }

    /// Returns the time before which no further record is expected; `None` if there is no mark yet.
    pub fn stored_until(&self) -> Option<Timestamp> {
        self.expected().next().map(|it| it.stored_until)
    }

    /// Returns the start of the first loss of records within a range.
    pub fn lost_from(&self, range: &Range<Timestamp>) -> Option<Timestamp> {
        let mut lost = self.lost.iter();
        let overlap = lost.find(|it| it.end > range.start && it.start < range.end);
        overlap.map(|it| it.start)
    }
}
