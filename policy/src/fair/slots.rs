//! Divides a limit of requests in flight.
//!
//! A running request is never stopped, so a lent slot returns when its request ends. Paced tenants
//! leave a few slots free, and a tenant below its share therefore finds one at once. Telephone
//! networks call this trunk reservation. A limit with a queue needs no free slots.
//!
//! While several tenants are refused, each paced one is also capped at its share. A node's part of
//! that share is rarely a whole number, so the cap alternates between the two nearest ones.

use super::round::{Floors, MAX_HEADROOM, MIN_HEADROOM, Round, TenantState, assign_shares};

/// The time constant of demand, in seconds.
const DEMAND_MEMORY: f64 = 0.5;

/// The most slot-seconds that a tenant can owe or be owed.
const MAX_CREDIT: f64 = 2.0;

/// Updates a tenant's demand on this node. `elapsed` is in seconds.
pub(super) fn measure(tenant: &mut TenantState, elapsed: f64) {
    let local = &mut tenant.local;
    local.used = tenant.taken as f64;
    local.is_backlogged = tenant.backlogged_for > 0.0;
    // Refusals do not say how many slots are missing, so demand doubles until they stop.
    let wanted = if local.is_backlogged {
        2.0 * local.used + 1.0
    } else {
        local.used
    };
    local.demand = wanted + (local.demand - wanted) * (-elapsed / DEMAND_MEMORY).exp();
}

/// Decides which tenants are paced, and how many slots each may take until the next round.
pub(super) fn divide(round: &Round, has_queue: bool, tenants: &mut [&mut TenantState]) -> Floors {
    let mut bids: Vec<_> = tenants.iter().map(|tenant| tenant.bid()).collect();
    let busiest_unpaced = (0..tenants.len())
        .filter(|index| tenants.len() > 1 && !tenants[*index].is_paced)
        .max_by(|left, right| bids[*left].demand.total_cmp(&bids[*right].demand));
    let headroom = match busiest_unpaced {
        _ if has_queue => 0.0,
        Some(_) => (round.amount * MAX_HEADROOM).floor(),
        None => (round.amount * MIN_HEADROOM).floor(),
    };
    let mut is_contended = tenants
        .iter()
        .filter(|tenant| tenant.fleet.is_backlogged)
        .count()
        > 1;
    // On a small limit, a slot of headroom could be a paced tenant's whole share. So the free slot
    // comes out of the share of a tenant that may need it.
    if let Some(index) = busiest_unpaced
        && !has_queue
        && headroom < 1.0
        && round.amount > 1.0
    {
        bids[index].demand += 1.0;
        is_contended = true;
    }
    assign_shares(round.amount - headroom, &bids, tenants);

    for tenant in tenants {
        let fleet = tenant.fleet;
        let has_share = fleet.used + 1.0 > tenant.share;
        let wants_more = tenant.is_paced && fleet.demand > tenant.share;
        tenant.is_paced = fleet.is_backlogged && (has_share || wants_more);
        let more_slots = if !tenant.is_paced {
            // The root allows for the variation of random arrivals.
            tenant.share + tenant.share.sqrt() - fleet.used
        } else if is_contended {
            local_cap(tenant, round.elapsed) - tenant.local.used
        } else {
            round.amount
        };
        tenant.grant(more_slots);
    }
    Floors {
        headroom,
        lending_floor: headroom,
    }
}

/// Returns the slots that a tenant may use on this node. On average, that is its part of the share.
fn local_cap(tenant: &mut TenantState, elapsed: f64) -> f64 {
    let local_share = tenant.share * tenant.local_fraction();
    let owed = (local_share - tenant.local.used) * elapsed;
    tenant.credit = (tenant.credit + owed).clamp(-MAX_CREDIT, MAX_CREDIT);
    if tenant.credit > 0.0 {
        local_share.ceil()
    } else {
        local_share.floor()
    }
}
