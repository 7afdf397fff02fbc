//! Realtime sessions under the strict limits of a cluster.

use crate::realtime::{await_event, handshake, respond};
use crate::websocket::Client;

#[test]
fn responses_wait_for_their_leases_in_a_cluster() {
    let few = super::loopback::Few::start(
        2,
        "rate_limits: [{requests: 2, every: 1h, enforcement: strict}]",
    );
    let mut client = Client::open_with(&few.nodes[0], &handshake());
    for _ in 0..2 {
        respond(&mut client, "[[mock tokens=1 input=1]]");
        await_event(&mut client, "response.done");
    }
    assert_eq!(few.nodes[1].ask(&handshake()).status(), 429);
    respond(&mut client, "[[mock tokens=500 token_ms=20 input=3]]");
    await_event(&mut client, "error");
}
