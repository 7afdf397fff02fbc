//! `telemetry`: the access log, optional metrics and the export to OpenTelemetry.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{AddressText, SecretText};

/// The access log, optional metrics and the export to OpenTelemetry.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Telemetry {
    /// The log with one line for each request.
    pub access_log: AccessLog,
    /// An OpenTelemetry collector that gets traces and metrics.
    pub otlp: Option<Otlp>,
    /// Prometheus metrics of requests, tokens and cost by team.
    pub team_metrics: Option<TeamMetrics>,
}

impl Telemetry {
    /// Returns how many teams may have their own metrics, or `None` if team metrics are disabled.
    pub(crate) fn max_teams_in_metrics(&self) -> Option<usize> {
        let metrics = self.team_metrics.as_ref()?;
        metrics.enabled.then_some(metrics.max_teams.into())
    }
}

/// Prometheus metrics of requests, tokens and cost by team.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TeamMetrics {
    /// If true, `/metrics` shows team spend, and names keys, teams and customers in budget and
    /// fair-share metrics. Anyone can read `/metrics` without a token.
    pub enabled: bool,
    /// The number of teams with their own series. Further teams are counted as `(other)`.
    #[serde(default = "default_max_teams")]
    #[schemars(range(min = 1, max = 10_000))]
    pub max_teams: u16,
}

fn default_max_teams() -> u16 {
    200
}

/// An OpenTelemetry collector that gets traces and metrics. Read at startup only.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Otlp {
    /// URL of the collector, such as `http://collector:4317`. With HTTP, omit `/v1/traces`.
    pub endpoint: AddressText,
    /// The transport.
    #[serde(default)]
    pub protocol: OtlpProtocol,
    /// Headers of each message, for authentication.
    #[serde(default)]
    pub headers: BTreeMap<String, SecretText>,
    /// The share of traces that is exported, from 0 to 1. If a client sends `traceparent`, its
    /// sampling decision applies.
    #[serde(default = "all")]
    #[schemars(range(min = 0, max = 1))]
    pub sample: f64,
    /// If true, prompts, responses and tool calls are exported: the first 16 KiB of each text, and
    /// the newest 256 KiB of a conversation. Secrets, e-mail addresses and card numbers are
    /// redacted.
    #[serde(default)]
    pub content: bool,
    /// Regular expressions to redact from prompts and responses.
    #[serde(default)]
    pub redact: Vec<String>,
    /// If true, `headers` and `content` may be sent without TLS. Set it only for a collector in your
    /// own network. Private addresses, names without dots and names such as `*.svc` do not need it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_private_addresses: bool,
}

/// The transport of OTLP.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OtlpProtocol {
    /// gRPC, usually on port 4317.
    #[default]
    Grpc,
    /// HTTP with Protobuf, usually on port 4318.
    #[serde(alias = "http/protobuf")]
    Http,
}

fn all() -> f64 {
    1.0
}

/// The log with one line for each request.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AccessLog {
    /// The fraction of successful requests to log, from 0 to 1. Failed requests are always logged.
    #[schemars(range(min = 0, max = 1))]
    pub sample: f64,
}

impl Default for AccessLog {
    fn default() -> Self {
        AccessLog { sample: 1.0 }
    }
}
