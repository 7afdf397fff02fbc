//! Tyr as the first process of a container.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use crate::harness::ports;
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::wait::{SOON, within};

#[test]
fn sigterm_ends_a_start_also_in_a_container() {
    // A database that accepts connections and says nothing keeps the node starting.
    let database = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = database.local_addr().expect("bound").port();
    let folder = tempfile::tempdir().expect("a folder");
    let conf = format!(
        "version: 1\nserver: {{listen: \"{}\", admin_listen: \"{}\"}}\nstore: {{type: postgres, url: \"postgres://tyr@127.0.0.1:{port}/tyr?sslmode=disable\"}}\n",
        ports::free(),
        ports::free(),
    );
    std::fs::write(folder.path().join("tyr.yaml"), conf).expect("written");
    // As the first process of its own process table.
    let mut container = Command::new("unshare")
        .args(["--pid", "--fork", "--mount-proc", "--kill-child"])
        .arg(crate::harness::tyr_binary())
        .args(["serve", "--conf", "tyr.yaml"])
        .current_dir(folder.path())
        .spawn()
        .expect("unshare runs");
    let _connection = database.accept().expect("the node asks its database");
    let id = container.id();
    let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
    let node = children.expect("its child").trim().to_owned();
    let sent = Command::new("kill").args(["-TERM", &node]).status();
    assert!(sent.expect("kill runs").success());
    let begun = std::time::Instant::now();
    let ended = within(SOON, || container.try_wait().expect("it ran"));
    container.kill().ok();
    assert_timing!(begun.elapsed() < Duration::from_secs(5));
    assert!(ended.is_some_and(|status| status.success()), "{ended:?}");
}

also_timed!(sigterm_ends_a_start_also_in_a_container);
