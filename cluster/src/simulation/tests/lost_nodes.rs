//! Nodes that are away for longer than the lease of their share of strict limits.

use std::time::Duration;

use policy::{Enforcement, Unit, WindowKind};

use super::super::load::{LimitOwner, LimitSpec, Load};
use super::super::scenario::{Operation, Scenario};
use super::super::world::World;
use super::{check_seeds, outcome};

/// Requests per second.
const RATE: f64 = 100.0;

#[test]
fn simulation_of_lost_nodes() {
    check_seeds("LOST", 40, Scenario::lost_nodes);
}

/// In this cluster, a node is cut off and paused until the others have removed it. When it continues,
/// it must not take the messages that waited for it for new ones.
#[test]
fn simulation_of_a_node_that_was_removed_while_it_was_paused() {
    let scenario = Scenario {
        judges_recovery: false,
        ..Scenario::lost_nodes(1_034)
    };
    if let Err(what) = outcome(&scenario) {
        panic!("{what}");
    }
}

/// A node that never returns had most of the rights, or its share. The others can use them.
#[test]
fn simulation_returns_the_rights_of_a_lost_node() {
    for (busy, cut_off) in [(1, false), (1, true), (3, false), (3, true)] {
        let amount = 4_000;
        let limit = LimitSpec {
            of: LimitOwner::Team,
            unit: Unit::Requests,
            every: "1d",
            window: WindowKind::Fixed,
            amount,
            enforcement: Enforcement::Strict,
        };
        let load = Load {
            rate: RATE,
            keys: 1,
            evenly: true,
            limits: vec![limit],
            open_for: Duration::from_millis(300),
            failing: 0.0,
            skewed: false,
            busy,
        };
        let lasts = Duration::from_secs(120);
        let node = 0;
        let fault = match cut_off {
            true => Operation::CutOff { node },
            false => Operation::Crash {
                node,
                with_host: true,
            },
        };
        let mut scenario = Scenario::without_faults(7, 3, load, lasts);
        scenario.share_lease = Duration::from_secs(8);
        scenario.operations = vec![(Duration::from_secs(10), fault)];
        let mut world = World::new(scenario);
        world.run_until(Duration::from_secs(40));
        // From now on all requests go to the others.
        world.scenario.load.busy = 3;
        world.run_until(lasts);
        assert!(world.violation.is_none(), "{:?}", world.violation);
        let used: u64 = world.ledger.accounts[0].settled.values().sum();
        let what = format!("{busy} busy, cut off: {cut_off}: {used} of {amount}");
        println!("{what}");
        assert!((amount * 97 / 100..=amount).contains(&used), "{what}");
    }
}
