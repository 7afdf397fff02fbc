//! `tyr apply`, `tyr history`, `tyr rollback` and `tyr export`.
//!
//! An apply and a rollback each take two calls. The first returns the plan, which the operator confirms.
//! The second carries the state of that plan, so the node refuses it if the entities have changed since.

mod export;
mod progress;
mod source;
mod text;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use gateway_admin::apply::{ApplyDetails, ApplyHistory};
use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_admin::plan::Replay;
use gateway_admin::watch;
use gateway_entities::apply::{ApplyOutcome, ApplyPlan, ApplyRecord, ChangeAction};
use http::Method;
use serde_json::json;

pub(super) use self::export::export;
pub(super) use self::source::{Source, SourceOptions};
pub(super) use self::text::plan_sections;
use super::node::NodeClient;
use super::plan::{Format, render, render_all};
use super::{CommandError, print, print_error, print_warnings};

#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    /// A YAML file with entities, or a directory whose `*.yaml` files are merged.
    #[arg(long)]
    conf: PathBuf,
    /// The source that owns these entities. Its entities missing from the files are removed. Default:
    /// `default`, unless most of that source would be removed.
    #[arg(long)]
    source: Option<String>,
    #[command(flatten)]
    options: SourceOptions,
    /// Skip the confirmation.
    #[arg(long, short)]
    yes: bool,
    /// Watch traffic this long, such as 5m, and undo the apply if harmful.
    #[arg(long, value_name = "DURATION", value_parser = watch::parse_length)]
    watch: Option<Duration>,
    /// Replay recent requests, such as the last 1h, in the plan. A watch ignores the predicted refusals.
    #[arg(long)]
    replay: Option<String>,
    /// Append generated keys and tokens to this file instead of printing them.
    #[arg(long, value_name = "PATH")]
    values_to: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct HistoryArgs {
    /// Show the changes of this apply.
    id: Option<u64>,
    /// Only the applies of this source.
    #[arg(long, conflicts_with = "id")]
    source: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RollbackArgs {
    /// The apply to undo [default: the latest that is not undone]
    id: Option<u64>,
    /// Undo the latest apply of this source.
    #[arg(long, conflicts_with = "id")]
    source: Option<String>,
    /// Skip the confirmation.
    #[arg(long, short)]
    yes: bool,
}

pub(super) fn apply(arguments: &ApplyArgs, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let name = arguments.source.as_deref().unwrap_or("default");
    let source = Source::read(&arguments.conf, name, arguments.options, false)?;
    let (plan, replay) = source.plan_and_replay(&node.api, arguments.replay.as_deref())?;
    show(&plan, replay.as_ref(), node);
    if arguments.source.is_none() && !arguments.options.allow_empty {
        refuse_replacement(&plan)?;
    }
    if !arguments.yes && !plan.changes.is_empty() {
        confirm("Apply these changes?")?;
    }
    // The node returns generated secrets only once, so open the file before the call.
    let values_file = arguments
        .values_to
        .as_deref()
        .map(open_private)
        .transpose()?;
    let body = json!({
        "desired": source.request,
        "state": plan.state,
        "watch": arguments.watch.map(|length| format!("{}s", length.as_secs())),
        "announced": replay.map(|replay| replay.refusals).unwrap_or_default(),
    });
    let mut outcome: ApplyOutcome = source
        .send(&node.api, "/api/applies", &body)
        .inspect_err(warn_if_unconfirmed)?;
    if let Some(mut file) = values_file {
        let written = file.write_all(value_lines(&outcome).as_bytes());
        // Never fall back to printing the secrets, because the output of a pipeline is often public.
        outcome.values.clear();
        if let Err(error) = written {
            finish(&outcome, arguments.watch, node).map(|text| print(&text))?;
            return Err(CommandError::CheckFailed(format!(
                "the changes are applied, but --values-to cannot be written: {error}; rotate the new keys and tokens to get values"
            )));
        }
    }
    finish(&outcome, arguments.watch, node)
}

/// Fails if a plan removes more entities of its source than it keeps. The files then probably come from a
/// second repository whose pipeline also omits `--source`.
fn refuse_replacement(plan: &ApplyPlan) -> Result<(), CommandError> {
    let count = |action| plan.changes.iter().filter(|it| it.action == action).count();
    let removed = count(ChangeAction::Remove);
    if removed <= plan.unchanged + count(ChangeAction::Update) {
        return Ok(());
    }
    Err(CommandError::CheckFailed(
        "nothing was changed, because these files would remove most of the source `default`: give them \
         their own `--source`, or pass `--source default` if they replace it".to_owned(),
    ))
}

pub(super) fn rollback(
    arguments: &RollbackArgs,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    let id = match arguments.id {
        Some(id) => id,
        None => {
            records(&node.api, arguments.source.as_deref())?
                .iter()
                .find(|record| record.undoes.is_none() && record.undone_by.is_none())
                .ok_or_else(|| {
                    CommandError::CheckFailed("the history has no apply to undo".to_owned())
                })?
                .id
        }
    };
    let path = format!("/api/applies/{id}/rollback");
    let plan: ApplyPlan = node.api.get(&path)?;
    show(&plan, None, node);
    if !arguments.yes {
        confirm(&format!("Undo apply {id}?"))?;
    }
    let response = node
        .api
        .send(Method::POST, &path, Some(&json!({"state": plan.state})))
        .map_err(CommandError::from)
        .inspect_err(warn_if_unconfirmed)?;
    let outcome = serde_json::from_value(response).map_err(AdminClientError::Unreadable)?;
    finish(&outcome, None, node)
}

pub(super) fn history(
    arguments: &HistoryArgs,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    let Some(id) = arguments.id else {
        let records = records(&node.api, arguments.source.as_deref())?;
        return node.format(json!(records), |records: Vec<ApplyRecord>| {
            text::history_table(&records)
        });
    };
    node.format(
        node.api.get(&format!("/api/applies/{id}"))?,
        |ApplyDetails { record, changes }| {
            let mut parts = vec![text::history_table(std::slice::from_ref(&record))];
            for (title, lines) in [
                ("Changes", text::entity_lines(&changes)),
                ("Not undone", record.left),
            ] {
                parts.extend(
                    (!lines.is_empty()).then(|| render(&(title.to_owned(), lines), Format::Text)),
                );
            }
            parts.join("\n")
        },
    )
}

fn records(
    client: &AdminClient<'_>,
    source: Option<&str>,
) -> Result<Vec<ApplyRecord>, CommandError> {
    let ApplyHistory { mut data } = client.get("/api/applies")?;
    data.retain(|record| source.is_none_or(|source| record.source == source));
    Ok(data)
}

/// Prints a plan. With `--json` it goes to stderr, so that stdout has only the result.
fn show(plan: &ApplyPlan, replay: Option<&Replay>, node: &NodeClient<'_>) {
    let text = render_all(&plan_sections(plan, replay), Format::Text);
    if node.json {
        print_error(text.trim_end());
    } else {
        print(&text);
    }
}

fn confirm(question: &str) -> Result<(), CommandError> {
    let _ = write!(io::stderr(), "{question} [y/N] ");
    let mut reply = String::new();
    let reason = match io::stdin().read_line(&mut reply) {
        Ok(_) if ["y", "yes"].contains(&reply.trim().to_lowercase().as_str()) => return Ok(()),
        Ok(1..) => "cancelled; nothing was changed",
        _ => {
            print_error("");
            "nothing was changed, because stdin has no reply; pass --yes in a script"
        }
    };
    Err(CommandError::CheckFailed(reason.to_owned()))
}

fn warn_if_unconfirmed(error: &CommandError) {
    if let CommandError::AdminApi(
        AdminClientError::Unreachable { .. } | AdminClientError::Refused { status: 500.., .. },
    ) = error
    {
        print_error("warning: the change may have been stored; see `tyr history`");
    }
}

fn open_private(path: &Path) -> Result<File, CommandError> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| CommandError::not_written(path, error))
}

