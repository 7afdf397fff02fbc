//! Realtime sessions through a forward proxy.

use crate::harness::{Conf, Mock, Node};
use crate::isolated::harness::tinyproxy::Tinyproxy;
use crate::realtime::{await_event, handshake, respond};
use crate::websocket::Client;

#[test]
fn a_session_passes_through_the_outbound_proxy() {
    let (proxy, mock) = (Tinyproxy::start(), Mock::start());
    let setting = format!("outbound_proxy: {{url: '{}'}}", proxy.url());
    let node = Node::start(&Conf::for_upstream(mock.address).server(&setting));
    let mut client = Client::open_with(&node, &handshake());
    respond(&mut client, "[[mock tokens=5]]");
    let done = await_event(&mut client, "response.done");
    assert_eq!(done["response"]["usage"]["output_tokens"], 5);
    assert!(proxy.has_seen(&format!("CONNECT {}", mock.address)));
}
