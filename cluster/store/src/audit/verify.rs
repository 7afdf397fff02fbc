//! Verifies the hash chain: finds the first row that was altered, and how.

use std::collections::HashSet;

use super::{AuditHead, AuditKey, AuditRow, AuditStart};
use crate::error::StoreError;

/// Maximum distance at which the original position of a moved row is searched.
const MOVED_AT_MOST: u64 = 1_000;

/// The result for an intact log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The number of the last row.
    pub rows: u64,
    /// Number of leading rows that retention removed.
    pub removed: u64,
    /// Number of leading rows that were written without a key. Anybody with write access to the
    /// database could have written them.
    pub keyless: u64,
    /// The hash of the last row; zeros if there is none. Compare it with the last one logged.
    pub head: [u8; 32],
}

/// The first invalid row of a log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("audit row {seq}: {why}")]
pub struct InvalidAuditRow {
    pub seq: u64,
    pub why: AuditDefect,
}

/// The defect of a row.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuditDefect {
    /// Its hash does not match its fields.
    #[error("it was altered")]
    Altered,
    /// Its hash is valid at another position of the log.
    #[error("it was written as row {from}")]
    Moved { from: u64 },
    /// The row is missing, although later ones exist.
    #[error("it was removed")]
    Removed,
    /// The row is valid by itself but does not follow the previous row.
    #[error("it does not follow the previous row")]
    Unlinked,
    /// No row is valid with the configured key of this id.
    #[error("it was altered, or the value of key '{key_id}' has changed")]
    WrongKey { key_id: String },
    /// There is no configured key with this id.
    #[error("it was signed with key '{key_id}', which is not in `encryption.keys`")]
    UnknownKey { key_id: String },
    /// The row has no key, although earlier rows have one.
    #[error("it was written without a key, although earlier rows have one")]
    Unkeyed,
    /// The head refers to a later row, up to `last`.
    #[error("it and all rows up to {last} were removed")]
    CutOff { last: u64 },
    /// The head is missing.
    #[error("the head of the log was removed")]
    HeadRemoved,
    /// The head refers to an earlier or a different row.
    #[error("the head of the log does not match it")]
    HeadMismatch,
    /// The stored reference to the rows removed by retention was altered.
    #[error("the reference to the rows removed by retention was altered")]
    StartAltered,
    /// The MAC of the head is invalid.
    #[error("the head of the log was altered")]
    HeadAltered,
}

/// The verification failed.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The log was altered.
    #[error(transparent)]
    InvalidAuditRow(#[from] InvalidAuditRow),
    /// The log could not be read completely. It may still be intact.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Verifies rows one by one, in the order of their numbers.
#[derive(Debug)]
pub struct Verifier<'a> {
    keys: &'a [AuditKey],
    /// Ids of keys that at least one row or head is valid with.
    proven: HashSet<&'a str>,
    seq: u64,
    last: [u8; 32],
    last_key: Option<String>,
    keyless: u64,
    /// The last row removed by retention, and true if its reference has no key.
    start: (u64, bool),
}

impl<'a> Verifier<'a> {
    /// `head` only serves to distinguish a wrong key from an altered row. Any recent one does.
    pub fn new(keys: &'a [AuditKey], head: Option<&AuditHead>) -> Self {
        let mut verifier = Self {
            keys,
            proven: HashSet::new(),
            seq: 0,
            last: [0; 32],
            last_key: None,
            keyless: 0,
            start: (0, false),
        };
        if let Some(head) = head {
            let id = head.key_id.as_deref();
            if let Some(key) = keys.iter().find(|key| id.is_some() && key.id() == id)
                && key.agrees(&head.bytes(), &head.mac)
            {
                verifier.proven.extend(key.id());
            }
        }
        verifier
    }

