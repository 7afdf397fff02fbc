//! The two nodes of the hub, and their Postgres.

use std::ops::RangeInclusive;
use std::sync::Arc;

use policy::{Charge, CounterTable, Snapshot};
use proto::site as wire;

use super::super::site_ledger::SiteLedger;
use super::{Config, Server, USD, World};
use crate::cell::Amounts;
use crate::config::LeaseConfig;
use crate::lease::{Fleet, KnownUsage, LeaseEffect, LeaseInput, Leases};
use crate::lease_message::{
    LeaseCall, LeaseGrants, LedgerCursor, LedgerUpdate, SavedLeases, SiteTotal,
};
use crate::origin::Origin;
use crate::site::Sites;
use crate::testing::origin;

/// The id of a site's call at a node. Requests have 0.
const SITE_CALL: u64 = 1;

pub(super) struct HubNode {
    leases: Leases,
    table: Arc<CounterTable>,
    pub(super) policy: Snapshot,
    pub(super) disk: SavedLeases,
}

#[derive(Default)]
pub(super) struct Hub {
    pub(super) nodes: Vec<HubNode>,
    pub(super) sites: Sites,
    pub(super) ledger: SiteLedger,
    pub(super) store_id: u64,
    pub(super) is_stalled: bool,
    /// A read of the ledger has no totals, and says so.
    pub(super) truncates: bool,
    /// Statements that Postgres runs after their callers have given up.
    stalled_calls: Vec<LeaseCall>,
    pub(super) late_claims: Vec<(usize, Vec<wire::Claim>)>,
    may_continue: bool,
    is_recalling: bool,
}

pub(super) fn origin_of(node: usize) -> Origin {
    origin(node as u128 + 10, 7)
}

impl KnownUsage for SiteLedger {
    fn by_process(&self, counter: &str, epochs: &RangeInclusive<i64>) -> Vec<(Origin, Amounts)> {
        let cells = self
            .cells
            .get(&(counter.into(), *epochs.start()))
            .into_iter()
            .flatten();
        cells
            .map(|(origin, used)| {
                (
                    *origin,
                    Amounts {
                        used: *used,
                        held: 0,
                    },
                )
            })
            .collect()
    }
}

impl HubNode {
    fn new(config: &Config, node: usize) -> Self {
        let table = Arc::new(CounterTable::tracking());
        Self {
            leases: Leases::new(
                LeaseConfig::default(),
                origin_of(node),
                &node.to_string(),
                Arc::clone(&table),
            ),
            policy: config.policy(&table, None),
            table,
            disk: SavedLeases::default(),
        }
    }
}

impl Hub {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            nodes: (0..2).map(|node| HubNode::new(config, node)).collect(),
            sites: config.sites(),
            ..Self::default()
        }
    }

    pub(super) fn record(&mut self, origin: Origin, charges: &[Charge]) {
        for charge in charges {
            let cells = self
                .ledger
                .cells
                .entry((Arc::clone(&charge.counter), charge.epoch))
                .or_default();
            *cells.entry(origin).or_default() += charge.amount;
        }
    }

    pub(super) fn resume(&mut self) {
        self.is_stalled = false;
        while let Some(call) = self.stalled_calls.pop() {
            self.ledger.call(&call);
        }
    }

    fn call(&mut self, call: LeaseCall) -> Result<LeaseGrants, ()> {
        if self.is_stalled {
            self.stalled_calls.push(call);
            return Err(());
        }
        Ok(LeaseGrants {
            store_id: self.store_id,
            grants: self.ledger.call(&call),
        })
    }

    fn read(&self, since: Option<LedgerCursor>) -> LedgerUpdate {
        let first = since
            .filter(|cursor| cursor.store_id == self.store_id)
            .map_or(0, |cursor| cursor.snapshot.parse().unwrap());
        LedgerUpdate {
            site_totals: if self.truncates {
                Vec::new()
            } else {
                self.ledger.changes[first..].to_vec()
            },
            cursor: LedgerCursor {
                store_id: self.store_id,
                snapshot: self.ledger.changes.len().to_string(),
            },
            is_truncated: self.truncates,
            ..LedgerUpdate::default()
        }
    }
}

impl World {
    pub(super) fn join(&mut self, node: usize) {
        let fleet = Fleet {
            reachable: [(origin_of(1 - node), (1 - node).to_string())].into(),
            members: ["0", "1"].map(str::to_owned).into(),
            is_complete: true,
            configured: 2,
            ..Fleet::default()
        };
        self.send_to_node(node, LeaseInput::Fleet(fleet));
    }

    /// Replaces a node that has served no request by one that has only its disk.
    pub(super) fn restart_node(&mut self, node: usize) {
        let disk =
            std::mem::replace(&mut self.hub.nodes[node], HubNode::new(&self.config, node)).disk;
        self.hub.nodes[node].leases.restore(disk, self.now);
        self.join(node);
    }

