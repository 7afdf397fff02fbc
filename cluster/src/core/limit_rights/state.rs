//! What is known of the rights to one strict limit.

use std::collections::BTreeMap;
use std::time::Duration;

use policy::{CounterId, ReceivedRights, Timestamp};

use super::balance::{Holder, is_rarely_used};
use super::cell_name::RightsCellKind;
use super::term::Term;
use super::transfers::Transfers;
use crate::cell::Amounts;
use crate::enforcement::{Average, Rate};
use crate::origin::{NodeKey, Origin};

/// How long an amount that was refused is reported. By then the caller has tried again.
const REFUSED_FOR: Duration = Duration::from_secs(5);

/// A node that has used nothing of a limit for this long has no need of it.
const IDLE: Duration = Duration::from_secs(60);

/// A node whose rights last no longer than this is about to run out.
const RUNS_OUT: Duration = Duration::from_secs(1);

/// Least time between two calculations of who needs rights.
const BALANCE_EVERY: Duration = Duration::from_millis(30);

/// The rights that nodes have given each other, and what they need to divide the rest.
#[derive(Debug, Default)]
pub(crate) struct CounterRights {
    pub(super) transfers: Transfers,
    /// The amount of the limit, by term and node.
    limits: BTreeMap<(i64, NodeKey), u64>,
    /// The amount of the limit when a data folder was lost, by its key, the term and the process
    /// that replaced it.
    limits_at_loss: BTreeMap<(NodeKey, i64, Origin), u64>,
    /// The largest request that any node has seen; only of long windows.
    largest_request: u64,
    /// What nodes refused lately, by term and node.
    refused: BTreeMap<(i64, NodeKey), u64>,
    /// The rights that processes block for their earlier runs, by term.
    withheld: BTreeMap<(i64, Origin), u64>,
    /// The excess of others that processes blocked when they left, by term.
    excess_at_exit: BTreeMap<(i64, Origin), u64>,
    /// What processes may use before they announce more, by term.
    announced: BTreeMap<(i64, Origin), Amounts>,
    /// The announcement that not enough other nodes know yet.
    announcing: Option<Announcement>,
    /// The largest announcement that is stored, and its term.
    stored: Option<(i64, u64)>,
    /// What each earlier run of this node may have used unnoticed.
    unreported: BTreeMap<Origin, Unreported>,
    /// What this node may have used beyond that before it lost its data folder.
    forfeited: u64,
    /// When this node last refused something, and the largest amount.
    own_refusal: Option<(Duration, u64)>,
    /// The term and the amounts that this process has reported last.
    reported: Option<(i64, [u64; 3])>,
    /// Usage at the last evaluation, and its growth, by node.
    usage: BTreeMap<NodeKey, (u64, Rate, Average)>,
    /// The rights that the counter has received.
    received: Vec<ReceivedRights>,
    /// What other nodes have used beyond their rights. It is blocked on this node until a node
    /// gives them as much.
    excess: u64,
    /// The nodes with rights at the last evaluation.
    holders: Vec<Holder>,
    /// When this node last gave rights away.
    gave_at: Option<Duration>,
    /// When this node last calculated who needs rights.
    balanced_at: Option<Duration>,
}

/// What this node is going to use of a limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Announcement {
    pub(super) term: i64,
    pub(super) total: u64,
    /// The version of its cell.
    pub(super) version: u64,
}

/// What an earlier run of this node may have used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unreported {
    pub(crate) most: u64,
    /// The part of it without a record.
    pub(crate) amount: u64,
    /// When that has left the window.
    pub(crate) until: Timestamp,
}

// === impl CounterRights ===

