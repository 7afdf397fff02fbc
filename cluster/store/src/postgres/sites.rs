//! The table `site_node`: the last contact and report of each installation of an edge site.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_core::origin::NodeKey;
use cluster_core::site::SiteScope;
use policy::Timestamp;
use serde_json::{Value, json};
use tokio_postgres::Row;

use super::PostgresStore;
use super::query::{QueryError, QueryResult, clean, signed, unsigned};
use crate::StoreError;
use crate::site_contact::{
    CONNECTED_FOR, Findings, InstallationRow, Report, ReportedHealth, SiteStatus, TokenId,
};
use crate::site_overview::is_low;

pub(super) const CONNECTED_SECONDS: f64 = CONNECTED_FOR.as_secs_f64();

// Each installation has cells and leases of its own, so a token must not create any number of them.
const REGISTER: &str = "
    INSERT INTO site_node (node, site, seen_at, offline_until)
    SELECT $1::text::uuid, $2::text, now(), now() + $3::bigint * interval '1 millisecond'
    WHERE EXISTS (SELECT FROM site_node WHERE node = $1::text::uuid) OR (
        SELECT count(*) FROM site_node WHERE site = $2 AND seen_at > now() - interval '1 day') < 16
    ON CONFLICT (node) DO UPDATE SET seen_at = excluded.seen_at, offline_until = excluded.offline_until";

// The moving average weighs earlier spend by e^(-days). Rows are locked in order, against deadlocks.
const NOTE_REPORTS: &str = "
    WITH report AS (
        SELECT sent.*, greatest(extract(epoch FROM now() - reported_at), 0)::float8 AS seconds
        FROM site_node JOIN json_to_recordset($1::text::json) AS sent (
            node UUID, offline_ms BIGINT, token_id BIGINT, version TEXT, allowance_left BIGINT,
            is_low BOOLEAN, spent BIGINT, applied_revision BIGINT, unsent_records BIGINT,
            clock_offset_ms BIGINT, findings TEXT) USING (node)
        ORDER BY node FOR NO KEY UPDATE OF site_node
    )
    UPDATE site_node SET seen_at = now(), reported_at = now(),
        offline_until = now() + offline_ms * interval '1 millisecond',
        token_id = report.token_id, version = report.version, allowance_left = report.allowance_left,
        allowance_low_since = CASE WHEN is_low THEN coalesce(allowance_low_since, now()) END,
        recent_spend = floor(least(recent_spend * weight + spent, 1e17)),
        recent_ms = recent_ms * weight + seconds * 1000,
        applied_revision = report.applied_revision, unsent_records = report.unsent_records,
        clock_offset_ms = report.clock_offset_ms, findings = report.findings
    FROM report, exp(-least(seconds / 86400, 100)) AS weight
    WHERE site_node.node = report.node";

const FORGET_OTHERS: &str = "
    DELETE FROM site_node WHERE node IN (
        SELECT node FROM site_node WHERE site <> ALL($1) OR offline_until < now() - interval '400 days'
        FOR UPDATE SKIP LOCKED)";

const FORGET_REPLACED: &str = "
    DELETE FROM site_node WHERE site = $1 AND seen_at <= now() - make_interval(secs => $2)
        AND seen_at < (SELECT max(seen_at) FROM site_node WHERE site = $1)";

// Leaves out the findings that the caller has.
const SELECT_INSTALLATIONS: &str = "
    SELECT uuid_send(node) AS node, site, (extract(epoch FROM seen_at) * 1000)::bigint AS seen_at_ms,
        seen_at > now() - make_interval(secs => $1) AS is_connected,
        coalesce(reported_at > seen_at - make_interval(secs => $1), false) AS is_reported,
        coalesce(allowance_left, 0) AS allowance_left, coalesce(version, '') AS version,
        coalesce(allowance_low_since < reported_at - interval '8 seconds', false) AS is_short,
        (recent_spend * 3600000.0 / greatest(recent_ms, 60000))::bigint AS spend_per_hour,
        token_id, applied_revision, unsent_records, clock_offset_ms, findings_hash,
        CASE WHEN findings_hash <> ALL($2) THEN findings END AS findings
    FROM site_node, hashtextextended(findings, 0) AS findings_hash
    ORDER BY seen_at DESC";

/// Reads a column `node` that was selected with `uuid_send`, which is half as long as its text.
pub(super) fn node_in(row: &Row) -> QueryResult<NodeKey> {
    let bytes: &[u8] = row.try_get("node")?;
    Ok(NodeKey(u128::from_be_bytes(
        bytes.try_into().map_err(QueryError::content)?,
    )))
}

