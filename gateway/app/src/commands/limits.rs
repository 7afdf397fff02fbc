//! `tyr limits list`, `shares`, `raise`, `opening-balance` and `reset`.

use std::convert::identity;
use std::path::PathBuf;

use gateway_admin::client::limit_override;
use gateway_admin::display;
use gateway_config::file::DurationText;
use gateway_net::clock::SystemClock;
use gateway_protocol::percent_encoded;
use gateway_proxy::limit_status::LimitStanding;
use gateway_proxy::share_status::LimitShares;
use http::Method;
use policy::{Clock, Timestamp};
use serde::Deserialize;
use serde_json::json;

use super::node::{NodeClient, table};
use super::{CommandError, opening_balances};

const SHARES_HINT: &str = "`tyr limits shares` shows demand, share and use of the fair limits.\n";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum LimitsCommand {
    /// List limits and budgets with their ids and usage.
    List {
        /// Only the limits of this team and its keys.
        #[arg(long)]
        team: Option<String>,
        /// Only ids that contain this text.
        #[arg(long)]
        search: Option<String>,
    },
    /// Show demand, share and use of fair limits, by team or key.
    Shares {
        /// Only this team and its keys.
        #[arg(long)]
        team: Option<String>,
        /// Only ids that contain this text.
        #[arg(long)]
        search: Option<String>,
    },
    /// Temporarily override the amount of a limit.
    Raise {
        /// The limit's id in `tyr limits list`.
        id: String,
        /// The new amount: dollars, requests or tokens.
        amount: String,
        /// The end: a day, time, or duration such as 2h [default: the end of the limit's period]
        #[arg(long, value_parser = future_time)]
        until: Option<String>,
    },
    /// Add unrecorded spend to a budget, such as spend at a previous gateway.
    OpeningBalance {
        /// The budget's id in `tyr limits list`.
        #[arg(required_unless_present = "from")]
        id: Option<String>,
        /// Dollars; replaces an earlier opening balance [default: the recorded spend]
        amount: Option<String>,
        /// Read balances from a CSV file with the columns `limit` and `amount_usd`, as `tyr import` writes.
        #[arg(long, value_name = "PATH", conflicts_with = "id")]
        from: Option<PathBuf>,
    },
    /// Set the usage of a limit to zero.
    Reset {
        /// The limit's id in `tyr limits list`.
        id: String,
    },
}

#[derive(Deserialize)]
struct Changed {
    standing: Vec<LimitStanding>,
    until: Option<String>,
}

/// Converts a day, a time or a duration from now to an RFC 3339 time.
pub(super) fn future_time(text: &str) -> Result<String, &'static str> {
    let later = || DurationText::parse(text).map(|it| SystemClock.now().plus(it.get()));
    let time = Timestamp::from_rfc3339(text)
        .or_else(|| Timestamp::from_date(text))
        .or_else(later);
    time.map(Timestamp::to_rfc3339)
        .ok_or("expected a day such as 2030-01-31, a time, or a duration such as 2h or 30d")
}

pub(super) fn run(command: &LimitsCommand, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let changed = match command {
        LimitsCommand::List { team, search } => {
            return node.format_list(
                "/api/limits",
                &[("team", team), ("search", search)],
                identity,
                |limits: Vec<LimitStanding>| {
                    let has_shares = limits.iter().any(|limit| limit.fair);
                    as_table(limits) + if has_shares { SHARES_HINT } else { "" }
                },
            );
        }
        LimitsCommand::Shares { team, search } => {
            let filters = [("team", team), ("search", search)];
            return node.format_list("/api/limits/shares", &filters, identity, share_table);
        }
        LimitsCommand::Raise { id, amount, until } => {
            let mut body = limit_override(id, amount);
            match until {
                Some(until) => body["until"] = json!(until),
                None => body["periods"] = json!(1),
            }
            node.api.send(
                Method::PUT,
                &format!("/api/limit-overrides/{}", percent_encoded(id)),
                Some(&body),
            )?
        }
        LimitsCommand::OpeningBalance {
            from: Some(path), ..
        } => return opening_balances::book_file(path, node),
        LimitsCommand::OpeningBalance { id, amount, .. } => opening_balances::book(
            &node.api,
            id.as_deref().unwrap_or_default(),
            amount.as_deref(),
        )?,
        LimitsCommand::Reset { id } => node.api.send(
            Method::POST,
            "/api/limits/reset",
            Some(&json!({"limit": id})),
        )?,
    };
    node.format(changed, |it: Changed| {
        as_table(it.standing)
            + &it
                .until
                .map(|end| format!("The configured amount returns at {end}.\n"))
                .unwrap_or_default()
    })
}

fn share_table(limits: Vec<LimitShares>) -> String {
    if limits.is_empty() {
        return "No fair limit has recent demand.\n".to_owned();
    }
    let rows = limits.iter().flat_map(|limit| {
        limit.shares.iter().map(move |part| {
            [
                limit.limit.clone(),
                format!("{}/{}", part.scope, part.name),
                part.weight.to_string(),
                display::count(part.demand),
                display::count(part.share),
                display::count(part.used),
                if part.paced { "yes" } else { "no" }.to_owned(),
            ]
        })
    });
    table(
        [
            "ID",
            "TEAM OR KEY",
            "WEIGHT",
            "DEMAND",
            "SHARE",
            "USED",
            "PACED",
        ],
        rows,
    )
}

pub(super) fn as_table(limits: Vec<LimitStanding>) -> String {
    let heads = [
        "ID",
        "USED",
        "PART",
        "RUNS OUT",
        "RESETS (UTC)",
        "HELD BY SITES",
    ];
    let rows = limits.iter().map(|limit| {
        [
            limit.id.clone(),
            display::used(limit),
            format!("{} %", display::percent_used(limit)),
            display::runs_out(limit, SystemClock.now())
                .map(Timestamp::to_date)
                .unwrap_or_default(),
            display::time(limit.resets_at().unwrap_or_default()),
            display::held_by_sites(limit),
        ]
    });
    if limits.iter().any(|limit| limit.held_by_sites.is_some()) {
        return table(heads, rows);
    }
    let [heads @ .., _] = heads;
    table(heads, rows.map(|[cells @ .., _]| cells))
}
