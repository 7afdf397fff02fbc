//! `tyr cluster audit`: why usage records, totals and counts of limits differ, and whether the
//! provider reports the same tokens.
//!
//! The exit code is 0 only if everything was compared and every difference is explained.

mod comparison;
mod provider_report;
mod text;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_admin::{AuditResponse, DayResponse};
use gateway_net::clock::SystemClock;
use gateway_protocol::percent_encoded;
use serde_json::{Value, json};

use self::comparison::{DayComparison, compare};
use self::provider_report::ProviderReport;
use crate::commands::node::{NodeArgs, admin_client};
use crate::commands::{CommandError, print};

/// What to compare.
#[derive(Debug, clap::Args)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    cluster: NodeArgs,
    /// Compare the periods containing this time or day, such as 2026-11-30 [default: now].
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Only the limit with this id, as in `GET /api/limits`.
    #[arg(long, value_name = "ID", conflicts_with_all = ["key", "team"])]
    limit: Option<String>,
    /// Only the limits of this virtual key.
    #[arg(long, value_name = "NAME", conflicts_with = "team")]
    key: Option<String>,
    /// Only the limits of this team.
    #[arg(long, value_name = "NAME")]
    team: Option<String>,
    /// Also compare daily tokens per model with this OpenAI or Anthropic usage report (JSON or CSV); may be
    /// repeated.
    #[arg(long, value_name = "FILE")]
    provider_report: Vec<PathBuf>,
    /// Tyr's name for the report's provider [default: `openai` or `anthropic`, by its format].
    #[arg(long, value_name = "NAME", requires = "provider_report")]
    provider: Option<String>,
}

/// Runs the audit and prints its result. Fails if any difference is unexplained.
pub(super) fn audit(arguments: &AuditArgs) -> Result<ExitCode, CommandError> {
    // Read the reports first, so that an unreadable file fails before the slow calls.
    let report = read_reports(&arguments.provider_report)?;
    let client = admin_client(&arguments.cluster.admin)?;
    let mut response: Value = client.get(&arguments.path())?;
    let limits: AuditResponse =
        serde_json::from_value(response.clone()).map_err(AdminClientError::Unreadable)?;
    let mut is_explained = limits.explained && limits.complete;
    let mut text = text::of_limits(&limits);
    if let Some(report) = report {
        let days = compare_days(&client, &report, arguments.provider.as_deref())?;
        is_explained &= days.iter().all(DayComparison::is_explained);
        text.push('\n');
        text.push_str(&text::of_report(&report, &days));
        response["provider_report"] = json!(days);
    }
    if arguments.cluster.json {
        text = format!("{response:#}\n");
    }
    let printed = print(&text);
    Ok(if is_explained {
        printed
    } else {
        ExitCode::FAILURE
    })
}

fn read_reports(files: &[PathBuf]) -> Result<Option<ProviderReport>, CommandError> {
    let mut all: Option<ProviderReport> = None;
    for file in files {
        let fail = |reason: String| CommandError::unreadable(file.display(), reason);
        let report = read_report(file).map_err(fail)?;
        match &mut all {
            None => all = Some(report),
            Some(all) => all.merge(report).map_err(|error| fail(error.to_string()))?,
        }
    }
    Ok(all)
}

fn read_report(file: &Path) -> Result<ProviderReport, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    let text = gateway_config::encoding::decode(&bytes).map_err(|error| error.to_string())?;
    ProviderReport::parse(&text).map_err(|error| error.to_string())
}

fn compare_days(
    client: &AdminClient<'_>,
    report: &ProviderReport,
    provider: Option<&str>,
) -> Result<Vec<DayComparison>, CommandError> {
    let provider = provider.unwrap_or(report.source().provider());
    let days = report.whole_days(policy::Clock::now(&SystemClock));
    let mut compared = Vec::new();
    for (day, reported) in days {
        let path = format!("/api/usage/models?day={day}");
        let mut own: DayResponse = client.get(&path)?;
        own.data.retain(|model| model.provider == provider);
        compared.push(compare(&own, reported, report.has_cached()));
    }
    let is_known = |day: &DayComparison| day.models.iter().any(|model| model.requests > 0);
    if !compared.is_empty() && !compared.iter().any(is_known) {
        return Err(CommandError::CheckFailed(format!(
            "no usage record of provider '{provider}' on the days of the report: name the provider \
             with --provider"
        )));
    }
    Ok(compared)
}

impl AuditArgs {
    fn path(&self) -> String {
        let parameters = [
            ("at", &self.at),
            ("limit_id", &self.limit),
            ("key", &self.key),
            ("team", &self.team),
        ];
        let mut path = "/api/cluster/audit".to_owned();
        for (name, value) in parameters {
            if let Some(value) = value {
                path.push(if path.contains('?') { '&' } else { '?' });
                path.push_str(&format!("{name}={}", percent_encoded(value)));
            }
        }
        path
    }
}
