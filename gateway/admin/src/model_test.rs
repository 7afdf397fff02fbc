//! `POST /api/model-tests`: tests every choice of a model with real requests.
//!
//! A test can take minutes, so the response is a stream of JSON lines.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use gateway_proxy::model_test::{Check, ModelTest};
use policy::NanoUsd;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::input::{parse, problem};
use crate::response::{ApiError, json_lines};
use crate::{AdminContext, display};

/// In dollars.
pub const DEFAULT_MAX_COST: &str = "2";
/// Keeps the connection open while a model is slow.
const HEARTBEAT: Duration = Duration::from_secs(10);

/// The model to test.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ModelTestRequest {
    /// A model or an alias.
    model: String,
    /// The maximum cost of the test in dollars, such as "0.50". Default: "2".
    max_cost_usd: Option<String>,
}

/// A line of the response.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ModelTestEvent {
    /// The first line, before anything is sent.
    Plan {
        /// The node's version.
        version: String,
        models: Vec<String>,
        max_cost_nano_usd: u64,
    },
    Check(Check),
    /// A check is still running.
    Waiting,
    /// The last line.
    End,
}

pub(crate) async fn run(
    State(shared): State<AdminContext>,
    body: Bytes,
) -> Result<Response, ApiError> {
    let ModelTestRequest {
        model,
        max_cost_usd,
    } = parse(&body)?;
    let cap = NanoUsd::from_decimal(max_cost_usd.as_deref().unwrap_or(DEFAULT_MAX_COST))
        .map_err(|error| problem("/max_cost_usd", &error.to_string()))?;
    let services = shared.state.services.clone();
    let services = services.ok_or_else(|| ApiError::unavailable("this node has no data plane"))?;
    let test = ModelTest::new(services, &model, cap)
        .ok_or_else(|| problem("/model", "no model or alias has this name"))?;
    let max_cost = test.max_cost();
    if max_cost > cap {
        let [needed, cap] = [max_cost.0, cap.0].map(display::money);
        return Err(problem(
            "/max_cost_usd",
            &format!("the test may cost {needed}, which is more than the cap of {cap}"),
        ));
    }
    let plan = ModelTestEvent::Plan {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        models: test.models(),
        max_cost_nano_usd: max_cost.0,
    };
    let (results, checks) = tokio::sync::mpsc::channel(1);
    tokio::spawn(test.run(results));
    let checks = stream::unfold(checks, |mut checks| async {
        let event = match tokio::time::timeout(HEARTBEAT, checks.recv()).await {
            Ok(check) => ModelTestEvent::Check(check?),
            Err(_) => ModelTestEvent::Waiting,
        };
        Some((event, checks))
    });
    let events = stream::iter([plan])
        .chain(checks)
        .chain(stream::iter([ModelTestEvent::End]));
    let lines = events.map(|event| format!("{}\n", json!(event)));
    Ok(json_lines(lines))
}