fn report_record(report: &Report) -> Value {
    let terms = &report.site.terms;
    let health = report.health.as_ref();
    json!({
        "node": report.origin.node.to_string(),
        "offline_ms": terms.offline_for_ms,
        "token_id": report.token.0,
        "version": report.version,
        "allowance_left": signed(report.allowance_left),
        "is_low": is_low(report.allowance_left, terms.allowance_nano_usd),
        "spent": signed(report.spent),
        "applied_revision": health.map(|health| health.applied_revision.cast_signed()),
        "unsent_records": health.map(|health| signed(health.unsent_records)),
        "clock_offset_ms": health.map(|health| health.clock_offset_ms),
        "findings": health.map(|health| json!(*health.findings).to_string()),
    })
}

fn installation(row: &Row, known: &HashMap<i64, &Arc<Findings>>) -> QueryResult<InstallationRow> {
    let number = |column: &str| row.try_get(column).map(unsigned);
    // False if the installation has registered, but has sent no report since around that time.
    let is_reported: bool = row.try_get("is_reported")?;
    let reported = |column: &str| {
        if is_reported {
            row.try_get(column)
        } else {
            Ok(None::<i64>)
        }
    };
    let findings_hash = reported("findings_hash")?;
    let health = findings_hash.map(|hash| {
        QueryResult::Ok(ReportedHealth {
            applied_revision: row.try_get::<_, i64>("applied_revision")?.cast_unsigned(),
            unsent_records: number("unsent_records")?,
            clock_offset_ms: row.try_get("clock_offset_ms")?,
            findings: match known.get(&hash) {
                Some(&findings) => Arc::clone(findings),
                None => Arc::new(
                    serde_json::from_str(row.try_get("findings")?).map_err(QueryError::content)?,
                ),
            },
        })
    });
    Ok(InstallationRow {
        node: node_in(row)?,
        status: SiteStatus {
            name: row.try_get("site")?,
            last_contact: Timestamp(number("seen_at_ms")?),
            is_connected: row.try_get("is_connected")?,
            allowance_left: number("allowance_left")?,
            version: row.try_get("version")?,
        },
        is_short_of_allowance: is_reported && row.try_get("is_short")?,
        spend_per_hour: number("spend_per_hour")?,
        token: reported("token_id")?.map(TokenId),
        health: health.transpose()?,
        findings_hash,
    })
}

impl PostgresStore {
    /// Returns false if the site has too many installations.
    pub fn register_installation(
        &self,
        site: &SiteScope,
        node: NodeKey,
    ) -> Result<bool, StoreError> {
        let offline_ms = signed(site.terms.offline_for_ms);
        self.call("register the installation of a site", async |client| {
            Ok(client
                .execute(
                    REGISTER,
                    &[&node.to_string(), &site.terms.name, &offline_ms],
                )
                .await?
                > 0)
        })
    }

    /// Returns the number of reports whose installation is registered. It ignores the others.
    pub fn note_site_reports(&self, reports: &[Report]) -> Result<u64, StoreError> {
        let records = Value::from_iter(reports.iter().map(report_record)).to_string();
        self.call("store the reports of sites", async |client| {
            let update = client.prepare_cached(NOTE_REPORTS).await?;
            Ok(client.execute(&update, &[&records]).await?)
        })
    }

    /// Removes the contacts of all sites but these. Their leases count as stranded from then on.
    pub fn retain_sites(&self, names: &[String]) -> Result<u64, StoreError> {
        self.call("remove deleted sites", async |client| {
            Ok(client.execute(FORGET_OTHERS, &[&names]).await?)
        })
    }

    pub fn forget_installations(&self, site: &str) -> Result<(), StoreError> {
        self.call("remove replaced installations", async |client| {
            client
                .execute(FORGET_REPLACED, &[&clean(site), &CONNECTED_SECONDS])
                .await?;
            Ok(())
        })
    }

    /// Reads all installations, the latest contact first. `previous` is the result of the last call.
    pub fn installations(
        &self,
        previous: &[InstallationRow],
    ) -> Result<Vec<InstallationRow>, StoreError> {
        let known: HashMap<_, _> = previous
            .iter()
            .filter_map(|row| Some((row.findings_hash?, &row.health.as_ref()?.findings)))
            .collect();
        let hashes = Vec::from_iter(known.keys().copied());
        self.call("read the status of sites", async |client| {
            let select = client.prepare_cached(SELECT_INSTALLATIONS).await?;
            let rows = client
                .query(&select, &[&CONNECTED_SECONDS, &hashes])
                .await?;
            rows.iter().map(|row| installation(row, &known)).collect()
        })
    }
}