impl CounterRights {
    /// Applies a changed cell of `origin`. Several processes of one node add up.
    pub(crate) fn change(
        &mut self,
        kind: RightsCellKind,
        origin: Origin,
        term: i64,
        before: Amounts,
        after: Amounts,
    ) {
        let node = origin.node;
        let add = |sum: &mut u64| *sum = sum.saturating_sub(before.used).saturating_add(after.used);
        let transfers = &mut self.transfers;
        match kind {
            RightsCellKind::Given(to) => {
                transfers.change(term, (node, to), |it| add(&mut it.given))
            }
            RightsCellKind::TakenBack(to) => {
                transfers.change(term, (node, to), |it| add(&mut it.recovered));
            }
            RightsCellKind::Returned(from) => {
                transfers.change(term, (from, node), |it| add(&mut it.recovered));
            }
            RightsCellKind::Limit => {
                self.largest_request = self.largest_request.max(after.used);
                set(&mut self.limits, (term, node), after.held);
            }
            RightsCellKind::LimitAtLoss(key) => {
                set(&mut self.limits_at_loss, (key, term, origin), after.used);
            }
            RightsCellKind::Withheld => set(&mut self.withheld, (term, origin), after.held),
            RightsCellKind::Excess => set(&mut self.excess_at_exit, (term, origin), after.held),
            RightsCellKind::Refused => set(&mut self.refused, (term, node), after.held),
            RightsCellKind::Announced if after == Amounts::default() => {
                self.announced.remove(&(term, origin));
            }
            RightsCellKind::Announced => {
                self.announced.insert((term, origin), after);
            }
        }
    }

    /// Returns true if it is time to calculate again who needs rights. This then counts as done. A
    /// round of evaluations leaves out no counter, because a share may grow at its end.
    pub(super) fn is_due(&mut self, round_began: Duration, now: Duration) -> bool {
        let is_old = |at| at < round_began || now.saturating_sub(at) >= BALANCE_EVERY;
        let is_due = self.balanced_at.is_none_or(is_old);
        if is_due {
            self.balanced_at = Some(now);
        }
        is_due
    }

    /// Returns true if this node has given nothing for `interval`, so that the others know its last
    /// transfers.
    pub(super) fn may_give(&self, interval: Duration, now: Duration) -> bool {
        let since = |at| now.saturating_sub(at);
        self.gave_at.is_none_or(|at| since(at) >= interval)
    }

    pub(super) fn note_giving(&mut self, now: Duration) {
        self.gave_at = Some(now);
    }

    /// The nodes with rights, for reports.
    pub(crate) fn holders(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter()
    }

    /// Subtracts what the other nodes withhold, and records the result with the sum of their excess.
    /// `peers`: their processes. What an earlier one has withheld no longer applies.
    pub(super) fn note_holders(&mut self, holders: &mut [Holder], peers: &[Origin], term: i64) {
        for holder in &mut *holders {
            if let Some(peer) = peers.iter().find(|peer| peer.node == holder.node) {
                holder.withhold(self.withheld_by(*peer, term));
            }
        }
        let excess = holders.iter().map(|holder| holder.excess);
        self.excess = excess.fold(0, u64::saturating_add);
        self.holders.clear();
        self.holders.extend_from_slice(holders);
    }

    /// The amount of the limit in a term, as other nodes have it.
    pub(super) fn reported_limit(&self, term: i64) -> Option<u64> {
        of_term(&self.limits, term).map(|(_, amount)| amount).max()
    }

    /// The largest amount of the limit under which a node may have used the data folders with these
    /// keys. `None` if that is not known of the newest one, which is the first.
    pub(super) fn limit_at_loss(&self, keys: &[NodeKey]) -> Option<u64> {
        let mut known = self.limits_at_loss.keys();
        let is_known = known.any(|(key, ..)| keys.first() == Some(key));
        is_known.then(|| self.largest_limit_of(keys))
    }

    /// The largest amount of the limit that is known for these keys.
    pub(super) fn largest_limit_of(&self, keys: &[NodeKey]) -> u64 {
        let at_loss = self.limits_at_loss.iter().map(|((key, ..), it)| (key, *it));
        let reported = self.limits.iter().map(|((_, key), it)| (key, *it));
        let of_keys = at_loss
            .chain(reported)
            .filter(|(key, _)| keys.contains(key));
        of_keys.map(|(_, amount)| amount).max().unwrap_or(0)
    }

    pub(super) fn largest_request(&self) -> u64 {
        self.largest_request
    }

    /// The largest amount that `node` refused lately.
    pub(super) fn refused_by(&self, node: NodeKey, term: i64) -> u64 {
        let refused = self.refused.get(&(term, node));
        refused.copied().unwrap_or_default()
    }

    /// Records what this node refused, and returns the largest amount of the last seconds.
    pub(super) fn note_refusal(&mut self, amount: u64, now: Duration) -> u64 {
        let recent = self
            .own_refusal
            .filter(|(at, _)| now.saturating_sub(*at) < REFUSED_FOR);
        self.own_refusal = match amount {
            0 => recent,
            _ => Some((now, recent.map_or(amount, |(_, before)| before.max(amount)))),
        };
        self.own_refusal.map_or(0, |(_, amount)| amount)
    }