fn value_lines(outcome: &ApplyOutcome) -> String {
    outcome
        .values
        .iter()
        .flat_map(|(entity, value)| [entity.as_str(), "\t", value, "\n"])
        .collect()
}

/// Prints the outcome of a stored change, and waits for the nodes to apply it. With `watch_length`, it also
/// waits while traffic is watched for harm from the change.
fn finish(
    outcome: &ApplyOutcome,
    watch_length: Option<Duration>,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    print_warnings(&json!(outcome.warnings));
    if !node.json {
        print(&outcome_text(outcome));
    }
    let mut result = json!(outcome);
    let followed = progress::follow(&node.api, outcome, watch_length, &mut result, |line| {
        if node.json {
            print_error(line);
        } else {
            print(&format!("{line}\n"));
        }
    });
    // Print the result even after a failure, because it is the only copy of the generated secrets.
    if node.json {
        print(&format!("{result:#}\n"));
    }
    followed.map(|()| String::new())
}

fn outcome_text(outcome: &ApplyOutcome) -> String {
    let mut text = match &outcome.record {
        Some(ApplyRecord {
            id,
            revision,
            undoes: Some(undone),
            left,
            ..
        }) => {
            let extent = if left.is_empty() { "" } else { " in part" };
            format!("Apply {undone} is undone{extent} by rollback {id}, revision {revision}.\n")
        }
        Some(ApplyRecord { id, revision, .. }) => {
            format!("Apply {id} is stored as revision {revision}. To undo it: tyr rollback {id}\n")
        }
        None => String::new(),
    };
    if outcome.record.is_some() && !outcome.kept.is_empty() {
        text.push_str(&render(
            &("Kept".to_owned(), outcome.kept.clone()),
            Format::Text,
        ));
    }
    if !outcome.values.is_empty() {
        text.push_str("These generated values are not shown again:\n");
        text.push_str(&value_lines(outcome));
    }
    text
}
