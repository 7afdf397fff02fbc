//! Keeps leases that the store grants to edge sites consistent with leases that nodes grant without the
//! store.
//!
//! The node that serves a site's call coordinates the two. Before the call, it stores the claims that it has
//! confirmed to peers. After the call, and before the site receives its lease, it adds the new totals to its
//! copy of the ledger, where every later poll finds them. If it confirmed another claim in between, neither
//! lease accounts for the other, and the site must retry.
//!
//! For example, $10 are left. The store grants a site $8 while a peer without the store claims $8 from this
//! node. The site's call fails, so the site never uses its $8.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::LeaseDenial;

use super::escrow::{LeaseState, sum};
use super::router::Route;
use super::{Caller, LeaseEffect, Leases, Purpose};
use crate::lease_message::{LeaseCall, LeaseGrant, LeaseRequest, SiteTotal};
use crate::origin::Origin;
use crate::site::SITE_BOOT;
use crate::time::Now;

impl Leases {
    pub(super) fn begin_site_call(&mut self, id: u64, counters: &[Arc<str>], now: Now) {
        let is_paused = self.table.strict_pause().is_some();
        if is_paused || self.is_closed || self.router.may_lack_claims(now.mono) {
            return self.answer_site_call(id, false);
        }
        let asks_peers = self
            .round
            .as_ref()
            .is_some_and(|round| round.route == Route::Peers);
        let mut call = LeaseCall::default();
        for counter in counters {
            call.reports
                .extend(self.known.unstored_of(counter).cloned());
            if self
                .own
                .get(counter)
                .is_some_and(|lease| asks_peers || !lease.is_stored)
            {
                call.reports
                    .extend(self.own_claim(self.holder.origin, counter, false, now));
            }
        }
        self.site_calls.insert(id);
        if call.reports.is_empty() {
            return self.answer_site_call(id, true);
        }
        let caller = Caller(Purpose::SiteCall(id));
        self.effects.push(LeaseEffect::Call { caller, call });
    }

    pub(super) fn commit_site_call(&mut self, id: u64, totals: Vec<SiteTotal>, now: Now) {
        self.ledger.merge(totals, now.mono);
        let is_undisturbed = self.site_calls.remove(&id) && !self.is_closed;
        self.answer_site_call(id, is_undisturbed);
    }

    pub(super) fn answer_site_call(&mut self, id: u64, may_continue: bool) {
        let result = may_continue.then_some(()).ok_or(LeaseDenial::UNAVAILABLE);
        self.effects.push(LeaseEffect::Wake { id, result });
    }

    /// Computes the grant for a lease request from the peers' claims and this node's copy of the ledger.
    pub(super) fn decide_without_store(
        &self,
        request: &LeaseRequest,
        mut usage: BTreeMap<Origin, u64>,
        now: Now,
    ) -> LeaseGrant {
        let claims = self.known.of(&request.claim.counter, now);
        let Some(sites) = self
            .ledger
            .claim(&request.claim.counter, request.claim.period)
        else {
            return request.decide(usage, claims);
        };
        // The claim for all sites already includes each site's usage, so move that usage to the holder of
        // this claim.
        let of_sites = usage.extract_if(.., |holder, _| holder.boot == SITE_BOOT);
        let used = sum(of_sites.map(|(_, amount)| amount));
        usage.insert(sites.holder, used);
        let claims = claims.filter(|(claim, _)| claim.holder.boot != SITE_BOOT);
        request.decide(usage, claims.chain([(&sites, LeaseState::Stranded)]))
    }
}
