//! `tyr status`.

use gateway_admin::conditions::{Condition, ResolvedCondition};
use gateway_admin::display;
use serde::Deserialize;

use super::CommandError;
use super::node::{NodeClient, table};

#[derive(Deserialize)]
struct Status {
    conditions: Vec<Condition>,
    #[serde(default)]
    resolved: Vec<ResolvedCondition>,
}

pub(super) fn run(node: &NodeClient<'_>) -> Result<String, CommandError> {
    node.format(node.api.get("/api/status")?, |status: Status| {
        current(&status.conditions) + &resolved(&status.resolved)
    })
}

fn current(conditions: &[Condition]) -> String {
    if conditions.is_empty() {
        return "Nothing needs your attention.\n".to_owned();
    }
    let rows = conditions.iter().map(|condition| {
        [
            condition.kind.as_str().to_owned(),
            condition.reason.clone(),
            condition.nodes.join(","),
            since(condition),
            condition.description(),
        ]
    });
    table(
        ["TYPE", "REASON", "NODES", "SINCE (UTC)", "DESCRIPTION"],
        rows,
    )
}

fn resolved(resolved: &[ResolvedCondition]) -> String {
    if resolved.is_empty() {
        return String::new();
    }
    let rows = resolved
        .iter()
        .map(|ResolvedCondition { condition, until }| {
            [
                condition.reason.clone(),
                condition.nodes.join(","),
                since(condition),
                display::time(until),
                condition.description(),
            ]
        });
    let heads = ["RESOLVED", "NODES", "FROM (UTC)", "UNTIL", "DESCRIPTION"];
    format!("\n{}", table(heads, rows))
}

fn since(condition: &Condition) -> String {
    display::time(condition.since.as_deref().unwrap_or_default())
}
