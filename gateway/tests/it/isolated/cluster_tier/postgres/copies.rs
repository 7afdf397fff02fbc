//! A node starts from a copy of another node's data directory.

use std::process::Command;

use crate::backup::status;
use crate::harness::conf::KEY;
use crate::harness::wait::SOON;
use crate::harness::{Conf, Node, Upstream};
use crate::isolated::harness::database::{Database, as_member};

/// Returns a stopped node with this configuration, and a copy of the data directory of `original`.
fn copy_of(original: &Node, conf: &Conf) -> Node {
    let mut copy = Node::launch(&Conf::for_upstream(original.data));
    copy.process.kill();
    copy.write_conf(conf);
    let data = copy.folder().join("data");
    if data.exists() {
        std::fs::remove_dir_all(&data).unwrap();
    }
    let mut command = Command::new("cp");
    // A file may vanish during the copy, as it may during a real one, so the exit status is ignored.
    command
        .arg("-a")
        .arg(original.folder().join("data"))
        .arg(data)
        .output()
        .unwrap();
    copy
}

#[track_caller]
fn assert_refused(copy: &mut Node) {
    copy.launch_again();
    assert!(!copy.process.wait(SOON).expect("the copy exits").success());
    copy.await_log(&["runs elsewhere"]);
}

#[test]
fn a_copy_of_a_single_node_starts_only_after_the_original_has_stopped() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let conf = database.store_of(Conf::for_upstream(upstream.address));
    let mut original = Node::start(&conf);
    let mut copy = copy_of(&original, &conf);
    assert_refused(&mut copy);
    assert_eq!(status(&original, KEY), 200);

    original.interrupt();
    copy.start_again();
    assert_eq!(status(&copy, KEY), 200);
    assert_refused(&mut original);
}

#[test]
fn a_copy_of_a_member_never_takes_its_place_even_with_another_database() {
    let (upstream, database) = (Upstream::chat(), Database::start());
    let plain = Conf::for_upstream(upstream.address);
    let mut original = Node::start(&as_member(&database.store_of(plain.clone())));
    let mut staging = database.store_of(plain);
    let other = database.server.url(&database.server.database());
    staging.store = staging.store.replace(&database.url(), &other);
    let mut copy = copy_of(&original, &as_member(&staging));
    assert_refused(&mut copy);
    assert_eq!(status(&original, KEY), 200);

    original.interrupt();
    assert_refused(&mut copy);
    original.start_again();
    std::fs::remove_dir_all(copy.folder().join("data")).unwrap();
    std::fs::create_dir(copy.folder().join("data")).unwrap();
    copy.start_again();
}
