//! `tyr usage` and `tyr requests`.

use cluster_store::UsageRecord;
use gateway_admin::client::AdminClient;
use gateway_admin::display::{self, count, duration, money};
use gateway_admin::{COMPLETE_HEADER, GAPS_HEADER, Report, ReportRow, ReportTotals};

use super::node::{NodeClient, query, table};
use super::{CommandError, print_error};

#[derive(Debug, clap::Args)]
pub(crate) struct Filters {
    /// The start: a day, time, or duration ago such as 7d.
    #[arg(long, visible_alias = "since")]
    from: Option<String>,
    /// The exclusive end, written like --from.
    #[arg(long)]
    to: Option<String>,
    /// Only this virtual key.
    #[arg(long)]
    key: Option<String>,
    /// Only this team.
    #[arg(long)]
    team: Option<String>,
    /// Only this end user.
    #[arg(long)]
    user: Option<String>,
    /// Only this model.
    #[arg(long)]
    model: Option<String>,
    /// Only this edge site.
    #[arg(long)]
    site: Option<String>,
}

impl Filters {
    pub(super) fn with<'a>(
        &'a self,
        more: &[(&'a str, &'a Option<String>)],
    ) -> Vec<(&'a str, &'a Option<String>)> {
        [
            &[
                ("from", &self.from),
                ("to", &self.to),
                ("key", &self.key),
                ("team", &self.team),
                ("user", &self.user),
                ("model", &self.model),
                ("site", &self.site),
            ],
            more,
        ]
        .concat()
    }
}

#[derive(Debug, clap::Subcommand)]
pub(crate) enum UsageCommand {
    /// Check what Tyr has charged against a provider's usage or cost report.
    Compare(super::compare::CompareArgs),
    /// Show or check the export of usage records.
    #[command(subcommand)]
    Export(super::usage_export::ExportCommand),
}

