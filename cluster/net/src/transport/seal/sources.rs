//! Limits invalid messages per source, so that a flood of them is not decrypted.
//!
//! After [`MOST_BAD`] invalid messages within one second, all messages of a source are rejected for
//! the rest of that second. The table is bounded. Sources beyond it share one allowance, except
//! known members, so that forged source addresses do not use up the allowance of members.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// Most invalid messages of one source within a second.
pub(super) const MOST_BAD: u32 = 200;

/// Most sources that are counted individually.
pub(super) const MOST_SOURCES: usize = 1024;

/// Most sources that are known as members. As many as there may be members.
const MOST_MEMBERS: usize = 4096;

/// How long a silent source stays known as a member.
const KNOWN_FOR: Duration = Duration::from_secs(120);

/// The counters of the current second, and the known members.
#[derive(Debug, Default)]
pub struct SourceLimiter {
    second: u64,
    bad: BTreeMap<IpAddr, u32>,
    others: u32,
    members: BTreeMap<IpAddr, Duration>,
}

impl SourceLimiter {
    pub fn allows(&mut self, source: IpAddr, now: Duration) -> bool {
        self.turn(now);
        let bad = match self.bad.get(&source) {
            Some(&bad) => bad,
            None if self.counts_by_itself(source) => 0,
            None => self.others,
        };
        bad < MOST_BAD
    }

    pub fn note_bad(&mut self, source: IpAddr, now: Duration) {
        self.turn(now);
        let by_itself = self.counts_by_itself(source);
        let bad = match self.bad.get_mut(&source) {
            Some(bad) => bad,
            None if by_itself => self.bad.entry(source).or_default(),
            None => &mut self.others,
        };
        *bad = bad.saturating_add(1);
    }

    /// Records an authentic message from `source`.
    pub fn note_good(&mut self, source: IpAddr, now: Duration) {
        if self.members.len() >= MOST_MEMBERS && !self.members.contains_key(&source) {
            self.members
                .retain(|_, heard| now.saturating_sub(*heard) < KNOWN_FOR);
            if self.members.len() >= MOST_MEMBERS {
                return;
            }
        }
        self.members.insert(source, now);
    }

    fn counts_by_itself(&self, source: IpAddr) -> bool {
        self.bad.len() < MOST_SOURCES || self.members.contains_key(&source)
    }

    fn turn(&mut self, now: Duration) {
        if now.as_secs() != self.second {
            self.second = now.as_secs();
            self.bad.clear();
            self.others = 0;
        }
    }
}
