//! Lets a request wait for the cluster: for the leases of its strict limits, and then for its claim to
//! the eventual ones.
//!
//! A rejection is provisional while the node only lacks a lease or a confirmed claim. The request waits
//! for it, and then tries to reserve again. All waits for leases share one deadline, and so do all waits
//! for claims, so a request cannot wait longer by needing several.
//!
//! Example: a request needs 500 tokens of a strict limit, and this node's lease has 200 left. The request
//! waits while the lease is raised, and then reserves. If the raise is denied, the next rejection is final.

use cluster::{ClaimTicket, LeaseTicket};
use cluster_store::Phase;
use policy::{AdmissionState, ClaimNeed, ClaimOutcome, LeaseDenial, LeaseNeed, Rejection};
use tokio::time::Instant;

use crate::state::services::Services;
use crate::state::timeline::Timeline;

/// The state of a request's waits for the cluster to grant parts of limits, as leases or claims. Drop it
/// right after the reservation, because it withholds the granted amounts from other nodes.
pub(crate) struct ClusterWait<'a> {
    services: &'a Services,
    pub(super) state: AdmissionState,
    /// The parts of strict limits that earlier attempts to reserve had to lease. The next one needs them too.
    lease_needs: Vec<LeaseNeed>,
    lease_ticket: Option<LeaseTicket<'a>>,
    lease_deadline: Option<Instant>,
    claim_ticket: Option<ClaimTicket<'a>>,
    claim_deadline: Option<Instant>,
}

impl<'a> ClusterWait<'a> {
    pub(crate) fn new(services: &'a Services) -> Self {
        Self {
            services,
            state: AdmissionState::default(),
            lease_needs: Vec::new(),
            lease_ticket: None,
            lease_deadline: None,
            claim_ticket: None,
            claim_deadline: None,
        }
    }

    pub(crate) fn reset(&mut self) {
        let stays_with_cache = self.state.stays_with_cache;
        *self = Self::new(self.services);
        self.state.stays_with_cache = stays_with_cache;
    }

    /// Waits for the cluster to grant the part of a limit that the request lacks. Returns true if the request
    /// should try again. Otherwise the rejection is final, and a later attempt begins afresh.
    pub(crate) async fn wait(&mut self, rejection: &mut Rejection, timeline: &Timeline) -> bool {
        self.claim_ticket = None;
        if let Some(needs) = self.state.claims.next_claim(rejection) {
            let _waiting = timeline.during(Phase::Cluster);
            // Boxed, so that requests that do not wait do not carry its state.
            Box::pin(self.wait_for_claim(needs)).await;
            return true;
        }
        self.lease_ticket = None;
        self.state.leases.apply(rejection);
        let client = self.services.leases.as_ref();
        let Some((client, mut shortfall)) = client.zip(rejection.shortfall.take()) else {
            self.reset();
            return false;
        };
        self.lease_needs
            .drain(..)
            .for_each(|need| shortfall.add(need));
        let needs: Vec<LeaseNeed> = shortfall.needs().cloned().collect();
        let now = Instant::now();
        let left = *self.lease_deadline.get_or_insert(now + client.timeout()) - now;
        let _waiting = timeline.during(Phase::Cluster);
        let granted = if left.is_zero() {
            Err(LeaseDenial::UNAVAILABLE)
        } else {
            Box::pin(client.wait(needs.clone(), left)).await
        };
        // A denial does not tell a site whether the budget is spent or only reserved. Without the fleet's
        // usage, the request would wait in the queue for reservations that do not exist.
        let is_used_up = granted.as_ref().is_err_and(|denial| denial.cause.is_none());
        if is_used_up && let Some(site) = &self.services.site {
            let counters = vec![shortfall.missing.counter.to_string().into()];
            Box::pin(site.query_usage(counters, &mut self.claim_deadline)).await;
        }
        match granted {
            Ok(ticket) => (self.lease_ticket, self.lease_needs) = (Some(ticket), needs),
            Err(denial) => self.state.leases.add(shortfall.missing.counter, denial),
        }
        true
    }

    async fn wait_for_claim(&mut self, needs: Vec<ClaimNeed>) {
        if let Some(site) = &self.services.site {
            let counters = needs.iter().map(|need| need.counter.clone()).collect();
            let outcome = site.query_usage(counters, &mut self.claim_deadline).await;
            return self.state.claims.record(needs, outcome);
        }
        let Some(client) = &self.services.claims else {
            return self.state.claims.record(needs, ClaimOutcome::Unanswered);
        };
        let now = Instant::now();
        let left = *self.claim_deadline.get_or_insert(now + client.timeout()) - now;
        let (outcome, ticket) = client.wait(needs.clone(), left).await;
        self.claim_ticket = Some(ticket);
        self.state.claims.record(needs, outcome);
    }
}

/// Calls `reserve` until it succeeds or its rejection is final.
pub(crate) async fn with_cluster<T>(
    services: &Services,
    timeline: &Timeline,
    mut reserve: impl FnMut(&AdmissionState) -> Result<T, Box<Rejection>>,
) -> Result<T, Box<Rejection>> {
    let mut cluster = ClusterWait::new(services);
    loop {
        let mut rejection = match reserve(&cluster.state) {
            Ok(reserved) => return Ok(reserved),
            Err(rejection) => rejection,
        };
        if !cluster.wait(&mut rejection, timeline).await {
            return Err(rejection);
        }
    }
}
