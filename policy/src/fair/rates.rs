//! Divides a limit of requests or tokens per window.
//!
//! A paced tenant has a token bucket on each node. Each round hands out a part of what the window can
//! spare: by weight among the tenants whose buckets have room, and by demand among each tenant's
//! nodes. This is a feedback loop on the real counter, so wrong estimates, large reservations and
//! stale reports correct themselves. A full bucket gets nothing, which lends an idle share at once.
//!
//! Usage cannot be taken back before it leaves the window. So the window can spare only what leaves
//! a steady flow for the other tenants until then, including tenants that have yet to arrive.
//!
//! For example, a limit of 600 tokens a minute keeps 65 % of its rate available to unpaced tenants. If a
//! burst will not leave the window for another 20 s, 130 tokens must stay free besides the headroom.

use super::round::{
    Floors, MAX_HEADROOM, MIN_HEADROOM, Round, Sample, TenantState, assign_shares, fraction,
};

/// The time constants with which the measured demand and the size of the largest request decay, in lengths of
/// the limit's window.
const DEMAND_MEMORY: f64 = 0.5;
const SIZE_MEMORY: f64 = 2.0;

/// The headroom is the capacity kept free for unpaced tenants, the teams or keys that are not throttled to
/// their shares. It holds this many of their largest requests.
const HEADROOM_REQUESTS: f64 = 2.0;

/// The number of requests for which capacity is kept free on a limit of requests, where each has the size 1.
const HEADROOM_EQUAL_REQUESTS: f64 = 4.0;

/// The most that is kept free for one very large request, as a fraction of the limit.
const MAX_REQUEST_ROOM: f64 = 0.25;

/// The rate that always stays available to teams or keys that are not throttled to their shares, as a
/// fraction of the limit per window.
pub(super) const PROTECTED_RATE: f64 = 0.65;

/// The unused part of a fair limit is released to paced tenants over this fraction of its window.
const RELEASE_TIME: f64 = 0.033;

/// The capacity that stays spare under steady load, in windows of paced usage. Without it, paced tenants
/// would compete at the headroom, where the fastest client wins.
const STEADY_SPARE: f64 = 0.015;

/// The fastest refill of all tenants' token buckets together, as a multiple of the limit per window. Without
/// a bound, a burst would repeat whenever it leaves the window.
const MAX_REFILL_RATE: f64 = 1.5;

/// By how many percent a tenant's refill grows for each percent of its share that it lacks.
const DEFICIT_GAIN: f64 = 4.0;

/// The size of a throttled tenant's token bucket, as a fraction of its share. The bucket saves credit for
/// clients that back off.
const BUCKET_DEPTH: f64 = 0.25;

/// Pacing begins this many standard deviations of random arrivals above the share, but at most
/// `MAX_TOLERANCE` of the share above it.
const TOLERATED_DEVIATIONS: f64 = 2.0;
const MAX_TOLERANCE: f64 = 0.3;

/// Pacing ends when demand falls below this fraction of the share. A client that backs off requests little
/// more than it gets, and must stay paced.
const PACING_ENDS: f64 = 0.8;

/// The least that a team or key may take while it is not throttled, as a fraction of its share.
const MIN_CREDIT: f64 = 0.06;

/// The largest fraction of a limit that `foreign_usage` removes from the shares, so that local tenants keep
/// some share.
const MAX_FOREIGN_USAGE: f64 = 0.6;

/// The window of the limit. Times are in seconds.
pub(super) struct Window {
    pub(super) length: f64,
    /// Usage whose tenants are unknown. At an edge site, for example, this is the hub's usage.
    pub(super) foreign_usage: f64,
    /// The fraction of the shares that the provider's quota allows; `None` if it allows all.
    pub(super) quota_fraction: Option<f64>,
    /// When each part of the usage leaves the window, earliest first.
    pub(super) expiries: Vec<Expiry>,
}

/// A part of the usage, and when it leaves the window.
pub(super) struct Expiry {
    pub(super) in_seconds: f64,
    pub(super) amount: f64,
}

/// Updates a tenant's moving averages on this node. `elapsed` is in windows.
pub(super) fn measure(tenant: &mut TenantState, sample: &Sample, elapsed: f64) {
    let decay = (-elapsed / DEMAND_MEMORY).exp();
    let average =
        |before: f64, amount: f64| (before * decay + amount / elapsed * (1.0 - decay)).max(0.0);
    tenant.credit -= sample.taken;
    // A tenant that was refused at the headroom still has a full bucket. Its part of the refill must stay
    // free, or clients that send constantly would take it before clients that back off return.
    let wants_more = has_room(tenant) || tenant.backlogged_for > 0.0;
    let local = &mut tenant.local;
    local.demand = average(local.demand, sample.taken + sample.refused);
    local.used = average(local.used, sample.taken);
    local.largest_request = sample
        .largest_request
        .max(local.largest_request * (-elapsed / SIZE_MEMORY).exp());
    local.is_backlogged = tenant.is_paced && wants_more;
}

