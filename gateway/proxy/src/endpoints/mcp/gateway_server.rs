//! Decides what a client of the MCP gateway gets. It serves one request.

use std::sync::Arc;

use async_trait::async_trait;
use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt};
use gateway_content::checker::Direction;
use gateway_mcp::endpoint::{Backend, Page, Reply};
use gateway_mcp::{CallOptions, ListScope, McpCaller, ServerLists, caller_token_header, names};
use gateway_net::upstream::Secret;
use http::HeaderMap;
use policy::NanoUsd;
use rmcp::ErrorData;
use rmcp::model::{
    CallToolRequestParams, CallToolResponse, CompleteRequestParams, CompleteResult,
    GetPromptRequestParams, GetPromptResponse, ListPromptsResult, ListResourceTemplatesResult,
    ListResourcesResult, ListToolsResult, ReadResourceRequestParams, ReadResourceResponse,
    Reference, Tool,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::changes::ListChanges;
use super::page::MergedList;
use super::server_call::{ServerCall, forbidden, not_approved, refuse};
use super::{call_error, checked_list};
use crate::content::guardrails;
use crate::reply::error_reply::{ErrorReason, ErrorReply, truncated_name};
use crate::state::context::CallContext;

/// The maximum total size of the servers' instructions, in bytes. Instructions beyond it are omitted.
const INSTRUCTIONS_MAX: usize = 64 * 1024;

/// Serves one MCP request with the tools, prompts and resources that the caller's key may use.
#[derive(Clone, Debug)]
pub(super) struct GatewayServer {
    pub(super) call: CallContext,
    /// The client's headers, which may have its own tokens for servers.
    headers: Arc<HeaderMap>,
    /// The only server that the client sees, if its path names one.
    only: Option<Box<str>>,
    instructions: Option<String>,
}

/// The name of an MCP server, and its lists of tools, prompts and resources.
type Offer = (Arc<str>, Arc<ServerLists>);

impl GatewayServer {
    pub(super) fn new(call: CallContext, headers: HeaderMap, only: Option<Box<str>>) -> Self {
        GatewayServer {
            call,
            headers: Arc::new(headers),
            only,
            instructions: None,
        }
    }

    fn shows(&self, server: &str) -> bool {
        self.only.as_deref().is_none_or(|only| only == server)
    }

    /// Returns a copy with its own usage record, for another call to an MCP server. `None` if the virtual
    /// key is no longer valid.
    pub(super) fn as_new_request(&self) -> Option<Self> {
        let mut call = self.call.next();
        call.reauthenticate().ok()?;
        Some(GatewayServer {
            call,
            ..self.clone()
        })
    }

    /// Collects the instructions of the servers that the key may use, and checks them with the guardrails.
    pub(super) async fn read_instructions(&mut self, method: &str) -> Result<(), ErrorReply> {
        let has_tools = self.call.caller.key.tools.is_some();
        let (mut sections, mut size) = (Vec::new(), 0);
        for (server, lists) in self.offers(ListScope::Tools, |_| has_tools).await {
            let is_usable = self.may_use_all(&server)
                || lists
                    .tools
                    .iter()
                    .any(|tool| self.may_use(&server, &tool.name));
            let Some(text) = lists.instructions.as_ref().filter(|_| is_usable) else {
                continue;
            };
            size += text.len();
            sections.extend((size <= INSTRUCTIONS_MAX).then(|| match self.only {
                Some(_) => text.to_string(),
                None => format!(
                    "## {server}\n\nThe names of its tools begin with `{server}__`.\n\n{text}"
                ),
            }));
        }
        if !sections.is_empty() {
            let passed = checked_list::check(&self.call, method, sections).await?;
            self.instructions = (!passed.is_empty()).then(|| passed.join("\n\n"));
        }
        Ok(())
    }

    /// Returns the identity with which `server` is called. A client can send its own token for a server in
    /// the header `x-mcp-SERVER-authorization`.
    fn caller(&self, server: &str, options: CallOptions) -> McpCaller {
        let token = self.headers.get(caller_token_header(server));
        let token = token.and_then(|token| token.to_str().ok()).map(|token| {
            let (scheme, rest) = token.split_at_checked(7).unwrap_or_default();
            if scheme.eq_ignore_ascii_case("bearer ") {
                rest.trim()
            } else {
                token
            }
        });
        McpCaller {
            virtual_key: self.call.caller.owner().clone(),
            token: token.map(|token| Secret::new(token.to_owned())),
            options,
        }
    }

    fn may_use(&self, server: &str, tool: &str) -> bool {
        let policy = &self.call.live.policy;
        let key = &self.call.caller.key;
        self.shows(server) && policy.may_use_tool(key, server, tool)
    }

    fn may_use_all(&self, server: &str) -> bool {
        let policy = &self.call.live.policy;
        let key = &self.call.caller.key;
        self.shows(server) && policy.may_use_tool_server(key, server)
    }

    /// Fetches the lists of the `wanted` servers. Unavailable servers are omitted.
    async fn offers(&self, scope: ListScope, wanted: impl Fn(&str) -> bool) -> Vec<Offer> {
        let pool = &self.call.services.mcp;
        let servers = self.call.live.policy.tool_servers();
        let servers = servers.filter(|server| self.shows(&server.name) && wanted(&server.name));
        let offers = servers.map(async |server| {
            let caller = self.caller(&server.name, CallOptions::default());
            let lists = pool.lists_for(&caller, &server.name, scope).await;
            let lists = lists.inspect_err(|error| {
                tracing::debug!(server = %server.name, %error, "the lists of an MCP server are left out");
            });
            Some((server.name.clone(), lists.ok()?))
        });
        join_all(offers).await.into_iter().flatten().collect()
    }

    /// The lists of the servers that the key may use without restriction.
    async fn unrestricted_offers(&self) -> Vec<Offer> {
        self.offers(ListScope::All, |server| self.may_use_all(server))
            .await
    }

    /// The tools that the key may use, by the names that clients use.
    pub(super) async fn tools(&self) -> MergedList<Tool> {
        let key = &self.call.caller.key;
        let has_tools = key.tools.is_some();
        let mut all = MergedList::new();
        for (server, lists) in self.offers(ListScope::Tools, |_| has_tools).await {
            let tools = lists.tools.iter();
            for tool in tools.filter(|tool| self.may_use(&server, &tool.name)) {
                let mut tool = tool.clone();
                let name = names::exposed(&server, &tool.name);
                tool.name = name.clone().into();
                all.add(name, tool);
            }
        }
        all
    }

    /// Returns the requested page after the guardrails have checked it, and the next cursor.
    async fn page<T: Clone + Serialize + DeserializeOwned>(
        &self,
        method: &str,
        all: MergedList<T>,
        page: Page,
    ) -> Result<(Vec<T>, Option<String>), ErrorData> {
        let (entries, next) = all.page(page.and_then(|it| it.cursor));
        let checked = Box::pin(checked_list::check(&self.call, method, entries)).await;
        Ok((
            checked.map_err(|reply| refuse(&self.call, method, &reply))?,
            next,
        ))
    }

    /// Resolves the client-facing name of a tool or prompt to its server and its name there. `list`
    /// extracts the names from a server's lists.
    async fn find(
        &self,
        exposed: &str,
        scope: ListScope,
        list: impl Fn(&ServerLists) -> Vec<String>,
    ) -> Option<(Arc<str>, String)> {
        let policy = &self.call.live.policy;
        if let Some((server, name)) = names::split(exposed) {
            let server = policy.tool_server(server)?;
            return Some((server.name.clone(), name.to_owned()));
        }
        let offers = self.offers(scope, |_| true).await.into_iter();
        offers
            .flat_map(|(server, lists)| {
                let names = list(&lists).into_iter();
                names.map(move |name| (server.clone(), name))
            })
            .find(|(server, name)| names::exposed(server, name) == exposed)
    }

    /// Finds the server that has a resource: the first one that lists it, or that has a template
    /// with the same beginning. A tool may link to a resource that is in no list; it is read from the
    /// only server, or the only one with its scheme. Other servers must not learn its URI.
    async fn server_of(&self, uri: &str) -> Result<Arc<str>, ErrorData> {
        let offers = self.unrestricted_offers().await;
        let lists_it = |(_, lists): &&Offer| lists.resources.iter().any(|it| it.uri == uri);
        let fits = |(_, lists): &&Offer| {
            let templates = lists.resource_templates.iter();
            let mut starts = templates.map(|it| it.uri_template.split('{').next());
            starts.any(|start| start.is_some_and(|start| uri.starts_with(start)))
        };
        let found = offers.iter().find(lists_it);
        let found = found.or_else(|| offers.iter().find(fits));
        let found = found.or_else(|| {
            let may_have = |(_, lists): &&Offer| offers.len() == 1 || has_scheme(lists, uri);
            let mut servers = offers.iter().filter(may_have);
            servers.next().filter(|_| servers.next().is_none())
        });
        found.map(|(server, _)| server.clone()).ok_or_else(|| {
            let message = "there is no such resource that this key may read";
            ErrorData::resource_not_found(message, None)
        })
    }

    fn unknown(&self, what: &str, name: &str) -> ErrorData {
        let shown = truncated_name(name);
        let message = format!("unknown {what}: {shown}");
        let reply = ErrorReply::new(ErrorReason::NotFound, message);
        refuse(&self.call, name, &reply)
    }

    async fn find_prompt(&self, name: &str) -> Result<(Arc<str>, String), ErrorData> {
        let prompts =
            |lists: &ServerLists| lists.prompts.iter().map(|it| it.name.clone()).collect();
        match self.find(name, ListScope::All, prompts).await {
            None => Err(self.unknown("prompt", name)),
            Some((server, _)) if !self.may_use_all(&server) => {
                Err(refuse(&self.call, name, &forbidden(name)))
            }
            Some(found) => Ok(found),
        }
    }

    async fn admit(&self, server: &str, method: &str) -> Result<ServerCall, ErrorData> {
        let authorize = |call: &CallContext| {
            let policy = &call.live.policy;
            let key = &call.caller.key;
            if policy.may_use_tool_server(key, server) {
                Ok(NanoUsd::ZERO)
            } else {
                Err(refuse(call, server, &forbidden(server)))
            }
        };
        let mut call = ServerCall::admit(&self.call, server, method, authorize).await?;
        call.guard.outcome.mcp_method = Some(method.to_owned());
        Ok(call)
    }
}

/// Returns the price of a call that the key may make, and that needs no approval or has it.
fn authorize_tool(
    context: &CallContext,
    server: &str,
    tool: &str,
    params: &CallToolRequestParams,
) -> Result<NanoUsd, ErrorData> {
    let live = &context.live;
    let key = &context.caller.key;
    if !live.policy.may_use_tool(key, server, tool) {
        return Err(refuse(context, &params.name, &forbidden(&params.name)));
    }
    let Some(policy) = live.policy.tool_server(server) else {
        return Ok(NanoUsd::ZERO);
    };
    let name = format!("{server}/{tool}");
    let now = context.services.clock.now();
    if policy.needs_approval(tool)
        && !live.approves(&key.name, &name, params.arguments.as_ref(), now)
    {
        let refused = refuse(context, &name, &not_approved(&params.name));
        return Err(call_error::with_wanted_approval(
            refused, &key.name, &name, params,
        ));
    }
    Ok(policy.price_of(tool))
}

/// Returns true if a server lists resources with the scheme of `uri`.
fn has_scheme(lists: &ServerLists, uri: &str) -> bool {
    let templates = lists.resource_templates.iter().map(|it| &it.uri_template);
    let mut known = lists.resources.iter().map(|it| &it.uri).chain(templates);
    known.any(|known| known.split(':').next() == uri.split(':').next())
}

#[async_trait]
impl Backend for GatewayServer {
    fn request_id(&self) -> &str {
        &self.call.origin.request_id
    }

    fn instructions(&self) -> Option<String> {
        self.instructions.clone()
    }

    fn passes_progress_texts(&self) -> bool {
        let content = self.call.caller.content.as_ref();
        let names = content.map_or(&[][..], |it| &it.guardrails);
        guardrails::resolve(&self.call.live, names).is_ok_and(|all| {
            all.iter()
                .all(|it| !it.check.contains(&Direction::Response))
        })
    }

    fn known_tool(&self, name: &str) -> Option<Tool> {
        let (server, tool) = names::split(name)?;
        let lists = self.call.services.mcp.lists(server);
        let found = lists.tools.iter().find(|it| it.name == tool);
        found.filter(|_| self.may_use(server, tool)).cloned()
    }

    fn list_changes(&self) -> BoxStream<'static, ()> {
        let changes = ListChanges::new(&self.call.services, &self.call.caller);
        stream::unfold(changes, async |mut changes| {
            changes.next().await.then_some(((), changes))
        })
        .boxed()
    }

    async fn list_tools(&self, page: Page) -> Reply<ListToolsResult> {
        let (tools, next_cursor) = self.page("tools/list", self.tools().await, page).await?;
        Ok(ListToolsResult {
            next_cursor,
            ..ListToolsResult::with_all_items(tools)
        })
    }

    async fn list_resources(&self, page: Page) -> Reply<ListResourcesResult> {
        let mut all = MergedList::new();
        for (_, lists) in self.unrestricted_offers().await {
            let resources = lists.resources.iter();
            resources.for_each(|it| all.add(it.uri.clone(), it.clone()));
        }
        let (resources, next_cursor) = self.page("resources/list", all, page).await?;
        Ok(ListResourcesResult {
            next_cursor,
            ..ListResourcesResult::with_all_items(resources)
        })
    }

    async fn list_resource_templates(&self, page: Page) -> Reply<ListResourceTemplatesResult> {
        let mut all = MergedList::new();
        for (_, lists) in self.unrestricted_offers().await {
            let templates = lists.resource_templates.iter();
            templates.for_each(|it| all.add(it.uri_template.clone(), it.clone()));
        }
        let (templates, next_cursor) = self.page("resources/templates/list", all, page).await?;
        Ok(ListResourceTemplatesResult {
            next_cursor,
            ..ListResourceTemplatesResult::with_all_items(templates)
        })
    }

    async fn list_prompts(&self, page: Page) -> Reply<ListPromptsResult> {
        let mut all = MergedList::new();
        for (server, lists) in self.unrestricted_offers().await {
            for prompt in lists.prompts.iter() {
                let mut prompt = prompt.clone();
                prompt.name = names::exposed(&server, &prompt.name);
                all.add(prompt.name.clone(), prompt);
            }
        }
        let (prompts, next_cursor) = self.page("prompts/list", all, page).await?;
        Ok(ListPromptsResult {
            next_cursor,
            ..ListPromptsResult::with_all_items(prompts)
        })
    }

    /// Runs a tool within the limits of the caller.
    async fn call_tool(
        &self,
        mut params: CallToolRequestParams,
        options: CallOptions,
    ) -> Reply<CallToolResponse> {
        let tools =
            |lists: &ServerLists| lists.tools.iter().map(|it| it.name.to_string()).collect();
        let Some((server, tool)) = self.find(&params.name, ListScope::Tools, tools).await else {
            return Err(self.unknown("tool", &params.name));
        };
        let authorize = |call: &CallContext| authorize_tool(call, &server, &tool, &params);
        let mut call = ServerCall::admit(&self.call, &server, &tool, authorize).await?;
        params = call.check_arguments(params).await?;
        call.keep_arguments(&params.arguments);
        params.name = tool.into();
        let pool = &self.call.services.mcp;
        let result = pool
            .call_tool(&self.caller(&server, options), &server, params)
            .await;
        let result = call.check_result(result).await?;
        call.finish_tool(result)
    }

    async fn fill_prompt(
        &self,
        mut params: GetPromptRequestParams,
        options: CallOptions,
    ) -> Reply<GetPromptResponse> {
        let (server, prompt) = self.find_prompt(&params.name).await?;
        let mut call = self.admit(&server, "prompts/get").await?;
        params = call.check(Direction::Request, params).await?;
        params.name = prompt;
        let pool = &self.call.services.mcp;
        let result = pool
            .prompt(&self.caller(&server, options), &server, params)
            .await;
        let result = call.check_result(result).await?;
        call.finish(result)
    }

    async fn read_resource(
        &self,
        mut params: ReadResourceRequestParams,
        options: CallOptions,
    ) -> Reply<ReadResourceResponse> {
        let server = self.server_of(&params.uri).await?;
        let mut call = self.admit(&server, "resources/read").await?;
        params = call.check(Direction::Request, params).await?;
        let pool = &self.call.services.mcp;
        let result = pool
            .read_resource(&self.caller(&server, options), &server, params)
            .await;
        let result = call.check_result(result).await?;
        call.finish(result)
    }

    async fn complete(&self, mut params: CompleteRequestParams) -> Reply<CompleteResult> {
        let server = match &mut params.r#ref {
            Reference::Resource(resource) => self.server_of(&resource.uri).await?,
            Reference::Prompt(prompt) => {
                let (server, name) = self.find_prompt(&prompt.name).await?;
                prompt.name = name;
                server
            }
            _ => return Err(ErrorData::invalid_params("unknown kind of reference", None)),
        };
        let mut call = self.admit(&server, "completion/complete").await?;
        params = call.check(Direction::Request, params).await?;
        let pool = &self.call.services.mcp;
        let caller = self.caller(&server, CallOptions::default());
        let result = pool.complete(&caller, &server, params).await;
        let result = call.check_result(result).await?;
        call.finish(result)
    }
}
