//! A small MCP server, and requests of clients in each version of the protocol.

use serde_json::{Value, json};

use super::client::Ask;
use super::upstream::{Exchange, Upstream};

/// The versions that clients speak.
pub const VERSIONS: [&str; 3] = ["2025-06-18", "2025-11-25", "2026-07-28"];

/// A server with these tools. `call` gets the name and the arguments of a called tool, and returns
/// its text; `None` if it has answered itself.
pub fn server(
    tools: &'static [&'static str],
    call: impl Fn(&mut Exchange, &str, &Value) -> Option<String> + Send + Sync + 'static,
) -> Upstream {
    Upstream::start(move |exchange| {
        if exchange.seen.method != "POST" {
            return exchange.reply(405, &[], b"");
        }
        let message = exchange.seen.json();
        let Some(id) = message.get("id") else {
            return exchange.reply(202, &[], b"");
        };
        let params = &message["params"];
        let result = match message["method"].as_str().unwrap_or_default() {
            "initialize" => json!({
                "protocolVersion": "2025-11-25",
                "capabilities": {"tools": {}, "resources": {}, "prompts": {}},
                "serverInfo": {"name": "test", "version": "1"},
                "instructions": "Read a file before you write it.",
            }),
            "ping" => json!({}),
            "tools/list" => {
                json!({"tools": tools.iter().map(|name| tool(name)).collect::<Vec<_>>()})
            }
            "resources/list" => json!({"resources": [{"uri": "memo://one", "name": "one"}]}),
            "resources/templates/list" => json!({"resourceTemplates": []}),
            "resources/read" => {
                json!({"contents": [{"uri": params["uri"], "text": "the first memo"}]})
            }
            "prompts/list" => json!({"prompts": [{"name": "greet"}]}),
            "prompts/get" => {
                json!({"messages": [{"role": "user", "content": {"type": "text", "text": "hello"}}]})
            }
            "tools/call" => {
                let name = params["name"].as_str().unwrap_or_default();
                match call(exchange, name, &params["arguments"]) {
                    Some(text) => json!({"content": [{"type": "text", "text": text}]}),
                    None => return,
                }
            }
            other => {
                let error = json!({"code": -32601, "message": format!("no method {other}")});
                let answer = json!({"jsonrpc": "2.0", "id": id, "error": error});
                return exchange.json(200, &answer);
            }
        };
        let answer = json!({"jsonrpc": "2.0", "id": id, "result": result});
        exchange.json(200, &answer);
    })
}

fn tool(name: &str) -> Value {
    json!({"name": name, "description": name, "inputSchema": {"type": "object"}})
}

/// A client's request in this version, with the key of the tests.
pub fn request(version: &str, method: &str, mut params: Value) -> Ask {
    let named = params["name"].as_str().or(params["uri"].as_str());
    let named = named.map(str::to_owned);
    if version == "2026-07-28" {
        params["_meta"] = json!({
            "io.modelcontextprotocol/protocolVersion": version,
            "io.modelcontextprotocol/clientCapabilities": {},
            "io.modelcontextprotocol/clientInfo": {"name": "test", "version": "1"},
        });
    }
    let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
    let mut ask = Ask::post("/mcp", &message)
        .header("accept", "application/json, text/event-stream")
        .header("mcp-protocol-version", version);
    if version == "2026-07-28" {
        ask = ask.header("mcp-method", method);
        if let Some(name) = named {
            ask = ask.header("mcp-name", &name);
        }
    }
    ask
}
