//! Remembers that the database has shown corruption.
//!
//! Any statement on any connection can find it, and later ones that read other pages still succeed.
//! So the flag belongs to the process, which has one store, and stays set until a restart.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::StoreError;

static IS_DAMAGED: AtomicBool = AtomicBool::new(false);

/// Sets the flag, and returns the error for the caller.
pub(super) fn report(finding: impl Display) -> StoreError {
    let finding = finding.to_string();
    if !IS_DAMAGED.swap(true, Ordering::Relaxed) {
        tracing::error!(finding, "the database is damaged: restore a backup");
    }
    StoreError::Damaged { finding }
}

pub fn is_damaged() -> bool {
    IS_DAMAGED.load(Ordering::Relaxed)
}
