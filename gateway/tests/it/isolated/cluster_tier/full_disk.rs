//! A single node on a small file system that another program fills.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;

use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, model};
use crate::harness::upstream::chat_completion;
use crate::harness::{Answer, Ask, Conf, Node, Upstream, eventually};
use crate::isolated::harness::fleet::WHOLE;

/// A file system of 64 MiB in place of the folder of a node.
pub(super) struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Starts the node again on an empty one.
    pub(super) fn under(node: &mut Node) -> Self {
        node.process.kill();
        let folder = node.folder().to_owned();
        let conf = fs::read(folder.join("tyr.yaml")).unwrap();
        let mut mount = Command::new("mount");
        let mounted = mount
            .args(["-t", "tmpfs", "-o", "size=64m", "tmpfs"])
            .arg(&folder);
        assert!(mounted.status().unwrap().success());
        fs::write(folder.join("tyr.yaml"), conf).unwrap();
        node.start_again();
        Self(folder)
    }

    /// Takes all space but `left` bytes, also what the node has released since the last call.
    pub(super) fn fill(&self, left: u64) {
        let mut options = File::options();
        let mut file = options
            .create(true)
            .append(true)
            .open(self.0.join("other"))
            .unwrap();
        for size in [1 << 20, 4_096] {
            while file.write_all(&vec![0; size]).is_ok() {}
        }
        file.set_len(file.metadata().unwrap().len() - left).unwrap();
    }

    pub(super) fn free(&self) {
        fs::remove_file(self.0.join("other")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

pub(super) fn await_degraded(node: &Node, reason: &str, is_listed: bool) {
    eventually(reason, || {
        let degraded = node.admin("GET", "/readyz").json()["degraded"].to_string();
        (degraded.contains(reason) == is_listed).then_some(())
    });
}

fn ask(node: &Node, model: &str) -> Answer {
    let body =
        json!({"model": model, "max_tokens": 100, "messages": [{"role": "user", "content": "hi"}]});
    node.ask(&Ask::post("/v1/chat/completions", &body).bearer(KEY))
}

/// Each request to `paid` costs $1 of a strict $10.
fn start() -> (Node, SmallDisk, Upstream) {
    let upstream = Upstream::start(|exchange| exchange.json(200, &chat_completion("pong", 1, 100)));
    let mut conf = Conf::for_upstream(upstream.address)
        .limited("budgets: [{limit_usd: 10, every: never, enforcement: strict}]");
    conf.models += &model("paid", "openai", "{input: 0, output: 10000}", 100);
    conf.models += &model("gift", "openai", "free", 100);
    conf.models += "  - {name: best, choices: [openai/paid, openai/gift]}\n";
    let mut node = Node::start(&conf);
    let disk = SmallDisk::under(&mut node);
    (node, disk, upstream)
}

fn paid_requests(upstream: &Upstream) -> usize {
    let seen = upstream.seen();
    seen.iter()
        .filter(|it| it.json()["model"] == "paid")
        .count()
}

#[test]
fn a_node_warns_refuses_only_what_it_cannot_record_and_recovers() {
    let _check = super::Check::begin("full disk");
    let (node, disk, upstream) = start();
    disk.fill(3 << 20);
    await_degraded(&node, "disk_low", true);
    assert_eq!(ask(&node, "paid").status(), 200);

    disk.fill(0);
    await_degraded(&node, "usage_file", true);
    let refused = ask(&node, "paid");
    assert_eq!(refused.status(), 503);
    assert_contains(&refused.text(), &["the disk of this node is full"]);
    assert_eq!(
        ["gift", "best"].map(|model| ask(&node, model).status()),
        [200, 200]
    );
    assert_eq!(paid_requests(&upstream), 1);

    disk.free();
    await_degraded(&node, "usage_file", false);
    await_degraded(&node, "disk_low", false);
    assert_eq!(ask(&node, "paid").status(), 200);
    node.records_exactly(4);
}

#[test]
fn restarts_on_a_full_disk_lose_no_record_and_forget_no_spend() {
    let _check = super::Check::begin("full disk");
    let (mut node, disk, upstream) = start();
    disk.fill(0);
    // These arrive before the node has noticed.
    while ask(&node, "paid").status() == 200 {}
    for _ in 0..3 {
        for _ in 0..30 {
            assert_eq!(ask(&node, "gift").status(), 200);
        }
        disk.fill(0);
        node.process.signal("INT");
        assert!(node.process.wait(WHOLE).expect("it ends").success());
        disk.fill(0);
        node.start_again();
    }
    disk.free();
    await_degraded(&node, "usage_file", false);
    while ask(&node, "paid").status() == 200 {}
    assert_eq!(paid_requests(&upstream), 10);
    node.records_exactly(100);
}
