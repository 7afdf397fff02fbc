//! All nodes restarted one after the other behind HAProxy, whose configuration says no more than
//! where they are: checks every 2 s, three failures until a node gets nothing more, no retries of
//! requests that were sent.

use std::fmt::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::super::Check;
use super::super::restarts::roll;
use crate::harness::client::chat;
use crate::harness::process::Process;
use crate::harness::{Conf, Connection, eventually, ports};
use crate::isolated::harness::fleet::{Fleet, Plan};

const CLIENTS: usize = 8;

fn configuration(listen: SocketAddr, fleet: &Fleet) -> String {
    let mut text = format!(
        "defaults\n  mode http\n  timeout connect 2s\n  timeout client 60s\n  timeout server 60s\n\
         frontend llm\n  bind {listen}\n  default_backend tyr\n\
         backend tyr\n  option httpchk GET /readyz\n"
    );
    for (number, node) in fleet.nodes.iter().enumerate() {
        let (data, admin) = (node.data, node.admin.port());
        writeln!(text, "  server n{number} {data} check port {admin}").expect("a text");
    }
    text
}

/// Asks through the balancer, each time over a new connection, until told to stop. Returns what was
/// not served.
fn client(balancer: SocketAddr, stop: &AtomicBool, served: &AtomicU64) -> Vec<String> {
    let mut faults = Vec::new();
    while !stop.load(Ordering::SeqCst) {
        let answer = Connection::try_open(balancer).ok();
        let answer = answer.and_then(|mut open| open.try_exchange(&chat(2)));
        match answer {
            Some(answer) if answer.status() == 200 && answer.complete => {
                served.fetch_add(1, Ordering::SeqCst);
            }
            other => faults.push(format!("{:?}", other.map(|it| (it.status(), it.text())))),
        }
    }
    faults
}

#[test]
fn a_rolling_restart_behind_haproxy_loses_no_request() {
    let check = Check::begin("rolling restart");
    let mut plan = Plan::limited("");
    plan.conf = Box::new(|provider| Conf::for_upstream(provider).server("shutdown_delay: 10s"));
    let mut fleet = Fleet::start(3, plan);
    let folder = tempfile::tempdir().expect("a folder");
    let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, ports::free().port()));
    let file = folder.path().join("haproxy.cfg");
    std::fs::write(&file, configuration(listen, &fleet)).expect("written");
    let _haproxy = Process::start(
        "haproxy",
        Command::new("haproxy").arg("-db").arg("-f").arg(&file),
        &folder.path().join("log"),
    );
    eventually("haproxy serves", || {
        let answer = Connection::try_open(listen).ok()?.try_exchange(&chat(2))?;
        (answer.status() == 200).then_some(())
    });

    let (stop, served) = (AtomicBool::new(false), AtomicU64::new(0));
    let faults: Vec<String> = std::thread::scope(|scope| {
        let clients = [(); CLIENTS].map(|()| scope.spawn(|| client(listen, &stop, &served)));
        roll(&mut fleet);
        stop.store(true, Ordering::SeqCst);
        let faults = clients.map(|client| client.join().expect("a client"));
        faults.into_iter().flatten().collect()
    });
    let served = served.load(Ordering::SeqCst);
    let measured = format!("haproxy: {} lost, {served} served", faults.len());
    check.measured(measured, "0");
    assert!(faults.is_empty(), "{served} served, {faults:?}");
    assert!(served > 1_000, "{served}");
}
