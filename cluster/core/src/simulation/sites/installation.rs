//! One disk of a site, and the process that runs on it.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{Cell, Charge, CounterId, CounterTable, Reservation, Snapshot, Timestamp};

use super::{Config, Server, World, settle};
use crate::Now;
use crate::origin::Origin;
use crate::site::{LeaseKey, SavedLease, SiteLeases, SiteLimits, allowance_id};

#[derive(Clone, Debug, Default)]
pub(super) struct Disk {
    leases: BTreeMap<LeaseKey, SavedLease>,
    cells: Vec<Cell>,
    outbox: Vec<Charge>,
}

pub(super) struct Process {
    pub(super) leases: SiteLeases,
    pub(super) policy: Snapshot,
    pub(super) running: Vec<(Reservation, u64)>,
    pub(super) clock_offset_hours: i64,
    pub(super) has_hub_time: bool,
}

pub(super) struct Installation {
    pub(super) site: usize,
    pub(super) origin: Origin,
    pub(super) disk: Disk,
    pub(super) process: Process,
    pub(super) is_lost: bool,
    /// What the provider has served to it, and the hub has no record of.
    pub(super) unreported: BTreeMap<LeaseKey, u64>,
}

fn shifted(now: Now, hours: i64) -> Now {
    Now {
        wall: Timestamp(now.wall.0.saturating_add_signed(hours * 3_600_000)),
        ..now
    }
}

impl Disk {
    fn write(&mut self, leases: Vec<(LeaseKey, Option<SavedLease>)>) -> bool {
        for (key, lease) in leases {
            match lease {
                Some(lease) => self.leases.insert(key, lease),
                None => self.leases.remove(&key),
            };
        }
        true
    }
}

impl Process {
    fn start(
        config: &Config,
        site: usize,
        disk: &mut Disk,
        clock_offset_hours: i64,
        now: Now,
    ) -> Self {
        let now = shifted(now, clock_offset_hours);
        let table = Arc::new(CounterTable::for_site());
        // SQLite removes windows by the clock of the machine.
        disk.cells.retain(|cell| cell.expires_at > now.wall);
        table.restore(&disk.cells);
        let policy = config.policy(&table, Some(site));
        let limits = SiteLimits {
            policy: policy.clone(),
            local: Default::default(),
        };
        Self {
            leases: SiteLeases::new(
                table,
                limits,
                config.site(site).terms,
                disk.leases.clone().into_iter().collect(),
                now,
            ),
            policy,
            running: Vec::new(),
            clock_offset_hours,
            has_hub_time: false,
        }
    }

    pub(super) fn time(&self, now: Now) -> Now {
        if self.has_hub_time {
            now
        } else {
            shifted(now, self.clock_offset_hours)
        }
    }
}

impl World {
    /// Connects a machine with an empty disk, and returns its index.
    pub(super) fn install(&mut self, site: usize) -> usize {
        let index = self.installations.len();
        let mut disk = Disk::default();
        let process = Process::start(&self.config, site, &mut disk, 0, self.now);
        self.installations.push(Installation {
            site,
            origin: self.config.site(site).origin(index as u64),
            disk,
            process,
            is_lost: false,
            unreported: BTreeMap::new(),
        });
        self.set_online(index, true);
        index
    }

    pub(super) fn is_online(&self, index: usize) -> bool {
        self.hub
            .ledger
            .connected
            .contains(&self.installations[index].origin)
    }

    pub(super) fn set_online(&mut self, index: usize, is_online: bool) {
        let installation = &mut self.installations[index];
        if is_online {
            self.hub.ledger.connected.insert(installation.origin);
            installation.process.leases.claim_all_again();
        } else {
            self.hub.ledger.connected.remove(&installation.origin);
        }
    }