/// Decides which tenants are paced (throttled to their shares), and sets how much each may take until the
/// shares are next computed.
pub(super) fn divide(round: &Round, window: &Window, tenants: &mut [&mut TenantState]) -> Floors {
    let headroom = headroom(round.amount, tenants);
    let foreign_usage = window.foreign_usage.min(round.amount * MAX_FOREIGN_USAGE);
    let capacity = round.amount * (1.0 - RELEASE_TIME) - headroom - foreign_usage;
    let capacity = capacity * window.quota_fraction.unwrap_or(1.0);
    let bids: Vec<_> = tenants.iter().map(|tenant| tenant.bid()).collect();
    assign_shares(capacity, &bids, tenants);

    // Tolerate excess demand only if some paced tenant can give way. Otherwise the excess would fill the
    // limit.
    let max_tolerance = if tenants.iter().any(|tenant| tenant.is_paced) {
        MAX_TOLERANCE
    } else {
        0.0
    };
    let mut unpaced_demand = 0.0;
    let mut backlogged_weight = 0.0;
    for tenant in tenants.iter_mut() {
        update_pacing(tenant, max_tolerance);
        if !tenant.is_paced {
            unpaced_demand += tenant.fleet.demand;
        } else if tenant.fleet.is_backlogged {
            backlogged_weight += refill_weight(tenant);
        }
    }
    let protected_rate = f64::max(unpaced_demand.min(capacity), round.amount * PROTECTED_RATE);
    let lending_floor = headroom + window.shortfall(protected_rate);
    let refill = total_refill(round, window, lending_floor, capacity - unpaced_demand);

    for tenant in tenants {
        if !tenant.is_paced {
            // The credit is the amount that would get the tenant paced. This stops a burst between two
            // rounds.
            let burst =
                (pacing_threshold(tenant, MAX_TOLERANCE) - tenant.fleet.demand) * DEMAND_MEMORY;
            tenant.credit = burst.max(tenant.share * MIN_CREDIT)
                * tenant.local_fraction().max(1.0 / round.nodes);
        } else if tenant.local.is_backlogged && has_room(tenant) {
            tenant.credit += refill
                * fraction(refill_weight(tenant), backlogged_weight)
                * fraction(tenant.local.demand, tenant.backlogged_demand);
        }
        tenant.grant(tenant.credit);
    }
    Floors {
        headroom,
        lending_floor,
    }
}

/// Returns the capacity to keep free: enough for a few requests of unpaced tenants, and for at least one
/// request of any tenant.
fn headroom(amount: f64, tenants: &[&mut TenantState]) -> f64 {
    let least = amount * MIN_HEADROOM;
    if tenants.len() < 2 {
        return least;
    }
    let needs = tenants.iter().map(|tenant| {
        let size = tenant.fleet.largest_request;
        let count = if size > 1.0 {
            HEADROOM_REQUESTS
        } else {
            HEADROOM_EQUAL_REQUESTS
        };
        let several = if tenant.is_paced {
            0.0
        } else {
            (least + size * count).min(amount * MAX_HEADROOM)
        };
        several.max(size.min(tenant.share).min(amount * MAX_REQUEST_ROOM))
    });
    needs.fold(least, f64::max)
}

fn update_pacing(tenant: &mut TenantState, max_tolerance: f64) {
    if tenant.is_paced {
        tenant.is_paced = tenant.fleet.demand > tenant.share * PACING_ENDS;
    } else if tenant.fleet.demand > pacing_threshold(tenant, max_tolerance) {
        tenant.is_paced = true;
        // The tenant borrowed only spare capacity, so it starts without debt.
        tenant.credit = tenant.credit.min(bucket_depth(tenant)).max(0.0);
    }
}

fn pacing_threshold(tenant: &TenantState, max_tolerance: f64) -> f64 {
    let deviation = (tenant.share * tenant.fleet.largest_request).sqrt();
    tenant.share + (deviation * TOLERATED_DEVIATIONS).min(tenant.share * max_tolerance)
}

/// Returns the tenant's weight, raised while it gets less than its share. Each node sees a slightly
/// different free amount, which would favour the tenants of some nodes.
fn refill_weight(tenant: &TenantState) -> f64 {
    let deficit = 1.0 - fraction(tenant.fleet.used, tenant.share);
    f64::from(tenant.fleet.weight) * (1.0 + DEFICIT_GAIN * deficit).clamp(0.5, 2.0)
}

fn has_room(tenant: &TenantState) -> bool {
    tenant.credit < bucket_depth(tenant)
}

fn bucket_depth(tenant: &TenantState) -> f64 {
    tenant.share * tenant.local_fraction() * BUCKET_DEPTH
}

/// Returns the credit to add now to the token buckets of all nodes together. `paced_rate` is the sum of the
/// shares of the throttled tenants.
fn total_refill(round: &Round, window: &Window, floor: f64, paced_rate: f64) -> f64 {
    let elapsed = round.elapsed / window.length;
    // The feedback loop would oscillate if it released the spare amount in less than two rounds.
    let release_time = RELEASE_TIME.max(2.0 * elapsed);
    // Include usage that is about to expire. Otherwise that much of the limit would stay unused.
    let spare = round.free - floor + paced_rate.max(0.0) * (release_time - STEADY_SPARE);
    // While the provider's quota is low, spare capacity in the window is not really usable.
    let fastest = match window.quota_fraction {
        Some(_) => paced_rate,
        None => round.amount * MAX_REFILL_RATE,
    };
    (spare / release_time).min(fastest).max(0.0) * elapsed
}

impl Window {
    /// Returns the amount that must be free now, so that a steady `rate` per window never finds the limit
    /// full.
    fn shortfall(&self, rate: f64) -> f64 {
        let mut expired = 0.0;
        let mut shortfall = 0.0;
        for Expiry { in_seconds, amount } in &self.expiries {
            shortfall = f64::max(shortfall, rate * in_seconds / self.length - expired);
            expired += amount;
        }
        shortfall
    }
}
