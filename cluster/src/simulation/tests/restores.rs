//! A database that comes back with an earlier assignment of shares, and earlier terms.

use std::time::Duration;

use policy::WindowKind;

use super::super::database::SharesBackup;
use super::super::scenario::{DatabaseHealth, Operation};
use super::super::world::World;
use super::renames::turns;
use super::strict_service::served_by;

const SECOND: Duration = Duration::from_secs(1);

/// A node gets a new key at 45 s, which the backup lacks. The database is away from 55 s to 65 s, and
/// the first `restarted` nodes restart meanwhile. Later each node in turn gets all requests.
#[test]
fn simulation_of_a_restore_leaves_the_limit_usable() {
    let start = |node, keeps_key| Operation::Start { node, keeps_key };
    for (restarted, is_empty) in [(0, false), (1, false), (3, false), (0, true), (3, true)] {
        for (every, window) in [("1h", WindowKind::Sliding), ("1d", WindowKind::Fixed)] {
            let mut scenario = turns(every, window);
            scenario.share_lease = SECOND * 600;
            scenario.operations = vec![
                (SECOND * 40, Operation::Leave { node: 2 }),
                (SECOND * 45, start(2, false)),
                (SECOND * 55, Operation::Database(DatabaseHealth::Down)),
                (SECOND * 65, Operation::Database(DatabaseHealth::Well)),
            ];
            for node in 0..restarted {
                let restart = [(56, Operation::Leave { node }), (63, start(node, true))];
                (scenario.operations).extend(restart.map(|(at, it)| (SECOND * at, it)));
            }
            let mut world = World::new(scenario);
            world.run_until(SECOND * 10);
            let backup = match is_empty {
                true => SharesBackup::default(),
                false => world.database.back_up_shares(),
            };
            world.run_until(SECOND * 60);
            let stored = |world: &World| world.database.back_up_shares().outcome.unwrap().body;
            let lost = stored(&world);
            assert!(backup.outcome.iter().all(|it| it.body != lost));
            world.database.restore_shares(backup);

            let case = format!("{restarted} restarted, {is_empty}, {every}");
            let (refused, admitted) = served_by(&mut world, SECOND * 100, SECOND * 190);
            assert!(refused * 20 < admitted, "{case}: {refused}, {admitted}");
            assert_eq!(stored(&world), lost, "{case}");
        }
    }
}

/// No node has a copy, and the nodes are the same as in the backup again, so no change makes a new assignment.
#[test]
fn simulation_of_an_assignment_that_no_node_remembers() {
    let keeps_key = true;
    let mut scenario = turns("1d", WindowKind::Fixed);
    scenario.share_lease = SECOND * 600;
    scenario.bursts = vec![(SECOND * 160..SECOND * 190, 1)];
    scenario.operations = vec![
        (SECOND * 20, Operation::Leave { node: 2 }),
        (SECOND * 100, Operation::Start { node: 2, keeps_key }),
    ];
    for node in 0..3 {
        let start = Operation::Start { node, keeps_key };
        let restart = [
            (SECOND * 110, Operation::Leave { node }),
            (SECOND * 125, start),
        ];
        scenario.operations.extend(restart);
    }
    let mut world = World::new(scenario);
    world.run_until(SECOND * 10);
    let backup = world.database.back_up_shares();
    world.run_until(SECOND * 120);
    assert_ne!(world.database.back_up_shares().outcome, backup.outcome);
    world.database.restore_shares(backup);
    for node in &mut world.nodes {
        node.assignment_copy = None;
    }
    let (refused, admitted) = served_by(&mut world, SECOND * 160, SECOND * 190);
    assert!(refused == 0 && admitted > 100, "{refused}, {admitted}");
}

#[test]
fn simulation_of_a_data_folder_from_another_cluster() {
    let cluster = |seed, at| {
        let mut scenario = turns("1d", WindowKind::Fixed);
        scenario.seed = seed;
        let (node, keeps_key) = (0, false);
        scenario.operations = vec![
            (SECOND * at, Operation::Leave { node }),
            (SECOND * (at + 8), Operation::Start { node, keeps_key }),
        ];
        let mut world = World::new(scenario);
        world.run_until(SECOND * 60);
        world
    };
    let (mut world, other) = (cluster(1, 20), cluster(2, 40));
    let stored = world.database.back_up_shares().outcome;
    let foreign = other.nodes[1].assignment_copy.clone();
    assert!(foreign.as_ref().unwrap().at > stored.as_ref().unwrap().at);
    let (node, keeps_key, with_host) = (1, true, false);
    world.apply_operation(Operation::Crash { node, with_host });
    world.nodes[node].assignment_copy = foreign;
    world.apply_operation(Operation::Start { node, keeps_key });
    world.run_until(SECOND * 90);
    assert_eq!(world.database.back_up_shares().outcome, stored);
}
