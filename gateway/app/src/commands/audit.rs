//! `tyr audit verify --conf PATH`.

use std::path::Path;

use cluster_store::audit::{AuditKey, VerifyError};

use super::{CommandError, OpenedStore, open_existing};

/// Verifies the hash chain of the audit log.
pub(crate) fn verify_audit(conf: &Path) -> Result<String, CommandError> {
    audit_report(&open_existing(conf)?)
}

pub(super) fn audit_report(opened: &OpenedStore) -> Result<String, CommandError> {
    let keys = opened.ring.audit_keys().iter();
    let keys: Vec<AuditKey> = keys
        .map(|key| AuditKey::from_secret(key.id(), key.expose()))
        .collect();
    let verified = match opened.store.verify_audit(&keys) {
        Ok(verified) => verified,
        Err(VerifyError::Store(error)) => return Err(error.into()),
        Err(VerifyError::InvalidAuditRow(broken)) => {
            return Err(CommandError::CheckFailed(format!(
                "the audit log is broken: {broken}"
            )));
        }
    };
    let mut text = format!(
        "the audit log is intact: {} rows, last row {} with hash {}\n",
        verified.rows - verified.removed,
        verified.rows,
        hex::encode(verified.head)
    );
    if verified.removed > 0 {
        text.push_str(&format!(
            "rows 1 to {} were removed, as `retention.audit` requires\n",
            verified.removed
        ));
    }
    if verified.keyless > 0 {
        text.push_str(&format!(
            "rows 1 to {} were written without a key: their hashes show accidents, not tampering\n",
            verified.keyless
        ));
    }
    Ok(text)
}
