//! `mcp`, `mcp_servers` and `mcp_tool_groups`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::access::{Budget, RateLimit};
use super::everything;
use super::mcp_access::McpRedact;
use super::provider::ProviderTls;
use super::text::{AddressText, ByteSize, DurationText, MCP_NAME, Money, NAME, SecretText};

/// Settings of the MCP gateway.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Mcp {
    /// The programs that MCP servers with `transport: stdio` may be, as absolute paths.
    /// Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_commands: Vec<String>,
    /// What is removed from arguments and results of tools.
    #[serde(skip_serializing_if = "McpRedact::is_default")]
    pub redact: McpRedact,
}

/// An MCP server whose tools Tyr offers at `/mcp`.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct McpServer {
    /// Its name in tool groups, keys and metrics: up to 32 letters, digits, `_` and `-`.
    #[schemars(regex(pattern = MCP_NAME))]
    pub name: String,
    /// How Tyr connects to it; default: `http`.
    #[serde(default, skip_serializing_if = "McpTransport::is_default")]
    pub transport: McpTransport,
    /// The URL of its endpoint: `https://mcp.example.com/mcp`. The admin API and the
    /// audit log mask its query. The store does not encrypt that, so prefer `headers` for secrets.
    #[serde(default, skip_serializing_if = "AddressText::is_empty")]
    pub url: AddressText,
    /// The program that is started for `transport: stdio`. It must be in
    /// `mcp.allowed_commands`.
    pub command: Option<String>,
    /// The arguments of the program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The environment variables of the program, by name. It gets no others except `PATH`,
    /// `HOME` and `LANG`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, SecretText>,
    /// Headers of each request to the server, by name. A `cookie` here replaces the cookies that
    /// Tyr otherwise returns to the server, up to 8 kB.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, SecretText>,
    /// How Tyr signs in to the server.
    #[serde(default, skip_serializing_if = "McpAuth::is_default")]
    pub auth: McpAuth,
    /// The tools that Tyr offers, by the server's own names; `*` stands for any text.
    #[serde(default = "everything")]
    #[schemars(length(max = 1_000))]
    pub tools: Vec<String>,
    /// Timeout of a request to the server.
    #[serde(default = "McpServer::timeout")]
    pub timeout: DurationText,
    /// The largest result of a tool.
    #[serde(default = "McpServer::max_result")]
    pub max_result: ByteSize,
    /// If true, the server may have a loopback or private address. Default: true for a URL in
    /// the file that names a loopback address itself.
    pub allow_private_addresses: Option<bool>,
    /// Additional CAs, and a client certificate.
    pub tls: Option<ProviderTls>,
    /// What a call of a tool costs, in US dollars; default: nothing.
    pub price_usd_per_call: Option<Money>,
    /// Prices of single tools, by the server's own names in any letter case. `*` stands for any
    /// text; an exact name wins over the longest pattern.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tool_prices: BTreeMap<String, Money>,
    /// Limits on calls of its tools, by all keys together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending for its tools, by all keys together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<Budget>,
    /// The tools whose calls a person has to approve, by the server's own names; `*` stands for
    /// any text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1_000))]
    pub approval: Vec<String>,
}

impl McpServer {
    fn timeout() -> DurationText {
        DurationText::seconds(30)
    }

    fn max_result() -> ByteSize {
        ByteSize::mib(1)
    }
}

/// How Tyr connects to an MCP server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum McpTransport {
    /// Streamable HTTP.
    #[default]
    Http,
    /// HTTP with server-sent events, which the protocol had until 2024-11-05.
    Sse,
    /// Standard input and output of a program that Tyr starts. Only in the file.
    Stdio,
}

impl McpTransport {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// How Tyr signs in to an MCP server.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct McpAuth {
    /// What requests are authorized with.
    #[serde(rename = "type")]
    pub kind: McpAuthType,
    /// `oauth`: the client that Tyr is at the authorization server.
    pub client_id: Option<AddressText>,
    /// `oauth`: the client's secret.
    pub client_secret: Option<SecretText>,
    /// `oauth`: a refresh token of a user. Default: Tyr signs in as itself, with client
    /// credentials.
    pub refresh_token: Option<SecretText>,
    /// `oauth`: the authorization server, by its issuer identifier. Default: the one that the
    /// MCP server names, which then receives the client's secret.
    pub issuer: Option<AddressText>,
    /// `oauth`: the URL that issues tokens, for servers without metadata.
    pub token_url: Option<AddressText>,
    /// `oauth`: the scopes to request. The token request names the MCP server as its `resource`
    /// (RFC 8707), unless a scope begins with `api://` or ends with `/.default`, as at Microsoft
    /// Entra.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
}

impl McpAuth {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// What requests to an MCP server are authorized with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum McpAuthType {
    /// Only `headers`.
    #[default]
    None,
    /// The caller's own token for the server.
    Caller,
    /// A token that an OAuth authorization server issues to Tyr.
    Oauth,
}

/// A named selection of tools, for virtual keys.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct McpToolGroup {
    /// Its name.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// Its tools as `server/tool`; `*` stands for any text in the tool's name.
    #[schemars(length(max = 1_000))]
    pub tools: Vec<String>,
}
