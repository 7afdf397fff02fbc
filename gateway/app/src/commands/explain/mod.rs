//! `tyr explain`: asks a node's admin API what would happen to a request, and
//! prints the result as text or, with `--json`, as the API returned it.
//!
//! On failure, the error goes to stderr and nothing is printed to stdout.

mod text;

use std::collections::BTreeMap;
use std::io::Write;

use gateway_admin::client::AdminClientError;
use gateway_proxy::explanation::{ExplainRequest, ExplainResponse};
use http::Method;

use super::CommandError;
use super::node::{NodeClient, admin_client};

/// Command-line arguments of `tyr explain`.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// URL of the node's admin API.
    #[arg(long, default_value_t = super::node::default_url())]
    admin: String,
    /// Name of the virtual key.
    #[arg(long)]
    key: String,
    /// Model name that the client sends.
    #[arg(long)]
    model: String,
    /// Path or name of the endpoint; default: /v1/chat/completions.
    #[arg(long)]
    endpoint: Option<String>,
    /// Maximum number of output tokens.
    #[arg(long)]
    max_tokens: Option<u64>,
    /// Size of the prompt's text in bytes.
    #[arg(long, default_value_t = 0)]
    prompt_bytes: u64,
    /// Request header for the routing rules, as name=value; may be repeated.
    #[arg(long = "header", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Number of requested responses (`n`).
    #[arg(long, default_value_t = 1)]
    answers: u64,
    /// End user that sends the request.
    #[arg(long)]
    user: Option<String>,
    /// Explain a streaming request.
    #[arg(long)]
    stream: bool,
    /// Print the JSON response of the admin API.
    #[arg(long)]
    json: bool,
}

/// Runs the command, and prints its result.
pub(crate) fn explain(arguments: &Arguments) -> Result<(), CommandError> {
    let node = NodeClient {
        api: admin_client(&arguments.admin)?,
        json: arguments.json,
    };
    let question = ExplainRequest {
        key: arguments.key.clone(),
        model: arguments.model.clone(),
        endpoint: arguments.endpoint.clone(),
        headers: arguments.headers.iter().cloned().collect(),
        params: BTreeMap::new(),
        max_tokens: arguments.max_tokens,
        prompt_bytes: arguments.prompt_bytes,
        answers: arguments.answers,
        user: arguments.user.clone(),
        stream: arguments.stream,
    };
    let question = serde_json::to_value(&question).map_err(AdminClientError::Unreadable)?;
    let response = node
        .api
        .send(Method::POST, "/api/explain", Some(&question))?;
    let printed = node.format(response, |explanation: ExplainResponse| {
        text::render(&explanation)
    })?;
    let mut out = std::io::stdout().lock();
    out.write_all(printed.as_bytes())
        .map_err(|error| CommandError::CheckFailed(format!("cannot write to stdout: {error}")))
}

fn parse_header(text: &str) -> Result<(String, String), String> {
    text.split_once('=')
        .map(|(name, value)| (name.trim().to_ascii_lowercase(), value.to_owned()))
        .filter(|(name, _)| !name.is_empty())
        .ok_or_else(|| "expected name=value".to_owned())
}
