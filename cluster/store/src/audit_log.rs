//! Verifies the audit log of a store.

use super::Store;
use crate::audit::{AuditKey, Verified, Verifier, VerifyError};

/// Number of rows per read.
const PAGE: u32 = 512;

/// Verifies the log of a store. Other processes may append to it meanwhile.
pub fn verify_store(store: &dyn Store, keys: &[AuditKey]) -> Result<Verified, VerifyError> {
    // Starts again if retention removed rows meanwhile.
    let mut start = store.audit_start()?;
    let (mut verifier, first) = loop {
        let mut verifier = Verifier::new(keys, store.audit_head()?.as_ref());
        if let Some(start) = &start {
            verifier.resume_after(start)?;
        }
        let first = store.audit_rows(verifier.seq(), PAGE)?;
        let now = store.audit_start()?;
        if now == start {
            break (verifier, first);
        }
        start = now;
    };
    for row in &first {
        verifier.take(row)?;
    }
    loop {
        // Read before the rows, so that it is never newer than they are.
        let head = store.audit_head()?;
        let page = store.audit_rows(verifier.seq(), PAGE)?;
        if page.is_empty() {
            return Ok(verifier.finish(head.as_ref())?);
        }
        for row in &page {
            verifier.take(row)?;
        }
    }
}
