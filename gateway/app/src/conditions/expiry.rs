//! Certificates and virtual keys that expire soon.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use gateway_admin::conditions::Condition;
use gateway_config::file::AlertKind;
use gateway_net::edge::TlsIdentity;
use policy::{Snapshot, Timestamp};

const CERTIFICATE_NOTICE: Duration = Duration::from_secs(14 * 86_400);
const KEY_NOTICE: Duration = Duration::from_secs(7 * 86_400);

/// Maximum number of expiring keys that are reported. The keys that expire first are chosen.
const MAX_KEYS: usize = 100;

pub(super) fn certificates(served: &[Arc<TlsIdentity>], now: Timestamp) -> Vec<Condition> {
    let condition = |identity: &Arc<TlsIdentity>| {
        let end = identity
            .expires_at()
            .filter(|end| *end <= now.plus(CERTIFICATE_NOTICE))?;
        let file = identity.path().display().to_string();
        let text = if now < end {
            format!(
                "Certificate {file} is valid until {} only.",
                end.to_rfc3339()
            )
        } else {
            format!("Certificate {file} expired at {}.", end.to_rfc3339())
        };
        let id = format!("certificate {file} {}", end.0);
        Some(Condition::new(
            AlertKind::Certificate,
            "certificate_expiring",
            &file,
            id,
            text,
        ))
    };
    served.iter().filter_map(condition).collect()
}

/// Scans all keys for those that expire within a week. Personal keys are skipped, because their owners just
/// sign in again.
pub(super) fn keys(policy: &Snapshot, now: Timestamp) -> Vec<Condition> {
    let mut soonest = BTreeSet::new();
    let mut overflow = None;
    for key in policy.keys() {
        let Some(end) = key
            .expires_at
            .filter(|end| now < *end && *end <= now.plus(KEY_NOTICE))
        else {
            continue;
        };
        if key.active && !policy.is_revoked(&key.hash) && policy::person_of_key(&key.name).is_none()
        {
            soonest.insert((end, Arc::clone(&key.name)));
        }
        if soonest.len() > MAX_KEYS {
            soonest.pop_last();
            overflow = Some(AlertKind::Key);
        }
    }
    let conditions = soonest.into_iter().map(|(end, name)| {
        let text = format!("Virtual key {name} expires at {}.", end.to_rfc3339());
        Condition::new(
            AlertKind::Key,
            "key_expiring",
            &name,
            format!("key {name} {}", end.0),
            text,
        )
    });
    conditions
        .chain(overflow.map(Condition::overflow))
        .collect()
}
