//! `mcp`, `mcp_servers` and `mcp_tool_groups`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gateway_mcp::{
    INHERITED, McpConfig, McpConnection, McpServerConfig, McpSignIn, OauthClient, OauthIssuer,
    StdioCommand, caller_token_header,
};
use gateway_net::upstream::{Secret, is_loopback_host};
use http::{HeaderName, Uri};
use policy::ToolPattern;

use super::Checks;
use super::mcp_access::{own_names, patterns};
use super::names::EntityNames;
use super::outbound::client_tls;
use super::url::{PrivateNetworks, parse_url, parse_url_with_query};
use crate::encryption::SecretContext;
use crate::file::{self, AddressText, ConfigFile, McpAuthType, McpTransport};
use crate::problem::FieldPath;
use crate::reference::References;

/// Headers that the configuration cannot set, because the MCP client sets them itself.
const RESERVED_HEADERS: [&str; 8] = [
    "accept",
    "content-length",
    "content-type",
    "host",
    "last-event-id",
    "mcp-protocol-version",
    "mcp-session-id",
    "transfer-encoding",
];

/// Resolves the MCP servers and tool groups.
pub(super) fn mcp(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
    private: &PrivateNetworks,
) -> McpConfig {
    let allowed = FieldPath::root().key("mcp").key("allowed_commands");
    for (index, command) in file.mcp.allowed_commands.iter().enumerate() {
        if !command.starts_with('/') {
            checks.problem(&allowed.index(index), "must be an absolute path");
        }
    }
    let all = FieldPath::root().key("mcp_servers");
    let mut seen = BTreeMap::new();
    let mut servers = BTreeMap::new();
    for (index, server) in file.mcp_servers.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "MCP server", &server.name, &at.key("name"));
        if let Some(resolved) = resolve_server(checks, &at, file, server, private) {
            servers.insert(Arc::clone(&resolved.name), Arc::new(resolved));
        }
    }
    warn_of_shared_headers(checks, &all, file);
    let tool_groups = tool_groups(checks, names, file);
    McpConfig {
        servers,
        tool_groups,
    }
}

/// Warns of servers that would receive the caller's token from the same header. That happens if their
/// names differ only in letter case, or in `_` and `-`.
fn warn_of_shared_headers(checks: &mut Checks<'_>, all: &FieldPath, file: &ConfigFile) {
    let mut seen = BTreeMap::new();
    let servers = file.mcp_servers.iter().enumerate();
    for (index, server) in servers.filter(|(_, it)| it.auth.kind == McpAuthType::Caller) {
        let header = caller_token_header(&server.name);
        if let Some(other) = seen.insert(header.clone(), &server.name) {
            let message =
                format!("this server and `{other}` both get the token in `{header}`: rename one");
            checks.warning(&all.index(index).key("name"), message);
        }
    }
}

fn resolve_server(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    file: &ConfigFile,
    server: &file::McpServer,
    private: &PrivateNetworks,
) -> Option<McpServerConfig> {
    let connection = match server.transport {
        McpTransport::Stdio => McpConnection::Stdio(command(checks, at, file, server)?),
        McpTransport::Http | McpTransport::Sse => over_http(checks, at, server, private)?,
    };
    let max_result = server.max_result.bytes();
    if max_result == 0 {
        checks.problem(&at.key("max_result"), "must be more than zero");
    }
    Some(McpServerConfig {
        name: server.name.as_str().into(),
        connection,
        tools: server
            .tools
            .iter()
            .map(|tool| tool.as_str().into())
            .collect(),
        approval: server
            .approval
            .iter()
            .map(|it| own_names(&server.name, it).map(Into::into).collect())
            .collect(),
        timeout: checks.positive(&at.key("timeout"), &server.timeout),
        max_result: usize::try_from(max_result).unwrap_or(usize::MAX),
    })
}

