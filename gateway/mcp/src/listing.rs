//! Reads the lists of a server, within bounds.
//!
//! The tools are read apart from the resources and prompts, which may be slow or broken.
//!
//! A server controls its lists, so each list is limited to 1,000 entries, 100 pages and 60 seconds. An
//! invalid or oversized entry is left out with a warning, and does not fail the list. Of 1,200 valid tools,
//! for example, the first 1,000 are offered.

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
use tokio::time::{Instant, timeout_at};

use crate::config::McpServerConfig;
use crate::connection::{Connection, fits};
use crate::error::McpError;
use crate::lists::ServerLists;
use crate::vetting::{Vetted, Warnings, vet_description};

/// The maximum entries that are kept of one list, such as a server's tools.
const ENTRIES_MAX: usize = 1_000;
/// The maximum size of one list entry, in bytes of JSON.
const ENTRY_MAX: usize = 64 * 1024;
/// The maximum pages that are read of one list.
pub(crate) const PAGES_MAX: usize = 100;
/// The time allowed for reading all pages of one list.
const LIST_TIME: Duration = Duration::from_secs(60);

/// The lists of a server, with warnings about entries that were left out or look suspect.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) lists: ServerLists,
    pub(crate) warnings: Vec<Arc<str>>,
}

/// Reads the instructions of a server, and the tools that the configuration offers.
pub(crate) async fn read_tools(
    connection: &Connection,
    config: &McpServerConfig,
) -> Result<Listing, McpError> {
    let server = connection.server();
    let mut reader = ListReader::new(connection, config);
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
    if server.is_some_and(|it| it.capabilities.tools.is_some()) {
        let mut unused = config.approval.clone();
        let is_offered = |name: &str| {
            let lowercase = name.to_lowercase();
            unused.retain(|spellings| {
                let mut patterns = spellings.iter().map(|it| it.to_lowercase());
                !patterns.any(|it| policy::name_matches(&it, &lowercase))
            });
            config.offers(name)
        };
        lists.tools = reader.list(is_offered).await?;
        // Warn about unused `approval` patterns: a misspelt or renamed tool would run without approval.
        for written in unused.iter().filter_map(|spellings| spellings.first()) {
            reader
                .warnings
                .add(format!("'{written}' in `approval` matches no tool"));
        }
    }
    let warnings = reader.warnings.into_texts();
    Ok(Listing { lists, warnings })
}

/// Reads the resources and prompts of a server. A list that fails stays as it is in `last`.
pub(crate) async fn read_others(
    connection: &Connection,
    config: &McpServerConfig,
    last: &ServerLists,
) -> Listing {
    let server = connection.server();
    let capabilities = server.as_ref().map(|server| &server.capabilities);
    let mut reader = ListReader::new(connection, config);
    let mut lists = ServerLists::default();
    if capabilities.is_some_and(|it| it.resources.is_some()) {
        lists.resources = reader.list_or(&last.resources).await;
        lists.resource_templates = reader.list_or(&last.resource_templates).await;
    }
    if capabilities.is_some_and(|it| it.prompts.is_some()) {
        lists.prompts = reader.list_or(&last.prompts).await;
    }
    let warnings = reader.warnings.into_texts();
    Listing { lists, warnings }
}

struct ListReader<'a> {
    connection: &'a Connection,
    timeout: Duration,
    warnings: Warnings,
}

/// The entries of one page of a list, and the cursor of the next page.
type Page<T> = Result<(Vec<T>, Option<String>), ServiceError>;

/// An entry of a paginated MCP list: a tool, resource, resource template or prompt.
trait Listed: Vetted + Serialize + DeserializeOwned + Send {
    /// The plural name of the entries, for warnings.
    const WHAT: &str;
    /// The method that returns a page.
    const METHOD: &str;
    /// The field of the method's result that contains the entries.
    const FIELD: &str;

    /// Requests the page at the given cursor, or the first page.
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
    // The SDK fails a whole page for one invalid entry, so the page is requested again as plain JSON.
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

impl<'a> ListReader<'a> {
    fn new(connection: &'a Connection, config: &McpServerConfig) -> Self {
        ListReader {
            connection,
            timeout: config.timeout,
            warnings: Warnings::default(),
        }
    }

    /// Reads a whole list, or returns `last` if that fails.
    async fn list_or<T: Listed>(&mut self, last: &Arc<[T]>) -> Arc<[T]> {
        match self.list(|_| true).await {
            Ok(list) => list,
            // Many servers refuse list methods although they advertise them, so the list counts as empty.
            Err(McpError::Refused(_) | McpError::Invalid(_)) => Arc::default(),
            Err(error) => {
                self.warnings
                    .add(format!("cannot read its {}: {error}", T::WHAT));
                Arc::clone(last)
            }
        }
    }

    /// Reads the pages of one list. Returns the wanted entries that may be offered, sorted by name.
    async fn list<T: Listed>(
        &mut self,
        mut is_wanted: impl FnMut(&str) -> bool,
    ) -> Result<Arc<[T]>, McpError> {
        let what = T::WHAT;
        let deadline = Instant::now() + LIST_TIME;
        let mut entries = BTreeMap::new();
        let mut cursor: Option<String> = None;
        let mut has_sent_empty_cursor = false;
        for _ in 0..PAGES_MAX {
            let is_empty_cursor = cursor.as_deref() == Some("");
            has_sent_empty_cursor |= is_empty_cursor;
            let params = cursor
                .clone()
                .map(|cursor| PaginatedRequestParams::default().with_cursor(Some(cursor)));
            let page = valid_entries::<T>(self.connection.peer(), params, &mut self.warnings);
            let response = timeout_at(deadline, self.connection.request(self.timeout, page));
            let (found, next) =
                match response.await {
                    Ok(Ok(page)) => page,
                    // An empty cursor is valid, but some servers use it to mark the last page. Those servers
                    // then refuse the cursor, or start over and send it a second time.
                    Ok(Err(
                        McpError::Refused(_) | McpError::Invalid(_) | McpError::Unavailable(_),
                    )) if is_empty_cursor => (Vec::new(), None),
                    Ok(Err(error)) => return Err(error),
                    Err(_) if cursor.is_none() => return Err(McpError::TimedOut(LIST_TIME)),
                    Err(_) => break,
                };
            for mut entry in found {
                // The first of two entries with one name counts.
                if !is_wanted(entry.identifier()) || entries.contains_key(entry.identifier()) {
                    continue;
                }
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
                entries.insert(entry.identifier().to_owned(), entry);
            }
            match next.filter(|next| !(next.is_empty() && has_sent_empty_cursor)) {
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
