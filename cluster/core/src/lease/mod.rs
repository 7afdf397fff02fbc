//! Leases of strict limits (escrow), as a state machine without I/O.
//!
//! A process admits requests on a strict limit only within its lease. It reports the lease in a [`Claim`],
//! and a lease is granted only if all claims together stay within the limit (`escrow`). A process raises its
//! claim before its lease, and lowers its lease before its claim. So a lost or late message can only make
//! other nodes count too much.
//!
//! For example, $90 of a $100 budget are used, and A has claimed $6. B can lease at most $4. If B needs more,
//! it recalls A's unused lease: A first stops admitting on it, and only then reports the lower claim.
//!
//! The store normally keeps the claims and grants the leases. If no node reaches the store, a process sends
//! its claim to every node that may be alive, and receives their claims. Each of these nodes writes that
//! claim to the store before it takes its next lease from there. So of any two leases, at least one was
//! granted with knowledge of the other, and nodes need not agree on whether the store is available.
//!
//! Failed nodes and edge sites cannot be polled. So each node keeps a copy of what the store knows of their
//! leases (`ledger_copy`, `site_calls`), and a poll grants nothing unless some copy is complete.

pub mod escrow;
mod known_claims;
mod ledger_copy;
mod own_lease;
mod peers;
mod round;
mod router;
mod site_calls;
mod waiters;
mod work_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterTable, LeaseDenial, LeaseNeed, Unit};

use self::known_claims::KnownClaims;
use self::ledger_copy::LedgerCopy;
use self::own_lease::{Holder, OwnLease};
use self::round::{MAX_ROUND_LEASES, Round};
pub use self::router::Fleet;
use self::router::{Route, Router};
use self::waiters::Waiter;
use self::work_queue::WorkQueue;
use crate::cell::Amounts;
use crate::config::{LeaseConfig, StrictFallback};
use crate::lease_message::{
    Claim, LeaseCall, LeaseGrants, LeaseMessage, LeasePoll, LedgerCursor, LedgerUpdate, OpenLease,
    SavedLeases, SiteTotal,
};
use crate::origin::Origin;
use crate::time::Now;
use crate::view::{LeaseStats, StrandedLease};

const RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// How long a process may use a lease, measured on its own clock from when it requested the lease.
const LEASE_VALIDITY: Duration = Duration::from_secs(15);

/// A lease that was not renewed for this long is stranded: its holder has stopped using it.
pub const STRANDED_AFTER: Duration = Duration::from_secs(20);

/// How long a job at a provider, such as a batch, is assigned to the node that stored it. Unless that node
/// renews this lease, another node may then take over watching the job.
pub const JOB_LEASE: Duration = Duration::from_secs(60);

/// How often a node renews the leases of its jobs and takes over expired ones.
pub const CLAIM_JOBS_EVERY: Duration = Duration::from_secs(20);

/// Replies to a poll of the peers count only if all of them arrive within this time.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// How often all leases are checked for renewal.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

const LEDGER_READ_INTERVAL: Duration = Duration::from_secs(5);

/// The round number of store calls and polls that belong to no round (batch of lease changes), such as
/// probes.
const NO_ROUND: u64 = 0;

/// The round number of the calls that return all leases at shutdown.
const LAST_ROUND: u64 = u64::MAX;

#[derive(Debug)]
pub enum LeaseInput {
    /// A request waits for the first lease in `needs`, until [`LeaseEffect::Wake`]. Each `id` is larger than
    /// the previous one.
    Wait {
        id: u64,
        needs: Vec<LeaseNeed>,
        timeout: Duration,
    },
    /// The waiting request `id` has made its reservation or given up.
    Done {
        id: u64,
    },
    /// Requests have changed these counters of strict limits.
    Changed(Vec<Arc<Counter>>),
    Fleet(Fleet),
    Message {
        from: Origin,
        message: LeaseMessage,
    },
    Called {
        caller: Caller,
        result: Result<LeaseGrants, ()>,
    },
    Ledger(Result<LedgerUpdate, ()>),
    /// The store is about to lease these budgets to a site. The caller waits for [`LeaseEffect::Wake`].
    BeginSiteCall {
        id: u64,
        counters: Vec<Arc<str>>,
    },
    /// The store has granted leases to a site. The site may receive them only after an `Ok` in
    /// [`LeaseEffect::Wake`].
    CommitSiteCall {
        id: u64,
        totals: Vec<SiteTotal>,
    },
    /// This node's previous process has exited after a handover, and has saved these leases.
    Returned(SavedLeases),
    /// An operator has released the leases that a failed process left behind.
    Forgotten,
    /// The process is draining, so it stops leasing more than its requests need.
    Drain,
    /// The process has served its last request.
    Close,
}

