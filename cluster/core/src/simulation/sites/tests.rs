//! What sites can spend without faults, and that no fault lets them exceed a budget.

use super::Server::{Installation as Site, Node};
use super::*;

const PLENTY: u64 = 1_000_000;
const CENT: u64 = USD / 100;

impl World {
    /// Spends up to `most` cents with the first key, ten at a time, until a request is refused.
    fn spend(&mut self, server: Server, most: u64) -> u64 {
        let served = (0..most / 10).take_while(|_| {
            let cost = self.request(server, 0, 10 * CENT);
            self.advance(SECOND / 2);
            if let Site(index) = server {
                self.finish_requests(index);
                self.run(index);
            }
            cost > 0
        });
        served.count() as u64 * 10
    }

    /// A request reserves more than it costs, so the last one does not fit.
    #[track_caller]
    fn assert_left(&mut self, server: Server, cents: u64) {
        let spent = self.spend(server, PLENTY);
        assert!(
            (cents.saturating_sub(20)..=cents).contains(&spent),
            "{server:?} spent {spent} of {cents}"
        );
    }

    fn converge(&mut self) {
        (0..5).for_each(|_| self.pass(SECOND * 15));
    }

    fn disconnect_all(&mut self) {
        (0..self.installations.len()).for_each(|index| self.set_online(index, false));
    }

    /// Returns what was served.
    fn random_event(&mut self) -> u64 {
        // A few sites and keys get most of the traffic, so that their budgets run out.
        let sites = self.config.allowances.len();
        let site = if self.rng.gen_bool(0.7) {
            self.rng.index(4) * self.config.teams % sites
        } else {
            self.rng.index(sites)
        };
        let alive: Vec<_> = (0..self.installations.len())
            .filter(|index| {
                self.installations[*index].site == site && !self.installations[*index].is_lost
            })
            .collect();
        let index = *self.rng.pick(&alive);
        let of_team = if self.rng.gen_bool(0.7) {
            0
        } else {
            self.rng.index(self.config.daily.len() / self.config.teams)
        };
        let key = of_team * self.config.teams + site % self.config.teams;
        let hours = *self
            .rng
            .pick(&[0, 0, 0, 3, -3, 24, -24, 72, 9_000, -400_000]);
        let cost = self.rng.between(1, 2 * USD);
        match self.rng.below(200) {
            0..4 => drop(self.crash(index, hours)),
            4..8 => self.restart(index, hours),
            8..12 => self.installations[index].process.clock_offset_hours = hours,
            12..16 => self.set_online(index, false),
            16..24 => self.set_online(index, true),
            24 => {
                self.lose_disk(index);
                self.install(site);
            }
            25 if alive.len() == 1 => {
                self.install(site);
            }
            26..30 if !self.hub.is_stalled && alive.iter().all(|index| self.is_online(*index)) => {
                self.forget(site)
            }
            30..34 => self.hub.is_stalled = true,
            34..44 => self.hub.resume(),
            44..47 => self.pass(DAY / 3),
            47..52 => self.pass(SECOND * 4),
            52..95 => self.finish_requests(index),
            number @ 95..125 => return self.request(Node(number as usize % 2), key, cost),
            _ => return self.request(Site(index), key, cost),
        }
        0
    }
}

/// Every hundredth seed has 200 sites and 2,000 budgets.
fn run(seed: u64) {
    let mut rng = SimRng::new(!seed);
    let (teams, keys, sites) = if seed.is_multiple_of(100) {
        (50, 2_000, 200)
    } else {
        (1, 1 + rng.index(3), 1 + rng.index(5))
    };
    let config = Config {
        teams,
        daily: (0..keys).map(|_| rng.between(5, 30)).collect(),
        monthly: rng.between(40, 200),
        allowances: (0..sites).map(|_| *rng.pick(&[0, 2, 4, 10, 50])).collect(),
        offline_days: rng.between(1, 4),
    };
    let mut world = World::new(seed, config);
    world.faults = *rng.pick(&[0.0, 0.03, 0.1]);
    let served: u64 = (0..600).map(|_| world.random_event()).sum();
    // The requests within stalls may have taken the rest.
    assert!(served > 0 && world.served.values().any(|amount| *amount > 2 * USD));
    for index in 0..world.installations.len() {
        world.finish_requests(index);
    }
}

#[test]
fn a_site_can_spend_its_allowance_in_a_week_offline_with_a_crash_each_day() {
    for seed in 0..3 {
        let mut world = World::new(seed, Config::one_key(120, 300, &[100, 0]));
        world.set_online(0, false);
        let mut offline = 0;
        let mut online = 0;
        for step in 0..7 * 200 - 2 {
            let cost = world.rng.between(CENT, 14 * CENT);
            offline += world.request(Site(0), 0, cost);
            online += world.request(Site(1), 0, USD / 2);
            match step % 200 {
                50 => drop(world.crash(0, 0)),
                100 | 150 => world.restart(0, 0),
                _ => {}
            }
            (0..2).for_each(|index| world.finish_requests(index));
            world.pass(DAY / 200);
        }
        assert!(
            (97 * USD..=100 * USD).contains(&offline),
            "seed {seed}: {offline}"
        );
        assert!(
            online >= 7 * 19 * USD,
            "the rest of each day stays usable: {online}"
        );
        world.set_online(0, true);
        world.pass(SECOND);
        assert_eq!(
            world.spend(Site(0), 1_000),
            1_000,
            "the contact renews the allowance"
        );
    }
}

#[test]
fn each_of_200_sites_keeps_its_allowance_of_a_budget_that_covers_all() {
    let mut world = World::new(1, Config::one_key(200, PLENTY, &[1; 200]));
    world.disconnect_all();
    world.pass(DAY * 6);
    world.assert_left(Node(0), 0);
    (0..200).for_each(|index| world.assert_left(Site(index), 100));
}

