//! `tyr audit list` and `verify`.

use std::path::Path;

use cluster_store::audit::{AuditKey, VerifyError};

use gateway_admin::{AuditedChange, display};

use super::node::{NodeArgs, table};
use super::{CommandError, OpenedStore, open_existing};

/// Maximum number of entity names that are printed in the table row of one `tyr apply`.
const ENTITIES_NAMED: usize = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct AuditListArgs {
    /// Only changes of entities whose name contains this text, including applies, rollbacks and reloads.
    #[arg(long, visible_alias = "name")]
    search: Option<String>,
    /// Only changes of this kind of entity, such as team.
    #[arg(long)]
    kind: Option<String>,
    /// Only changes by a token or person whose name contains this text.
    #[arg(long)]
    actor: Option<String>,
    /// Only this action, such as apply or revoke.
    #[arg(long)]
    action: Option<String>,
    /// The start: a day, time, or duration ago such as 7d.
    #[arg(long, visible_alias = "since")]
    from: Option<String>,
    /// The exclusive end, written like --from.
    #[arg(long)]
    to: Option<String>,
    /// Maximum number of changes.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    limit: u16,
    #[command(flatten)]
    node: NodeArgs,
}

pub(crate) fn list_audit(arguments: &AuditListArgs) -> Result<String, CommandError> {
    let AuditListArgs {
        search,
        kind,
        actor,
        action,
        from,
        to,
        limit,
        node,
    } = arguments;
    let (node, order) = (node.client()?, Some("newest".to_owned()));
    let parameters = [
        ("search", search),
        ("kind", kind),
        ("actor", actor),
        ("action", action),
        ("from", from),
        ("to", to),
        ("order", &order),
    ];
    let rows = node.list("/api/audit", &parameters, "before", usize::from(*limit))?;
    node.format(rows, |rows: Vec<AuditedChange>| {
        let rows = rows.iter().map(|it| {
            [
                display::time(&it.at),
                it.actor.clone(),
                it.action.clone(),
                it.kind.clone(),
                it.name.clone(),
                changed_entities(it, search.as_deref()),
            ]
        });
        table(["TIME", "BY", "ACTION", "KIND", "NAME", "CHANGES"], rows)
    })
}

/// Names the entities that an apply has changed, beginning with those that match the search.
fn changed_entities(change: &AuditedChange, search: Option<&str>) -> String {
    let search = search.unwrap_or_default().to_lowercase();
    let all = change.entities().map(|(kind, name)| {
        (
            !name.to_lowercase().contains(&search),
            format!("{}/{name}", kind.path()),
        )
    });
    let all = std::collections::BTreeSet::from_iter(all);
    let named = Vec::from_iter(
        all.iter()
            .take(ENTITIES_NAMED)
            .map(|(_, name)| name.as_str()),
    )
    .join(", ");
    match all.len().saturating_sub(ENTITIES_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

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