#[derive(Clone, Debug)]
pub enum LeaseEffect {
    /// Wake the waiting request or site call `id`. With `Ok`, it may continue.
    Wake {
        id: u64,
        result: Result<(), LeaseDenial>,
    },
    Send {
        to: Origin,
        message: LeaseMessage,
    },
    /// Run a lease statement in the store. The driver always responds with [`LeaseInput::Called`].
    Call {
        caller: Caller,
        call: LeaseCall,
    },
    /// Read the stranded leases and site totals from the store. The driver always responds with
    /// [`LeaseInput::Ledger`].
    ReadLedger(Option<LedgerCursor>),
    /// Replace the lease state that is saved on disk.
    Save(SavedLeases),
    /// Write down the usage of these leased counters, so that the next process can settle their leases
    /// after a crash.
    Seal(Vec<Arc<Counter>>),
}

/// Identifies a call to the store.
#[derive(Clone, Copy, Debug)]
pub struct Caller(Purpose);

#[derive(Clone, Copy, Debug)]
enum Purpose {
    Round(u64),
    /// A call that this node makes for the round of a peer that cannot reach the store.
    Relay(Origin, u64),
    SiteCall(u64),
}

/// Gives the leases read access to the usage in the replicated counters.
pub(crate) trait KnownUsage {
    /// Returns what each process has counted in these epochs.
    fn by_process(&self, counter: &str, epochs: &RangeInclusive<i64>) -> Vec<(Origin, Amounts)>;
}

/// The leases of one process.
#[derive(Debug)]
pub(crate) struct Leases {
    config: LeaseConfig,
    table: Arc<CounterTable>,
    holder: Holder,
    /// The leases that this process holds, by counter ID.
    own: BTreeMap<Arc<str>, OwnLease>,
    known: KnownClaims,
    ledger: LedgerCopy,
    /// The IDs of the running store calls that lease budgets to edge sites. A call is listed only as long as
    /// no lease was confirmed without the store since it began.
    site_calls: BTreeSet<u64>,
    /// True if some known claims still have to be written to the store.
    has_unstored: bool,
    waiters: BTreeMap<u64, Waiter>,
    /// Leases to check at the next tick.
    changed: BTreeSet<Arc<str>>,
    /// Leases that requests wait for.
    urgent: WorkQueue,
    /// Leases to refill, renew or return.
    due: WorkQueue,
    router: Router,
    round: Option<Round>,
    /// The number of the newest round. A round is one batch of lease changes.
    rounds: u64,
    last_round: Duration,
    /// Paces the rounds like a leaky bucket: each round moves this time forward by one interval.
    paced_until: Duration,
    /// When a round last sent a call to the store.
    last_call: Option<Duration>,
    /// The number of this node's own calls to the store that have no reply yet.
    open_calls: usize,
    next_sweep: Duration,
    next_ledger_read: Duration,
    is_reading_ledger: bool,
    /// True if the store was replaced after the last read of the ledger.
    has_new_store: bool,
    stranded: Arc<[StrandedLease]>,
    /// The state that was last saved to disk.
    saved: SavedLeases,
    /// True while strict limits are enforced like eventual ones.
    is_suspended: bool,
    is_closed: bool,
    /// The number of shutdown calls, which return the leases to the store, that have not succeeded yet.
    last_calls: usize,
    stats: LeaseStats,
    effects: Vec<LeaseEffect>,
}

