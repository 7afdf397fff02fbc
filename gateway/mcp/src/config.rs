//! The resolved configuration of MCP servers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use gateway_net::upstream::{ClientTls, EgressRule, Secret};
use http::{HeaderName, Uri};
use policy::ToolPattern;

/// The MCP servers and tool groups of one revision of the configuration.
#[derive(Clone, Debug, Default)]
pub struct McpConfig {
    /// The servers by name.
    pub servers: BTreeMap<Arc<str>, Arc<McpServerConfig>>,
    /// The selections of tools by name.
    pub tool_groups: BTreeMap<Arc<str>, Vec<ToolPattern>>,
}

/// The resolved settings of one entry of `mcp_servers`.
#[derive(Clone, Debug, PartialEq)]
pub struct McpServerConfig {
    pub name: Arc<str>,
    /// How Tyr connects to the server. Open connections survive a reload if this value is unchanged.
    pub connection: McpConnection,
    /// The server's tools that Tyr offers to clients, as names or patterns with `*`.
    pub tools: Vec<Box<str>>,
    /// The patterns of tools that need approval. Each entry has the pattern as configured and then, if that
    /// has a prefix such as `server/`, the pattern without it.
    pub approval: Vec<Vec<Box<str>>>,
    /// The timeout of one request to the server.
    pub timeout: Duration,
    /// The largest result in bytes.
    pub max_result: usize,
}

/// How an MCP server is reached.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "there is one for each server")]
pub enum McpConnection {
    /// A remote server that Tyr reaches over HTTP.
    Http {
        /// The URL of the server's MCP endpoint, without the query.
        url: Uri,
        /// The query of the server's URL. It is a secret, because some servers expect their key there.
        query: Option<Secret>,
        /// True if the server uses the legacy HTTP+SSE transport instead of streamable HTTP.
        is_sse: bool,
        /// Configured headers that are added to every request to the server.
        headers: Vec<(HeaderName, Secret)>,
        /// Where the bearer token for requests to the server comes from.
        sign_in: McpSignIn,
        /// Which addresses the server and its authorization server may have.
        egress: EgressRule,
        /// Additional CAs, and a client certificate.
        tls: ClientTls,
    },
    /// A local program that Tyr starts, and talks to over standard input and output.
    Stdio(StdioCommand),
}

/// A program that is an MCP server.
#[derive(Clone, Debug, PartialEq)]
pub struct StdioCommand {
    /// The absolute path of the executable.
    pub program: PathBuf,
    pub args: Vec<String>,
    /// The environment variables that the program is started with.
    pub env: BTreeMap<String, Secret>,
}

/// The source of the bearer token for requests to an MCP server.
#[derive(Clone, Debug, PartialEq)]
pub enum McpSignIn {
    /// No token is sent. Configured headers may still carry a key.
    None,
    /// The token that the caller has for the server.
    Caller,
    /// A token that an authorization server issues to this gateway.
    Oauth(OauthClient),
}

/// This gateway as a client of an authorization server.
#[derive(Clone, Debug, PartialEq)]
pub struct OauthClient {
    pub client_id: String,
    /// `None` for a public client, which has no secret.
    pub client_secret: Option<Secret>,
    /// The configured refresh token, or `None` to use the client credentials grant.
    pub refresh_token: Option<Secret>,
    /// The authorization server to request tokens from. Without it, no token is requested.
    pub issuer: Option<OauthIssuer>,
    /// The scopes to request.
    pub scopes: Vec<String>,
}

/// How the token endpoint of an authorization server is found.
#[derive(Clone, Debug, PartialEq)]
pub enum OauthIssuer {
    /// The token endpoint is read from the metadata of this issuer.
    Issuer(Uri),
    /// The token endpoint has this URL, so no metadata is read.
    TokenUrl(Uri),
}

impl McpServerConfig {
    /// Returns true if the tool of this name is offered.
    pub fn offers(&self, tool: &str) -> bool {
        let mut patterns = self.tools.iter();
        patterns.any(|pattern| policy::name_matches(pattern, tool))
    }
}

/// Returns the header in which a client sends its own token for a server.
pub fn caller_token_header(server: &str) -> String {
    let server = server.to_ascii_lowercase().replace('_', "-");
    format!("x-mcp-{server}-authorization")
}
