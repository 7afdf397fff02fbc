//! An authorization server that replaces the refresh token with each use, and accepts only the
//! newest access token.

use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::harness::api::ENCRYPTION;
use crate::harness::database::Database;
use crate::harness::{Conf, Node, Upstream, eventually, mcp};

#[derive(Default)]
struct Issued {
    /// `refresh-N` and `access-N` are valid.
    number: u32,
    is_expired: bool,
    /// Uses of an old refresh token.
    replays: u32,
}

struct Servers {
    issued: Arc<Mutex<Issued>>,
    issuer: Upstream,
    tools: Upstream,
}

impl Servers {
    fn start() -> Self {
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

    fn conf(&self, refresh_token: &str, more: &str) -> Conf {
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
    fn renew(&self, nodes: &[Node]) {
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

fn call(node: &Node) -> bool {
    let call = mcp::request("2025-11-25", "tools/call", json!({"name": "crm__read"}));
    node.ask(&call).json()["result"]["content"][0]["text"] == "done"
}

fn await_call(node: &Node) {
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
fn nodes_share_the_tokens_and_use_none_twice() {
    let (servers, mut database) = (Servers::start(), Database::start());
    let conf = database.store_of(servers.conf("refresh-0", ENCRYPTION));
    let nodes = [(); 3].map(|()| Node::launch(&conf));
    nodes.iter().for_each(Node::await_ready);
    for _ in 0..3 {
        servers.renew(&nodes);
    }
    servers.renew(&nodes[..1]);
    servers.renew(&nodes[1..2]);

    // The first node may not know yet that the second has replaced its token.
    database.server.crash();
    assert!(call(&nodes[1]), "the access token is still valid");
    servers.issued.lock().unwrap().is_expired = true;
    assert!(!nodes.iter().any(call));
    assert_eq!(servers.issued.lock().unwrap().replays, 0);
    database.server.resume();
    await_call(&nodes[0]);
    let stored = "SELECT body FROM entity WHERE kind = 'mcp_grant'";
    let serial = format!("\"serial\":{}", servers.issued.lock().unwrap().number);
    eventually("the store has the token", || {
        database.rows(stored).contains(&serial).then_some(())
    });
    servers.renew(&nodes);

    let texts = [
        database.rows(stored),
        database.rows("SELECT * FROM audit_log"),
        nodes[0].process.log(),
    ];
    for text in texts {
        assert!(
            !text.contains("refresh-") && !text.contains("access-"),
            "{text}"
        );
    }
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