impl Leases {
    pub(crate) fn new(
        config: LeaseConfig,
        me: Origin,
        node: &str,
        table: Arc<CounterTable>,
    ) -> Self {
        Self {
            config,
            table,
            holder: Holder {
                origin: me,
                node: node.into(),
                version: 0,
                is_draining: false,
            },
            own: BTreeMap::new(),
            known: KnownClaims::default(),
            ledger: LedgerCopy::default(),
            site_calls: BTreeSet::new(),
            has_unstored: false,
            waiters: BTreeMap::new(),
            changed: BTreeSet::new(),
            urgent: WorkQueue::default(),
            due: WorkQueue::default(),
            router: Router::default(),
            round: None,
            rounds: NO_ROUND,
            last_round: Duration::ZERO,
            paced_until: Duration::ZERO,
            last_call: None,
            open_calls: 0,
            next_sweep: Duration::ZERO,
            next_ledger_read: Duration::ZERO,
            is_reading_ledger: false,
            has_new_store: false,
            stranded: Arc::default(),
            saved: SavedLeases::default(),
            is_suspended: false,
            is_closed: false,
            last_calls: 0,
            stats: LeaseStats::default(),
            effects: Vec::new(),
        }
    }

    /// Restores the lease state that the previous process saved to disk.
    pub(crate) fn restore(&mut self, saved: SavedLeases, now: Now) {
        let claims = saved.claims.iter().cloned();
        let (stranded, returned): (Vec<_>, _) = claims.partition(Claim::can_strand);
        self.known.set_stranded(stranded.into_iter(), now.mono);
        self.learn(returned, now);
        self.router.inherited = saved.members.iter().cloned().collect();
        self.ledger
            .merge(saved.ledger.site_totals.clone(), Duration::ZERO);
        self.ledger.is_complete = saved.ledger.is_complete;
        self.saved = saved;
    }

    pub(crate) fn handle(&mut self, input: LeaseInput, usage: &dyn KnownUsage, now: Now) {
        match input {
            LeaseInput::Wait { id, needs, timeout } => self.add_waiter(id, &needs, timeout, now),
            LeaseInput::Done { id } => {
                self.site_calls.remove(&id);
                self.remove_waiter(id);
            }
            LeaseInput::Changed(counters) => {
                for counter in counters {
                    self.activate(&counter, now);
                    self.changed.insert(Arc::clone(counter.text()));
                }
            }
            LeaseInput::Fleet(fleet) => self.router.set_fleet(fleet, now.mono),
            LeaseInput::Message { from, message } => self.on_message(from, message, usage, now),
            LeaseInput::Called { caller, result } => self.on_called(caller, result, usage, now),
            LeaseInput::Ledger(result) => self.on_ledger(result, now),
            LeaseInput::BeginSiteCall { id, counters } => self.begin_site_call(id, &counters, now),
            LeaseInput::CommitSiteCall { id, totals } => self.commit_site_call(id, totals, now),
            LeaseInput::Returned(mut saved) => {
                saved.claims.retain(|claim| !claim.can_strand());
                self.learn(saved.claims, now);
                self.ledger.merge(saved.ledger.site_totals, now.mono);
                self.save();
            }
            LeaseInput::Forgotten => self.next_ledger_read = Duration::ZERO,
            LeaseInput::Drain => {
                self.holder.is_draining = true;
                // Report every lease now, because peers cannot poll a process after it has left.
                for counter in self.own.keys() {
                    self.due.insert(Arc::clone(counter));
                }
            }
            LeaseInput::Close => self.close(now),
        }
        self.begin_round(usage, now);
    }

    /// Times out waiting requests, renews leases and starts the next batch of lease changes. Call this every
    /// few milliseconds.
    pub(crate) fn tick(&mut self, usage: &dyn KnownUsage, now: Now) {
        if self.is_closed {
            return;
        }
        self.watch_round(now);
        self.apply_fallback(now);
        self.expire_waiters(now);
        for counter in std::mem::take(&mut self.changed) {
            self.wake_covered(&counter, now);
            let lease = self.own.get(&counter);
            if lease.is_some_and(|lease| lease.needs_resizing(&self.holder, now)) {
                self.due.insert(counter);
            }
        }
        if now.mono >= self.next_sweep {
            self.next_sweep = now.mono + SWEEP_INTERVAL;
            self.sweep(now);
        }
        for route in self.router.due_probes(now.mono) {
            if route != Route::Store || self.open_calls == 0 {
                self.call(route, NO_ROUND, LeaseCall::default());
            }
        }
        self.begin_round(usage, now);
        let is_due = now.mono >= self.next_ledger_read || self.awaits_ledger();
        if is_due && !self.is_reading_ledger && !self.router.store_is_away {
            self.is_reading_ledger = true;
            self.effects
                .push(LeaseEffect::ReadLedger(self.ledger.begin_read(now.mono)));
        }
    }

