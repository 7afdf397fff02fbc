//! Nodes find stored objects through their database.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use serde_json::json;

use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::{Conf, Node};
use crate::isolated::harness::database::{Database, as_member};
use crate::objects::{RESPONSES, ask, create, provider};

#[test]
fn every_node_of_a_store_finds_an_object() {
    let mut database = Database::start();
    let upstream = provider(&Arc::new(AtomicBool::new(true)));
    let conf = database.store_of(Conf::for_upstream(upstream.address));
    let nodes = [(); 2].map(|()| Node::start(&as_member(&conf)));
    for _ in 0..3 {
        let path = format!("{RESPONSES}/{}", create(&nodes[0], json!({})));
        let read = ask(&nodes[1], "GET", &path, KEY);
        assert_eq!(read.status(), 200, "{}", read.text());
        assert_eq!(ask(&nodes[1], "GET", &path, OTHER_KEY).status(), 404);
    }
    let known = format!("{RESPONSES}/{}", create(&nodes[0], json!({})));
    database.server.stop();
    assert_eq!(ask(&nodes[0], "GET", &known, KEY).status(), 200);
    let unknown = ask(&nodes[0], "GET", "/v1/responses/resp_unknown", KEY);
    assert_eq!(unknown.status(), 503);
    assert!(unknown.text().contains("store"), "{}", unknown.text());
}
