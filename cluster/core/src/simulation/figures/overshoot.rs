//! By how much a limit is passed when far more is asked of all nodes at once, from one moment to the
//! next.

use std::time::Duration;

use super::super::load::Request;
use super::super::network_conditions::NetworkConditions;
use super::super::node::SYNC;
use super::super::scenario::{DatabaseHealth, Operation};
use super::super::world::World;
use super::{
    FORMED, LIMIT, MeasurementOptions, TableWriter, head, line, per_minute, requests,
    without_faults,
};
use crate::config::PartitionPolicy;

/// The limit's window.
const WINDOW: Duration = Duration::from_secs(60);

/// What is asked goes on into the next window: what the first second of it used comes back then.
const LASTS: Duration = Duration::from_secs(65);

/// So many nodes take long: they are asked only until the limit is full, and less is compared.
const MANY: usize = 100;

/// Until then nothing of the first window has come back.
const BEFORE_ANYTHING_IS_BACK: Duration = Duration::from_secs(58);

/// How the limit is pressed.
#[derive(Clone, Copy, Debug)]
struct Press {
    seed: u64,
    nodes: usize,
    limit: u64,
    /// How many times the limit is asked for.
    over: u32,
    confirms_claims: bool,
    partition: PartitionPolicy,
    lasts: Duration,
    /// Cuts the first third off when half of the limit is used; what the database does then.
    cut: Option<DatabaseHealth>,
}

/// What came of it.
#[derive(Debug, Default)]
struct Pressed {
    /// What was counted in the limit's window beyond the limit, at any moment.
    worst: u64,
    /// The same before anything came back.
    worst_filling: u64,
    /// When each request was admitted.
    admitted: Vec<Duration>,
    /// Largest bound that a node told meanwhile.
    bound: u64,
    /// How many of them had waited for a claim.
    waited: u64,
}

pub(super) fn pressed(extent: &MeasurementOptions<'_>, text: &mut TableWriter<'_>) {
    head(
        text,
        "Overshoot of a limit of requests a minute, asked of all nodes at full rate from one moment on",
        &[
            "nodes",
            "limit",
            "asked",
            "full after",
            "served after a wait",
            "worst: first filling; later",
            "most in any 60 s",
            "told bound",
            "`R (S + D)`",
            "of the limit in the first 60 s",
            "worst without claims",
        ],
    );
    for nodes in extent.nodes {
        let cases = [(LIMIT / 10, 20), (LIMIT / 10, 2), (LIMIT, 2), (LIMIT, 20)];
        let cases = match extent.is_trial() {
            true => &cases[..1],
            false if *nodes < MANY => &cases[..],
            false => &cases[2..],
        };
        for (limit, over) in cases {
            pressed_line(extent, text, *nodes, *limit, *over);
        }
    }
}

fn pressed_line(
    extent: &MeasurementOptions<'_>,
    text: &mut TableWriter<'_>,
    nodes: usize,
    limit: u64,
    over: u32,
) {
    let filling = WINDOW / over;
    let runs = |confirms_claims| {
        let press = move |seed: &u64| Press {
            seed: *seed,
            nodes,
            limit,
            over,
            confirms_claims,
            partition: PartitionPolicy::Share,
            lasts: if nodes < MANY && !extent.is_trial() {
                LASTS
            } else {
                filling * 3 / 2 + Duration::from_secs(5)
            },
            cut: None,
        };
        let runs = extent.seeds.iter().map(|seed| run(press(seed)));
        runs.collect::<Vec<Pressed>>()
    };
    let worst = |runs: &[Pressed]| runs.iter().map(|run| run.worst).max().unwrap_or(0);
    let part = |amount: f64| 100.0 * amount / limit as f64;
    let told = |worst: u64| format!("{worst} = {:.2} %", part(worst as f64));
    let held = runs(true);
    let most = |of: fn(&Pressed) -> u64| held.iter().map(of).max().unwrap_or(0);
    let waited = most(|run| run.waited * 100 / run.admitted.len() as u64);
    let first = held.iter().map(|run| part(run.first_window() as f64));
    let unconfirmed = told(worst(&runs(false)));
    assert!(
        held.iter().all(|run| run.waited > 0),
        "the limit was not pressed"
    );
    let rate = (limit * u64::from(over)) as f64 / WINDOW.as_secs_f64();
    let formula = rate * (SYNC + NetworkConditions::LOCAL.longest()).as_secs_f64();
    line(
        text,
        format_args!(
            "| {nodes} | {limit} | {over}x | {:.1} s | {waited} % | {}; {} | {} | {} | {formula:.0} = {:.2} % | {:.1} % | {unconfirmed} |",
            held[0].full_after(limit).as_secs_f64(),
            most(|run| run.worst_filling),
            told(worst(&held)),
            most(Pressed::most_in_window),
            most(|run| run.bound),
            part(formula),
            first.fold(f64::MAX, f64::min),
        ),
    );
}

