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

/// One MCP server.
#[derive(Clone, Debug, PartialEq)]
pub struct McpServerConfig {
    /// Its name.
    pub name: Arc<str>,
    /// How it is reached. Connections are kept while this stays the same.
    pub connection: McpConnection,
    /// The tools that are offered, by the server's own names, with `*`.
    pub tools: Vec<Box<str>>,
    /// The entries of `approval`, each as it was written and in its other spellings.
    pub approval: Vec<Vec<Box<str>>>,
    /// Timeout of a request.
    pub timeout: Duration,
    /// The largest result in bytes.
    pub max_result: usize,
}

/// How an MCP server is reached.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "there is one for each server")]
pub enum McpConnection {
    /// Over HTTP.
    Http {
        /// The URL of its endpoint, without the query.
        url: Uri,
        /// The query of that URL. Some servers expect their key in it.
        query: Option<Secret>,
        /// True for the transport that the protocol had before streamable HTTP.
        is_sse: bool,
        /// Headers of each request.
        headers: Vec<(HeaderName, Secret)>,
        /// What requests are authorized with.
        sign_in: McpSignIn,
        /// Which addresses the server and its authorization server may have.
        egress: EgressRule,
        /// Additional CAs, and a client certificate.
        tls: ClientTls,
    },
    /// Over standard input and output of a program.
    Stdio(StdioCommand),
}

/// A program that is an MCP server.
#[derive(Clone, Debug, PartialEq)]
pub struct StdioCommand {
    /// Its absolute path.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<String>,
    /// Its environment variables; it gets no others.
    pub env: BTreeMap<String, Secret>,
}

/// What requests to a server are authorized with, besides its headers.
#[derive(Clone, Debug, PartialEq)]
pub enum McpSignIn {
    /// Nothing.
    None,
    /// The token that the caller has for the server.
    Caller,
    /// A token that an authorization server issues to this gateway.
    Oauth(OauthClient),
}

/// This gateway as a client of an authorization server.
#[derive(Clone, Debug, PartialEq)]
pub struct OauthClient {
    /// Its identifier.
    pub client_id: String,
    /// Its secret.
    pub client_secret: Option<Secret>,
    /// A refresh token; `None`: client credentials.
    pub refresh_token: Option<Secret>,
    /// Where tokens are requested. Without it, none is.
    pub issuer: Option<OauthIssuer>,
    /// The scopes to request.
    pub scopes: Vec<String>,
}

/// Where tokens are requested.
#[derive(Clone, Debug, PartialEq)]
pub enum OauthIssuer {
    /// At the authorization server with this issuer identifier.
    Issuer(Uri),
    /// At this URL.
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