fn over_http(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    server: &file::McpServer,
    private: &PrivateNetworks,
) -> Option<McpConnection> {
    let is_program = server.command.is_some() || !server.args.is_empty() || !server.env.is_empty();
    if is_program {
        let message = "`command`, `args` and `env` are for `transport: stdio`";
        checks.problem(at, message);
    }
    if server.url.is_empty() {
        checks.problem(at, "missing field `url`");
        return None;
    }
    let headers = headers(checks, at, server);
    let sign_in = sign_in(checks, at, server);
    let (url, query, allow_private_addresses) = url(checks, &at.key("url"), server)?;
    private.check(checks, &at.key("url"), &url);
    Some(McpConnection::Http {
        url,
        query,
        is_sse: server.transport == McpTransport::Sse,
        headers,
        sign_in,
        egress: private.egress_rule(allow_private_addresses),
        tls: client_tls(checks, at, "mcp_server", &server.name, server.tls.as_ref()),
    })
}

/// Returns the server's URL, its query, and whether it may have a private address.
fn url(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    server: &file::McpServer,
) -> Option<(Uri, Option<Secret>, bool)> {
    let stand_in = Uri::from_static("https://unread.invalid");
    let Some(text) = checks.read(at, &server.url.0) else {
        return Some((stand_in, None, false));
    };
    // A literal loopback URL in the file is allowed by default. A name that only resolves to loopback
    // is not.
    let names_loopback = |uri: Uri| uri.host().is_some_and(is_loopback_host);
    let allow_private = server
        .allow_private_addresses
        .unwrap_or_else(|| !checks.is_of_api(at) && text.parse().is_ok_and(names_loopback));
    let (uri, query) = checks.ok_or_report(at, parse_url_with_query(&text, allow_private))?;
    Some((
        checks.require_tls(at, uri, allow_private),
        query,
        allow_private,
    ))
}

fn headers(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    server: &file::McpServer,
) -> Vec<(HeaderName, Secret)> {
    let all = at.key("headers");
    let mut headers = Vec::with_capacity(server.headers.len());
    for (name, value) in &server.headers {
        let at = all.key(name);
        let Ok(parsed) = name.parse::<HeaderName>() else {
            checks.problem(&at, "is not a valid header name");
            continue;
        };
        if RESERVED_HEADERS.contains(&parsed.as_str()) {
            checks.problem(&at, "is set by the protocol");
        }
        let value = secret(checks, &at, server, &format!("headers/{name}"), &value.0);
        headers.push((parsed, value));
    }
    headers
}

fn secret(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    server: &file::McpServer,
    field: &str,
    text: &str,
) -> Secret {
    let place = SecretContext::new("mcp_server", &server.name, field);
    checks.credential(at, text, &place)
}

fn sign_in(checks: &mut Checks<'_>, at: &FieldPath, server: &file::McpServer) -> McpSignIn {
    let (at, auth) = (at.key("auth"), &server.auth);
    let has_client = auth.client_id.is_some()
        || auth.client_secret.is_some()
        || auth.refresh_token.is_some()
        || auth.issuer.is_some()
        || auth.token_url.is_some()
        || !auth.scopes.is_empty();
    if auth.kind != McpAuthType::Oauth && has_client {
        checks.problem(&at, "has fields that are for `type: oauth`");
    }
    let sets_authorization = || {
        let mut names = server.headers.keys();
        names.any(|name| name.eq_ignore_ascii_case("authorization"))
    };
    if auth.kind != McpAuthType::None && sets_authorization() {
        checks.problem(&at, "cannot be combined with a header `authorization`");
    }
    match auth.kind {
        McpAuthType::None => McpSignIn::None,
        McpAuthType::Caller => McpSignIn::Caller,
        McpAuthType::Oauth => oauth(checks, &at, server),
    }
}

