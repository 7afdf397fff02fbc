//! `tyr plan`: what a configuration file would change on a running node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_admin::display::{self, counted, money};
use gateway_admin::plan::{Plan, PlanLine, Replay, ReplayProgress};
use gateway_net::clock;
use serde_json::{Value, json};

use super::node::{NodeArgs, printable};
use super::{CommandError, print, print_error, print_outcome};

const HAS_CHANGES: u8 = 2;
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

const UNKNOWN: [&str; 5] = [
    "Limits start empty, so usage from before the replay does not count.",
    "Requests that were refused at the time are not replayed, and clients do not retry or queue.",
    "Routing rules see no headers or query parameters, and no provider fails.",
    "A request reserves only the output that it used, so a real limit may refuse a little earlier.",
    "Another model is assumed to accept the request, with the same tokens and cache. Prompts, tools and batches are not replayed.",
];

#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    /// The new YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = super::usual_configuration())]
    conf: PathBuf,
    /// Replay the requests of this time, such as 7d, or those since a day.
    #[arg(long)]
    replay: Option<String>,
    /// Markdown suits a comment on a pull request.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Format::Text, conflicts_with = "json")]
    format: Format,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
enum Format {
    Text,
    Markdown,
}

/// A title with its lines.
type Section = (String, Vec<String>);

/// Exits with 0 if nothing changes, 2 if something does, and 1 for an invalid file or any other error.
pub fn plan(arguments: &PlanArgs, token: Option<String>) -> ExitCode {
    let result = match ask(arguments, token) {
        Ok(result) => result,
        Err(error) => return print_outcome(Err(error)),
    };
    let (sections, code) = match &result {
        PlanLine::Plan(plan) => (
            sections(plan),
            if plan.changes.is_empty() {
                0
            } else {
                HAS_CHANGES
            },
        ),
        PlanLine::Invalid(problems) => (
            vec![("The configuration is invalid".to_owned(), problems.clone())],
            1,
        ),
        PlanLine::Failed(reason) => {
            return print_outcome(Err(CommandError::CheckFailed(reason.clone())));
        }
        PlanLine::Progress(_) => {
            return print_outcome(Err(CommandError::CheckFailed(
                "the node has ended the replay early".to_owned(),
            )));
        }
    };
    let text = match arguments.node.json {
        true => format!("{:#}\n", json!(result)),
        false => Vec::from_iter(sections.iter().map(|it| render(it, arguments.format))).join("\n"),
    };
    if print(&text) == ExitCode::SUCCESS {
        code.into()
    } else {
        ExitCode::FAILURE
    }
}

/// Returns the last line of the response.
fn ask(arguments: &PlanArgs, token: Option<String>) -> Result<PlanLine, CommandError> {
    let files =
        gateway_config::read_sources(&arguments.conf).map_err(CommandError::Configuration)?;
    let files = BTreeMap::from_iter(
        files
            .into_iter()
            .map(|(name, text)| (name.display().to_string(), text)),
    );
    let body = json!({"files": files, "replay": arguments.replay});
    let (mut last, mut reported_at) = (
        Ok(PlanLine::Failed("the node has sent no result".to_owned())),
        clock::monotonic(),
    );
    AdminClient::new(&arguments.node.admin, token)?.send_and_stream(
        "/api/plan",
        Some(&body),
        |line| {
            last = serde_json::from_value(line);
            if let Ok(PlanLine::Progress(ReplayProgress { requests, at })) = &last
                && reported_at.elapsed() >= PROGRESS_EVERY
            {
                print_error(&format!(
                    "replayed {}, up to {}",
                    counted(*requests, "request"),
                    display::time(at)
                ));
                reported_at = clock::monotonic();
            }
            last.is_ok()
        },
    )?;
    Ok(last.map_err(AdminClientError::Unreadable)?)
}

fn sections(plan: &Plan) -> Vec<Section> {
    let changes = plan.changes.iter().flat_map(|change| {
        let sides = [('-', &change.before), ('+', &change.after)]
            .into_iter()
            .filter(|(_, value)| !value.is_null());
        sides.map(|(sign, value)| match value {
            Value::String(text) if !text.contains('\n') => {
                format!("{sign} {}: {text}", change.path)
            }
            other => format!("{sign} {}: {other}", change.path),
        })
    });
    let count = match plan.changes.len() {
        0 => "No changes".to_owned(),
        count => counted(count as u64, "change"),
    };
    let mut sections = vec![(
        format!("{count} to the file of node {}", plan.node),
        changes.collect(),
    )];
    for (title, lines) in [
        ("Needs a restart", &plan.needs_restart),
        ("Warnings", &plan.warnings),
    ] {
        sections.extend((!lines.is_empty()).then(|| (title.to_owned(), lines.clone())));
    }
    if let Some(replay) = &plan.replay {
        if !replay.not_predicted.is_empty() {
            let gaps = replay
                .not_predicted
                .iter()
                .map(|(subject, reason)| format!("! {subject}: {reason}"));
            sections.push((
                "Not predicted: the real effect may differ by any amount".to_owned(),
                gaps.collect(),
            ));
        }
        let title = format!(
            "Replay of {} from {} to {} UTC",
            counted(replay.requests, "request"),
            display::time(&replay.from),
            display::time(&replay.to)
        );
        sections.push((title, effects(replay)));
        sections.push((
            "What the records cannot tell".to_owned(),
            UNKNOWN.map(str::to_owned).into(),
        ));
    }
    sections
}

fn effects(replay: &Replay) -> Vec<String> {
    let (before, after) = (replay.current_cost_nano_usd, replay.proposed_cost_nano_usd);
    let change = (before > 0 && replay.not_predicted.is_empty())
        .then(|| format!(" ({:+.1} %)", (after as f64 / before as f64 - 1.0) * 100.0));
    let mut lines = vec![
        format!(
            "cost: {} -> {}{}",
            money(before),
            money(after),
            change.unwrap_or_default()
        ),
        format!(
            "newly refused: {}; newly admitted: {}; sent to another model: {}",
            display::count(replay.refused),
            display::count(replay.admitted),
            display::count(replay.rerouted)
        ),
    ];
    for (owner, causes) in &replay.refusals {
        lines.push(format!(
            "{owner}: {} refused",
            counted(causes.values().sum(), "request")
        ));
        lines.extend(
            causes
                .iter()
                .map(|(cause, count)| format!("  {cause}: {}", display::count(*count))),
        );
    }
    if !replay.lost_models.is_empty() {
        lines.push(format!(
            "{} would lose a model",
            counted(replay.lost_models.len() as u64, "key")
        ));
        lines.extend(replay.lost_models.iter().map(|(key, models)| {
            format!("  {key}: {}", Vec::from_iter(models.clone()).join(", "))
        }));
    }
    // On each line, because people and scripts quote single lines.
    if !replay.not_predicted.is_empty() {
        for line in &mut lines {
            line.push_str(" [partial: without what is not predicted]");
        }
    }
    if replay.skipped > 0 {
        lines.push(format!(
            "{} skipped: no request to a model, or the key or model is gone",
            counted(replay.skipped, "record")
        ));
    }
    lines
}

fn render((title, lines): &Section, format: Format) -> String {
    let body = |indent: &str| {
        lines
            .iter()
            .map(|it| [indent, &printable(it), "\n"].concat())
            .collect::<String>()
    };
    match format {
        Format::Text => format!("{title}\n{}", body("  ")),
        Format::Markdown if lines.is_empty() => format!("### {title}\n"),
        // No line is only backticks, so none can end the block.
        Format::Markdown => format!("### {title}\n\n```diff\n{}```\n", body("")),
    }
}
