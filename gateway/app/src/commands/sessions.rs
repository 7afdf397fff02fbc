//! `tyr sessions list` and `show`.

use gateway_admin::ReportCoverage;
use gateway_admin::agent_sessions::{SessionDetails, SessionList, SessionTurn, SessionView};
use gateway_admin::display::{self, count, money};
use gateway_protocol::percent_encoded;
use serde_json::Value;

use super::node::{NodeClient, query, table};
use super::usage::{Filters, remedies, warn_incomplete};
use super::{CommandError, print_error};

/// The most requests that one call reads.
const PAGE_MAX: usize = 1_000;

#[derive(Debug, clap::Subcommand)]
pub(crate) enum SessionsCommand {
    /// List the sessions with the highest cost, by default of the last 30 days.
    List {
        /// Only this person.
        #[arg(long)]
        person: Option<String>,
        #[command(flatten)]
        filters: Filters,
        /// Maximum number of sessions, up to 1000.
        #[arg(long, default_value = "20")]
        limit: Option<String>,
    },
    /// Show the requests of a session, with the cause and the cost of each cache miss.
    Show {
        id: String,
        /// The virtual key, if several have used this id.
        #[arg(long)]
        key: Option<String>,
        /// Maximum number of requests.
        #[arg(long, default_value_t = 10_000)]
        limit: usize,
    },
}

pub(super) fn run(
    command: &SessionsCommand,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    match command {
        SessionsCommand::List {
            person,
            filters,
            limit,
        } => {
            let path = query(
                "/api/sessions",
                &filters.with(&[("person", person), ("limit", limit)]),
            );
            node.format(node.api.get(&path)?, |list: SessionList| {
                warn(&list.coverage);
                if list.has_more {
                    print_error(
                        "tyr: there are more sessions than these: raise --limit, or add a filter",
                    );
                }
                sessions(&list.data)
            })
        }
        SessionsCommand::Show { id, key, limit } => {
            node.format(read(node, id, key, *limit)?, details)
        }
    }
}

/// Reads a session with up to `limit` of its requests.
fn read(
    node: &NodeClient<'_>,
    id: &str,
    key: &Option<String>,
    limit: usize,
) -> Result<Value, CommandError> {
    let path = format!("/api/sessions/{}", percent_encoded(id));
    let (mut turns, mut after) = (Vec::new(), None);
    loop {
        let size = Some(PAGE_MAX.min(limit.saturating_sub(turns.len())).to_string());
        let mut page: Value = node.api.get(&query(
            &path,
            &[("key", key), ("limit", &size), ("after", &after)],
        ))?;
        turns.extend(
            page["data"]
                .as_array_mut()
                .into_iter()
                .flat_map(std::mem::take),
        );
        after = page["next"].as_str().map(str::to_owned);
        if after.is_none() || turns.len() >= limit {
            page["data"] = turns.into();
            return Ok(page);
        }
    }
}

fn warn(coverage: &ReportCoverage) {
    if let Some(gaps) = coverage.explanation() {
        warn_incomplete(Some(&gaps));
    }
}

fn sessions(sessions: &[SessionView]) -> String {
    let rows = sessions.iter().map(|it| {
        [
            it.id.clone(),
            it.person.as_ref().unwrap_or(&it.key).clone(),
            it.team.clone().unwrap_or_default(),
            it.first_at
                .as_deref()
                .map(display::time)
                .unwrap_or_default(),
            count(it.totals.requests),
            it.totals.cached_percent(),
            money(it.totals.cost_nano_usd),
            money(it.miss_nano_usd()),
            it.causes(),
        ]
    });
    table(
        [
            "SESSION",
            "KEY OR PERSON",
            "TEAM",
            "BEGAN (UTC)",
            "REQUESTS",
            "CACHED",
            "COST",
            "COST OF MISSES",
            "CAUSES",
        ],
        rows,
    )
}

fn details(details: SessionDetails) -> String {
    warn(&details.coverage);
    if details.next.is_some() {
        print_error("tyr: the session has more requests than these: raise --limit");
    }
    let session = &details.session;
    let heads = [
        "BEGAN (UTC)",
        "AGENT",
        "MODEL",
        "ACCOUNT",
        "PROMPT",
        "CACHED",
        "COST",
        "CACHE MISS",
        "ITS COST",
    ];
    let mut parts = vec![table(heads, details.data.iter().map(turn))];
    if session.subagents > 0 {
        let rows = details.agents.iter().map(|it| {
            let name = it.agent.as_deref().unwrap_or("main").to_owned();
            [
                name,
                count(it.totals.requests),
                it.totals.cached_percent(),
                money(it.totals.cost_nano_usd),
            ]
        });
        parts.push(table(["AGENT", "REQUESTS", "CACHED", "COST"], rows));
    }
    parts.push(sessions(std::slice::from_ref(session)));
    parts.join("\n") + &remedies(session.cache_misses.iter().map(|it| &*it.cause))
}

fn turn(turn: &SessionTurn) -> [String; 9] {
    let record = &turn.record;
    [
        display::time(&record.started_at.to_rfc3339()),
        record.agent.as_deref().unwrap_or("main").to_owned(),
        display::model(record),
        display::account(record),
        count(record.usage.prompt()),
        count(record.usage.cache_read),
        money(record.cost.0),
        turn.miss_cause().unwrap_or_default(),
        turn.cache_miss
            .as_ref()
            .map(|it| money(it.cost_nano_usd))
            .unwrap_or_default(),
    ]
}
