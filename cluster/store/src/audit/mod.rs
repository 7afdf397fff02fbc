//! The audit log: a hash chain over all changes that were made through the API.
//!
//! The hash of each row covers all of its fields and the hash of the previous row, so altered,
//! removed, inserted and moved rows are detected. A head beside the rows detects removed rows at
//! the end. Nothing is appended to a log that does not match its head.
//!
//! With a key the hashes are HMAC-SHA256: whoever can write to the database but does not have the
//! key cannot repair the chain. Without a key they are SHA-256, which detects accidents but not
//! tampering.
//!
//! A database that was restored as a whole to an earlier state passes the verification. To detect
//! that, compare it with the log: each row is also logged with its hash under the target
//! `tyr::audit`, unless the response of the commit was lost.
//!
//! Rows are built here. The store writes them in the transaction of the change itself.

mod chain;
mod key;
mod verify;

use cluster_core::entity::Change;

pub(crate) use self::chain::{next, purge, verify_tail};
pub use self::key::AuditKey;
pub use self::verify::{AuditDefect, InvalidAuditRow, Verified, Verifier, VerifyError};

/// One row of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRow {
    /// Counts from 1 without gaps.
    pub seq: u64,
    pub change: Change,
    /// The revision of the entities after the change.
    pub revision: u64,
    /// The id of the key of `hash`; `None` without a key.
    pub key_id: Option<String>,
    /// The hash of the previous row; zeros for the first one.
    pub previous: [u8; 32],
    pub hash: [u8; 32],
}

/// The reference to the last row, stored beside the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditHead {
    pub seq: u64,
    pub hash: [u8; 32],
    /// The id of the key of `mac`; `None` without a key.
    pub key_id: Option<String>,
    /// The MAC of the fields above.
    pub mac: [u8; 32],
}

/// The last row that retention removed. The log continues after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditStart {
    pub seq: u64,
    pub hash: [u8; 32],
    /// Number of leading rows that were written without a key.
    pub keyless: u64,
    /// The id of the key of `mac`; `None` without a key.
    pub key_id: Option<String>,
    /// The MAC of the fields above.
    pub mac: [u8; 32],
}

#[cfg(test)]
pub(crate) mod tests;
