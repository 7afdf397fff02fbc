//! `mcp.client_configs`, and `mcp_configs` of virtual keys.

use super::BifrostImport;
use crate::mcp::{LeftOut, McpServer};
use crate::names::{Alphabet, NameAllocator};
use crate::source::SourceNode;
use crate::yaml::plain;

/// Bifrost's default of `max_agent_depth`.
const ROUNDS: u64 = 10;
/// Tyr's largest `max_rounds`.
const ROUNDS_MAX: u64 = 100;

fn servers(root: &SourceNode) -> &[SourceNode] {
    root.find("mcp.client_configs")
        .map_or(&[], SourceNode::as_items)
}

/// Reads a field of `tool_manager_config`, or its `former` one in `client`.
fn setting<T>(
    root: &SourceNode,
    name: &str,
    former: &str,
    read: fn(&SourceNode, &str) -> Option<T>,
) -> Option<T> {
    let current = root
        .find("mcp.tool_manager_config")
        .and_then(|it| read(it, name));
    current.or_else(|| read(root.field("client")?, former))
}

impl BifrostImport<'_> {
    /// Adds the servers, and their tools to the virtual keys.
    pub(super) fn mcp(&mut self, root: &SourceNode) {
        let mut names = NameAllocator::default();
        for node in servers(root) {
            let wanted = node.text("name").unwrap_or("server");
            let name = names.take(self.notes, &node.at, wanted, Alphabet::McpServer);
            match self.mcp_server(&name, node) {
                Ok(mut server) => {
                    let seconds = setting(
                        root,
                        "tool_execution_timeout",
                        "mcp_tool_execution_timeout",
                        SourceNode::whole,
                    );
                    server
                        .fields
                        .put_some("timeout", seconds.map(|it| plain(format!("{it}s"))));
                    self.plan.mcp_servers.push(server);
                    self.grant_tools(root, node, &name);
                }
                Err(why) => why.note(self.notes, node),
            }
        }
    }

    fn mcp_server(&mut self, name: &str, node: &SourceNode) -> Result<McpServer, LeftOut> {
        node.mark_read(&["id", "client_id"]);
        let tools = node.texts("tools_to_execute").unwrap_or_default();
        let is_disabled =
            node.flag("disabled") == Some(true) || node.flag("is_enabled") == Some(false);
        if is_disabled || tools.is_empty() {
            return Err(LeftOut::Disabled);
        }
        if !node.items("tools_to_skip").is_empty() {
            return Err(LeftOut::DenyList);
        }
        if !matches!(node.text("auth_type"), None | Some("none" | "headers")) {
            return Err(LeftOut::SignIn);
        }
        let transport = node.text("connection_type").unwrap_or("http");
        let mut server = if transport == "stdio" {
            let config = node.field("stdio_config").ok_or(LeftOut::NoAddress)?;
            let mut server = McpServer::program(name, config, self.notes)?;
            let variables = config.items("envs").iter();
            let env: Vec<_> = variables
                .filter_map(|it| self.passed_variable(name, it))
                .collect();
            server.fields.put_map("env", &env);
            server
        } else {
            let url = node.field("connection_string").ok_or(LeftOut::NoAddress)?;
            let mut server = McpServer::remote(name, transport, url, self.notes);
            let headers = self.notes.secrets(node.entries("headers"), name);
            server.fields.put_map("headers", &headers);
            server
        };
        server.fields.put_line("tools", &tools);
        Ok(server)
    }

    /// Converts `NAME` or `NAME=value` to a name and a reference.
    fn passed_variable(&mut self, server: &str, node: &SourceNode) -> Option<(String, String)> {
        let text = node.as_text()?;
        let Some((name, _)) = text.split_once('=') else {
            return Some((text.to_owned(), format!("env.{text}")));
        };
        let reference = self
            .notes
            .missing_secret(node, &[server, name], "the value after `=`");
        Some((name.to_owned(), reference))
    }

    fn grant_tools(&mut self, root: &SourceNode, server: &SourceNode, name: &str) {
        let nodes = root
            .find("governance.virtual_keys")
            .map_or(&[][..], SourceNode::as_items);
        let is_for_all = server.flag("allow_on_all_virtual_keys") == Some(true);
        for (node, key) in nodes.iter().zip(&mut self.plan.keys) {
            let configs = node.items("mcp_configs");
            let own = configs
                .iter()
                .find(|it| it.peek("mcp_client_name") == server.peek("name"));
            let tools = match own.inspect(|it| it.mark_read(&["mcp_client_name"])) {
                Some(own) => match own.texts("tools_to_execute").unwrap_or_default() {
                    none if none.is_empty() && self.empty_is_all => vec!["*"],
                    tools => tools,
                },
                None if is_for_all => vec!["*"],
                None => continue,
            };
            key.tools
                .extend(tools.iter().map(|tool| format!("{name}/{tool}")));
        }
    }

    /// Lets Tyr run tools in requests to models if Bifrost runs all of them without approval.
    pub(super) fn tools_in_chats(&mut self, root: &SourceNode) {
        let Some(section) = root
            .field("mcp")
            .filter(|_| !self.plan.mcp_servers.is_empty())
        else {
            return;
        };
        if setting(
            root,
            "disable_auto_tool_inject",
            "mcp_disable_auto_tool_inject",
            SourceNode::flag,
        ) == Some(true)
        {
            return;
        }
        let runs_all = |server: &SourceNode| {
            let automatic = server.texts("tools_to_auto_execute").unwrap_or_default();
            let tools = server.texts("tools_to_execute").unwrap_or_default();
            automatic.contains(&"*") || tools.iter().all(|tool| automatic.contains(tool))
        };
        if !servers(root).iter().all(runs_all) {
            let why = "the tools are served at /mcp only; with `mcp.chat` of a virtual key, Tyr adds them \
                       to requests to models and runs them";
            self.notes.at(&section.at, why);
            return;
        }
        let rounds = setting(
            root,
            "max_agent_depth",
            "mcp_agent_depth",
            SourceNode::whole,
        );
        for key in &mut self.plan.keys {
            key.tool_rounds = Some(rounds.unwrap_or(ROUNDS).min(ROUNDS_MAX));
        }
    }
}
