//! `tyr sites list`, `create` and `delete`.

use gateway_admin::SiteResponse;
use gateway_admin::client::AdminClient;
use gateway_protocol::percent_encoded;
use http::Method;
use serde_json::{Value, json};

use super::node::{NodeArgs, table};
use super::{CommandError, print_error};

#[derive(Debug, clap::Subcommand)]
pub enum SitesCommand {
    /// List edge sites with their last contact and their allowance.
    List,
    /// Create a site. Prints only its token to stdout.
    Create {
        name: String,
        /// A team whose keys work at the site; may be repeated.
        #[arg(long = "team", value_name = "TEAM", required = true)]
        teams: Vec<String>,
        /// A provider that the site receives, with its credentials; may be repeated.
        #[arg(long = "provider", value_name = "PROVIDER")]
        providers: Vec<String>,
        /// How long it works after its last contact with the hub.
        #[arg(long, default_value = "1d")]
        offline_for: String,
        /// US dollars that it may spend between two contacts.
        #[arg(long, value_name = "USD", default_value = "0")]
        offline_allowance: String,
        /// What it serves once that time has passed.
        #[arg(long, default_value = "local_models", value_parser = ["local_models", "refuse"])]
        on_expiry: String,
    },
    /// Delete a site, which ends its access to the hub.
    Delete { name: String },
}

pub(super) fn run(
    command: &SitesCommand,
    node: &NodeArgs,
    client: &AdminClient<'_>,
) -> Result<String, CommandError> {
    match command {
        SitesCommand::List => node.format(client.get("/api/cluster/sites")?, |sites: Vec<SiteResponse>| {
            let row = |site: SiteResponse| {
                let left = site.allowance_left();
                [site.name, site.state, site.last_contact.unwrap_or_default(), left, site.version.unwrap_or_default()]
            };
            table(["NAME", "STATE", "LAST CONTACT", "ALLOWANCE LEFT", "VERSION"], sites.into_iter().map(row))
        }),
        SitesCommand::Create { name, teams, providers, offline_for, offline_allowance, on_expiry } => {
            let site = json!({
                "name": name, "teams": teams, "providers": providers, "offline_for": offline_for,
                "offline_allowance_usd": offline_allowance.trim_start_matches('$'), "on_expiry": on_expiry,
            });
            node.format(client.send(Method::POST, "/api/sites", Some(&site))?, |site: Value| {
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
