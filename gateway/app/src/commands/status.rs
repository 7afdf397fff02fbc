//! `tyr status`.

use gateway_admin::conditions::Condition;
use serde::Deserialize;

use super::CommandError;
use super::node::{NodeClient, table};

#[derive(Deserialize)]
struct Status {
    /// `None` if the node has an earlier version.
    conditions: Option<Vec<Condition>>,
}

pub(super) fn run(node: &NodeClient<'_>) -> Result<String, CommandError> {
    node.format(node.api.get("/api/status")?, |status: Status| {
        let Some(conditions) = status.conditions else {
            return "This node is too old to list conditions. Use --json for its status.\n"
                .to_owned();
        };
        if conditions.is_empty() {
            return "Nothing needs your attention.\n".to_owned();
        }
        let rows = conditions.into_iter().map(|condition| {
            [
                condition.kind.as_str().to_owned(),
                condition.reason,
                condition.nodes.join(","),
                condition.text,
            ]
        });
        table(["TYPE", "REASON", "NODES", "DESCRIPTION"], rows)
    })
}
