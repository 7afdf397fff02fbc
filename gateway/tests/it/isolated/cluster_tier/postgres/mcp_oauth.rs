//! Nodes share the OAuth tokens of MCP servers through their database.

use crate::harness::api::ENCRYPTION;
use crate::harness::{Node, eventually};
use crate::isolated::harness::database::{Database, as_member};
use crate::mcp_oauth::{Servers, await_call, call};

#[test]
fn nodes_share_the_tokens_and_use_none_twice() {
    let (servers, mut database) = (Servers::start(), Database::start());
    let conf = database.store_of(servers.conf("refresh-0", ENCRYPTION));
    let nodes = [(); 3].map(|()| Node::launch(&as_member(&conf)));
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
