//! Sign-outs and lock-outs hold on every node, after restarts and without Postgres.

use super::Check;
use crate::access::{ANN, lock_out, sign_in, sign_out, statuses, token, value};
use crate::harness::api::ENCRYPTION;
use crate::harness::conf::ADMIN;
use crate::harness::eventually;
use crate::isolated::harness::fleet::{Fleet, Plan};
use crate::sso::{Accounts, conf, login};

fn start() -> (Accounts, Fleet) {
    let accounts = Accounts::start();
    let issuer = accounts.issuer.address;
    let plan = Plan {
        conf: Box::new(move |outside| {
            let mut conf = conf((outside.ip(), issuer.port()).into());
            conf.more = ENCRYPTION.to_owned();
            conf
        }),
        also: vec![issuer],
        ..Plan::limited("")
    };
    (accounts, Fleet::start(3, plan))
}

#[track_caller]
fn everywhere<const N: usize>(fleet: &Fleet, credentials: [&str; N], status: u16) {
    for node in &fleet.nodes {
        assert_eq!(statuses(node, credentials), [status; N]);
    }
}

#[test]
fn access_ends_on_all_nodes() {
    let _check = Check::begin("access");
    let (accounts, mut fleet) = start();
    let nodes = &fleet.nodes;
    let [ann, bob] = ["ann", "bob"].map(|name| {
        let session = accounts.session(&nodes[0], name);
        [
            token(&nodes[1], &session, name),
            value(&login(&nodes[2], &session)),
            session,
        ]
    });
    let [ann, bob] = [&ann, &bob].map(|all| all.each_ref().map(String::as_str));
    let sessions = [0, 1, 2].map(|node| accounts.session(&nodes[node], "eve"));
    let sessions = sessions.each_ref().map(String::as_str);
    everywhere(&fleet, sessions, 200);
    // All nodes change the same record.
    std::thread::scope(|scope| {
        for (node, session) in nodes.iter().zip(sessions) {
            scope.spawn(move || sign_out(node, session));
        }
    });
    everywhere(&fleet, sessions, 401);
    let records = "SELECT count(*) FROM entity WHERE kind = 'sessions'";
    assert_eq!(fleet.database.rows(records), "1");

    everywhere(&fleet, ann, 200);
    assert_eq!(lock_out(&nodes[0], ANN).json()["applied_on"], "3/3");
    everywhere(&fleet, ann, 401);
    everywhere(&fleet, bob, 200);

    fleet.database.server.crash();
    let nodes = &fleet.nodes;
    assert_eq!(lock_out(&nodes[1], "corp/bob@example.com").status(), 503);
    let during = sign_in(&nodes[0], ADMIN);
    sign_out(&nodes[1], &during);
    everywhere(&fleet, [&during, bob[0], bob[1]], 401);
    fleet.database.server.resume();
    eventually("the lock-out completes", || {
        (lock_out(&fleet.nodes[2], "corp/bob@example.com").status() == 200).then_some(())
    });

    fleet.nodes.iter_mut().for_each(|node| node.process.kill());
    fleet.nodes.iter_mut().for_each(|node| node.launch_again());
    fleet.await_whole();
    for ended in [sessions, ann, bob] {
        everywhere(&fleet, ended, 401);
    }
    everywhere(&fleet, [&during], 401);
    everywhere(&fleet, [&accounts.session(&fleet.nodes[0], "eve")], 200);
}
