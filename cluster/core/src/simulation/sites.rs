//! Edge sites and their hub over days: lost and late calls, crashes, full disks, and a week offline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{
    ActualUsage, BaseConfig, Candidate, Cell, CounterId, CounterTable, Demand, Enforcement,
    KeyHash, LeaseDenials, Limit, LimitCounter, ModelId, NanoUsd, OnTight, Reservation, Scope,
    Snapshot, Team, Timestamp, Tokens, VirtualKey,
};
use proto::site as wire;

use super::lease_table::LeaseTable;
use super::rng::SimRng;
use crate::Now;
use crate::lease_message::LeaseCall;
use crate::site::{
    ALLOWANCE_LIMIT, LeaseKey, SavedLease, SiteLeases, SiteLimits, SiteScope, Sites, allowance_id,
};
use crate::testing::fixture;

const USD: u64 = 1_000_000_000;
const DAY: Duration = Duration::from_secs(86_400);
const DAILY: &str = "team/team/usd/1d/calendar";
const MONTHLY: &str = "team/team/usd/1M/calendar";
/// 2027-01-28, so that a week includes the end of a month.
const START: Timestamp = Timestamp(1_801_094_400_000);

fn limits(table: &Arc<CounterTable>, budgets: &[(CounterId, u64)]) -> SiteLimits {
    let scope = |budgets: &[(CounterId, u64)]| {
        let limits = budgets.iter().map(|(id, amount)| Limit {
            id: id.clone(),
            amount: *amount,
            enforcement: Enforcement::Strict,
            counter: LimitCounter::new(table),
            shadow: false,
            on_tight: OnTight::Refuse,
            overridden: None,
        });
        Some(Arc::new(Scope {
            kind: budgets[0].0.scope,
            entity: budgets[0].0.entity.clone(),
            limits: limits.collect(),
        }))
    };
    let team = Team {
        name: "team".into(),
        customer: None,
        scope: scope(budgets),
        tools: None,
        models: Default::default(),
    };
    let base = BaseConfig {
        providers: vec![fixture::provider()],
        models: vec![fixture::model()],
        teams: vec![team],
        global: scope(&[(allowance_id(), ALLOWANCE_LIMIT)]),
        ..BaseConfig::default()
    };
    SiteLimits {
        policy: Snapshot::new(
            1,
            base,
            [VirtualKey {
                team: Some("team".into()),
                ..fixture::key("key")
            }],
        ),
        local: Default::default(),
    }
}

struct SimSite {
    scope: Arc<SiteScope>,
    process: Option<(SiteLeases, Snapshot)>,
    disk: BTreeMap<LeaseKey, SavedLease>,
    records: Vec<Cell>,
    running: Vec<(Reservation, u64)>,
    is_online: bool,
}

struct World {
    rng: SimRng,
    now: Now,
    budgets: Vec<(CounterId, u64)>,
    hub: Snapshot,
    store: LeaseTable,
    sites: Vec<SimSite>,
    /// The probability of each kind of fault.
    faults: f64,
    late_calls: Vec<(usize, Vec<wire::Claim>)>,
    /// What the provider has served, by budget and period.
    served: BTreeMap<(usize, i64), u64>,
}

impl World {
    fn new(seed: u64, budgets: &[(&str, u64)], allowances: &[u64]) -> Self {
        let budgets: Vec<_> = budgets
            .iter()
            .map(|(id, usd)| (id.parse().unwrap(), usd * USD))
            .collect();
        let site = |(index, usd): (usize, &u64)| {
            let terms = wire::Terms {
                name: index.to_string(),
                allowance_nano_usd: usd * USD,
                offline_for_ms: 7 * 86_400_000,
                keeps_local_models: true,
            };
            SimSite {
                scope: Arc::new(SiteScope {
                    terms,
                    teams: ["team".to_owned()].into(),
                    providers: [].into(),
                }),
                process: None,
                disk: BTreeMap::new(),
                records: Vec::new(),
                running: Vec::new(),
                is_online: true,
            }
        };
        let mut world = World {
            rng: SimRng::new(seed),
            now: Now {
                mono: Duration::ZERO,
                wall: START,
            },
            hub: limits(&Arc::default(), &budgets).policy,
            budgets,
            store: LeaseTable::default(),
            sites: allowances.iter().enumerate().map(site).collect(),
            faults: 0.0,
            late_calls: Vec::new(),
            served: BTreeMap::new(),
        };
        (0..allowances.len()).for_each(|site| world.kill(site));
        world.pass(Duration::from_secs(1));
        world
    }