    /// Starts after the rows that retention removed.
    pub fn resume_after(&mut self, start: &AuditStart) -> Result<(), InvalidAuditRow> {
        let key = self.key(start.seq, start.key_id.as_deref())?;
        let is_keyless = key.id().is_none();
        if !key.agrees(&start.bytes(), &start.mac) || (is_keyless && start.keyless < start.seq) {
            let (seq, why) = (start.seq, AuditDefect::StartAltered);
            return Err(InvalidAuditRow { seq, why });
        }
        self.seq = start.seq;
        self.last = start.hash;
        self.keyless = start.keyless;
        self.start = (start.seq, is_keyless);
        Ok(())
    }

    /// Returns the number of the last verified row; 0 before the first.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Verifies the next row.
    pub fn take(&mut self, row: &AuditRow) -> Result<(), InvalidAuditRow> {
        let broken = |seq, why| Err(InvalidAuditRow { seq, why });
        let place = self.seq + 1;
        if row.seq > place {
            return broken(place, AuditDefect::Removed);
        }
        let key = self.key(row.seq, row.key_id.as_deref())?;
        if !key.agrees(&row.bytes(), &row.hash) {
            return broken(row.seq, self.mismatch(row, &key));
        }
        if row.seq < place || row.previous != self.last {
            return broken(row.seq, AuditDefect::Unlinked);
        }
        // Anybody can compute a reference without a key, so it is valid only if the log has no key.
        if self.start == (self.seq, true) && self.seq > 0 && key.id().is_some() {
            return broken(self.seq, AuditDefect::StartAltered);
        }
        match self
            .keys
            .iter()
            .find_map(|known| known.id().filter(|id| key.id() == Some(id)))
        {
            Some(id) => {
                self.proven.insert(id);
            }
            None if self.keyless < self.seq => return broken(row.seq, AuditDefect::Unkeyed),
            None => self.keyless += 1,
        }
        self.seq = row.seq;
        self.last = row.hash;
        self.last_key.clone_from(&row.key_id);
        Ok(())
    }

    /// Compares the last row with the head and returns the result.
    pub fn finish(self, head: Option<&AuditHead>) -> Result<Verified, InvalidAuditRow> {
        let broken = |seq, why| Err(InvalidAuditRow { seq, why });
        match head {
            None if self.seq == 0 => {}
            None => return broken(self.seq, AuditDefect::HeadRemoved),
            Some(head) => {
                let key = self.key(head.seq, head.key_id.as_deref())?;
                if !key.agrees(&head.bytes(), &head.mac) {
                    return broken(head.seq, AuditDefect::HeadAltered);
                }
                if head.seq > self.seq {
                    return broken(self.seq + 1, AuditDefect::CutOff { last: head.seq });
                }
                // Also detects a head without a key, which anybody can compute for the remaining
                // rows.
                if head.seq < self.seq || head.hash != self.last || head.key_id != self.last_key {
                    return broken(self.seq, AuditDefect::HeadMismatch);
                }
            }
        }
        Ok(Verified {
            rows: self.seq,
            removed: self.start.0,
            keyless: self.keyless,
            head: self.last,
        })
    }

    /// Returns the key with this id. An unknown one is a defect of the row `seq`.
    fn key(&self, seq: u64, id: Option<&str>) -> Result<AuditKey, InvalidAuditRow> {
        let Some(id) = id else {
            return Ok(AuditKey::keyless());
        };
        let known = self.keys.iter().find(|key| key.id() == Some(id));
        known.cloned().ok_or_else(|| InvalidAuditRow {
            seq,
            why: AuditDefect::UnknownKey {
                key_id: id.to_owned(),
            },
        })
    }

    /// Returns the reason why a hash does not match its row.
    fn mismatch(&self, row: &AuditRow, key: &AuditKey) -> AuditDefect {
        if let Some(id) = key.id()
            && !self.proven.contains(id)
        {
            return AuditDefect::WrongKey {
                key_id: id.to_owned(),
            };
        }
        let mut moved = row.clone();
        let from = row.seq.saturating_sub(MOVED_AT_MOST);
        for seq in from..=row.seq.saturating_add(MOVED_AT_MOST) {
            moved.seq = seq;
            if key.agrees(&moved.bytes(), &row.hash) {
                return AuditDefect::Moved { from: seq };
            }
        }
        AuditDefect::Altered
    }
}
