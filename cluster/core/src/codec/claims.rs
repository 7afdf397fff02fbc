//! The wire format of claims to eventual limits.

use proto::v1 as wire;

use super::{FrameError, MAX_FRAME_ITEMS, at_most};
use crate::message::{BATCH_CLAIMS, ClaimUpdate, RequestClaim};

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
    Ok(ClaimUpdate {
        added: added.map(claim_from).collect::<Result<_, _>>()?,
        ended: at_most(update.ended, MAX_FRAME_ITEMS, "ended claims")?,
        answered: update.answered,
    })
}
