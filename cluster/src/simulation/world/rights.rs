//! I11: the rights of a strict limit are conserved. None are created at any moment, and none are
//! missing once the faults have ended.
//!
//! Only fixed windows are checked. A sliding window frees rights at another moment on each node, so
//! there is no moment at which their sum is exact.

use policy::{Enforcement, Unit, WindowKind};

use super::World;
use crate::origin::Origin;

/// Where the rights of one limit are.
#[derive(Debug, Default)]
struct RightsBalance {
    /// Spent, or reserved by requests in flight.
    admitted: u64,
    /// The free rights of each node that serves.
    free: Vec<u64>,
    /// The part of them that is announced, so that the node may use it at once.
    announced: Vec<u64>,
    /// What killed processes may have used without a record.
    written_off: u64,
    /// What belongs to a lost data folder whose key the assignment lacks: its free rights, and what
    /// a killed process has announced beyond its records.
    in_lost_folders: u64,
}

impl World {
    /// The accounts of strict limits with a fixed window.
    fn conserved_accounts(&self) -> impl Iterator<Item = usize> {
        let limits = self.scenario.load.limits.iter().enumerate();
        limits
            .filter(|(_, spec)| spec.enforcement == Enforcement::Strict)
            .filter(|(_, spec)| spec.window == WindowKind::Fixed && spec.unit != Unit::Concurrent)
            .map(|(account, _)| account)
    }

    /// Returns `None` while the nodes are in different windows.
    fn rights_balance(&self, account: usize) -> Option<RightsBalance> {
        let books = &self.ledger.accounts[account];
        let mut balance = RightsBalance::default();
        let mut window = None;
        for node in &self.nodes {
            let serving = node.process.as_ref();
            let serving = serving.filter(|process| process.ready_at.is_some() && !process.draining);
            let Some(process) = serving else {
                continue;
            };
            let wall = node.time(self.now()).wall;
            if *window.get_or_insert(books.id.epoch(wall)) != books.id.epoch(wall) {
                return None;
            }
            let counter = &process.gateway.counters[account];
            let unused = counter.unused_rights(books.limit, wall);
            let free = unused.saturating_sub(counter.given_rights(wall));
            let announced = counter.announced_usage(books.limit, wall);
            let announced = announced.saturating_sub(counter.own_total(wall));
            balance.free.push(free);
            balance.announced.push(announced.min(free));
            balance.admitted = books.total(wall);
            let Some(rights) = process.core.rights_to(&books.text) else {
                continue;
            };
            balance.written_off += rights.written_off(wall);
            let exists = |key| self.nodes.iter().any(|node| node.key == key);
            let lost = rights.holders().filter(|holder| !exists(holder.node));
            balance.in_lost_folders = lost.map(|holder| holder.free).sum();
            let killed = self.observations.killed.iter();
            let lost = killed.filter(|run| !exists(run.node));
            let unrecorded =
                |run: &Origin| process.core.unrecorded_by_removed(*run, &books.text, wall);
            balance.in_lost_folders += lost.map(unrecorded).sum::<u64>();
        }
        Some(balance)
    }

    /// Checks that all nodes together could not exceed a limit, whichever of them gets requests.
    pub(super) fn watch_rights(&mut self) {
        let created = self.conserved_accounts().find_map(|account| {
            let books = &self.ledger.accounts[account];
            let balance = self.rights_balance(account)?;
            let usable = balance.admitted + balance.announced.iter().sum::<u64>();
            (usable > books.limit).then(|| {
                let (text, limit) = (&books.text, books.limit);
                format!("I11: more rights than {limit} on {text}: {balance:?}")
            })
        });
        if let Some(what) = created {
            self.violate(what);
        }
    }

    /// Describes a limit whose rights do not add up to its amount.
    pub(in super::super) fn rights_missing(&self) -> Option<String> {
        // Nodes of earlier versions keep a fixed part, and the others leave room for that.
        if self.scenario.old.contains(&true) {
            return None;
        }
        self.conserved_accounts().find_map(|account| {
            let books = &self.ledger.accounts[account];
            let balance = self.rights_balance(account)?;
            let free: u64 = balance.free.iter().sum();
            let blocked = balance.written_off + balance.in_lost_folders;
            (balance.admitted + free + blocked < books.limit).then(|| {
                let (text, limit) = (&books.text, books.limit);
                format!("I11: fewer rights than {limit} on {text}: {balance:?}")
            })
        })
    }
}