    /// Records what this process reports about the limit. Returns true if that has changed.
    pub(super) fn note_report(&mut self, term: i64, amounts: [u64; 3]) -> bool {
        self.reported.replace((term, amounts)) != Some((term, amounts))
    }

    /// What this node cannot use now: what it has given, what others have used beyond their rights,
    /// and what its earlier runs may have used. `me` are all keys that it has had.
    pub(crate) fn blocked(&self, me: &[NodeKey], id: &CounterId, now: Timestamp) -> u64 {
        self.transfers
            .given_by(me, id, now)
            .saturating_sub(self.transfers.passed_on_by(me, id, now))
            .saturating_add(self.excess)
            .saturating_add(self.written_off(now))
    }

    /// What earlier runs of this node may have used, with or without their data folders.
    pub(crate) fn written_off(&self, now: Timestamp) -> u64 {
        self.unreported(now).saturating_add(self.forfeited)
    }

    /// What earlier runs of this node may have used unnoticed.
    pub(super) fn unreported(&self, now: Timestamp) -> u64 {
        let runs = self.unreported_by_run(now);
        runs.fold(0, |sum, (_, amount)| sum.saturating_add(amount))
    }

    /// The same for each run.
    pub(crate) fn unreported_by_run(&self, now: Timestamp) -> impl Iterator<Item = (Origin, u64)> {
        let runs = self.unreported.iter();
        let counts = runs.filter(move |(_, unreported)| now < unreported.until);
        counts.map(|(run, unreported)| (*run, unreported.amount))
    }

    /// Returns the runs that may have used something unnoticed, and the most that each has used.
    pub(crate) fn most_of_unreported(&self, now: Timestamp) -> Vec<(Origin, u64)> {
        let runs = self.unreported.iter();
        let open = runs.filter(|(_, it)| now < it.until && it.amount > 0);
        open.map(|(run, it)| (*run, it.most)).collect()
    }

    /// The rights that a process blocks for the earlier runs of its node.
    pub(super) fn withheld_by(&self, process: Origin, term: i64) -> u64 {
        let withheld = self.withheld.get(&(term, process));
        withheld.copied().unwrap_or_default()
    }

    /// What each process will not exceed before it announces more.
    pub(crate) fn announced(&self) -> BTreeMap<Origin, Amounts> {
        let mut largest: BTreeMap<Origin, Amounts> = BTreeMap::new();
        for ((_, origin), amounts) in &self.announced {
            let before = largest.entry(*origin).or_default();
            before.used = before.used.max(amounts.used);
            before.held = before.held.max(amounts.held);
        }
        largest
    }

    /// Returns what a process has announced for a long window, also if it is known from the store
    /// only. `None` if it has announced nothing.
    pub(crate) fn stored_announcement(
        &self,
        origin: Origin,
        id: &CounterId,
        now: Timestamp,
    ) -> Option<u64> {
        let announced = self.announced.iter();
        let counts = |term| Term::new(id, term).is_some_and(|term| now < term.returns_at);
        let of = announced.filter(|((term, by), _)| *by == origin && counts(*term));
        of.map(|(_, amounts)| amounts.used).max()
    }

    /// Records what earlier runs may have used unnoticed. That of each grows if a larger announcement
    /// becomes known, but not when its records leave the window.
    pub(super) fn note_unreported(&mut self, by_run: &BTreeMap<Origin, Unreported>) {
        self.unreported.retain(|run, _| by_run.contains_key(run));
        for (run, new) in by_run {
            let known = self.unreported.entry(*run).or_insert(*new);
            let more = new.most.saturating_sub(known.most);
            known.amount = new.amount.min(known.amount.saturating_add(more));
            known.most = new.most;
        }
    }

    pub(super) fn set_forfeited(&mut self, amount: u64) {
        self.forfeited = amount;
    }

    /// Returns the usage that this process has announced in a term.
    pub(super) fn announced_in(&self, me: Origin, term: i64) -> u64 {
        let announced = self.announced.get(&(term, me));
        announced.map_or(0, |amounts| amounts.held)
    }

    pub(super) fn note_announcing(&mut self, announcement: Announcement) {
        self.announcing = Some(announcement);
    }