#[derive(Debug, clap::Args)]
pub(crate) struct UsageArgs {
    /// Comma-separated groups: key, person, team, customer, user, model, requested-model, provider,
    /// credential, session, agent, cache-miss, tag:NAME.
    #[arg(long, default_value = "team")]
    by: Option<String>,
    /// One row for each period, such as 1d, 1w or 1M.
    #[arg(long)]
    every: Option<String>,
    /// The IANA time zone in which days begin.
    #[arg(long)]
    timezone: Option<String>,
    /// Only this person.
    #[arg(long)]
    person: Option<String>,
    /// Only requests for this model name or alias.
    #[arg(long)]
    requested_model: Option<String>,
    /// Only this session of an agent.
    #[arg(long)]
    session: Option<String>,
    #[command(flatten)]
    filters: Filters,
    /// Print all rows as CSV.
    #[arg(long, conflicts_with = "json")]
    csv: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RequestsArgs {
    /// Show one request's route and timeline, by Tyr's, the client's or the provider's id.
    id: Option<String>,
    /// Only requests with this outcome.
    #[arg(long, ignore_case = true, value_parser = ["succeeded", "failed", "rejected", "refused", "cancelled"])]
    outcome: Option<String>,
    /// Only requests that took at least this many milliseconds.
    #[arg(long, value_name = "MS")]
    slower_than: Option<String>,
    /// Only requests with at least this many attempts; 2 finds retries and failovers.
    #[arg(long, value_name = "N")]
    min_attempts: Option<String>,
    /// The sort order.
    #[arg(long, value_parser = ["newest", "slowest"], conflicts_with_all = ["trace", "id"])]
    order: Option<String>,
    #[command(flatten)]
    filters: Filters,
    /// Maximum number of requests.
    #[arg(long, default_value_t = 20, default_value_if("trace", "true", "10000"))]
    limit: usize,
    /// Print only arrival times and token counts, as CSV for k6's replay.js. The default limit is then 10000.
    #[arg(long, conflicts_with_all = ["json", "id"])]
    trace: bool,
}

pub(super) fn usage(arguments: &UsageArgs, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let UsageArgs {
        by,
        every,
        timezone,
        person,
        requested_model,
        session,
        filters,
        csv,
    } = arguments;
    let format = csv.then(|| "csv".to_owned());
    let path = query(
        "/api/usage/summary",
        &filters.with(&[
            ("group_by", by),
            ("every", every),
            ("timezone", timezone),
            ("person", person),
            ("requested_model", requested_model),
            ("session", session),
            ("format", &format),
        ]),
    );
    if *csv {
        return print_csv(&node.api, &path).map(|()| String::new());
    }
    node.format(node.api.get(&path)?, |report: Report| {
        if report.has_more {
            print_error("tyr: there are more rows than these; the total and --csv include all");
        }
        if !report.complete {
            warn_incomplete(report.coverage.explanation().as_deref());
        }
        if report.is_of_misses() {
            return misses(&report);
        }
        let row = |from: &str, name: String, it: &ReportTotals| {
            let [first_byte, duration] = it.latencies();
            [
                display::time(from),
                name,
                count(it.requests),
                count(it.failed),
                count(it.input_tokens + it.cache_read_tokens + it.cache_write_tokens),
                count(it.output_tokens),
                money(it.cost_nano_usd),
                it.cached_percent(),
                first_byte,
                duration,
            ]
        };
        let rows = report
            .data
            .iter()
            .map(|it| row(&it.from, group_names(&report, it), &it.totals));
        let heads = [
            "FROM",
            &report.group_by.join(", ").to_uppercase(),
            "REQUESTS",
            "FAILED",
            "INPUT",
            "OUTPUT",
            "COST",
            "CACHED",
            "FIRST BYTE",
            "DURATION",
        ];
        table(
            heads,
            rows.chain([row(&report.from, "TOTAL".to_owned(), &report.total)]),
        ) + &report
            .total
            .remarks()
            .chain(report.coverage.pending_jobs())
            .map(|it| it + "\n")
            .collect::<String>()
            + &report.refusals.unwrap_or_default().to_text()
    })
}

fn group_names(report: &Report, row: &ReportRow) -> String {
    let names = report.group_by.iter().map(|group| row.group.get(group));
    Vec::from_iter(names.map(|name| name.and_then(Option::as_deref).unwrap_or("-"))).join(", ")
}

/// Formats a report of cache misses, and says what to change for each cause.
fn misses(report: &Report) -> String {
    let row = |from: &str, name: String, it: &ReportTotals| {
        [
            display::time(from),
            name,
            count(it.requests),
            count(it.input_tokens),
            money(it.cost_nano_usd),
        ]
    };
    let rows = report
        .data
        .iter()
        .map(|it| row(&it.from, group_names(report, it), &it.totals));
    let total = row(&report.from, "TOTAL".to_owned(), &report.total);
    let groups = report.group_by.join(", ").to_uppercase().replace('_', " ");
    table(
        ["FROM", &groups, "MISSES", "MISSED TOKENS", "COST"],
        rows.chain([total]),
    ) + &remedies(report.miss_causes())
}

/// Returns a line for each of these causes of cache misses, after an empty one.
pub(super) fn remedies<'a>(causes: impl IntoIterator<Item = &'a str>) -> String {
    let lines = display::miss_remedies(causes).into_iter();
    match String::from_iter(lines.map(|(cause, remedy)| format!("{cause}: {remedy}\n"))) {
        text if text.is_empty() => text,
        text => format!("\n{text}"),
    }
}

fn print_csv(client: &AdminClient<'_>, path: &str) -> Result<(), CommandError> {
    let headers = client.download(path, std::io::stdout().lock())?;
    let header = |name: &str| headers.get(name)?.to_str().ok();
    if header(COMPLETE_HEADER) != Some("true") {
        warn_incomplete(header(GAPS_HEADER));
    }
    Ok(())
}

pub(super) fn warn_incomplete(gaps: Option<&str>) {
    let gaps = gaps.unwrap_or("the node gives no reason");
    print_error(&format!("tyr: the report is incomplete: {gaps}"));
}

