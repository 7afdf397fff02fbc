//! `tyr people list`, `show`, `lock` and `unlock`.

use gateway_admin::{PersonView, display};
use gateway_protocol::percent_encoded;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::node::{NodeClient, printable, table};
use super::{CommandError, limits};

const HEADS: [&str; 6] = ["NAME", "STATE", "TEAM", "PROFILE", "MACHINES", "SPEND"];

#[derive(Debug, clap::Subcommand)]
pub(crate) enum PeopleCommand {
    /// List signed-in team members with their spend of the last 30 days.
    List {
        /// Only the members of this team.
        #[arg(long)]
        team: Option<String>,
        /// Only names that contain this text.
        #[arg(long)]
        search: Option<String>,
    },
    /// Show a person's groups, machines and limits.
    Show { name: String },
    /// End a person's sessions, keys and admin tokens, and refuse their sign-ins.
    Lock {
        /// A name from `tyr people list`, or ISSUER/NAME for someone not listed.
        name: String,
    },
    /// Let a person sign in again. Their former keys stay revoked.
    Unlock { name: String },
}

#[derive(Deserialize)]
struct Locked {
    virtual_keys: Vec<String>,
    admin_tokens: Vec<String>,
    applied_on: String,
    #[serde(default)]
    unconfirmed_sites: Vec<String>,
}

pub(super) fn run(command: &PeopleCommand, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let read = |name: &str| {
        node.api
            .get::<Value>(&format!("/api/people/{}", percent_encoded(name)))
    };
    let account = |name: &str| {
        if name.contains('/') {
            Ok(name.to_owned())
        } else {
            read(name).map(|it| it["account"].as_str().unwrap_or(name).to_owned())
        }
    };
    match command {
        PeopleCommand::List { team, search } => {
            let filters = [("team", team), ("search", search)];
            node.format_list(
                "/api/people",
                &filters,
                |it| row(&it),
                |rows| table(HEADS, rows),
            )
        }
        PeopleCommand::Show { name } => node.format(read(name)?, details),
        PeopleCommand::Lock { name } => {
            let done = node.api.send(
                Method::POST,
                "/api/lockouts",
                Some(&json!({"owner": account(name)?})),
            )?;
            node.format(done, |done: Locked| {
                let keys = display::counted(done.virtual_keys.len() as u64, "virtual key");
                let tokens = display::counted(done.admin_tokens.len() as u64, "admin token");
                let text = format!("'{name}' is locked out on {} nodes; revoked: {keys}, {tokens}\n", done.applied_on);
                match done.unconfirmed_sites.join(", ") {
                    sites if sites.is_empty() => text,
                    sites => format!("{text}not confirmed by these sites, which may serve the keys until they connect: {sites}\n"),
                }
            })
        }
        PeopleCommand::Unlock { name } => {
            node.api.send(
                Method::DELETE,
                &format!("/api/lockouts/{}", percent_encoded(&account(name)?)),
                None,
            )?;
            node.format(json!({}), |_: Value| {
                format!("'{name}' can sign in again\n")
            })
        }
    }
}

fn row(person: &PersonView) -> [String; 6] {
    let owner = person.team.as_ref().or(person.customer.as_ref());
    [
        person.name.clone(),
        person.state.clone(),
        owner.cloned().unwrap_or_default(),
        person.access_profile.clone().unwrap_or_default(),
        person.active_machines().to_string(),
        person.cost_nano_usd.map(display::money).unwrap_or_default(),
    ]
}

fn details(person: PersonView) -> String {
    let mut parts = vec![table(HEADS, [row(&person)])];
    parts.extend(
        (!person.groups.is_empty())
            .then(|| printable(&format!("Groups: {}", person.groups.join(", "))) + "\n"),
    );
    let machines = person.machines.into_iter().map(|it| {
        [
            it.key,
            it.state,
            it.last_used_at
                .as_deref()
                .map(display::time)
                .unwrap_or_default(),
        ]
    });
    parts.push(table(["KEY", "STATE", "LAST USE"], machines));
    parts.extend((!person.standing.is_empty()).then(|| limits::as_table(person.standing)));
    parts.join("\n")
}
