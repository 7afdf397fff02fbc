//! MCP servers, as far as both sources describe them alike.

use std::collections::BTreeSet;

use crate::address::{has_password, is_private};
use crate::secret::variable;
use crate::source::{Notes, SourceNode};
use crate::yaml::{Block, YamlValue, plain, text};

/// Starts a command that the source looks up in `PATH`. Tyr needs an absolute path.
const LAUNCHER: &str = "/usr/bin/env";

/// Words that announce a secret among the arguments of a command.
const SECRET_WORDS: [&str; 6] = [
    "authorization",
    "bearer",
    "key",
    "password",
    "secret",
    "token",
];

/// So many letters and digits in a row are taken for a secret.
const RANDOM_LENGTH: usize = 20;

/// An item of `mcp_servers`.
#[derive(Debug)]
pub(crate) struct McpServer {
    pub(crate) name: String,
    pub(crate) fields: Block,
    command: Option<String>,
}

/// Why a server is not imported.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(crate) enum LeftOut {
    #[error("it has no URL or command")]
    NoAddress,
    #[error(
        "its arguments may contain a secret; add it to `mcp_servers`, with the secret in `env`"
    )]
    SecretArgument,
    #[error("its sign-in cannot be converted; add it to `mcp_servers` with `auth`")]
    SignIn,
    #[error(
        "Tyr has no list of denied tools or arguments; add it to `mcp_servers` with the allowed `tools`"
    )]
    DenyList,
    #[error("it is disabled or allows no tool")]
    Disabled,
    #[error("Tyr does not make tools from an OpenAPI description")]
    OpenApi,
}

impl LeftOut {
    pub(crate) fn note(self, notes: &mut Notes, server: &SourceNode) {
        notes.add(server, format!("the MCP server is not imported: {self}"));
    }
}

impl McpServer {
    fn new(name: &str, transport: &str) -> Self {
        let mut fields = Block::default();
        fields.put("name", text(name));
        fields.put_some("transport", (transport != "http").then(|| text(transport)));
        McpServer {
            name: name.to_owned(),
            fields,
            command: None,
        }
    }

    /// A server at a URL. Hosted servers often have a secret in its path or query.
    pub(crate) fn remote(name: &str, transport: &str, url: &SourceNode, notes: &mut Notes) -> Self {
        let mut server = Self::new(name, if transport == "sse" { "sse" } else { "http" });
        let written = url.as_text().filter(|_| variable(url).is_none());
        let value = match written.filter(|it| !may_be_secret(it)) {
            Some(public) => public.to_owned(),
            None => notes.secret(url, &[name, "url"]),
        };
        server.fields.put("url", text(value));
        if written.is_none_or(is_private) {
            server.fields.put("allow_private_addresses", plain(true));
        }
        server
    }

    /// A server that Tyr starts with `command` and `args` of `node`.
    pub(crate) fn program(
        name: &str,
        node: &SourceNode,
        notes: &mut Notes,
    ) -> Result<Self, LeftOut> {
        let mut command = node.text("command").ok_or(LeftOut::NoAddress)?;
        let mut args = node.texts("args").unwrap_or_default();
        let announces = |arg: &str| {
            SECRET_WORDS
                .iter()
                .any(|word| arg.to_lowercase().contains(word))
        };
        if args.iter().any(|arg| may_be_secret(arg) || announces(arg)) {
            return Err(LeftOut::SecretArgument);
        }
        if !command.starts_with('/') {
            args.insert(0, command);
            command = LAUNCHER;
        }
        notes.at(
            &node.at,
            "each node of Tyr starts this program; see `mcp.allowed_commands`",
        );
        let mut server = Self::new(name, "stdio");
        server
            .fields
            .put("command", text(command))
            .put_line("args", &args);
        server.command = Some(command.to_owned());
        Ok(server)
    }
}

fn may_be_secret(text: &str) -> bool {
    let is_long =
        |run: &str| run.len() >= RANDOM_LENGTH && run.contains(|it: char| it.is_ascii_digit());
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric());
    let mut uuids = text.split(|it: char| !it.is_ascii_hexdigit() && it != '-');
    let is_in_url = text.contains("://") && (has_password(text) || text.contains('?'));
    is_in_url || words.any(is_long) || uuids.any(is_long)
}

/// Writes `mcp` and `mcp_servers`.
pub(crate) fn write(servers: &[McpServer], root: &mut Block) {
    let commands: BTreeSet<_> = servers
        .iter()
        .filter_map(|it| it.command.as_ref())
        .collect();
    root.put_block(
        "mcp",
        Block::default().put_line("allowed_commands", &Vec::from_iter(commands)),
    );
    let items = servers.iter().map(|it| YamlValue::Block(it.fields.clone()));
    root.put_items("mcp_servers", items.collect());
}