pub(super) fn requests(
    arguments: &RequestsArgs,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    let RequestsArgs {
        id,
        outcome,
        slower_than,
        min_attempts,
        order,
        filters,
        limit,
        trace,
    } = arguments;
    let parameters = filters.with(&[
        ("id", id),
        ("outcome", outcome),
        ("min_duration_ms", slower_than),
        ("min_attempts", min_attempts),
        ("order", order),
    ]);
    let found = node.list(
        "/api/requests",
        &parameters,
        "after",
        if id.is_some() { 1 } else { *limit },
    )?;
    if id.is_some() && found[0].is_null() {
        return Err(CommandError::CheckFailed(
            "no request has this id".to_owned(),
        ));
    }
    if *trace {
        return node.format(found, |records| as_trace(records, *limit));
    }
    node.format(found, |mut records: Vec<UsageRecord>| {
        // Sort again, because each page is sorted only within the requests that it covers.
        if order.as_deref() == Some("slowest") {
            records.sort_by_key(|it| std::cmp::Reverse(it.duration_ms));
        }
        let rows = records.iter().map(|it| {
            [
                display::time(&it.started_at.to_rfc3339()),
                it.request_id.clone(),
                it.key.clone(),
                it.model_requested.clone(),
                duration(it.duration_ms),
                money(it.cost.0),
                it.outcome().as_str().to_owned(),
                display::cause(it),
            ]
        });
        table(
            [
                "BEGAN (UTC)",
                "ID",
                "KEY",
                "MODEL",
                "TIME",
                "COST",
                "OUTCOME",
                "CAUSE",
            ],
            rows,
        ) + &records
            .first()
            .filter(|_| id.is_some())
            .map(details)
            .unwrap_or_default()
    })
}

/// Formats the requests that used tokens as a CSV trace, oldest first. Times are seconds since the first
/// request.
fn as_trace(mut records: Vec<UsageRecord>, limit: usize) -> String {
    if records.len() >= limit {
        print_error(&format!(
            "tyr: the trace has only the newest {limit} requests: raise --limit for more"
        ));
    }
    let found = records.len();
    records.retain(|it| it.usage.prompt() > 0);
    if let unknown @ 1.. = found - records.len() {
        let requests = display::counted(unknown as u64, "request");
        print_error(&format!(
            "tyr: the trace leaves out {requests} without token counts, such as refused ones"
        ));
    }
    records.sort_by_key(|it| it.started_at);
    let rows = records.iter().map(|it| {
        let second = it.started_at.since(records[0].started_at).as_secs_f64();
        let (input, output) = (it.usage.prompt(), it.usage.answer());
        format!("{second:.3},{input},{output},{}\n", it.usage.cache_read)
    });
    "second,input,output,cached\n".to_owned() + &String::from_iter(rows)
}

fn details(record: &UsageRecord) -> String {
    let details = record.details.clone().unwrap_or_default();
    let facts = [
        details.node,
        record.rule.clone(),
        record.provider.clone(),
        record.first_byte_ms.map(duration),
        details.first_token_ms.map(duration),
        details.limit.map(|it| it.id),
        record.upstream_request_id.clone(),
        record.session.clone(),
    ];
    let facts = table(
        [
            "NODE",
            "RULE",
            "PROVIDER",
            "FIRST BYTE",
            "FIRST TOKEN",
            "REFUSED BY",
            "PROVIDER'S ID",
            "SESSION",
        ],
        [facts.map(Option::unwrap_or_default)],
    );
    let steps = display::steps(record).into_iter().map(|step| {
        let attempt = step.attempt.as_ref();
        [
            step.phase.as_str().to_owned(),
            duration(step.began_ms),
            duration(step.ms),
            attempt
                .map(|it| format!("{}/{}", it.provider, it.model))
                .unwrap_or_default(),
            attempt
                .map(display::attempt_outcome)
                .unwrap_or_default()
                .to_owned(),
            attempt.and_then(|it| it.error.clone()).unwrap_or_default(),
        ]
    });
    let steps = table(["STEP", "AT", "TIME", "ATTEMPT", "OUTCOME", "ERROR"], steps);
    let clamped = details.clamped.map(|clamped| {
        let effect = if clamped.is_cut { "cut" } else { "not cut" };
        let row = [
            clamped.max_tokens.to_string(),
            clamped.limit,
            effect.to_owned(),
        ];
        format!(
            "\n{}",
            table(["MAX_TOKENS LOWERED TO", "BY", "RESPONSE"], [row])
        )
    });
    let facts = facts + &clamped.unwrap_or_default();
    if details.skipped.is_empty() {
        return format!("\n{facts}\n{steps}");
    }
    let skipped = details.skipped.into_iter().map(|it| [it.choice, it.why]);
    format!("\n{facts}\n{steps}\n{}", table(["SKIPPED", "WHY"], skipped))
}
