//! A node shuts down soon after a fault, and a new one takes its place.

use std::time::Duration;

use super::check_seeds;
use crate::simulation::rng::SimRng;
use crate::simulation::scenario::{Operation, Scenario};

const SECOND: Duration = Duration::from_secs(1);

/// The node that joins.
const NEW: usize = 3;

/// Like [`Scenario::strict`] with four nodes. One that was killed or has lost its links shuts down,
/// often before it is ready again. Others may have been killed with it.
fn replacement(seed: u64) -> Scenario {
    let mut rng = SimRng::new(seed ^ 0x4e91);
    let mut scenario = Scenario::strict((seed ^ (1 << 42)) * 2 + 1);
    let operations = &mut scenario.operations;
    let (old, mut at) = (rng.index(NEW), rng.time(6 * SECOND, 10 * SECOND));
    let is_apart = rng.gen_bool(0.5);
    if is_apart {
        let groups = (0..=NEW).map(|node| u8::from(node == old)).collect();
        let since = at - rng.time(Duration::ZERO, 4 * SECOND);
        operations.push((since, Operation::PartitionNetwork { groups }));
    }
    if !is_apart || rng.gen_bool(0.5) {
        let (killed_at, keeps_key) = (at, seed % 8 != 3);
        for later in (0..*rng.pick(&[1, 2, 3])).rev() {
            let (node, with_host) = ((old + later) % NEW, rng.gen_bool(0.5));
            at = killed_at + rng.time(SECOND / 5, 3 * SECOND);
            operations.push((killed_at, Operation::Crash { node, with_host }));
            operations.push((at, Operation::Start { node, keeps_key }));
        }
    }
    let most = *rng.pick(&[SECOND / 4, SECOND, 4 * SECOND]);
    at += rng.time(Duration::ZERO, most);
    operations.push((at, Operation::Leave { node: old }));
    let joins_at = at - 2 * SECOND + rng.time(Duration::ZERO, 3 * SECOND);
    operations.retain(|(_, it)| !matches!(it, Operation::Start { node: NEW, .. }));
    operations.sort_by_key(|(at, _)| *at);
    scenario.joins_at[NEW] = joins_at;
    // The simulation has no journal, by which usage that only a disk knows would reach the store.
    scenario.judges_recovery = false;
    if seed.is_multiple_of(5) {
        scenario.use_long_windows(&mut rng);
    }
    scenario
}

#[test]
fn simulation_of_replaced_nodes() {
    check_seeds("REPLACE", 40, replacement);
}
