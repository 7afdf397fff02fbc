//! A strict limit with short windows: each of them is used, and none is exceeded.

use std::net::SocketAddr;

use super::windows::timed_fleet;
use super::{Check, Scale, scale};
use crate::harness::api::now_ms;
use crate::harness::client::chat;
use crate::harness::pressure::{Pressure, count};
use crate::harness::timing::{also_timed, assert_timing};

/// Offers five times the limit to these nodes. The provider counts what each window admitted.
#[track_caller]
fn press(name: &str, clients: &[usize]) {
    let check = Check::begin("rate limit");
    let scale = scale();
    let Scale { limit, window, .. } = *scale;
    let limits = format!(
        "rate_limits: [{{requests: {limit}, every: {window}, window: fixed, enforcement: strict}}]"
    );
    let (arrived, _provider, fleet) = timed_fleet(limits, &[]);
    let targets: Vec<SocketAddr> = clients.iter().map(|node| fleet.nodes[*node].data).collect();
    let pace = scale.window_length * targets.len() as u32 / (5 * limit as u32);
    let length = scale.window_length.as_millis() as u64;
    let first = now_ms() / length + 1;
    let pressure = Pressure::start(&targets, &chat(5), pace);
    let heard = pressure.after(5 * limit * u64::from(scale.windows + 1) / clients.len() as u64);
    let arrived = arrived.lock().expect("no panic while it is held");
    let admitted: Vec<u64> = (first..first + u64::from(scale.windows))
        .map(|window| arrived.iter().filter(|at| **at / length == window).count() as u64)
        .collect();
    // A request of each client may be on its way to the provider when a window ends.
    let allowed = limit * scale.utilization / 100..=limit + clients.len() as u64;
    check.measured(
        format!("strict, {name}: {admitted:?} in windows of {window}"),
        format!("{} to {}", allowed.start(), allowed.end()),
    );
    assert_eq!(count(&heard, 0), 0, "every request has an answer");
    assert!(
        admitted.iter().all(|it| it <= allowed.end()),
        "{admitted:?}"
    );
    assert!(count(&heard, 200) > limit, "no new window has begun");
    assert_timing!(
        admitted.iter().all(|it| allowed.contains(it)),
        "{admitted:?}"
    );
}

#[test]
fn three_nodes_use_each_window() {
    press("even", &[0, 1, 2, 0, 1, 2]);
}

#[test]
fn one_node_uses_each_window() {
    press("one node", &[1, 1, 1]);
}

also_timed!(three_nodes_use_each_window, one_node_uses_each_window);