    /// The running requests get no record.
    fn kill(&mut self, site: usize) {
        let (site, table) = (&mut self.sites[site], Arc::new(CounterTable::for_site()));
        for (reservation, _) in site.running.drain(..) {
            reservation.release(self.now.wall);
        }
        table.restore(&site.records);
        let limits = limits(&table, &self.budgets);
        site.process = Some((
            SiteLeases::new(
                table,
                limits.clone(),
                site.scope.terms.clone(),
                site.disk.clone().into_iter().collect(),
                self.now,
            ),
            limits.policy,
        ));
    }

    fn restart(&mut self, site: usize) {
        self.settle(site);
        let leases = self.sites[site].process.take().unwrap().0.close(self.now);
        write(&mut self.sites[site].disk, leases);
        self.kill(site);
    }

    fn leases(&mut self, site: usize) -> &mut SiteLeases {
        &mut self.sites[site].process.as_mut().unwrap().0
    }

    fn pass(&mut self, time: Duration) {
        self.now = Now {
            mono: self.now.mono + time,
            wall: self.now.wall.plus(time),
        };
        for site in 0..self.sites.len() {
            self.step(site);
            self.step(site);
        }
    }

    fn step(&mut self, index: usize) -> Option<Result<(), policy::LeaseDenial>> {
        let (site, now, is_disk_full) = (
            &mut self.sites[index],
            self.now,
            self.rng.gen_bool(self.faults),
        );
        let mut step = site
            .process
            .as_mut()
            .unwrap()
            .0
            .step(site.is_online, now, |leases| {
                !is_disk_full && write(&mut site.disk, leases)
            });
        if let Some(claims) = step.claims {
            let grants = if self.rng.gen_bool(self.faults) {
                self.late_calls.push((index, claims));
                None
            } else {
                Some(self.call(index, &claims)).filter(|_| !self.rng.gen_bool(self.faults))
            };
            self.leases(index).finish_round(grants, now);
        }
        if self.rng.gen_bool(self.faults)
            && let Some((site, claims)) = self.late_calls.pop()
        {
            self.call(site, &claims);
        }
        step.wakes.pop().map(|(_, result)| result)
    }

    fn call(&mut self, index: usize, claims: &[wire::Claim]) -> Vec<wire::Grant> {
        let all = Sites(
            self.sites
                .iter()
                .map(|it| {
                    (
                        KeyHash::new(it.scope.terms.name.as_bytes()),
                        it.scope.clone(),
                    )
                })
                .collect(),
        );
        let (scope, now) = (self.sites[index].scope.clone(), self.now);
        let decide = |claim: &wire::Claim| {
            let (request, grant) =
                all.lease_request(&scope, scope.origin(1), claim, &self.hub, now.wall)?;
            let amount = self.store.call(
                &LeaseCall {
                    reports: Vec::new(),
                    requests: vec![request],
                },
                |_, _| BTreeMap::new(),
                now.mono,
            )[0]
            .amount;
            for other in
                (0..self.sites.len()).filter(|other| *other != index && amount < claim.least)
            {
                if self.sites[other].is_online {
                    self.leases(other).recall(&claim.counter, now);
                }
            }
            Some(wire::Grant { amount, ..grant })
        };
        claims
            .iter()
            .map(decide)
            .map(Option::unwrap_or_default)
            .collect()
    }

