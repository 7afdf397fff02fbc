//! `mcp`, `mcp_servers` and `mcp_tool_groups`: what is wrong, and what right ones become.

use std::sync::Arc;

use gateway_mcp::McpConnection;
use policy::CounterTable;

use super::{judge, resolved};

/// One server with these fields; problems are below its path.
#[track_caller]
fn server(fields: &str, expected: &str) {
    let commands = "mcp: {allowed_commands: [/usr/bin/npx]}";
    let found = judge(&format!(
        "version: 1\n{commands}\nmcp_servers: [{{name: a, {fields}}}]"
    ));
    assert_eq!(
        found.replace("t.yaml:3: mcp_servers[0]", ""),
        expected,
        "\n{fields}"
    );
}

#[test]
fn wrong_servers_are_explained() {
    for (fields, expected) in [
        ("url: https://mcp.example/mcp", ""),
        ("url: http://127.0.0.1:3000/mcp", ""),
        ("url: http://localhost:3000/mcp", ""),
        (
            "transport: stdio, command: /usr/bin/npx, args: [x], env: {A: env.B}",
            "",
        ),
        ("url: env.URL, auth: {type: caller}", ""),
        (
            "url: https://a.example, auth: {type: oauth, client_id: a, client_secret: b}",
            ".auth: needs `issuer` or `token_url`, so that the MCP server cannot choose who gets the secret",
        ),
        ("tools: []", ": missing field `url`"),
        (
            "url: http://10.0.0.1/mcp",
            ".url: is a loopback or private address: to allow it, set `allow_private_addresses: true`",
        ),
        (
            "url: http://127.0.0.1/mcp, allow_private_addresses: false",
            ".url: is a loopback or private address: to allow it, set `allow_private_addresses: true`",
        ),
        (
            "url: http://169.254.169.254/mcp, allow_private_addresses: true",
            ".url: is a cloud metadata address, which is always blocked",
        ),
        (
            "url: https://a.example, command: x",
            ": `command`, `args` and `env` are for `transport: stdio`",
        ),
        (
            "url: https://a.example, headers: {mcp-session-id: x}",
            ".headers.mcp-session-id: is set by the protocol",
        ),
        (
            "url: https://a.example, headers: {Authorization: x}, auth: {type: caller}",
            ".auth: cannot be combined with a header `authorization`",
        ),
        (
            "url: https://a.example, auth: {client_id: x}",
            ".auth: has fields that are for `type: oauth`",
        ),
        (
            "url: https://a.example, auth: {type: oauth, issuer: https://i.example, client_id: x}",
            ".auth: missing field `client_secret` or `refresh_token`",
        ),
        (
            "url: https://a.example, timeout: 0s",
            ".timeout: must be more than zero",
        ),
        ("transport: stdio", ": missing field `command`"),
        (
            "transport: stdio, command: /bin/sh",
            ".command: is not allowed: add /bin/sh to `mcp.allowed_commands`",
        ),
        (
            "transport: stdio, command: /usr/bin/npx, auth: {type: caller}",
            ".auth: is for servers with a URL: use `env`",
        ),
    ] {
        server(fields, expected);
    }
    let relative = judge("version: 1\nmcp: {allowed_commands: [npx]}");
    assert_eq!(
        relative,
        "t.yaml:2: mcp.allowed_commands[0]: must be an absolute path"
    );
}

#[test]
fn wrong_groups_are_explained() {
    let servers = "version: 1\nmcp_servers: [{name: files, url: 'https://a.example'}]";
    for (tools, expected) in [
        ("[files/read_file, files/*]", ""),
        ("[read_file]", "expected `server/tool`, `server/*` or `*`"),
        (
            "[file/x]",
            "there is no MCP server 'file', did you mean 'files'?",
        ),
    ] {
        let found = judge(&format!(
            "{servers}\nmcp_tool_groups: [{{name: g, tools: {tools}}}]"
        ));
        assert_eq!(
            found.replace("t.yaml:3: mcp_tool_groups[0].tools[0]: ", ""),
            expected
        );
    }
}

#[test]
fn a_loopback_address_in_the_file_is_allowed() {
    for (url, is_allowed) in [
        ("http://127.0.0.1:1/mcp", true),
        ("https://a.example/mcp", false),
    ] {
        let text = format!("version: 1\nmcp_servers: [{{name: a, url: '{url}'}}]");
        let live = resolved(&text, &Arc::new(CounterTable::new())).live;
        let McpConnection::Http { egress, .. } = &live.mcp.servers["a"].connection else {
            panic!("it has a URL");
        };
        assert_eq!(
            *egress,
            gateway_net::upstream::EgressRule::new(is_allowed),
            "{url}"
        );
    }
}
