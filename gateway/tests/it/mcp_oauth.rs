//! An authorization server that replaces the refresh token with each use, and accepts only the
//! newest access token.

use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::harness::api::ENCRYPTION;
use crate::harness::{Conf, Node, Upstream, eventually, mcp};

#[derive(Default)]
pub struct Issued {
    /// `refresh-N` and `access-N` are valid.
    pub number: u32,
    pub is_expired: bool,
    /// Uses of an old refresh token.
    pub replays: u32,
}

pub struct Servers {
    pub issued: Arc<Mutex<Issued>>,
    issuer: Upstream,
    tools: Upstream,
}

impl Servers {
    pub fn start() -> Self {
        let issued = Arc::<Mutex<Issued>>::default();
        let state = Arc::clone(&issued);
        let issuer = Upstream::start(move |exchange| {
            let mut state = state.lock().unwrap();
            let valid = format!("refresh-{}", state.number);
            if !form_urlencoded::parse(&exchange.seen.body).any(|(_, value)| value == valid) {
                state.replays += 1;
                return exchange.json(400, &json!({"error": "invalid_grant"}));
            }
            state.number += 1;
            state.is_expired = false;
            let [access, refresh] =
                ["access", "refresh"].map(|it| format!("{it}-{}", state.number));
            exchange.json(
                200,
                &json!({"access_token": access, "refresh_token": refresh, "expires_in": 3600}),
            );
        });
        let state = Arc::clone(&issued);
        let tools = mcp::server(&["read"], move |exchange, _, _| {
            let state = state.lock().unwrap();
            let valid = format!("Bearer access-{}", state.number);
            if state.is_expired || exchange.seen.header("authorization") != Some(&valid) {
                exchange.reply(401, &[], b"");
                return None;
            }
            Some("done".to_owned())
        });
        Servers {
            issued,
            issuer,
            tools,
        }
    }

    pub fn conf(&self, refresh_token: &str, more: &str) -> Conf {
        let mut conf = Conf::for_upstream(self.tools.address).limited("mcp: {tools: ['*']}");
        conf.more = format!(
            "{more}mcp_servers: [{{name: crm, url: 'http://{}/mcp', allow_private_addresses: true, \
             auth: {{type: oauth, client_id: tyr, refresh_token: {refresh_token}, \
             token_url: 'http://{}/token'}}}}]\n",
            self.tools.address, self.issuer.address
        );
        conf
    }

    /// Lets the access token expire, and expects one refresh for a call on all nodes at once.
    #[track_caller]
    pub fn renew(&self, nodes: &[Node]) {
        nodes.iter().for_each(await_call);
        let before = self.issued.lock().unwrap().number;
        self.issued.lock().unwrap().is_expired = true;
        std::thread::scope(|scope| {
            for node in nodes {
                scope.spawn(move || assert!(call(node), "{}", node.process.log()));
            }
        });
        let issued = self.issued.lock().unwrap();
        assert_eq!((issued.number, issued.replays), (before + 1, 0));
    }
}

pub fn call(node: &Node) -> bool {
    let call = mcp::request("2025-11-25", "tools/call", json!({"name": "crm__read"}));
    node.ask(&call).json()["result"]["content"][0]["text"] == "done"
}

pub fn await_call(node: &Node) {
    eventually("a call succeeds", || call(node).then_some(()));
}

#[test]
fn a_replaced_token_outlasts_a_restart_until_another_is_configured() {
    let servers = Servers::start();
    let mut nodes = [Node::start(&servers.conf("refresh-0", ENCRYPTION))];
    servers.renew(&nodes);
    nodes[0].process.kill();
    nodes[0].start_again();
    servers.renew(&nodes);

    nodes[0].process.kill();
    servers.issued.lock().unwrap().number = 100;
    nodes[0].write_conf(&servers.conf("refresh-100", ENCRYPTION));
    nodes[0].start_again();
    servers.renew(&nodes);
}

#[test]
fn without_an_encryption_key_the_token_stays_in_memory() {
    let servers = Servers::start();
    let mut conf = servers.conf("refresh-0", "");
    let nodes = [Node::start(&conf)];
    servers.renew(&nodes);
    nodes[0].await_log(&["cannot store the new refresh token", "encryption.keys"]);
    conf.more = conf
        .more
        .replace("auth:", "headers: {x-new: setting}, auth:");
    nodes[0].write_conf(&conf);
    eventually("the connection is replaced", || {
        servers
            .tools
            .seen()
            .iter()
            .any(|it| it.header("x-new").is_some())
            .then_some(())
    });
    servers.renew(&nodes);
}
