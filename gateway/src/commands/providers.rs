//! `tyr providers test`.

use std::collections::BTreeMap;

use gateway_admin::client::AdminClient;
use gateway_admin::display;
use gateway_protocol::percent_encoded;
use gateway_proxy::connection_test::{ConnectionResult, ConnectionTest};
use serde_json::json;

use super::node::{NodeArgs, list, table};
use super::{CommandError, print};

#[derive(Debug, clap::Subcommand)]
pub enum ProvidersCommand {
    /// Test endpoints and credentials from the node, at no cost. Fails if a test fails.
    Test {
        /// The providers [default: all]
        names: Vec<String>,
    },
}

type Results = BTreeMap<String, Vec<ConnectionTest>>;

pub(super) fn run(
    ProvidersCommand::Test { names }: &ProvidersCommand,
    node: &NodeArgs,
    client: &AdminClient<'_>,
) -> Result<String, CommandError> {
    let mut names = names.clone();
    if names.is_empty() {
        let all = list(client, "/api/providers", &[], usize::MAX)?;
        names.extend(
            all.as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| it["name"].as_str().map(str::to_owned)),
        );
    }
    let test = |name: String| {
        client
            .get(&format!("/api/providers/{}/test", percent_encoded(&name)))
            .map(|it| (name, it))
    };
    let results: Results = names.into_iter().map(test).collect::<Result<_, _>>()?;
    let text = node.format(json!(results), |results: Results| {
        let rows = results.into_iter().flat_map(|(name, tests)| {
            tests.into_iter().map(move |it| {
                [
                    name.clone(),
                    it.endpoint,
                    it.key,
                    it.result.as_str().to_owned(),
                    display::duration(it.duration_ms),
                    it.detail,
                ]
            })
        });
        table(
            ["PROVIDER", "ENDPOINT", "KEY", "RESULT", "TIME", "DETAIL"],
            rows,
        )
    })?;
    if results
        .values()
        .flatten()
        .all(|it| it.result != ConnectionResult::Failed)
    {
        return Ok(text);
    }
    print(&text);
    Err(CommandError::CheckFailed(
        "a connection test has failed".to_owned(),
    ))
}
