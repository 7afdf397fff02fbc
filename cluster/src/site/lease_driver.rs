//! The I/O of a site's leases: waiting requests, the disk, and calls to the hub.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cluster_core::Now;
use cluster_core::lease::LeaseInput;
use cluster_core::site::{LeaseKey, SavedLease, SiteLeases};
use policy::{CounterTable, Timestamp};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

use super::fleet_usage::FleetUsage;
use super::state_writer::StateWriter;
use super::usage_queries::UsageQueries;
use super::{Context, wire};
use crate::driver::Waker;
use crate::log_throttle::LogThrottle;
use crate::runtime::every;

/// After a start, requests wait up to this long for the hub's time. The site then uses the machine's clock.
const HUB_TIME_WAIT: Duration = Duration::from_secs(2);
pub(super) const REQUEST_QUEUE: usize = 16_384;
const TICK: Duration = Duration::from_millis(100);

/// An event from the connection to the hub that concerns the site's leases.
#[derive(Debug)]
pub(super) enum LinkEvent {
    /// The hub is reachable after a gap, and the site has its current configuration.
    Connected,
    Recalled(Vec<String>),
    LeaseGeneration(u64),
    Usage(Vec<wire::Usage>),
}

pub(super) struct LeaseDriver {
    context: Arc<Context>,
    leases: SiteLeases,
    fleet_usage: FleetUsage,
    writer: StateWriter,
    started: Instant,
    /// The revision of the configuration whose limits `leases` currently uses.
    revision: u64,
    generation: u64,
    wakers: HashMap<u64, Waker>,
    /// The lease request to the hub that is in flight. There is at most one.
    call: JoinSet<Option<wire::LeaseResponse>>,
    called_at: Instant,
    has_hub_time: bool,
    complaints: LogThrottle,
}

impl LeaseDriver {
    pub(super) fn new(
        context: Arc<Context>,
        counters: Arc<CounterTable>,
        saved: Vec<(LeaseKey, SavedLease)>,
        fleet_usage: FleetUsage,
        writer: StateWriter,
    ) -> Self {
        let now = Now {
            mono: Duration::ZERO,
            wall: context.clock.now(),
        };
        Self {
            revision: context.config.revision(),
            leases: SiteLeases::new(
                counters,
                context.config.limits(),
                context.site.contact.load().terms.clone(),
                saved,
                now,
            ),
            context,
            fleet_usage,
            writer,
            started: Instant::now(),
            generation: 0,
            wakers: HashMap::new(),
            call: JoinSet::new(),
            called_at: Instant::now(),
            has_hub_time: false,
            complaints: LogThrottle::default(),
        }
    }

    fn now(&self) -> Now {
        Now {
            mono: self.started.elapsed(),
            wall: self.context.clock.now(),
        }
    }

    pub(super) async fn run(
        &mut self,
        mut requests: mpsc::Receiver<(LeaseInput, Option<Waker>)>,
        mut events: mpsc::Receiver<LinkEvent>,
        mut queries: UsageQueries,
    ) {
        let (mut ticks, mut batch) = (every(TICK), Vec::new());
        loop {
            queries.follow_link();
            self.step(&mut batch);
            let has_time = self.has_hub_time || self.started.elapsed() >= HUB_TIME_WAIT;
            let deadline = self.leases.next_deadline();
            let wake_at = self.started + deadline.unwrap_or_default();
            tokio::select! {
                // Requests are received in batches, so that they share one write to the disk.
                _ = requests.recv_many(&mut batch, REQUEST_QUEUE), if has_time => {}
                Some(event) = events.recv() => self.on_event(event),
                Some(response) = self.call.join_next() => self.on_response(response.ok().flatten()),
                mut result = queries.next() => {
                    self.on_event(LinkEvent::Usage(std::mem::take(&mut result.usage)));
                    queries.finish(result);
                }
                _ = ticks.tick() => self.publish_state(),
                // Wake at the exact deadline: by the next tick, a waiting request may have timed
                // out without learning why.
                () = sleep_until(wake_at.into()), if deadline.is_some() => {}
            }
        }
    }

