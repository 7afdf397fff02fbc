//! Reads the lists of a server, within bounds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rmcp::model::{
    ClientRequest, CustomRequest, PaginatedRequestParams, Prompt, Resource, ResourceTemplate,
    ServerResult, Tool,
};
use rmcp::{Peer, RoleClient, ServiceError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::Instant;

use crate::config::McpServerConfig;
use crate::connection::{Connection, fits};
use crate::error::McpError;
use crate::lists::ServerLists;
use crate::vetting::{Vetted, Warnings, vet_description};

/// Most entries of one list.
pub(crate) const ENTRIES_MAX: usize = 1_000;
/// Most bytes of one entry, as JSON.
const ENTRY_MAX: usize = 64 * 1024;
/// Most pages of one list.
pub(crate) const PAGES_MAX: usize = 100;
/// Longest time for all lists.
const LISTS_TIME: Duration = Duration::from_secs(60);

/// The lists of a server, and what was left out of them.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) lists: ServerLists,
    pub(crate) warnings: Vec<Arc<str>>,
}

/// Reads all lists that a server has.
pub(crate) async fn read(
    connection: &Connection,
    config: &McpServerConfig,
) -> Result<Listing, McpError> {
    let server = connection.server();
    let capabilities = server.as_ref().map(|server| &server.capabilities);
    let has_tools = capabilities.is_some_and(|it| it.tools.is_some());
    let has_resources = capabilities.is_some_and(|it| it.resources.is_some());
    let has_prompts = capabilities.is_some_and(|it| it.prompts.is_some());
    let mut reader = ListReader {
        connection,
        timeout: config.timeout,
        deadline: Instant::now() + LISTS_TIME,
        warnings: Warnings::default(),
    };
    let instructions = server
        .as_ref()
        .and_then(|server| server.instructions.as_ref());
    let instructions = instructions
        .filter(|text| !text.trim().is_empty())
        .map(|text| connection.secrets().mask(text));
    let mut lists = ServerLists {
        instructions: instructions
            .map(|text| vet_description(&text, &config.name, &mut reader.warnings).into()),
        ..ServerLists::default()
    };
    if has_tools {
        let mut tools: Vec<Tool> = reader.list().await?;
        warn_of_unused_approvals(config, &tools, &mut reader.warnings);
        tools.retain(|tool| config.offers(&tool.name));
        lists.tools = tools.into();
    }
    if has_resources {
        lists.resources = or_none(reader.list().await)?;
        lists.resource_templates = or_none(reader.list().await)?;
    }
    if has_prompts {
        lists.prompts = or_none(reader.list().await)?;
    }
    let warnings = reader.warnings.into_texts();
    Ok(Listing { lists, warnings })
}

/// A misspelt or renamed tool would otherwise run without approval, unnoticed.
fn warn_of_unused_approvals(config: &McpServerConfig, tools: &[Tool], warnings: &mut Warnings) {
    let names = Vec::from_iter(tools.iter().map(|tool| tool.name.to_lowercase()));
    let is_used = |pattern: String| names.iter().any(|it| policy::name_matches(&pattern, it));
    for spellings in &config.approval {
        if let Some(written) = spellings.first()
            && !spellings.iter().map(|it| it.to_lowercase()).any(is_used)
        {
            warnings.add(format!("'{written}' in `approval` matches no tool"));
        }
    }
}

/// Many servers lack methods that they claim to have. Their tools can be used anyway.
fn or_none<T>(list: Result<Vec<T>, McpError>) -> Result<Arc<[T]>, McpError> {
    match list {
        Err(McpError::Refused(_) | McpError::Invalid(_)) => Ok(Arc::default()),
        list => Ok(list?.into()),
    }
}

struct ListReader<'a> {
    connection: &'a Connection,
    timeout: Duration,
    deadline: Instant,
    warnings: Warnings,
}

/// A page of a list, with the place of the next one.
type Page<T> = Result<(Vec<T>, Option<String>), ServiceError>;

/// An entry of a list that a server has in pages.
trait Listed: Vetted + Serialize + DeserializeOwned + Send {
    /// What the list contains.
    const WHAT: &str;
    /// The method that returns a page.
    const METHOD: &str;
    /// The field of its result that has the entries.
    const FIELD: &str;

    /// Requests a page.
    fn page(
        peer: &Peer<RoleClient>,
        place: Option<PaginatedRequestParams>,
    ) -> impl Future<Output = Page<Self>> + Send
    where
        Self: Sized;
}

