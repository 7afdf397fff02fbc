//! What the hub keeps in Postgres about edge sites.

use policy::Timestamp;
use serde_json::json;

use super::PostgresStore;
use super::query::{clean, signed, unsigned};
use crate::StoreError;
use crate::site_contact::{Contact, SiteStatus};

/// A site reports at least every 10 seconds.
pub(super) const CONNECTED_SECONDS: f64 = 25.0;

// Each installation has cells and leases of its own, so a token must not create any number of them.
const NOTE_CONTACTS: &str = "
    INSERT INTO site_node
    SELECT node, site, now(), now() + offline_ms * interval '1 millisecond', allowance_left, version
    FROM json_to_recordset($1::text::json)
        AS contact (node UUID, site TEXT, offline_ms BIGINT, allowance_left BIGINT, version TEXT)
    WHERE EXISTS (SELECT FROM site_node WHERE node = contact.node) OR (
        SELECT count(*) FROM site_node WHERE site = contact.site AND seen_at > now() - interval '1 day') < 16
    ORDER BY node
    ON CONFLICT (node) DO UPDATE SET seen_at = excluded.seen_at, offline_until = excluded.offline_until,
        allowance_left = coalesce(excluded.allowance_left, site_node.allowance_left),
        version = coalesce(excluded.version, site_node.version)";

const FORGET_OTHERS: &str = "
    DELETE FROM site_node WHERE node IN (
        SELECT node FROM site_node WHERE site <> ALL($1) OR offline_until < now() - interval '400 days'
        FOR UPDATE SKIP LOCKED)";

const SELECT_STATUS: &str = "
    SELECT DISTINCT ON (site) site, (extract(epoch FROM seen_at) * 1000)::bigint,
        seen_at > now() - make_interval(secs => $1), coalesce(allowance_left, 0), coalesce(version, '')
    FROM site_node ORDER BY site, seen_at DESC";

impl PostgresStore {
    /// Returns the number of contacts that were accepted.
    pub(crate) fn note_site_contacts(&self, contacts: &[Contact]) -> Result<u64, StoreError> {
        let contacts = contacts.iter().map(|it| json!({
            "node": it.origin.node.to_string(), "site": it.site.terms.name, "offline_ms": it.site.terms.offline_for_ms,
            "allowance_left": it.allowance_left.map(signed), "version": it.version.as_deref().map(clean),
        }));
        let contacts = serde_json::Value::from_iter(contacts).to_string();
        self.call("store the contacts of sites", async |client| {
            Ok(client.execute(NOTE_CONTACTS, &[&contacts]).await?)
        })
    }

    /// Removes the contacts of all sites but these. Their leases count as stranded from then on.
    pub(crate) fn retain_sites(&self, names: &[String]) -> Result<u64, StoreError> {
        self.call("remove deleted sites", async |client| {
            Ok(client.execute(FORGET_OTHERS, &[&names]).await?)
        })
    }

    pub(crate) fn site_statuses(&self) -> Result<Vec<SiteStatus>, StoreError> {
        self.call("read the status of sites", async |client| {
            let rows = client.query(SELECT_STATUS, &[&CONNECTED_SECONDS]).await?;
            rows.iter()
                .map(|row| {
                    Ok(SiteStatus {
                        name: row.try_get(0)?,
                        last_contact: Timestamp(unsigned(row.try_get(1)?)),
                        is_connected: row.try_get(2)?,
                        allowance_left: unsigned(row.try_get(3)?),
                        version: row.try_get(4)?,
                    })
                })
                .collect()
        })
    }
}
