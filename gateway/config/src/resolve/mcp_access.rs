//! Permissions to the tools of MCP servers, and the prices and limits of these tools.

use std::sync::Arc;

use gateway_mcp::ToolRedaction;
use policy::{ChatTools, NanoUsd, ScopeKind, ToolList, ToolPattern, ToolServer};

use super::Checks;
use super::limit::{LimitFields, ScopePlan, scope};
use super::names::EntityNames;
use crate::file::{self, ConfigFile, McpAccess, Money};
use crate::index::EntityKind;
use crate::problem::FieldPath;

/// An MCP server without its counters.
pub(super) struct ToolServerPlan {
    pub(super) policy: ToolServer,
    pub(super) scope: ScopePlan,
}

/// Resolves the field `mcp` of a virtual key, team or customer, which is below `at`.
pub(super) fn tool_list(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    access: Option<&McpAccess>,
) -> Option<ToolList> {
    let (at, access) = (at.key("mcp"), access?);
    let groups = &names.mcp_tool_groups;
    for (index, group) in access.groups.iter().enumerate() {
        if !groups.contains(group.as_str()) {
            let at = at.key("groups").index(index);
            checks.missing_name(&at, EntityKind::McpToolGroup, group, groups.iter());
        }
    }
    Some(ToolList {
        tools: patterns(checks, names, &at.key("tools"), &access.tools),
        groups: access.groups.iter().map(|it| it.as_str().into()).collect(),
        chat: access.chat.as_ref().map(|chat| ChatTools {
            max_rounds: chat.max_rounds,
        }),
    })
}

/// The same for a team or a customer, whose list only restricts its virtual keys.
pub(super) fn tool_restriction(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    access: Option<&McpAccess>,
) -> Option<ToolList> {
    if access.is_some_and(|access| access.chat.is_some()) {
        checks.problem(
            &at.key("mcp").key("chat"),
            "only virtual keys have this field",
        );
    }
    tool_list(checks, names, at, access)
}

/// Parses a list of `server/tool`.
pub(super) fn patterns(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    texts: &[String],
) -> Vec<ToolPattern> {
    let servers = &names.mcp_servers;
    let mut patterns = Vec::with_capacity(texts.len());
    for (index, text) in texts.iter().enumerate() {
        let at = at.index(index);
        let Some(pattern) = checks.ok_or_report(&at, text.parse::<ToolPattern>()) else {
            continue;
        };
        if let Some(server) = pattern.server()
            && !servers.contains(server)
        {
            checks.missing_name(&at, EntityKind::McpServer, server, servers.iter());
        }
        patterns.push(pattern);
    }
    patterns
}

/// What is removed from arguments and results.
pub(super) fn redaction(checks: &mut Checks<'_>, file: &ConfigFile) -> ToolRedaction {
    let redact = &file.mcp.redact;
    let redaction = ToolRedaction::new(&redact.fields, &redact.patterns, redact.results);
    let at = FieldPath::root().key("mcp").key("redact").key("patterns");
    checks.ok_or_report(&at, redaction).unwrap_or_default()
}

/// The prices and limits of all servers.
pub(super) fn servers(checks: &mut Checks<'_>, file: &ConfigFile) -> Vec<ToolServerPlan> {
    let all = FieldPath::root().key("mcp_servers");
    let servers = file.mcp_servers.iter().enumerate();
    servers
        .map(|(index, server)| self::server(checks, &all.index(index), server))
        .collect()
}

fn server(checks: &mut Checks<'_>, at: &FieldPath, server: &file::McpServer) -> ToolServerPlan {
    let mut price = |at: &FieldPath, money: &Money| {
        let price = NanoUsd::from_decimal(&money.0);
        checks.ok_or_report(at, price).unwrap_or(NanoUsd::ZERO)
    };
    let by_default = server.price_usd_per_call.as_ref();
    let prices = server.tool_prices.iter();
    let policy = ToolServer {
        name: Arc::from(server.name.as_str()),
        scope: None,
        price: by_default.map_or(NanoUsd::ZERO, |it| price(&at.key("price_usd_per_call"), it)),
        tool_prices: prices
            .flat_map(|(tool, money)| {
                let price = price(&at.key("tool_prices").key(tool), money);
                own_names(&server.name, tool).map(move |name| (name.into(), price))
            })
            .collect(),
        approval: server
            .approval
            .iter()
            .flat_map(|it| own_names(&server.name, it))
            .map(Into::into)
            .collect(),
    };
    let limits = LimitFields(&server.rate_limits, &server.budgets);
    ToolServerPlan {
        scope: scope(checks, at, ScopeKind::McpServer, &server.name, limits),
        policy,
    }
}

/// Returns the names at a server that `written` can mean. Permissions and clients put the server's name
/// before a tool's, and an approval that is written that way must not silently match nothing.
pub(super) fn own_names<'a>(server: &str, written: &'a str) -> impl Iterator<Item = &'a str> {
    let rest = written.strip_prefix(server);
    let bare = rest.and_then(|rest| rest.strip_prefix('/').or(rest.strip_prefix("__")));
    std::iter::once(written).chain(bare.or(written.strip_prefix("*/")))
}
