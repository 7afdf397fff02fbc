//! Converts LiteLLM's `mcp_servers`.

use super::LiteLlmImport;
use crate::amount::{dollars, seconds};
use crate::mcp::{LeftOut, McpServer};
use crate::names::{Alphabet, NameAllocator};
use crate::plan::Limits;
use crate::source::SourceNode;
use crate::yaml::{Block, plain, text};

/// Each `auth_type` that means a fixed header, with the header's name and, if the value is not just
/// `auth_value`, a description of it.
const FIXED_HEADERS: [(&str, &str, Option<&str>); 5] = [
    ("api_key", "x-api-key", None),
    ("authorization", "authorization", None),
    (
        "basic",
        "authorization",
        Some("`Basic ` and this value in Base64"),
    ),
    (
        "bearer_token",
        "authorization",
        Some("`Bearer ` and this value"),
    ),
    ("token", "authorization", Some("`token ` and this value")),
];

impl LiteLlmImport<'_> {
    pub(super) fn mcp_servers(&mut self, root: &SourceNode) {
        let mut names = NameAllocator::default();
        for (name, node) in root.entries("mcp_servers") {
            let wanted = node.text("alias").unwrap_or(name);
            let name = names.take(self.notes, &node.at, wanted, Alphabet::McpServer);
            match self.mcp_server(&name, node) {
                Ok(server) => self.plan.mcp_servers.push(server),
                Err(why) => why.note(self.notes, node),
            }
        }
    }

    fn mcp_server(&mut self, name: &str, node: &SourceNode) -> Result<McpServer, LeftOut> {
        // In LiteLLM, the allowed tools take precedence over the denied ones.
        let tools = node.texts("allowed_tools").unwrap_or_default();
        let denies_tools = tools.is_empty() && !node.items("disallowed_tools").is_empty();
        if denies_tools || node.field("allowed_params").is_some() {
            return Err(LeftOut::DenyList);
        }
        if node.field("spec_path").is_some() {
            return Err(LeftOut::OpenApi);
        }
        let transport = node.text("transport").unwrap_or("http");
        let mut server = if let Some(url) = node.field("url").filter(|_| transport != "stdio") {
            let mut server = McpServer::remote(name, transport, url, self.notes);
            self.mcp_sign_in(node, &mut server)?;
            server
        } else {
            let mut server = McpServer::program(name, node, self.notes)?;
            let env = self.notes.secrets(node.entries("env"), name);
            server.fields.put_map("env", &env);
            server
        };
        let timeout = node.number("timeout").and_then(seconds);
        server
            .fields
            .put_line("tools", &tools)
            .put_some("timeout", timeout.map(plain));
        if let Some(costs) = node.find("mcp_info.mcp_server_cost_info") {
            let price = costs.number("default_cost_per_query").and_then(dollars);
            let by_tool = costs.entries("tool_name_to_cost_per_query").iter();
            let by_tool: Vec<_> = by_tool
                .filter_map(|(tool, cost)| Some((tool.clone(), dollars(cost.as_number()?)?)))
                .collect();
            server
                .fields
                .put_some("price_usd_per_call", price.map(plain))
                .put_map("tool_prices", &by_tool);
        }
        let mut limits = Limits::default();
        for (field, unit, every) in [
            ("rpm", "requests", Some("1m")),
            ("max_concurrent_requests", "concurrent", None),
        ] {
            if let Some(most) = node.whole(field).filter(|most| *most > 0) {
                limits.add_rate(unit, most, every);
            }
        }
        limits.write(&mut server.fields);
        Ok(server)
    }

    fn mcp_sign_in(&mut self, node: &SourceNode, server: &mut McpServer) -> Result<(), LeftOut> {
        let (notes, name) = (&mut *self.notes, &*server.name);
        let kind = node.text("auth_type").unwrap_or("none");
        let fixed = FIXED_HEADERS.iter().find(|(known, ..)| *known == kind);
        let value = node
            .field("auth_value")
            .or_else(|| node.field("authentication_token"));
        let is_interactive = node.field("authorization_url").is_some()
            || node.text("oauth2_flow") == Some("authorization_code");
        let (mut headers, mut auth) = (Vec::new(), Block::default());
        match (fixed.zip(value), node.field("client_secret")) {
            (Some(((_, header, form), value)), _) => {
                value.mark_all_read();
                let reference = match form {
                    Some(form) => notes.missing_secret(value, &[name, header], form),
                    None => notes.secret(value, &[name, header]),
                };
                headers.push(((*header).to_owned(), reference));
            }
            (None, Some(secret))
                if kind == "oauth2" && !is_interactive && node.peek("token_url").is_some() =>
            {
                auth.put("type", plain("oauth"));
                for field in ["client_id", "token_url"] {
                    let value = node
                        .field(field)
                        .and_then(|it| notes.address(it, &[name, field]));
                    auth.put_some(field, value.map(text));
                }
                auth.put(
                    "client_secret",
                    text(notes.secret(secret, &[name, "client_secret"])),
                );
                auth.put_line("scopes", &node.texts("scopes").unwrap_or_default());
            }
            _ if kind == "none" => {}
            _ => return Err(LeftOut::SignIn),
        }
        headers.extend(notes.secrets(node.entries("static_headers"), name));
        server
            .fields
            .put_map("headers", &headers)
            .put_block("auth", &auth);
        Ok(())
    }
}