pub(super) fn partition(extent: &MeasurementOptions<'_>, text: &mut TableWriter<'_>) {
    head(
        text,
        "A third of the nodes cut off when half of a limit of 6000 a minute is used, 2x asked",
        &[
            "nodes",
            "partition",
            "the database, for both sides",
            "admitted in the first 60 s, of the limit",
            "worst",
            "told bound",
        ],
    );
    for nodes in extent.nodes {
        let cases = [
            (PartitionPolicy::Share, DatabaseHealth::Well),
            (PartitionPolicy::Share, DatabaseHealth::Down),
            (PartitionPolicy::Available, DatabaseHealth::Well),
            (PartitionPolicy::Available, DatabaseHealth::Down),
        ];
        let few = if extent.is_trial() { 1 } else { cases.len() };
        for (partition, store) in cases.into_iter().take(few) {
            let runs = extent.seeds.iter().map(|seed| {
                run(Press {
                    seed: *seed,
                    nodes: *nodes,
                    limit: LIMIT,
                    over: 2,
                    confirms_claims: true,
                    partition,
                    lasts: LASTS / if extent.is_trial() { 3 } else { 1 },
                    cut: Some(store),
                })
            });
            let runs: Vec<Pressed> = runs.collect();
            let part = |run: &Pressed| 100.0 * run.first_window() as f64 / LIMIT as f64;
            let name = match partition {
                PartitionPolicy::Share => "`share`",
                PartitionPolicy::Available => "`available`",
            };
            let reached = if store == DatabaseHealth::Well {
                "reachable"
            } else {
                "away"
            };
            line(
                text,
                format_args!(
                    "| {nodes} | {name} | {reached} | {:.1}-{:.1} % | {} | {} |",
                    runs.iter().map(part).fold(f64::MAX, f64::min),
                    runs.iter().map(part).fold(0.0, f64::max),
                    runs.iter().map(|run| run.worst).max().unwrap_or(0),
                    runs.iter().map(|run| run.bound).max().unwrap_or(0),
                ),
            );
        }
    }
}

/// One run: a formed cluster is asked, from one moment on.
fn run(press: Press) -> Pressed {
    // What the world itself asks never comes.
    let load = requests(1e-6, 1, vec![per_minute(0, press.limit)]);
    let mut world = without_faults(press.seed, press.nodes, load, 0.0);
    for node in &mut world.nodes {
        (node.confirms_claims, node.partition) = (press.confirms_claims, press.partition);
    }
    let began = FORMED * 2;
    world.run_until(began);
    let mut pressed = Pressed::default();
    let gap = WINDOW.div_f64((press.limit * u64::from(press.over)) as f64);
    let mut cut = press.cut;
    let mut next = began;
    while next < began + press.lasts {
        let node = world.rng.index(press.nodes);
        let open_for = world.rng.exponential(Duration::from_millis(500));
        world.arrive(
            node,
            Request {
                key: 0,
                predicted: 10,
                cached: 0,
                most: 10,
                used: 10,
                open_for,
            },
        );
        let admitted = world.observations.admitted as usize;
        pressed.admitted.resize(admitted, world.now() - began);
        pressed.look(&world, node);
        if pressed.admitted.len() as u64 * 2 >= press.limit
            && let Some(store) = cut.take()
        {
            let groups = (0..press.nodes).map(|node| u8::from(node * 3 < press.nodes));
            world.apply_operation(Operation::PartitionNetwork {
                groups: groups.collect(),
            });
            world.apply_operation(Operation::Database(store));
        }
        if world.now() < began + BEFORE_ANYTHING_IS_BACK {
            pressed.worst_filling = world.ledger.accounts[0].worst;
        }
        next += world.rng.exponential(gap);
        world.run_until(next);
    }
    assert_eq!(world.violation, None, "{press:?}");
    pressed.waited = world.observations.waited;
    pressed.worst = world.ledger.accounts[0].worst;
    pressed
}

impl Pressed {
    /// What a node says of the limit.
    fn look(&mut self, world: &World, node: usize) {
        let wall = world.nodes[node].time(world.now()).wall;
        let Some(process) = world.nodes[node].process.as_ref() else {
            return;
        };
        let standing = process.gateway.limits[0].standing(wall);
        self.bound = self.bound.max(standing.overshoot_bound.unwrap_or(0));
    }

    /// Until so much was admitted as the limit allows, less what rounding leaves.
    fn full_after(&self, limit: u64) -> Duration {
        let nearly = (limit - limit / 100) as usize;
        self.admitted.get(nearly).map_or(LASTS, |at| *at)
    }

    /// The most that was admitted in any window, by the onlooker's clock.
    fn most_in_window(&self) -> u64 {
        let (mut most, mut first) = (0, 0);
        for (last, at) in self.admitted.iter().enumerate() {
            while *at - self.admitted[first] >= WINDOW {
                first += 1;
            }
            most = most.max(last + 1 - first);
        }
        most as u64
    }

    fn first_window(&self) -> usize {
        self.admitted.partition_point(|at| *at < WINDOW)
    }
}