fn oauth(checks: &mut Checks<'_>, at: &FieldPath, server: &file::McpServer) -> McpSignIn {
    let auth = &server.auth;
    let mut secret_of = |field: &str, text: &Option<file::SecretText>| {
        let text = text.as_ref()?;
        let place = format!("auth/{field}");
        Some(secret(checks, &at.key(field), server, &place, &text.0))
    };
    let client_secret = secret_of("client_secret", &auth.client_secret);
    let refresh_token = secret_of("refresh_token", &auth.refresh_token);
    if auth.client_id.is_none() {
        checks.problem(at, "missing field `client_id`");
    }
    if client_secret.is_none() && refresh_token.is_none() {
        checks.problem(at, "missing field `client_secret` or `refresh_token`");
    }
    if auth.issuer.is_some() && auth.token_url.is_some() {
        checks.problem(at, "has both `issuer` and `token_url`");
    }
    if auth.issuer.is_none() && auth.token_url.is_none() {
        let message = "needs `issuer` or `token_url`, so that the MCP server cannot choose who gets the secret";
        checks.unsafe_setting(at, message);
    }
    let client_id = auth.client_id.as_ref();
    let client_id = client_id.and_then(|id| checks.read(&at.key("client_id"), &id.0));
    let mut url = |field: &str, text: &Option<AddressText>| {
        let at = at.key(field);
        let text = checks.read(&at, &text.as_ref()?.0)?;
        let is_private = server.allow_private_addresses.unwrap_or_default();
        let url = checks.ok_or_report(&at, parse_url(&text, is_private))?;
        Some(checks.require_tls(&at, url, is_private))
    };
    let issuer = url("issuer", &auth.issuer).map(OauthIssuer::Issuer);
    let token_url = url("token_url", &auth.token_url).map(OauthIssuer::TokenUrl);
    McpSignIn::Oauth(OauthClient {
        client_id: client_id.unwrap_or_default(),
        client_secret,
        refresh_token,
        issuer: token_url.or(issuer),
        scopes: auth.scopes.clone(),
    })
}

fn command(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    file: &ConfigFile,
    server: &file::McpServer,
) -> Option<StdioCommand> {
    if checks.is_of_api(at) {
        let message = "can be `stdio` in the configuration file only";
        checks.problem(&at.key("transport"), message);
        return None;
    }
    if !server.url.is_empty() || !server.headers.is_empty() || server.tls.is_some() {
        checks.problem(at, "`url`, `headers` and `tls` are for servers with a URL");
    }
    if server.auth.kind != McpAuthType::None {
        checks.problem(&at.key("auth"), "is for servers with a URL: use `env`");
    }
    let Some(program) = &server.command else {
        checks.problem(at, "missing field `command`");
        return None;
    };
    if !file.mcp.allowed_commands.contains(program) {
        let message = format!("is not allowed: add {program} to `mcp.allowed_commands`");
        checks.problem(&at.key("command"), message);
    }
    let mut env = inherited(checks);
    for (name, value) in &server.env {
        let at = at.key("env").key(name);
        if name.is_empty() || name.contains(['=', '\0']) {
            checks.problem(&at, "is not a valid name");
        }
        env.insert(name.clone(), checks.secret(&at, &value.0, 0));
    }
    Some(StdioCommand {
        program: PathBuf::from(program),
        args: server.args.clone(),
        env,
    })
}

/// Returns the environment variables that a `stdio` server inherits, such as `PATH`.
fn inherited(checks: &Checks<'_>) -> BTreeMap<String, Secret> {
    let References::Resolve(environment) = checks.references else {
        return BTreeMap::new();
    };
    let variables = environment
        .variables(|name| INHERITED.contains(&name))
        .into_iter();
    variables
        .map(|(name, value)| (name, Secret::new(value)))
        .collect()
}

fn tool_groups(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> BTreeMap<Arc<str>, Vec<ToolPattern>> {
    let all = FieldPath::root().key("mcp_tool_groups");
    let mut seen = BTreeMap::new();
    let mut groups = BTreeMap::new();
    for (index, group) in file.mcp_tool_groups.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "MCP tool group", &group.name, &at.key("name"));
        let tools = patterns(checks, names, &at.key("tools"), &group.tools);
        groups.insert(group.name.as_str().into(), tools);
    }
    groups
}
