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
    /// Absolute paths of the programs that MCP servers with `transport: stdio` may run. Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allowed_commands: Vec<String>,
    /// What to redact from tool arguments and results.
    #[serde(skip_serializing_if = "super::is_default")]
    pub redact: McpRedact,
}

/// An MCP server whose tools Tyr offers at `/mcp`.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct McpServer {
    /// Server name in tool groups, keys and metrics: up to 32 letters, digits, `_` and `-`.
    #[schemars(regex(pattern = MCP_NAME))]
    pub name: String,
    /// How Tyr connects to the server; default: `http`.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub transport: McpTransport,
    /// The server's URL: `https://mcp.example.com/mcp`. Its query is masked in the admin API and audit
    /// log, but stored unencrypted, so prefer `headers` for secrets.
    #[serde(default, skip_serializing_if = "AddressText::is_empty")]
    pub url: AddressText,
    /// The program that is started for `transport: stdio`. It must be in
    /// `mcp.allowed_commands`.
    pub command: Option<String>,
    /// The arguments of the program.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The program's environment variables. It inherits only `PATH`, `HOME` and `LANG`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, SecretText>,
    /// Headers to add to each request. Tyr returns up to 8 kB of the server's cookies, unless you set
    /// `cookie` here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, SecretText>,
    /// How Tyr authenticates to the server.
    #[serde(default, skip_serializing_if = "super::is_default")]
    pub auth: McpAuth,
    /// The tools to offer, as the server names them; `*` matches any text.
    #[serde(default = "everything")]
    #[schemars(length(max = 1_000))]
    pub tools: Vec<String>,
    /// Timeout of a request to the server.
    #[serde(default = "McpServer::timeout")]
    pub timeout: DurationText,
    /// Maximum size of a tool result.
    #[serde(default = "McpServer::max_result")]
    pub max_result: ByteSize,
    /// If true, the server may have a loopback or private address. Default: true only for a loopback
    /// URL in the configuration file.
    pub allow_private_addresses: Option<bool>,
    /// Additional CAs, and a client certificate.
    pub tls: Option<ProviderTls>,
    /// US dollars per tool call; default: free.
    pub price_usd_per_call: Option<Money>,
    /// Prices of individual tools, as the server names them, ignoring case. `*` matches any text. An
    /// exact name wins, then the longest pattern.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tool_prices: BTreeMap<String, Money>,
    /// Limits on the server's tool calls, across all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rate_limits: Vec<RateLimit>,
    /// Limits on spending for the server's tools, across all keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub budgets: Vec<Budget>,
    /// Tools whose calls need a person's approval, as the server names them; `*` matches any text.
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
    /// HTTP with server-sent events, as in MCP 2024-11-05.
    Sse,
    /// Standard input and output of a program that Tyr starts. Not through the admin API.
    Stdio,
}

/// How Tyr authenticates to an MCP server.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct McpAuth {
    /// The authentication method.
    #[serde(rename = "type")]
    pub kind: McpAuthType,
    /// `oauth`: Tyr's client id.
    pub client_id: Option<AddressText>,
    /// `oauth`: Tyr's client secret.
    pub client_secret: Option<SecretText>,
    /// `oauth`: a user's refresh token. Default: Tyr uses the client credentials grant.
    pub refresh_token: Option<SecretText>,
    /// `oauth`: the issuer identifier of the authorization server. Set either this or `token_url`.
    pub issuer: Option<AddressText>,
    /// `oauth`: the token endpoint, for servers without metadata.
    pub token_url: Option<AddressText>,
    /// `oauth`: the scopes to request. Tyr sends the MCP server as `resource` (RFC 8707), unless a
    /// scope begins with `api://` or ends with `/.default`, as at Microsoft Entra.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub scopes: Vec<String>,
}

/// The authentication method of an MCP server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum McpAuthType {
    /// No authentication besides `headers`.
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
    /// The group's name.
    #[schemars(regex(pattern = NAME))]
    pub name: String,
    /// The group's tools as `server/tool`; `*` in a tool name matches any text.
    #[schemars(length(max = 1_000))]
    pub tools: Vec<String>,
}
