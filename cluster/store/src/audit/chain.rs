//! Builds audit rows: the exact bytes that are hashed, and the link to the previous row.
//!
//! The bytes are part of the format: a change invalidates every existing log. Each field is
//! preceded by its length, so that different rows never have the same bytes.

use cluster_core::entity::Change;
use policy::Timestamp;

use super::{AuditHead, AuditKey, AuditRow, AuditStart};
use crate::error::StoreError;

/// Prefixes that separate the hashes of rows, heads and starts from each other.
const ROW: &[u8] = b"tyr audit row 1";
const HEAD: &[u8] = b"tyr audit head 1";
const START: &[u8] = b"tyr audit start 1";

/// The largest number that every store can hold.
const LARGEST: u64 = i64::MAX as u64;

/// Returns the row and the head that follow `head`. The store writes them in the transaction in
/// which it read `head`. `revision` is that of the entities after the change.
///
/// A log that was started with a key is not continued without one. Otherwise, anybody without the
/// key could add rows.
pub(crate) fn next(
    head: Option<&AuditHead>,
    change: &Change,
    revision: u64,
    key: &AuditKey,
) -> Result<(AuditRow, AuditHead), StoreError> {
    if let (Some(known), None) = (head.and_then(|head| head.key_id.as_ref()), key.id()) {
        return Err(StoreError::AuditKeyMissing {
            known: known.clone(),
        });
    }
    let mut change = change.clone();
    change.at = Timestamp(change.at.0.min(LARGEST));
    let mut row = AuditRow {
        seq: head.map_or(0, |head| head.seq) + 1,
        change,
        revision,
        key_id: key.id().map(str::to_owned),
        previous: head.map_or([0; 32], |head| head.hash),
        hash: [0; 32],
    };
    row.hash = key.digest(&row.bytes());
    let mut head = AuditHead {
        seq: row.seq,
        hash: row.hash,
        key_id: row.key_id.clone(),
        mac: [0; 32],
    };
    head.mac = key.digest(&head.bytes());
    Ok((row, head))
}

/// Returns an error if the log does not end as its head says, because a new head would hide that
/// rows were removed. `last` has up to two rows from that of the head on, or from the first one
/// without a head.
pub(crate) fn verify_tail(
    head: Option<&AuditHead>,
    last: &[AuditRow],
    key: &AuditKey,
) -> Result<(), StoreError> {
    let whole = match (head, last) {
        (None, []) => true,
        (Some(head), [row]) => {
            let same = row.seq == head.seq && row.hash == head.hash && row.key_id == head.key_id;
            // A row or head of an unknown key can only be compared.
            let genuine = key.of(head.key_id.as_deref()).is_none_or(|key| {
                key.agrees(&head.bytes(), &head.mac) && key.agrees(&row.bytes(), &row.hash)
            });
            same && genuine
        }
        _ => false,
    };
    if whole {
        Ok(())
    } else {
        Err(StoreError::AuditBroken {
            seq: head.map_or(0, |head| head.seq),
        })
    }
}

/// Selects those of the next `rows` after `start` that are older than `before`. Returns the new
/// start and their number. Never selects the last of `rows`. Returns an error if a row was altered,
/// because its removal would hide that.
pub(crate) fn purge(
    start: Option<&AuditStart>,
    rows: &[AuditRow],
    before: u64,
    key: &AuditKey,
) -> Result<Option<(AuditStart, u64)>, StoreError> {
    let (mut seq, mut last) = start.map_or((0, [0; 32]), |start| (start.seq, start.hash));
    let mut keyless = start.map_or(0, |start| start.keyless);
    let first = seq;
    let rest = rows.split_last().map_or(&[][..], |(_, rest)| rest);
    for row in rest.iter().take_while(|row| row.change.at.0 < before) {
        // A row of an unknown key can only be compared.
        let genuine = key
            .of(row.key_id.as_deref())
            .is_none_or(|key| key.agrees(&row.bytes(), &row.hash));
        if row.seq != seq + 1 || row.previous != last || !genuine {
            return Err(StoreError::AuditBroken { seq: row.seq });
        }
        if let (Some(known), None) = (&row.key_id, key.id()) {
            return Err(StoreError::AuditKeyMissing {
                known: known.clone(),
            });
        }
        keyless += u64::from(row.key_id.is_none() && keyless == seq);
        (seq, last) = (row.seq, row.hash);
    }
    if seq == first {
        return Ok(None);
    }
    let mut start = AuditStart {
        seq,
        hash: last,
        keyless,
        key_id: key.id().map(str::to_owned),
        mac: [0; 32],
    };
    start.mac = key.digest(&start.bytes());
    Ok(Some((start, seq - first)))
}

impl AuditStart {
    /// Returns the bytes that the MAC covers.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        field(&mut bytes, START);
        field(&mut bytes, &self.seq.to_be_bytes());
        field(&mut bytes, &self.hash);
        field(&mut bytes, &self.keyless.to_be_bytes());
        optional(&mut bytes, self.key_id.as_deref());
        bytes
    }
}

impl AuditRow {
    /// Returns the bytes that the hash covers.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let change = &self.change;
        let mut bytes = Vec::with_capacity(256);
        field(&mut bytes, ROW);
        field(&mut bytes, &self.previous);
        for number in [self.seq, self.revision, change.at.0] {
            field(&mut bytes, &number.to_be_bytes());
        }
        optional(&mut bytes, self.key_id.as_deref());
        for text in [
            &change.actor,
            &change.peer,
            &change.action,
            &change.kind,
            &change.name,
        ] {
            field(&mut bytes, text.as_bytes());
        }
        optional(&mut bytes, change.before.as_deref());
        optional(&mut bytes, change.after.as_deref());
        bytes
    }
}

impl AuditHead {
    /// Returns the bytes that the MAC covers.
    pub(super) fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(128);
        field(&mut bytes, HEAD);
        field(&mut bytes, &self.seq.to_be_bytes());
        field(&mut bytes, &self.hash);
        optional(&mut bytes, self.key_id.as_deref());
        bytes
    }
}

fn field(to: &mut Vec<u8>, value: &[u8]) {
    to.extend_from_slice(&(value.len() as u64).to_be_bytes());
    to.extend_from_slice(value);
}

fn optional(to: &mut Vec<u8>, value: Option<&str>) {
    match value {
        Some(value) => {
            to.push(1);
            field(to, value.as_bytes());
        }
        None => to.push(0),
    }
}