    pub(crate) fn take_effects(&mut self) -> Vec<LeaseEffect> {
        std::mem::take(&mut self.effects)
    }

    fn send(&mut self, to: Origin, message: LeaseMessage) {
        self.effects.push(LeaseEffect::Send { to, message });
    }

    /// Marks a counter's lease as active and returns it. An empty lease is created on first use.
    fn activate(&mut self, counter: &Arc<Counter>, now: Now) -> &mut OwnLease {
        let entry = self.own.entry(Arc::clone(counter.text()));
        let lease = entry.or_insert_with(|| OwnLease::new(Arc::clone(counter), now.mono));
        (lease.active_at, lease.needs_seal) = (now.mono, true);
        lease
    }

    fn on_called(
        &mut self,
        Caller(purpose): Caller,
        result: Result<LeaseGrants, ()>,
        usage: &dyn KnownUsage,
        now: Now,
    ) {
        let round = match purpose {
            Purpose::Round(round) => round,
            Purpose::Relay(peer, round) => {
                return self.send(peer, LeaseMessage::CallReply { round, result });
            }
            Purpose::SiteCall(id) => return self.answer_site_call(id, result.is_ok()),
        };
        self.open_calls = self.open_calls.saturating_sub(1);
        if round == LAST_ROUND && result.is_ok() {
            self.last_calls = self.last_calls.saturating_sub(1);
            if self.last_calls == 0 {
                self.saved.claims.retain(Claim::can_strand);
                self.effects.push(LeaseEffect::Save(self.saved.clone()));
            }
        }
        self.on_call_reply(Route::Store, round, result, usage, now);
    }

    /// Returns true while a replaced store has yet to be compared with this node's copy of the sites' leases.
    fn awaits_ledger(&self) -> bool {
        self.has_new_store && !self.router.store_is_away
    }

    fn on_ledger(&mut self, result: Result<LedgerUpdate, ()>, now: Now) {
        self.is_reading_ledger = false;
        self.has_new_store = false;
        self.next_ledger_read = now.mono + LEDGER_READ_INTERVAL;
        let Ok(mut update) = result else {
            if !self.ledger.is_complete {
                self.next_ledger_read = now.mono + SWEEP_INTERVAL;
            }
            return self.router.note_failure(Route::Store);
        };
        let lost = self.ledger.finish_read(&mut update, now);
        self.learn(lost, now);
        let (own, stranded): (Vec<_>, Vec<_>) = update
            .stranded
            .into_iter()
            .partition(|it| it.claim.holder == self.holder.origin);
        // A database restore has brought back leases that this process had returned, so report them again.
        for id in own.iter().filter_map(|it| it.claim.counter.parse().ok()) {
            self.activate(&self.table.counter(&id), now).is_stored = false;
        }
        let shown = stranded.iter().filter(|it| it.amount > 0).filter_map(|it| {
            Some(StrandedLease {
                node: it.claim.node.to_string(),
                counter: it.claim.counter.parse().ok()?,
                amount: it.amount,
            })
        });
        self.stranded = shown.chain(update.stranded_at_sites).collect();
        let claims = stranded.into_iter().map(|it| it.claim);
        self.known.set_stranded(claims, now.mono);
        self.save();
    }

    fn apply_fallback(&mut self, now: Now) {
        let is_suspended = self.config.fallback == StrictFallback::Eventual
            && self.router.stalled_for(now.mono) > self.config.timeout / 2;
        if std::mem::replace(&mut self.is_suspended, is_suspended) != is_suspended {
            self.table.suspend_leases(is_suspended);
            if is_suspended {
                tracing::warn!(
                    "cannot get leases: strict limits are eventual for now, and can be exceeded"
                )
            } else {
                tracing::info!("strict limits are leased again")
            }
        }
    }