    /// Starts the next process. The running requests get no record. Returns the leases of the old one.
    pub(super) fn crash(&mut self, index: usize, clock_offset_hours: i64) -> SiteLeases {
        let Installation {
            site,
            disk,
            process,
            ..
        } = &mut self.installations[index];
        let now = process.time(self.now);
        let old = std::mem::replace(
            process,
            Process::start(&self.config, *site, disk, clock_offset_hours, self.now),
        );
        for (reservation, _) in old.running {
            reservation.release(now.wall);
        }
        old.leases
    }

    pub(super) fn restart(&mut self, index: usize, clock_offset_hours: i64) {
        self.finish_requests(index);
        let now = self.time_at(Server::Installation(index));
        let leases = self.crash(index, clock_offset_hours).close(now);
        self.installations[index].disk.write(leases);
        self.crash(index, clock_offset_hours);
    }

    pub(super) fn lose_disk(&mut self, index: usize) {
        self.crash(index, 0);
        self.set_online(index, false);
        self.installations[index].is_lost = true;
    }

    pub(super) fn forget(&mut self, site: usize) {
        self.hub
            .ledger
            .forget(&self.config.site(site).holder_name());
        for lost in self
            .installations
            .iter_mut()
            .filter(|other| other.site == site && other.is_lost)
        {
            for (key, amount) in std::mem::take(&mut lost.unreported) {
                *self.served.entry(key).or_default() -= amount;
            }
        }
    }

    pub(super) fn finish_requests(&mut self, index: usize) {
        let Installation { disk, process, .. } = &mut self.installations[index];
        let now = process.time(self.now).wall;
        for charge in process
            .running
            .drain(..)
            .flat_map(|(reservation, cost)| settle(reservation, cost, now))
        {
            disk.cells.push(Cell {
                counter: charge.counter.to_string(),
                epoch: charge.epoch,
                amount: charge.amount,
                expires_at: charge.expires_at,
            });
            disk.outbox.push(charge);
        }
    }

    fn report(&mut self, index: usize) {
        let installation = &mut self.installations[index];
        let mut charges = std::mem::take(&mut installation.disk.outbox);
        charges.retain(|charge| {
            let id: CounterId = charge.counter.parse().unwrap();
            id != allowance_id() && charge.epoch <= id.epoch(self.now.wall)
        });
        for charge in &charges {
            *installation
                .unreported
                .entry((Arc::clone(&charge.counter), charge.epoch))
                .or_default() -= charge.amount;
        }
        self.hub.record(installation.origin, &charges);
    }

    /// Lets an installation work until it has nothing more to claim, or a call fails.
    pub(super) fn run(&mut self, index: usize) {
        if self.installations[index].is_lost {
            return;
        }
        assert!(
            (0..1_000).any(|_| !self.step(index)),
            "{index} claims without end"
        );
        if self.is_online(index)
            && !self.hub.is_stalled
            && self.rng.gen_bool(1.0 - 5.0 * self.faults)
        {
            self.report(index);
        }
        if !self.hub.is_stalled
            && self.has_fault()
            && let Some((sender, claims)) = self.hub.late_claims.pop()
        {
            self.decide_claims(sender, &claims);
        }
    }

    fn step(&mut self, index: usize) -> bool {
        let is_disk_full = self.has_fault();
        let is_online = self.is_online(index);
        let Installation { disk, process, .. } = &mut self.installations[index];
        let step = process
            .leases
            .step(is_online, process.time(self.now), |leases| {
                !is_disk_full && disk.write(leases)
            });
        self.wakes.extend(
            step.wakes
                .into_iter()
                .map(|(_, result)| (Server::Installation(index), result)),
        );
        let Some(claims) = step.claims else {
            return false;
        };
        let response = if self.has_fault() {
            self.hub.late_claims.push((index, claims));
            None
        } else {
            self.serve_site(index, &claims)
                .filter(|_| !self.has_fault())
        };
        let is_answered = response.is_some();
        let process = &mut self.installations[index].process;
        process.has_hub_time |= is_answered;
        process
            .leases
            .finish_round(response, process.time(self.now));
        is_answered
    }
}
