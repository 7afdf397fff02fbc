//! What the commands that call a node have in common: its address, pages, and tables.

use gateway_admin::client::{AdminClient, AdminClientError, url};
use gateway_config::Environment;
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::CommandError;

const PAGE_MAX: usize = 1_000;

/// The node to call, and the output format.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeArgs {
    /// URL of the node's admin port; also from TYR_ADMIN_URL or `tyr login`.
    #[arg(long, global = true, default_value_t = default_url())]
    pub(super) admin: String,
    /// Print JSON.
    #[arg(long, global = true)]
    pub(super) json: bool,
}

/// Returns the default of `--admin`. The address from `tyr login` is used only if `TYR_ADMIN_TOKEN` is
/// unset, so that no admin token is sent there.
pub(super) fn default_url() -> String {
    let variable = |name: &str| Environment::of_process().secret(name).ok();
    let remembered =
        || super::login::admin_url().filter(|_| variable("env.TYR_ADMIN_TOKEN").is_none());
    variable("env.TYR_ADMIN_URL")
        .or_else(remembered)
        .unwrap_or_else(|| "http://127.0.0.1:9090".to_owned())
}

/// Returns a client with the token in `TYR_ADMIN_TOKEN`, or else with the session of `tyr login`.
pub(super) fn admin_client(address: &str) -> Result<AdminClient<'_>, AdminClientError> {
    let token = std::env::var("TYR_ADMIN_TOKEN").ok();
    AdminClient::new(address, token.or_else(|| super::login::session(address)))
}

impl NodeArgs {
    pub(super) fn client(&self) -> Result<NodeClient<'_>, AdminClientError> {
        Ok(NodeClient {
            api: admin_client(&self.admin)?,
            json: self.json,
        })
    }
}

/// The admin API of a node, and the output format for its responses.
pub(crate) struct NodeClient<'a> {
    pub(super) api: AdminClient<'a>,
    pub(super) json: bool,
}

impl NodeClient<'_> {
    /// Formats a response as JSON if `--json` is set. Otherwise `for_people` turns it into readable text.
    pub(super) fn format<T: DeserializeOwned>(
        &self,
        response: Value,
        for_people: impl FnOnce(T) -> String,
    ) -> Result<String, CommandError> {
        if self.json {
            Ok(format!("{response:#}\n"))
        } else {
            Ok(for_people(
                serde_json::from_value(response).map_err(AdminClientError::Unreadable)?,
            ))
        }
    }

    /// Reads all pages of a list, and formats them as JSON or with `for_people`. `keep` reduces each entry
    /// as it arrives, because parsed JSON is ten times as large as its text.
    pub(super) fn format_list<T: DeserializeOwned, K>(
        &self,
        path: &str,
        parameters: &[(&str, &Option<String>)],
        keep: impl Fn(T) -> K,
        for_people: impl FnOnce(Vec<K>) -> String,
    ) -> Result<String, CommandError> {
        let (mut json, mut kept) = (String::from("["), Vec::new());
        self.for_each(path, parameters, "after", usize::MAX, |entry| {
            if self.json {
                json += &format!("\n{entry:#},").replace('\n', "\n  ");
            } else {
                kept.push(keep(serde_json::from_value(entry)?));
            }
            Ok(())
        })?;
        if !self.json {
            return Ok(for_people(kept));
        }
        if json.ends_with(',') {
            json.replace_range(json.len() - 1.., "\n");
        }
        Ok(json + "]\n")
    }

    /// Returns the first `most` entries of a list. `cursor` names the parameter that selects the next page.
    pub(super) fn list(
        &self,
        path: &str,
        parameters: &[(&str, &Option<String>)],
        cursor: &str,
        most: usize,
    ) -> Result<Value, CommandError> {
        let mut entries = Vec::new();
        self.for_each(path, parameters, cursor, most, |entry| {
            entries.push(entry);
            Ok(())
        })?;
        Ok(entries.into())
    }

    /// Visits the first `most` entries of a list, from as many pages as that takes. A page may be short
    /// or empty even if more follow, because a node searches only for a limited time.
    fn for_each(
        &self,
        path: &str,
        parameters: &[(&str, &Option<String>)],
        cursor: &str,
        mut most: usize,
        mut visit: impl FnMut(Value) -> serde_json::Result<()>,
    ) -> Result<(), AdminClientError> {
        let mut after = None;
        while most > 0 {
            let limit = Some(PAGE_MAX.min(most).to_string());
            let parameters = [parameters, &[("limit", &limit), (cursor, &after)]].concat();
            let mut page = self
                .api
                .send(Method::GET, &query(path, &parameters), None)?;
            for entry in page["data"]
                .as_array_mut()
                .into_iter()
                .flat_map(std::mem::take)
            {
                most = most.saturating_sub(1);
                visit(entry).map_err(AdminClientError::Unreadable)?;
            }
            after = page["next"].as_str().map(str::to_owned);
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }
}

/// Returns `path` with the parameters that are set.
pub(super) fn query(path: &str, parameters: &[(&str, &Option<String>)]) -> String {
    url(
        path,
        parameters
            .iter()
            .filter_map(|(name, value)| Some((*name, value.as_deref()?))),
    )
}

pub(super) fn table<const N: usize>(
    heads: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows = rows.into_iter().map(|row| {
        row.map(|cell| {
            if cell.is_empty() {
                "-".to_owned()
            } else {
                printable(&cell)
            }
        })
    });
    align(&Vec::from_iter(
        [heads.map(str::to_owned)].into_iter().chain(rows),
    ))
    .join("\n")
        + "\n"
}

/// Replaces control characters. Clients choose names of models and users, and must not control the
/// operator's terminal.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}

/// Returns lines with columns as wide as their widest cell.
pub(super) fn align<const N: usize>(rows: &[[String; N]]) -> Vec<String> {
    let mut widths = [0; N];
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    let line = |row: &[String; N]| {
        let cells = widths.iter().zip(row);
        let cells = cells.map(|(width, cell)| format!("{cell:<width$}"));
        let line = cells.collect::<Vec<_>>().join("  ");
        line.trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}
