//! `tyr providers test`, `pause` and `resume`.

use std::collections::BTreeMap;

use gateway_admin::display;
use gateway_admin::model_test::{DEFAULT_MAX_COST, ModelTestEvent};
use gateway_protocol::percent_encoded;
use gateway_proxy::connection_test::{ConnectionResult, ConnectionTest};
use gateway_proxy::model_test::CheckResult;
use http::Method;
use serde_json::json;

use super::node::{NodeClient, printable, table};
use super::{CommandError, print, print_error};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ProvidersCommand {
    /// Test endpoints and credentials for free, or a model with billed requests. Fails if a test fails.
    Test {
        /// The providers [default: all]
        names: Vec<String>,
        /// Test every choice and credential of this model with requests, streams and tool calls in each
        /// client protocol.
        #[arg(long, conflicts_with = "names")]
        model: Option<String>,
        /// The maximum cost of a model test, in dollars.
        #[arg(long, value_name = "USD", default_value = DEFAULT_MAX_COST, requires = "model")]
        max_cost: String,
    },
    /// Temporarily stop sending requests to a provider. Requests go to other choices.
    Pause {
        #[command(flatten)]
        target: PauseTarget,
        /// A duration such as 2h, or the ending day or time.
        #[arg(long = "for", value_name = "DURATION", value_parser = super::limits::future_time)]
        until: String,
        /// The reason, for other operators and the audit log.
        #[arg(long)]
        reason: String,
    },
    /// End a pause early.
    Resume {
        #[command(flatten)]
        target: PauseTarget,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct PauseTarget {
    /// The provider's name.
    name: String,
    /// Only this model of the provider.
    #[arg(long)]
    model: Option<String>,
}

impl PauseTarget {
    /// Returns the name of the pause, and its path in the admin API.
    fn name_and_path(&self) -> (String, String) {
        let name = self.model.as_ref().map_or_else(
            || self.name.clone(),
            |model| format!("{}/{model}", self.name),
        );
        let path = format!("/api/provider-pauses/{}", percent_encoded(&name));
        (name, path)
    }
}

type Results = BTreeMap<String, Vec<ConnectionTest>>;

pub(super) fn run(
    command: &ProvidersCommand,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    match command {
        ProvidersCommand::Test {
            model: Some(model),
            max_cost,
            ..
        } => test_model(model, max_cost, node),
        ProvidersCommand::Test { names, .. } => test_connections(names, node),
        ProvidersCommand::Pause {
            target,
            until,
            reason,
        } => {
            let (name, path) = target.name_and_path();
            let paused = node.api.send(
                Method::PUT,
                &path,
                Some(&json!({"name": name, "until": until, "reason": reason})),
            )?;
            node.format(paused, |paused: serde_json::Value| {
                super::print_warnings(&paused["warnings"]);
                let nodes = paused["applied_on"].as_str().unwrap_or("all");
                format!(
                    "'{name}' is paused on {nodes} nodes until {} UTC\n",
                    display::time(until)
                )
            })
        }
        ProvidersCommand::Resume { target } => {
            let (name, path) = target.name_and_path();
            node.api.send(Method::DELETE, &path, None)?;
            node.format(json!({}), |_: serde_json::Value| {
                format!("the pause of '{name}' has ended\n")
            })
        }
    }
}

fn test_model(model: &str, max_cost: &str, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let (mut report, mut checks, mut is_complete) = (json!({"model": model}), Vec::new(), false);
    let request = json!({"model": model, "max_cost_usd": max_cost});
    let client = &node.api;
    client.send_and_stream("/api/model-tests", Some(&request), |line| {
        match serde_json::from_value(line) {
            Ok(ModelTestEvent::Plan {
                version,
                models,
                max_cost_nano_usd,
            }) => {
                let cost = display::money(max_cost_nano_usd);
                print_error(&printable(&format!(
                    "Testing {}. This costs at most {cost}.",
                    models.join(", ")
                )));
                (report["version"], report["max_cost_nano_usd"]) =
                    (version.into(), max_cost_nano_usd.into());
            }
            Ok(ModelTestEvent::Check(check)) => checks.push(check),
            Ok(ModelTestEvent::End) => is_complete = true,
            Ok(ModelTestEvent::Waiting) | Err(_) => {}
        }
        true
    })?;
    let cost: u64 = checks.iter().map(|it| it.cost_nano_usd).sum();
    (report["checks"], report["cost_nano_usd"]) = (json!(checks), cost.into());
    let count = |result| checks.iter().filter(|it| it.result == result).count();
    let text = node.format(report, |_: serde_json::Value| {
        let rows = checks.iter().map(|it| {
            [
                it.model.clone(),
                it.protocol.as_str().to_owned(),
                it.title(),
                it.result.as_str().to_owned(),
                it.tokens.to_string(),
                it.usage_basis().to_owned(),
                display::money(it.cost_nano_usd),
                it.ignored.join(","),
                it.detail.clone(),
            ]
        });
        let heads = [
            "MODEL", "PROTOCOL", "CHECK", "RESULT", "TOKENS", "USAGE", "COST", "IGNORED", "DETAIL",
        ];
        let passed = count(CheckResult::Passed);
        format!(
            "{}{passed} of {} checks passed, for {}.\n",
            table(heads, rows),
            checks.len(),
            display::money(cost)
        )
    })?;
    let failure = match (count(CheckResult::Failed), count(CheckResult::Skipped)) {
        (0, 0) if is_complete => return Ok(text),
        (0, _) => "not all checks have run",
        _ => "a check has failed",
    };
    print(&text);
    Err(CommandError::CheckFailed(failure.to_owned()))
}

fn test_connections(names: &[String], node: &NodeClient<'_>) -> Result<String, CommandError> {
    let mut names = names.to_vec();
    if names.is_empty() {
        let all = node.list("/api/providers", &[], "after", usize::MAX)?;
        names.extend(
            all.as_array()
                .into_iter()
                .flatten()
                .filter_map(|it| it["name"].as_str().map(str::to_owned)),
        );
    }
    let test = |name: String| {
        node.api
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
    print_error("No model was tested. To send real requests, add --model MODEL.");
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
