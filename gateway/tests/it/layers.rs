//! The layers inside `cluster` and `gateway`: a module uses only modules of lower layers.

use std::collections::BTreeSet;

use crate::harness::source::Source;
use crate::tidy::{none, product_files};

/// From the lowest layer to the highest. Modules of one layer do not use each other.
const CLUSTER_CORE: &[&[&str]] = &[
    &["origin", "time"],
    &[
        "config",
        "entity",
        "key_id",
        "leader_election",
        "lease_message",
        "reachability",
    ],
    &[
        "cell",
        "enforcement",
        "heartbeat",
        "membership",
        "message",
        "peer_entity_changes",
        "view",
    ],
    &["codec", "lease", "own_usage", "replication"],
    &["core"],
];

const CLUSTER: &[&[&str]] = &[
    &[
        "frame",
        "log_throttle",
        "record",
        "root_certificates",
        "status",
        "tls_advice",
        "yielding",
    ],
    &["transport"],
    &["broker", "discovery"],
    &["error"],
    &["audit", "data_dir"],
    &["archive"],
    &["store"],
    &["cell_log", "counter_log", "entity_log", "handover_log"],
    &["retention"],
    &["journal", "stored_objects", "usage_log"],
    &["driver"],
    &["node"],
];

const GATEWAY: &[&[&str]] = &[
    &["entity_kinds", "header_text", "secret_detector"],
    &[
        "clock",
        "file_version",
        "hot_upgrade",
        "http2_frames",
        "protocol",
        "readiness",
        "reference",
        "rights",
        "standing",
        "tags",
        "tool_redaction",
    ],
    &[
        "edge",
        "explain",
        "objects",
        "prompts",
        "telemetry",
        "tool_audit",
        "upstream",
    ],
    &[
        "encryption",
        "known_providers",
        "mcp",
        "otlp",
        "prices",
        "shutdown",
        "users",
    ],
    &["sso"],
    &["config"],
    &[
        "admin_client",
        "cluster_events",
        "config_watcher",
        "import",
        "proxy",
        "price_schedule",
        "usage_report",
    ],
    &["console"],
    &["admin", "alerts", "price_sync"],
    &["startup"],
    &["commands"],
];

/// Names after `crate::` in a line of code.
fn used(line: &str) -> impl Iterator<Item = &str> {
    let code = line.split("//").next().unwrap_or_default();
    code.split("crate::").skip(1).map(|rest| {
        let end = rest.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
        &rest[..end.unwrap_or(rest.len())]
    })
}

/// What a file uses against the order of the layers.
fn against_the_layers(source: &Source, krate: &str, layers: &[&[&str]]) -> Vec<String> {
    let Some(path) = source.path.strip_prefix(&format!("{krate}/src/")) else {
        return Vec::new();
    };
    let module = path.split('/').next().unwrap_or_default();
    let module = module.trim_end_matches(".rs");
    if matches!(module, "lib" | "main" | "testing" | "simulation") {
        return Vec::new();
    }
    let Some(layer) = layers.iter().position(|layer| layer.contains(&module)) else {
        return vec![format!("{krate}: {module} has no layer")];
    };
    let lower: BTreeSet<&str> = layers[..layer].iter().copied().flatten().copied().collect();
    let mut findings = Vec::new();
    for (number, line) in source.product_lines() {
        for name in used(line).filter(|name| *name != module && !lower.contains(name)) {
            findings.push(format!("{}:{number}: crate::{name}", source.path));
        }
    }
    findings
}

#[test]
fn modules_use_lower_layers_only() {
    let mut findings = BTreeSet::new();
    for source in product_files() {
        findings.extend(against_the_layers(&source, "cluster/core", CLUSTER_CORE));
        findings.extend(against_the_layers(&source, "cluster", CLUSTER));
        findings.extend(against_the_layers(&source, "gateway", GATEWAY));
    }
    none(
        "a module uses only modules of lower layers",
        findings.into_iter().collect(),
    );
}