    /// Queues the leases that need renewal, are too large or are not stored yet, and removes the returned ones.
    fn sweep(&mut self, now: Now) {
        let has_store = !self.router.store_is_away || self.router.relay.is_some();
        let mut unsealed = Vec::new();
        self.own.retain(|counter, lease| {
            if std::mem::take(&mut lease.needs_seal) && lease.counter.id().unit != Unit::Concurrent
            {
                unsealed.push(Arc::clone(&lease.counter));
            }
            let is_due = lease.needs_renewal(now) || lease.is_oversized(now);
            if is_due || has_store && !lease.is_stored {
                self.due.insert(Arc::clone(counter));
            }
            let is_returned = lease.is_returned(now) && lease.in_use(now) == 0;
            if is_returned {
                lease.counter.set_lease(None);
            }
            !is_returned
        });
        if !unsealed.is_empty() {
            self.effects.push(LeaseEffect::Seal(unsealed));
        }
        self.known.sweep(now);
        self.has_unstored = has_store && self.known.unstored().next().is_some();
        if self.saved.members != self.router.members() {
            self.save();
        }
    }

    fn save(&mut self) {
        let state = SavedLeases {
            claims: self.known.lasting().cloned().collect(),
            members: self.router.members(),
            ledger: self.ledger.view(),
        };
        if state != self.saved && !self.is_closed {
            self.saved = state.clone();
            self.effects.push(LeaseEffect::Save(state));
        }
    }

    /// Returns all leases to the store. In case that fails, it also reports them to the peers and saves them
    /// for the next process.
    fn close(&mut self, now: Now) {
        self.round = None;
        for mut lease in std::mem::take(&mut self.own).into_values() {
            let mut claim = lease.shrink(0, &mut self.holder, now);
            lease.counter.set_lease(None);
            // What is still leased belongs to jobs at providers, such as batches, which outlast this process.
            // The claim may expire, because the node that takes over a job reserves its amount again.
            // The store counts it until that has happened.
            if claim.can_strand() {
                let ttl = JOB_LEASE + CLAIM_JOBS_EVERY;
                (claim.ttl, claim.expires_at) = (Some(ttl), now.wall.plus(ttl));
            }
            self.known.add(claim, now.mono);
        }
        self.save();
        self.is_closed = true;
        let claims: Vec<Claim> = self.known.unstored().cloned().collect();
        for batch in claims.chunks(MAX_ROUND_LEASES * 4) {
            let (reports, requests) = (batch.to_vec(), Vec::new());
            self.last_calls += 1;
            self.call(Route::Store, LAST_ROUND, LeaseCall { reports, requests });
            let own = batch.iter().filter(|it| it.holder == self.holder.origin);
            let poll = LeasePoll {
                claims: own.cloned().collect(),
                ..LeasePoll::default()
            };
            for peer in self.router.pollable() {
                self.send(peer, LeaseMessage::Poll(poll.clone()));
            }
        }
    }
}

/// Accessors for the cluster status.
impl Leases {
    pub(crate) fn stats(&self) -> LeaseStats {
        self.stats
    }

    pub(crate) fn stranded(&self) -> Arc<[StrandedLease]> {
        Arc::clone(&self.stranded)
    }

    /// Returns true if there are too many leases to track, so that none can be granted without the store.
    pub(crate) fn is_full(&self) -> bool {
        self.ledger.is_truncated || self.known.is_full()
    }

    /// Returns true if no strict limit is in use here.
    pub(crate) fn is_idle(&self) -> bool {
        self.own.is_empty()
    }

    /// Returns true if this node can get leases.
    pub(crate) fn is_available(&self, now: Now) -> bool {
        self.router.choose(now.mono).is_some()
    }

    /// Returns true if this node uses strict limits without leases.
    pub(crate) fn are_bypassed(&self) -> bool {
        self.is_suspended
    }

    /// Returns the amount that unreachable processes had leased at the last refill, which cannot be recalled.
    pub(crate) fn unreachable_amount(&self, counter: &str) -> u64 {
        let others = self
            .own
            .get(counter)
            .into_iter()
            .flat_map(|lease| &lease.others);
        let unreachable = others.filter(|other| !self.router.reaches(other.holder));
        escrow::sum(unreachable.map(|other| other.amount))
    }

    /// Returns the unused amount of this process's lease, and the leases of other processes at its last
    /// refill.
    pub(crate) fn of(&self, counter: &str, now: Now) -> (u64, &[OpenLease]) {
        let lease = self.own.get(counter);
        lease.map_or((0, &[]), |lease| (lease.unused(now), &lease.others))
    }
}
