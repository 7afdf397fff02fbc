//! The cluster as text.

use std::fmt::Write;

use gateway_admin::{ClusterResponse, Finding, LimitRightsResponse, MemberResponse};

use crate::commands::node::align;

const HEADS: [&str; 11] = [
    "NODE", "STATE", "REGION", "VERSION", "ROLE", "RTT", "LAG", "UNACKED", "CLOCK", "FILE",
    "APPLIED",
];

/// Formats the whole view, with a newline at the end.
pub(super) fn format_cluster(shown: &ClusterResponse) -> String {
    let mut text = String::new();
    // Writing to a String does not fail.
    let _ = write(&mut text, shown);
    text
}

fn write(text: &mut String, shown: &ClusterResponse) -> std::fmt::Result {
    match (&shown.cluster, shown.caught_up) {
        (None, _) => writeln!(text, "'{}' is not in a cluster", shown.node)?,
        (Some(cluster), true) => writeln!(text, "cluster '{cluster}', seen by '{}'", shown.node)?,
        (Some(cluster), false) => writeln!(
            text,
            "cluster '{cluster}', seen by '{}', which is catching up and not ready",
            shown.node
        )?,
    }
    let mut rows = vec![HEADS.map(str::to_owned)];
    rows.extend(shown.members.iter().map(cells));
    for line in align(&rows) {
        writeln!(text, "{line}")?;
    }
    if let Some(leader) = &shown.leaders.cluster {
        write!(text, "leader   {leader}")?;
        for (region, leader) in &shown.leaders.regions {
            write!(text, "; in region {region}: {leader}")?;
        }
        writeln!(text)?;
    }
    for term in &shown.terms {
        let (task, scope, term) = (&term.task, &term.scope, term.term);
        writeln!(text, "leads    {task} of {scope}, term {term}")?;
    }
    if shown.enabled {
        let sync = millis(Some(shown.sync_lag_ms));
        let flush = millis(Some(shown.flush_lag_ms));
        writeln!(text, "lag      {sync} between nodes, {flush} to the store")?;
    }
    for waiting in &shown.waiting {
        let nodes = waiting.nodes.join(", ");
        writeln!(text, "waiting  {} for {nodes}", waiting.feature)?;
    }
    let warnings = shown.warnings.iter().map(|it| ("warning", it));
    for (level, degraded) in shown
        .detail
        .iter()
        .map(|it| ("degraded", it))
        .chain(warnings)
    {
        let nodes = degraded.nodes.join(", ");
        let (reason, message) = (&degraded.reason, &degraded.message);
        if nodes.is_empty() {
            writeln!(text, "{level} {reason}: {message}")?
        } else {
            writeln!(text, "{level} {reason}: {nodes}: {message}")?
        }
    }
    write_limits(text, shown)
}

fn write_limits(text: &mut String, shown: &ClusterResponse) -> std::fmt::Result {
    for lease in &shown.stranded {
        let (id, amount, node) = (&lease.id, &lease.amount, &lease.node);
        writeln!(text, "stranded {id}: {amount} on {node}")?;
    }
    if !shown.stranded.is_empty() {
        writeln!(
            text,
            "         `tyr cluster forget NODE` returns these amounts"
        )?;
    }
    for limit in &shown.limits {
        let (id, total, of, mode) = (&limit.id, &limit.total, &limit.limit, &limit.mode);
        write!(text, "limit    {id}: {total} of {of}, {mode}")?;
        if let Some(bound) = &limit.overshoot_bound {
            write!(text, ", maximum overshoot {bound}")?;
        }
        writeln!(text)?;
        let mut rights: Vec<_> = limit.rights.iter().collect();
        rights.sort_by_key(|rights| &rights.node);
        for rights in rights {
            writeln!(text, "  lease {}", lease_of(rights))?;
        }
    }
    Ok(())
}

/// Formats what a node may still use of a strict limit, and how long that lasts.
fn lease_of(rights: &LimitRightsResponse) -> String {
    let (node, free) = (&rights.node, &rights.free);
    let lasts = match rights.runway_s {
        None => "not in use".to_owned(),
        Some(seconds) if seconds < 1.0 => "refilled on demand".to_owned(),
        // No window is longer, and the rate of an idle limit tends to zero.
        Some(seconds) if seconds > 366.0 * 86_400.0 => "hardly in use".to_owned(),
        Some(seconds) => format!("lasts {}", duration(seconds)),
    };
    let reach = if rights.reachable {
        ""
    } else {
        ", unreachable"
    };
    format!("{node}: {free} free, {lasts}{reach}")
}

/// `42s`, `5m`, `3h` or `2d`: whole units, rounded down.
fn duration(seconds: f64) -> String {
    let units = [(86_400.0, 'd'), (3_600.0, 'h'), (60.0, 'm')];
    let unit = units
        .into_iter()
        .find(|(length, _)| seconds >= 2.0 * length);
    let (length, unit) = unit.unwrap_or((1.0, 's'));
    format!("{:.0}{unit}", (seconds / length).floor())
}

