//! `tyr sites list`, `show`, `create`, `rotate` and `delete`.

use gateway_admin::{SiteDetailsResponse, SiteResponse, display};
use gateway_protocol::percent_encoded;
use http::Method;
use serde_json::{Value, json};

use super::node::{NodeClient, printable, table};
use super::{CommandError, print_error, print_warnings};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum SitesCommand {
    /// List the installations of all edge sites with their health.
    List {
        /// Only sites that are not known to be healthy.
        #[arg(long)]
        unhealthy: bool,
    },
    /// Show all problems and the leases of a site.
    Show { name: String },
    /// Create a site. Prints only its token to stdout.
    Create {
        name: String,
        /// A team whose keys work at the site; may be repeated.
        #[arg(long = "team", value_name = "TEAM", required = true)]
        teams: Vec<String>,
        /// A provider that the site receives, with its credentials; may be repeated.
        #[arg(long = "provider", value_name = "PROVIDER")]
        providers: Vec<String>,
        /// How long the site works without contact to the hub.
        #[arg(long, default_value = "1d")]
        offline_for: String,
        /// US dollars that the site may spend between two contacts.
        #[arg(long, value_name = "USD", default_value = "0")]
        offline_allowance: String,
        /// What the site serves after --offline-for has passed.
        #[arg(long, default_value = "local_models", value_parser = ["local_models", "refuse"])]
        on_expiry: String,
    },
    /// Give a site a new token; the old one stays valid. Prints only the token to stdout.
    Rotate {
        name: String,
        /// How long the old token stays valid; 0s ends it at once [default: the site's offline time, at least 7d]
        #[arg(long)]
        grace: Option<String>,
        /// Invalidate the former tokens now, without creating one.
        #[arg(long, conflicts_with = "grace")]
        finish: bool,
    },
    /// Delete a site, which ends its access to the hub.
    Delete { name: String },
}

pub(super) fn run(command: &SitesCommand, node: &NodeClient<'_>) -> Result<String, CommandError> {
    let client = &node.api;
    match command {
        SitesCommand::List { unhealthy } => {
            let mut sites: Vec<Value> = client.get("/api/cluster/sites")?;
            sites.retain(|site| !unhealthy || site["health"] != "healthy");
            node.format(sites.into(), |sites: Vec<SiteResponse>| sites_table(&sites))
        }
        SitesCommand::Show { name } => {
            node.format(client.get(&format!("/api/cluster/sites/{}", percent_encoded(name)))?, site_details)
        }
        SitesCommand::Rotate { name, grace, finish } => {
            let step = if *finish { "finish-rotation" } else { "rotate" };
            let path = format!("/api/sites/{}/{step}", percent_encoded(name));
            let body = grace.as_ref().map(|grace| json!({"grace": grace}));
            node.format(client.send(Method::POST, &path, body.as_ref())?, rotation_result)
        }
        SitesCommand::Create { name, teams, providers, offline_for, offline_allowance, on_expiry } => {
            let site = json!({
                "name": name, "teams": teams, "providers": providers, "offline_for": offline_for,
                "offline_allowance_usd": offline_allowance.trim_start_matches('$'), "on_expiry": on_expiry,
            });
            node.format(client.send(Method::POST, "/api/sites", Some(&site))?, |site: Value| {
                print_warnings(&site["warnings"]);
                print_error("The token is not shown again. Give it to the site as `site.token`.");
                format!("{}\n", site["value"].as_str().unwrap_or_default())
            })
        }
        SitesCommand::Delete { name } => {
            node.format(client.send(Method::DELETE, &format!("/api/sites/{}", percent_encoded(name)), None)?, |_: Value| {
                format!("'{name}' is deleted. Its leases count as spent until `tyr cluster forget site/{name}`.\n")
            })
        }
    }
}

fn sites_table(sites: &[SiteResponse]) -> String {
    let rows = sites.iter().flat_map(|site| {
        site.rows().into_iter().map(|row| {
            [
                site.name.clone(),
                row.state.clone(),
                row.last_contact.clone(),
                row.allowance_text(),
                row.version.clone(),
                display::short_id(&row.id).to_owned(),
                row.health.clone(),
                row.revision_text().to_owned(),
                row.backlog_text(),
                row.clock_text(),
                row.leases_text(),
                row.problem_text(),
            ]
        })
    });
    let heads = [
        "NAME",
        "STATE",
        "LAST CONTACT",
        "ALLOWANCE LEFT",
        "VERSION",
        "INSTALLATION",
        "HEALTH",
        "REVISION",
        "BACKLOG",
        "CLOCK",
        "LEASES",
        "PROBLEM",
    ];
    table(heads, rows)
}

fn site_details(details: SiteDetailsResponse) -> String {
    let mut text = sites_table(std::slice::from_ref(&details.site)) + "\n";
    if let Some(revision) = &details.site.revision {
        text += &format!("The hub has revision {}.\n", display::short_id(revision));
    }
    for row in details.site.rows() {
        let id = display::short_id(&row.id);
        for problem in &row.problems {
            text += &format!("{}: {id} {}\n", problem.reason, printable(&problem.message));
        }
    }
    let Some(leases) = details.leases else {
        return text + "This node cannot read the leases from the database of the hub.\n";
    };
    let rows = leases.into_iter().map(|lease| {
        [
            lease.limit,
            display::short_id(&lease.installation).to_owned(),
            display::amount(&lease.amount),
            lease.later_periods.to_string(),
            display::amount(&lease.later_amount),
        ]
    });
    text += "\n";
    text += &table(
        [
            "LEASE OF",
            "INSTALLATION",
            "THIS PERIOD",
            "LATER PERIODS",
            "IN LATER PERIODS",
        ],
        rows,
    );
    if details.has_more_leases {
        text += "The site has further leases, which are no larger than these.\n";
    }
    text
}

fn rotation_result(site: Value) -> String {
    let list = |field: &str| {
        site[field]
            .as_array()
            .map(Vec::as_slice)
            .unwrap_or_default()
    };
    print_warnings(&site["warnings"]);
    let Some(token) = site["value"].as_str() else {
        return "Only the latest token is valid now.\n".to_owned();
    };
    print_error("The token is not shown again. Give it to the site as `site.token`.");
    if let Some(until) = list("retiring")
        .last()
        .and_then(|former| former["until"].as_str())
    {
        print_error(&format!("The old token is valid until {until}."));
    }
    format!("{token}\n")
}