    /// Records that the store has an announcement of this process.
    pub(crate) fn note_stored(&mut self, term: i64, total: u64) {
        self.stored = self.stored.max(Some((term, total)));
    }

    /// Returns the announced usage as soon as others know of it: if they have received the version
    /// `received`, or if the store has it.
    pub(super) fn take_announced(&mut self, received: u64) -> Option<Announcement> {
        let stored = self.stored;
        let is_known = |announcing: &mut Announcement| {
            announcing.version <= received || Some((announcing.term, announcing.total)) <= stored
        };
        self.announcing.take_if(is_known)
    }

    pub(super) fn is_announcing(&self) -> bool {
        self.announcing.is_some()
    }

    pub(super) fn excess(&self) -> u64 {
        self.excess
    }

    /// The largest excess that a process with one of these keys blocked when it left.
    pub(super) fn excess_at_exit(&self, me: &[NodeKey]) -> u64 {
        let own = self.excess_at_exit.iter();
        let own = own.filter(|((_, run), _)| me.contains(&run.node));
        own.map(|(_, amount)| *amount).max().unwrap_or(0)
    }

    pub(super) fn set_excess(&mut self, excess: u64) {
        self.excess = excess;
    }

    /// Returns the rights that this node may use now and later, if they changed. `me` are all keys
    /// that it has had.
    pub(super) fn changed_receipts(
        &mut self,
        me: &[NodeKey],
        id: &CounterId,
        now: Timestamp,
    ) -> Option<Vec<ReceivedRights>> {
        let terms = self.transfers.terms_of_receipts(me);
        let terms = terms.into_iter().filter_map(|index| Term::new(id, index));
        let received: Vec<ReceivedRights> = terms
            .filter(|term| now < term.until)
            .map(|term| ReceivedRights {
                amount: self.transfers.received_by(me, term.index),
                from: term.from,
                until: term.until,
            })
            .filter(|rights| rights.amount > 0)
            .collect();
        if received == self.received {
            return None;
        }
        self.received.clone_from(&received);
        Some(received)
    }

    /// Records the usage of a node, and returns how fast it grows.
    pub(super) fn note_usage(&mut self, node: NodeKey, used: u64, now: Duration) -> f64 {
        let (before, rate, average) = self.usage.entry(node).or_default();
        let grown = used.saturating_sub(std::mem::replace(before, used));
        if grown > 0 {
            rate.add(grown, now);
            average.add(grown, now);
        }
        let grew_at = rate.grew_at().unwrap_or_default();
        match now.saturating_sub(grew_at) < IDLE {
            true => rate.at_time(now),
            false => 0.0,
        }
    }

    /// Returns the holders with the rates by which a limit is divided: the average of a longer
    /// time, unless a node is about to run out. Otherwise rights would follow each request, and a
    /// node that fails could block most of them. `request` is the largest one.
    pub(super) fn with_steady_rates(
        &self,
        holders: &[Holder],
        request: u64,
        now: Duration,
    ) -> Vec<Holder> {
        let average = |holder: &Holder| {
            let usage = self.usage.get(&holder.node).filter(|_| holder.rate > 0.0);
            usage.map_or(0.0, |(.., average)| average.at_time(now))
        };
        let is_rarely_used = is_rarely_used(holders, holders.iter().map(average).sum(), request);
        let steady = |holder: &Holder| {
            let runs_out = (holder.free as f64) < holder.rate * RUNS_OUT.as_secs_f64();
            let rate = match (is_rarely_used, runs_out) {
                (true, _) => 0.0,
                (false, true) => average(holder).max(holder.rate),
                (false, false) => average(holder),
            };
            Holder { rate, ..*holder }
        };
        holders.iter().map(steady).collect()
    }
}

fn set<K: Ord>(amounts: &mut BTreeMap<K, u64>, key: K, amount: u64) {
    match amount {
        0 => drop(amounts.remove(&key)),
        _ => drop(amounts.insert(key, amount)),
    }
}

fn of_term(
    amounts: &BTreeMap<(i64, NodeKey), u64>,
    term: i64,
) -> impl Iterator<Item = (NodeKey, u64)> {
    amounts
        .range((term, NodeKey(0))..=(term, NodeKey(u128::MAX)))
        .map(|((_, node), amount)| (*node, *amount))
}
