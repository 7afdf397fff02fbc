//! What a node and a site write to their disks, at one request a second.

use std::time::Duration;

use super::super::*;
use crate::harness::wait::look_for;

const REQUESTS: u64 = 65;

fn figure(node: &Node, file: &str, name: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{}/{file}", node.process.id())).unwrap();
    let rest = text
        .lines()
        .find_map(|line| line.strip_prefix(name))
        .unwrap();
    rest.split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
fn a_request_writes_at_most_32_kib() {
    let hub = Hub::start(1);
    let mut conf = Conf::for_upstream(hub.local.address);
    conf.models += &model("cent", "openai", "{input: 0, output: 10000}", 10_000);
    let nodes = [("node", Node::start(&conf)), ("site", hub.site(20, ""))];
    let written = |node: &Node| figure(node, "io", "write_bytes:");
    let before = nodes.each_ref().map(|(_, node)| written(node));
    for _ in 0..REQUESTS {
        for (_, node) in &nodes {
            assert_eq!(node.ask(&request(KEY, "cent", 25)).status(), 200);
        }
        look_for(Duration::from_secs(1), || {});
    }
    for ((name, node), before) in nodes.iter().zip(before) {
        let kib = (written(node) - before) / REQUESTS / 1_024;
        let anonymous = figure(node, "status", "RssAnon:") / 1_024;
        println!("{name}: {kib} KiB per request, {anonymous} MiB of anonymous memory");
        assert!(kib <= 32);
    }
}