    pub(super) fn close(mut self) {
        let now = self.now();
        let saved = self.writer.save_leases(self.leases.close(now));
        if let Err(error) = saved.and(self.writer.move_to_store()) {
            tracing::warn!(%error, "cannot save the state of the site");
        }
    }

    fn on_event(&mut self, event: LinkEvent) {
        let now = self.now();
        match event {
            // Claim all leases again, because an operator may have released them while the site was offline.
            LinkEvent::Connected => self.leases.claim_all_again(),
            LinkEvent::Usage(usage) => {
                self.fleet_usage
                    .raise(usage, now.wall, Some(&mut self.writer))
            }
            LinkEvent::Recalled(counters) => {
                counters.iter().for_each(|it| self.leases.recall(it, now))
            }
            LinkEvent::LeaseGeneration(new) => {
                if ![0, new].contains(&std::mem::replace(&mut self.generation, new)) {
                    self.leases.claim_all_again();
                }
            }
        }
    }

    fn publish_state(&self) {
        let site = &self.context.site;
        site.allowance_left
            .store(self.leases.allowance_left(self.now()), Ordering::Relaxed);
        let missing = self.leases.missing_leases();
        if site.health.load().missing_leases != missing {
            site.update_health(|health| health.missing_leases = missing);
        }
        if site.contact.load().is_connected {
            site.clock.measure_offset();
        }
    }

    fn on_response(&mut self, response: Option<wire::LeaseResponse>) {
        if let Some(response) = &response {
            self.has_hub_time = true;
            self.context
                .set_time(Timestamp(response.now_ms), self.called_at.elapsed());
            self.fleet_usage.expire(self.now().wall);
        }
        self.leases.finish_round(response, self.now());
    }

    fn step(&mut self, requests: &mut Vec<(LeaseInput, Option<Waker>)>) {
        let (now, revision) = (self.now(), self.context.config.revision());
        if std::mem::replace(&mut self.revision, revision) != revision {
            self.leases.set_limits(self.context.config.limits());
        }
        self.leases
            .set_terms(self.context.site.contact.load().terms.clone());
        for request in requests.drain(..) {
            match request {
                (LeaseInput::Wait { id, needs, timeout }, Some(waker)) => {
                    self.wakers.insert(id, waker);
                    self.leases.wait(id, &needs, timeout, now);
                }
                (LeaseInput::Done { id }, _) => {
                    self.wakers.remove(&id);
                    self.leases.done(id);
                }
                _ => {}
            }
        }
        let is_online = self.context.site.hub.state().can_lease(Instant::now());
        let step = self.leases.step(is_online, now, |leases| {
            let saved = self.writer.save_leases(leases);
            if let Err(error) = &saved
                && self.complaints.allow(Instant::now()).is_some()
            {
                tracing::error!(%error, "cannot save the state of the site");
            }
            saved.is_ok()
        });
        if let Err(error) = self.writer.write_due()
            && self.complaints.allow(Instant::now()).is_some()
        {
            tracing::warn!(%error, "cannot save the state of the site");
        }
        if step.has_rewound {
            self.fleet_usage.restore(now.wall);
        }
        if step.claims.is_some() {
            self.called_at = Instant::now();
        }
        for (id, result) in step.wakes {
            // The send fails if the request no longer waits, for example because its client has disconnected.
            let _ = self.wakers.remove(&id).map(|waker| waker.send(result));
        }
        if let Some(claims) = step.claims {
            let site = Arc::clone(&self.context.site);
            let request = wire::LeaseRequest {
                installation: self.context.installation,
                claims,
            };
            self.call
                .spawn(async move { site.hub.lease(request).await });
        }
    }
}