fn cells(member: &MemberResponse) -> [String; HEADS.len()] {
    let or_none = |text: &str| {
        if text.is_empty() {
            "-".to_owned()
        } else {
            text.to_owned()
        }
    };
    let mut role = Vec::new();
    if member.is_self {
        role.push("self");
    }
    if member.leader {
        role.push("leader");
    } else if member.regional_leader {
        role.push("regional");
    }
    let clock = member.clock_offset_ms;
    let file = member.configuration.as_deref().map(|hash| {
        let newest = if member.configuration_newest {
            " newest"
        } else {
            ""
        };
        format!("{}{newest}", hash.get(..8).unwrap_or(hash))
    });
    [
        member.node.clone(),
        member.state.clone(),
        or_none(&member.region),
        or_none(&member.version),
        or_none(&role.join(",")),
        millis(member.rtt_ms),
        millis(member.lag_ms),
        member.unacked.to_string(),
        clock.map_or("-".to_owned(), |ms| format!("{ms:+}ms")),
        file.unwrap_or("-".to_owned()),
        member
            .applied_revision
            .map_or("-".to_owned(), |revision| revision.to_string()),
    ]
}

fn millis(length: Option<f64>) -> String {
    match length {
        None => "-".to_owned(),
        Some(ms) if ms >= 1_000.0 => format!("{:.1}s", ms / 1_000.0),
        Some(ms) => format!("{ms:.1}ms"),
    }
}

/// Formats a finding as one line.
pub(super) fn of_finding(finding: &Finding) -> String {
    let verdict = if finding.ok { "ok  " } else { "FAIL" };
    let took = match finding.took_ms {
        Some(_) => format!(" ({})", millis(finding.took_ms)),
        None => String::new(),
    };
    let (node, check, detail) = (&finding.node, &finding.check, &finding.detail);
    format!("{verdict} {node} {check}: {detail}{took}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_cluster_is_shown_with_what_is_wrong() {
        let member = |node: &str, state: &str, is_self: bool| {
            json!({
                "node": node, "state": state, "self": is_self, "region": "eu", "zone": "",
                "version": "0.1.0", "leader": is_self, "regional_leader": is_self,
                "address": "127.0.0.1:1", "protocol": 2, "linked": !is_self,
                "rtt_ms": 1.25, "lag_ms": null, "unacked": 3, "clock_offset_ms": -4,
                "silent_ms": null, "configuration": "0123456789abcdef",
                "configuration_revision": 7, "configuration_newest": is_self,
                "applied_revision": 12,
            })
        };
        let shown: ClusterResponse = serde_json::from_value(json!({
            "enabled": true, "node": "n1", "cluster": "tyr", "caught_up": true,
            "members": [member("n1", "up", true), member("node-2", "degraded", false)],
            "leaders": {"cluster": "n1", "regions": {"eu": "n1"}},
            "terms": [{"task": "seal", "scope": "cluster", "term": 4}],
            "degraded": ["streams_blocked"],
            "detail": [{"reason": "streams_blocked", "nodes": ["node-2"], "message": "no link"}],
            "waiting": [], "protocol": 2, "clock_offset_ms": 0,
            "sync_lag_ms": 80.0, "flush_lag_ms": 1500.0,
            "limits": [{
                "id": "team/a/usd/1d/calendar", "unit": "usd", "limit": "10", "total": "9.5",
                "own": "1", "mode": "live", "rate": 0.5, "overshoot_bound": "0.01",
                "overshoot_observed": "0",
                "rights": [
                    {"node": "n1", "free": "0.3", "runway_s": 119.9, "reachable": true},
                    {"node": "node-2", "free": "0.2", "runway_s": 7_300.0, "reachable": false},
                    {"node": "n3", "free": "1", "runway_s": null, "reachable": true},
                    {"node": "n2", "free": "0", "runway_s": 0.0, "reachable": true},
                ],
            }],
        }))
        .expect("the shape of the API");
        let expected = "\
cluster 'tyr', seen by 'n1'
NODE    STATE     REGION  VERSION  ROLE         RTT    LAG  UNACKED  CLOCK  FILE             APPLIED
n1      up        eu      0.1.0    self,leader  1.2ms  -    3        -4ms   01234567 newest  12
node-2  degraded  eu      0.1.0    -            1.2ms  -    3        -4ms   01234567         12
leader   n1; in region eu: n1
leads    seal of cluster, term 4
lag      80.0ms between nodes, 1.5s to the store
degraded streams_blocked: node-2: no link
limit    team/a/usd/1d/calendar: $9.5 of $10, live, maximum overshoot $0.01
  lease n1: $0.3 free, lasts 119s
  lease n2: $0 free, refilled on demand
  lease n3: $1 free, not in use
  lease node-2: $0.2 free, lasts 2h, unreachable
";
        assert_eq!(format_cluster(&shown), expected);
    }
}
