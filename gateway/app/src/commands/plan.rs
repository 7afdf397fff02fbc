//! `tyr plan`: what a node's new file, or an apply of a source, would change.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_admin::display::{self, counted, money};
use gateway_admin::plan::{Plan, PlanLine, Replay, ReplayProgress};
use gateway_config::difference::ConfigChange;
use gateway_net::clock;
use serde_json::{Value, json};

use super::apply::{Source, SourceOptions, plan_sections};
use super::node::{NodeArgs, admin_client, printable};
use super::{CommandError, print, print_error};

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
pub(crate) struct PlanArgs {
    /// The new YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = super::usual_configuration())]
    conf: PathBuf,
    /// Plan `tyr apply` for this source, instead of changing the node's file.
    #[arg(long, required_if_eq_any = [("adopt", "true"), ("allow_empty", "true"), ("allow_unread", "true")])]
    source: Option<String>,
    #[command(flatten)]
    options: SourceOptions,
    /// Skip `env.` and `file.` references, and assume the stored values. Use for unreviewed files.
    #[arg(long, requires = "source")]
    skip_references: bool,
    /// Replay the requests of a recent duration, such as 7d, or since a day.
    #[arg(long)]
    replay: Option<String>,
    /// The output format; Markdown suits pull request comments.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Format::Text, conflicts_with = "json")]
    format: Format,
    #[command(flatten)]
    node: NodeArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, clap::ValueEnum)]
pub(super) enum Format {
    Text,
    Markdown,
}

/// A title with its lines.
pub(super) type Section = (String, Vec<String>);

/// A result in both output formats, with its exit code.
struct Report {
    json: Value,
    sections: Vec<Section>,
    code: u8,
}

/// Exits with 0 if nothing changes, 2 if something does, and 1 for an invalid file or any other error.
pub(crate) fn plan(arguments: &PlanArgs) -> Result<ExitCode, CommandError> {
    let client = admin_client(&arguments.node.admin)?;
    let report = match &arguments.source {
        Some(name) => plan_source(arguments, name, &client),
        None => plan_file(arguments, &client),
    };
    let Report {
        json,
        sections,
        code,
    } = match report {
        Ok(report) => report,
        Err(CommandError::RefusedFiles(problems)) => Report {
            json: json!({"invalid": problems}),
            sections: vec![("The configuration is invalid".to_owned(), problems)],
            code: 1,
        },
        Err(error) => return Err(error),
    };
    let text = if arguments.node.json {
        format!("{json:#}\n")
    } else {
        render_all(&sections, arguments.format)
    };
    if print(&text) == ExitCode::SUCCESS {
        Ok(code.into())
    } else {
        Ok(ExitCode::FAILURE)
    }
}

fn plan_source(
    arguments: &PlanArgs,
    name: &str,
    client: &AdminClient<'_>,
) -> Result<Report, CommandError> {
    let source = Source::read(
        &arguments.conf,
        name,
        arguments.options,
        arguments.skip_references,
    )?;
    let (plan, replay) = source.plan_and_replay(client, arguments.replay.as_deref())?;
    let sections = plan_sections(&plan, replay.as_ref());
    let mut json = json!({"plan": plan});
    json["plan"]["replay"] = json!(replay);
    Ok(Report {
        json,
        sections,
        code: exit_code(&plan.changes),
    })
}

fn exit_code<T>(changes: &[T]) -> u8 {
    if changes.is_empty() { 0 } else { HAS_CHANGES }
}

fn plan_file(arguments: &PlanArgs, client: &AdminClient<'_>) -> Result<Report, CommandError> {
    let files =
        gateway_config::read_sources(&arguments.conf).map_err(CommandError::Configuration)?;
    let files = BTreeMap::from_iter(
        files
            .into_iter()
            .map(|(name, text)| (name.display().to_string(), text)),
    );
    let plan = request_plan(client, &json!({"files": files, "replay": arguments.replay}))?;
    Ok(Report {
        json: json!({"plan": plan}),
        sections: sections(&plan),
        code: exit_code(&plan.changes),
    })
}

/// Reports the progress of the node, and returns its result.
pub(super) fn request_plan(client: &AdminClient<'_>, body: &Value) -> Result<Plan, CommandError> {
    let (mut last, mut reported_at) = (
        Ok(PlanLine::Failed("the node has sent no result".to_owned())),
        clock::monotonic(),
    );
    client.send_and_stream("/api/plan", Some(body), |line| {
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
    })?;
    match last.map_err(AdminClientError::Unreadable)? {
        PlanLine::Plan(plan) => Ok(*plan),
        PlanLine::Invalid(problems) => Err(CommandError::RefusedFiles(problems)),
        PlanLine::Failed(reason) => Err(CommandError::CheckFailed(reason)),
        PlanLine::Progress(_) => Err(CommandError::CheckFailed(
            "the node has ended the replay early".to_owned(),
        )),
    }
}

pub(super) fn change_lines(changes: &[ConfigChange]) -> Vec<String> {
    let lines = changes.iter().flat_map(|change| {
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
    lines.collect()
}

fn sections(plan: &Plan) -> Vec<Section> {
    let count = match plan.changes.len() {
        0 => "No changes".to_owned(),
        count => counted(count as u64, "change"),
    };
    let mut sections = vec![(
        format!("{count} to the file of node {}", plan.node),
        change_lines(&plan.changes),
    )];
    for (title, lines) in [
        ("Budgets", &plan.budgets),
        ("Needs a restart", &plan.needs_restart),
        ("Warnings", &plan.warnings),
    ] {
        sections.extend((!lines.is_empty()).then(|| (title.to_owned(), lines.clone())));
    }
    sections.extend(plan.replay.iter().flat_map(replay_sections));
    sections
}

pub(super) fn replay_sections(replay: &Replay) -> Vec<Section> {
    let mut sections = Vec::new();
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

pub(super) fn render_all(sections: &[Section], format: Format) -> String {
    Vec::from_iter(sections.iter().map(|section| render(section, format))).join("\n")
}

pub(super) fn render((title, lines): &Section, format: Format) -> String {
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
