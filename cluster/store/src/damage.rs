//! Remembers that the database has shown corruption.
//!
//! Any statement on any connection can find it, and later ones that read other pages still succeed.
//! So the flag belongs to the process, which has one store, and stays set until a restart.

use std::cell::Cell;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::StoreError;

static IS_DAMAGED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_IN_COPY: Cell<bool> = const { Cell::new(false) };
}

/// Runs statements on a copy of the database, whose damage says nothing about the store.
pub(super) fn in_copy<T>(work: impl FnOnce() -> T) -> T {
    IS_IN_COPY.set(true);
    let result = work();
    IS_IN_COPY.set(false);
    result
}

/// Marks the store as damaged and logs that once, unless the finding is in a copy. Returns the
/// error for the caller.
pub(super) fn report(finding: impl Display) -> StoreError {
    let finding = finding.to_string();
    if !IS_IN_COPY.get() && !IS_DAMAGED.swap(true, Ordering::Relaxed) {
        tracing::error!(finding, "the database is damaged: restore a backup");
    }
    StoreError::Damaged { finding }
}

pub fn is_damaged() -> bool {
    IS_DAMAGED.load(Ordering::Relaxed)
}