impl Listed for Tool {
    const WHAT: &str = "tools";
    const METHOD: &str = "tools/list";
    const FIELD: &str = "tools";

    async fn page(peer: &Peer<RoleClient>, place: Option<PaginatedRequestParams>) -> Page<Self> {
        let page = peer.list_tools(place).await?;
        Ok((page.tools, page.next_cursor))
    }
}

impl Listed for Resource {
    const WHAT: &str = "resources";
    const METHOD: &str = "resources/list";
    const FIELD: &str = "resources";

    async fn page(peer: &Peer<RoleClient>, place: Option<PaginatedRequestParams>) -> Page<Self> {
        let page = peer.list_resources(place).await?;
        Ok((page.resources, page.next_cursor))
    }
}

impl Listed for ResourceTemplate {
    const WHAT: &str = "resource templates";
    const METHOD: &str = "resources/templates/list";
    const FIELD: &str = "resourceTemplates";

    async fn page(peer: &Peer<RoleClient>, place: Option<PaginatedRequestParams>) -> Page<Self> {
        let page = peer.list_resource_templates(place).await?;
        Ok((page.resource_templates, page.next_cursor))
    }
}

impl Listed for Prompt {
    const WHAT: &str = "prompts";
    const METHOD: &str = "prompts/list";
    const FIELD: &str = "prompts";

    async fn page(peer: &Peer<RoleClient>, place: Option<PaginatedRequestParams>) -> Page<Self> {
        let page = peer.list_prompts(place).await?;
        Ok((page.prompts, page.next_cursor))
    }
}

/// Requests a page, and leaves out the entries that do not follow the protocol.
async fn valid_entries<T: Listed>(
    peer: &Peer<RoleClient>,
    place: Option<PaginatedRequestParams>,
    warnings: &mut Warnings,
) -> Page<T> {
    let error = match T::page(peer, place.clone()).await {
        Err(error @ ServiceError::ResponseDecode { .. }) => error,
        page => return page,
    };
    // The SDK drops the whole page for one such entry, so it is requested again as plain JSON.
    let request = CustomRequest::new(T::METHOD, Some(json!(place.unwrap_or_default())));
    let response = peer.send_request(ClientRequest::CustomRequest(request));
    let ServerResult::CustomResult(page) = response.await? else {
        return Err(error);
    };
    let mut valid = Vec::new();
    for entry in page.0[T::FIELD].as_array().ok_or(error)? {
        match T::deserialize(entry) {
            Ok(entry) => valid.push(entry),
            Err(_) => {
                let name = entry["name"].as_str().unwrap_or_default();
                warnings.left_out(T::WHAT, name, "it does not follow the protocol");
            }
        }
    }
    Ok((valid, page.0["nextCursor"].as_str().map(str::to_owned)))
}

impl ListReader<'_> {
    /// Reads the pages of one list. Returns what may be offered, sorted by name.
    async fn list<T: Listed>(&mut self) -> Result<Vec<T>, McpError> {
        let what = T::WHAT;
        let mut entries = BTreeMap::new();
        let mut cursor: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let left = self.deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            let params = cursor
                .clone()
                .map(|cursor| PaginatedRequestParams::default().with_cursor(Some(cursor)));
            let response = self
                .connection
                .request(
                    self.timeout.min(left),
                    valid_entries::<T>(self.connection.peer(), params, &mut self.warnings),
                )
                .await;
            let (found, next) = response?;
            for mut entry in found {
                if entries.len() >= ENTRIES_MAX {
                    let message =
                        format!("it has more than {ENTRIES_MAX} {what}: the rest is left out");
                    self.warnings.add(message);
                    return Ok(entries.into_values().collect());
                }
                if !fits(&entry, ENTRY_MAX) {
                    self.warnings
                        .left_out(what, entry.identifier(), "it is too large");
                    continue;
                }
                if let Err(reason) = entry.vet(&mut self.warnings) {
                    self.warnings.left_out(what, entry.identifier(), reason);
                    continue;
                }
                // The first of two entries with one name counts.
                entries
                    .entry(entry.identifier().to_owned())
                    .or_insert(entry);
            }
            match next.filter(|next| !next.is_empty()) {
                None => return Ok(entries.into_values().collect()),
                Some(next) if cursor.as_ref() == Some(&next) => break,
                next => cursor = next,
            }
        }
        self.warnings.add(format!(
            "its list of {what} has too many pages or is too slow: the rest is left out"
        ));
        Ok(entries.into_values().collect())
    }
}