#[test]
fn idle_sites_block_a_tenth_and_can_serve_a_first_request_offline() {
    for sites in [1, 200] {
        let mut world = World::new(1, Config::one_key(50, PLENTY, &vec![100; sites]));
        world.disconnect_all();
        world.pass(DAY * 3);
        world.assert_left(Node(0), 4_500);
        for index in 0..sites {
            assert_eq!(world.request(Site(index), 0, CENT), CENT);
            world.finish_requests(index);
        }
    }
}

#[test]
fn new_idle_sites_do_not_add_to_the_tenth_of_an_offline_one() {
    let mut world = World::new(1, Config::one_key(50, PLENTY, &[100]));
    world.disconnect_all();
    world.config.allowances.push(100);
    world.hub.sites = world.config.sites();
    world.install(1);
    world.converge();
    world.disconnect_all();
    world.assert_left(Node(0), 4_500);
}

#[test]
fn connected_sites_make_nobody_refuse() {
    for server in [Node(0), Site(0)] {
        for allowance in [4, 200] {
            World::new(1, Config::one_key(20, PLENTY, &[allowance; 5])).assert_left(server, 2_000);
        }
    }
}

#[test]
fn shares_of_later_periods_follow_use_and_end_with_it() {
    for (idle_days, expected) in [(0, [3_010, 1_010, 10]), (8, [10, 10, 10])] {
        let mut world = World::new(1, Config::one_key(50, PLENTY, &[100; 50]));
        assert_eq!(world.spend(Site(0), 900) + world.spend(Site(1), 300), 1_200);
        world.pass(DAY * idle_days + SECOND * 300);
        (0..2).for_each(|_| world.converge());
        world.disconnect_all();
        world.pass(DAY * 2);
        for (index, cents) in expected.into_iter().enumerate() {
            let spent = world.spend(Site(index), PLENTY);
            assert!(
                spent.abs_diff(cents) <= cents / 4 + 10,
                "site {index} spent {spent} of {cents}"
            );
        }
    }
}

#[test]
fn two_installations_divide_the_allowance_until_one_is_forgotten() {
    let mut world = World::new(1, Config::one_key(100, PLENTY, &[10]));
    let second = world.install(0);
    world.converge();
    world.disconnect_all();
    (0..2).for_each(|index| world.assert_left(Site(index), 500));
    (0..2).for_each(|index| world.set_online(index, true));
    world.converge();
    world.lose_disk(0);
    world.forget(0);
    world.converge();
    world.disconnect_all();
    world.assert_left(Node(0), 8_020);
    world.assert_left(Site(second), 1_000);
}

#[test]
fn a_start_with_a_wrong_clock_neither_renews_nor_blocks_a_budget() {
    for hours in [24, 72, 9_000, -72] {
        for is_online in [true, false] {
            let mut world = World::new(1, Config::one_key(10, PLENTY, &[10]));
            assert_eq!(world.spend(Site(0), 400), 400);
            world.set_online(0, is_online);
            world.restart(0, hours);
            world.converge();
            world.installations[0].process.clock_offset_hours = 0;
            world.converge();
            assert_eq!(world.spend(Site(0), 100), 100);
            world.restart(0, 0);
            world.assert_left(Site(0), 500);
        }
    }
}

#[test]
fn the_ledger_tells_an_older_copy_of_a_disk_what_it_has_spent() {
    let mut world = World::new(1, Config::one_key(10, PLENTY, &[2]));
    let copy = world.installations[0].disk.clone();
    assert_eq!(world.spend(Site(0), 700), 700);
    world.installations[0].disk = copy;
    world.crash(0, -1);
    world.converge();
    world.assert_left(Site(0), 300);
}

#[test]
fn without_postgres_nodes_grant_the_rest_only_if_one_knows_the_whole_ledger() {
    for (empty_disks, truncates, left) in [
        (0, false, 600),
        (1, false, 600),
        (2, false, 0),
        (0, true, 0),
    ] {
        let mut world = World::new(1, Config::one_key(10, PLENTY, &[4]));
        world.hub.truncates = truncates;
        world.converge();
        world.hub.is_stalled = true;
        (0..empty_disks).for_each(|node| world.hub.nodes[node].disk = Default::default());
        (0..2).for_each(|node| world.restart_node(node));
        world.pass(DAY * 2);
        world.assert_left(Node(0), left);
        world.assert_left(Site(0), 400);
    }
}

#[test]
fn a_lease_counts_even_if_postgres_stalls_right_after_it() {
    for node in 0..2 {
        let mut world = World::new(1, Config::one_key(10, PLENTY, &[4]));
        world.hub.is_stalled = true;
        world.assert_left(Node(node), 600);
    }
}

#[test]
fn nodes_put_back_the_leases_of_sites_that_postgres_has_lost() {
    let mut world = World::new(1, Config::one_key(10, PLENTY, &[4]));
    world.converge();
    world.hub.ledger = Default::default();
    world.hub.store_id += 1;
    world.assert_left(Node(0), 600);
    world.assert_left(Site(0), 400);
}

/// A hundred seeds take too long for `make test`.
mod cluster_tier {
    use super::*;

    /// `SITE_FIRST` and `SITE_SEEDS` choose the seeds.
    #[test]
    fn simulation_of_sites_with_faults() {
        let number =
            |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
        let first = number("SITE_FIRST", 0);
        let seeds = first..first + number("SITE_SEEDS", 100);
        let failed: Vec<_> = seeds
            .filter(|seed| std::panic::catch_unwind(|| run(*seed)).is_err())
            .collect();
        assert!(failed.is_empty(), "these seeds fail: {failed:?}");
    }
}