    pub(super) fn tick_nodes(&mut self) {
        self.hub.ledger.now = self.now.mono;
        for node in 0..2 {
            self.hub.nodes[node].leases.tick(&self.hub.ledger, self.now);
            let changed = self.hub.nodes[node].table.take_changed(usize::MAX);
            self.send_to_node(node, LeaseInput::Changed(changed));
        }
    }

    pub(super) fn send_to_node(&mut self, node: usize, input: LeaseInput) {
        self.hub.nodes[node]
            .leases
            .handle(input, &self.hub.ledger, self.now);
        for effect in self.hub.nodes[node].leases.take_effects() {
            match effect {
                LeaseEffect::Wake {
                    id: SITE_CALL,
                    result,
                } => self.hub.may_continue = result.is_ok(),
                LeaseEffect::Wake { result, .. } => {
                    self.wakes.extend([(Server::Node(node), result)])
                }
                LeaseEffect::Send { message, .. } => self.send_to_node(
                    1 - node,
                    LeaseInput::Message {
                        from: origin_of(node),
                        message,
                    },
                ),
                LeaseEffect::Call { caller, call } => {
                    let result = self.hub.call(call);
                    self.send_to_node(node, LeaseInput::Called { caller, result });
                }
                LeaseEffect::ReadLedger(since) => {
                    let result = (!self.hub.is_stalled)
                        .then(|| self.hub.read(since))
                        .ok_or(());
                    self.send_to_node(node, LeaseInput::Ledger(result));
                }
                LeaseEffect::Save(saved) => self.hub.nodes[node].disk = saved,
                LeaseEffect::Seal(_) => {}
            }
        }
    }

    /// The steps of `Hub::lease`, between which Postgres may stall.
    pub(super) fn serve_site(
        &mut self,
        index: usize,
        claims: &[wire::Claim],
    ) -> Option<wire::LeaseResponse> {
        let node = self.rng.index(2);
        let counters = claims
            .iter()
            .map(|claim| claim.counter.as_str().into())
            .collect();
        self.send_to_node(
            node,
            LeaseInput::BeginSiteCall {
                id: SITE_CALL,
                counters,
            },
        );
        (self.hub.may_continue && !self.hub.is_stalled).then_some(())?;
        self.maybe_stall(index);
        let (grants, totals) = self.decide_claims(index, claims);
        self.maybe_stall(index);
        self.send_to_node(
            node,
            LeaseInput::CommitSiteCall {
                id: SITE_CALL,
                totals,
            },
        );
        self.hub.may_continue.then_some(wire::LeaseResponse {
            grants,
            now_ms: self.now.wall.0,
        })
    }

    /// Postgres stalls for a moment, in which a node spends a budget of this installation.
    fn maybe_stall(&mut self, index: usize) {
        if self.hub.is_recalling || !self.rng.gen_bool(self.faults / 4.0) {
            return;
        }
        self.hub.is_stalled = true;
        let node = Server::Node(self.rng.index(2));
        let cost = self.rng.between(1, 4 * USD);
        self.request(
            node,
            self.installations[index].site % self.config.teams,
            cost,
        );
        self.hub.is_stalled = false;
    }

    pub(super) fn decide_claims(
        &mut self,
        index: usize,
        claims: &[wire::Claim],
    ) -> (Vec<wire::Grant>, Vec<SiteTotal>) {
        let holder = self.installations[index].origin;
        let site = self.config.site(self.installations[index].site);
        let ledger = &mut self.hub.ledger;
        let verdicts =
            self.hub
                .sites
                .permit(&site, claims, &self.hub.nodes[0].policy, self.now.wall);
        let requests: Vec<_> = verdicts
            .into_iter()
            .map(|verdict| {
                verdict.map(|permitted| {
                    permitted.request(holder, &ledger.entry(holder, &permitted.key()))
                })
            })
            .collect();
        let mut totals = Vec::new();
        let grants = requests.into_iter().map(|request| {
            request.map_or_else(wire::Grant::default, |request| {
                let (grant, total) = ledger.lease_to_site(&request);
                totals.extend(total);
                request.response(&grant)
            })
        });
        (grants.collect(), totals)
    }

    pub(super) fn deliver_recalls(&mut self) {
        if self.hub.is_stalled {
            return;
        }
        // A request may be waiting at a node, which takes one at a time here.
        self.hub.is_recalling = true;
        for (holder, counter) in std::mem::take(&mut self.hub.ledger.recalls) {
            if let Some(index) = self
                .installations
                .iter()
                .position(|installation| installation.origin == holder)
            {
                let process = &mut self.installations[index].process;
                process.leases.recall(&counter, process.time(self.now));
                self.run(index);
            }
        }
        self.hub.is_recalling = false;
    }
}