    /// Starts a request that reserves `cost` and a half. Returns what it costs; 0 if it is refused.
    fn request(&mut self, site: usize, cost: u64) -> u64 {
        let (policy, now, mut denials) = (
            self.sites[site].process.as_ref().unwrap().1.clone(),
            self.now,
            LeaseDenials::default(),
        );
        let candidates = [Candidate {
            model: ModelId(0),
            demand: Demand {
                strict_cost: NanoUsd(cost + cost / 2),
                ..Demand::default()
            },
        }];
        let admitted = loop {
            let decision = policy::admit_after(
                &denials,
                &policy,
                policy.key_named("key").unwrap(),
                None,
                &candidates,
                now.wall,
            );
            self.leases(site).done(0);
            let shortfall = match decision.into_result().map_err(|it| it.shortfall) {
                Ok(admitted) => break admitted,
                Err(None) => return 0,
                Err(Some(shortfall)) => shortfall,
            };
            self.leases(site).wait(
                0,
                &Vec::from_iter(shortfall.needs().cloned()),
                Duration::from_secs(3),
                now,
            );
            if let Err(denial) = (0..100)
                .find_map(|_| self.step(site))
                .expect("the wait ends")
            {
                denials.add(shortfall.missing.counter, denial);
            }
        };
        for (index, (id, limit)) in self.budgets.iter().enumerate() {
            let served = self.served.entry((index, id.epoch(now.wall))).or_default();
            *served += cost;
            assert!(*served <= *limit, "{id} is exceeded: {served}");
        }
        self.sites[site].running.push((admitted.reservation, cost));
        cost
    }

    fn settle(&mut self, site: usize) {
        let site = &mut self.sites[site];
        for (reservation, cost) in site.running.drain(..) {
            let charges = reservation.settle(
                &ActualUsage {
                    requests: 1,
                    tokens: Tokens(0),
                    cost: NanoUsd(cost),
                },
                self.now.wall,
            );
            site.records.extend(charges.into_iter().map(|it| Cell {
                counter: it.counter.to_string(),
                epoch: it.epoch,
                amount: it.amount,
                expires_at: it.expires_at,
            }));
        }
    }
}

fn write(
    disk: &mut BTreeMap<LeaseKey, SavedLease>,
    leases: Vec<(LeaseKey, Option<SavedLease>)>,
) -> bool {
    for (key, lease) in leases {
        match lease {
            Some(lease) => disk.insert(key, lease),
            None => disk.remove(&key),
        };
    }
    true
}

#[test]
fn a_site_can_spend_its_allowance_in_a_week_offline_with_a_crash_each_day() {
    for seed in 0..3 {
        let mut world = World::new(seed, &[(DAILY, 120), (MONTHLY, 300)], &[100, 0]);
        world.sites[0].is_online = false;
        let (mut offline, mut online) = (0, 0);
        for step in 0..7 * 200 - 1 {
            let cost = world.rng.between(USD / 100, USD * 14 / 100);
            offline += world.request(0, cost);
            online += world.request(1, USD / 2);
            match step % 200 {
                50 => world.kill(0),
                100 | 150 => world.restart(0),
                _ => {}
            }
            (0..2).for_each(|site| world.settle(site));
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
        world.sites[0].is_online = true;
        world.pass(Duration::from_secs(1));
        assert_eq!(
            world.request(0, 10 * USD),
            10 * USD,
            "the contact renews the allowance"
        );
    }
}

#[test]
fn connected_sites_give_up_what_another_one_needs() {
    let mut world = World::new(1, &[(MONTHLY, 100)], &[200; 5]);
    let now = world.now;
    assert_eq!(world.leases(4).allowance_left(now), 18 * USD);
    let spent: u64 = (0..220)
        .map(|_| {
            world.settle(0);
            world.pass(Duration::from_secs(1));
            world.request(0, USD / 2)
        })
        .sum();
    assert_eq!(spent, 100 * USD - USD / 2);
}

#[test]
fn no_fault_lets_sites_exceed_a_budget() {
    for seed in 0..20 {
        let mut world = World::new(seed, &[(DAILY, 20), (MONTHLY, 60)], &[seed % 30, 5, 0]);
        world.faults = 0.1;
        let mut spent = 0;
        for _ in 0..1_000 {
            let (site, cost) = (world.rng.index(3), world.rng.between(1, USD));
            match world.rng.below(100) {
                0..2 => world.kill(site),
                2 => world.restart(site),
                3..6 => world.sites[site].is_online ^= true,
                6..8 => world.pass(DAY / 4),
                8..20 => world.pass(Duration::from_secs(2)),
                20..45 => world.settle(site),
                _ => spent += world.request(site, cost),
            }
        }
        assert!(spent > 20 * USD, "seed {seed}: {spent}");
    }
}
