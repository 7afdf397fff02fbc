//! The wire format of claims to limits.

use policy::{MAX_STANDING_CLAIMS, RecentService, ScopeKind, StandingClaim, Tenant, Timestamp};
use proto::v1 as wire;

use super::{FrameError, MAX_FRAME_ITEMS, at_most};
use crate::message::{BATCH_CLAIMS, BATCH_QUEUES, ClaimUpdate, QueueClaims, RequestClaim};

/// The most limits that a request may name in one claim, which asks the peers to confirm its amounts.
const MAX_AMOUNTS: usize = 512;

pub(super) fn update_to(update: ClaimUpdate) -> wire::ClaimUpdate {
    let claim_to = |claim: RequestClaim| {
        let amounts = claim.amounts.iter().take(MAX_AMOUNTS);
        let amounts = amounts.map(|(counter, amount)| wire::ClaimedAmount {
            counter: counter.to_string(),
            amount: *amount,
        });
        wire::RequestClaim {
            stamp: claim.stamp,
            amounts: amounts.collect(),
        }
    };
    wire::ClaimUpdate {
        added: update.added.into_iter().map(claim_to).collect(),
        ended: update.ended,
        queues: update.queues.iter().map(queue_to).collect(),
        answered: update.answered,
    }
}

pub(super) fn update_from(update: wire::ClaimUpdate) -> Result<ClaimUpdate, FrameError> {
    let claim_from = |claim: wire::RequestClaim| {
        let amounts = at_most(claim.amounts, MAX_AMOUNTS, "limits of a claim")?.into_iter();
        Ok(RequestClaim {
            stamp: claim.stamp,
            amounts: amounts.map(|it| (it.counter.into(), it.amount)).collect(),
        })
    };
    let added = at_most(update.added, BATCH_CLAIMS, "claims")?.into_iter();
    let queues = at_most(update.queues, BATCH_QUEUES, "queues")?.into_iter();
    Ok(ClaimUpdate {
        queues: queues.map(queue_from).collect::<Result<_, _>>()?,
        added: added.map(claim_from).collect::<Result<_, _>>()?,
        ended: at_most(update.ended, MAX_FRAME_ITEMS, "ended claims")?,
        answered: update.answered,
    })
}

fn queue_to(queue: &QueueClaims) -> wire::QueueClaims {
    let claim_to = |claim: &StandingClaim| wire::StandingClaim {
        amount: claim.amount,
        arrived_at_ms: claim.arrived_at.0,
        team: match claim.team.kind {
            ScopeKind::Team => claim.team.name.to_string(),
            _ => String::new(),
        },
        team_load: claim.of_team.load,
        team_served_at_ms: claim.of_team.served_at.0,
        key: claim.key.to_string(),
        key_load: claim.of_key.load,
        key_served_at_ms: claim.of_key.served_at.0,
    };
    wire::QueueClaims {
        counter: queue.counter.to_string(),
        claims: queue.claims.iter().map(claim_to).collect(),
    }
}

fn queue_from(queue: wire::QueueClaims) -> Result<QueueClaims, FrameError> {
    let claim_from = |claim: wire::StandingClaim| {
        let (kind, name) = match &*claim.team {
            "" => (ScopeKind::VirtualKey, &*claim.key),
            team => (ScopeKind::Team, team),
        };
        StandingClaim {
            ticket: 0,
            amount: claim.amount,
            arrived_at: Timestamp(claim.arrived_at_ms),
            team: Tenant {
                kind,
                name: name.into(),
            },
            of_team: RecentService {
                load: claim.team_load,
                served_at: Timestamp(claim.team_served_at_ms),
            },
            key: claim.key.into(),
            of_key: RecentService {
                load: claim.key_load,
                served_at: Timestamp(claim.key_served_at_ms),
            },
        }
    };
    let claims = at_most(queue.claims, MAX_STANDING_CLAIMS, "standing claims")?;
    Ok(QueueClaims {
        counter: queue.counter.into(),
        claims: claims.into_iter().map(claim_from).collect(),
    })
}
