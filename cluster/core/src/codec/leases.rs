//! The wire format of the messages about leases.

use std::sync::Arc;
use std::time::Duration;

use policy::Timestamp;
use proto::Message;
use proto::v1 as wire;
use proto::v1::frame::Body;

use super::values::{origin_from, origin_to};
use super::{FrameError, MAX_FRAME_ITEMS, NAME_BYTES, at_most};
use crate::lease_message::{
    Claim, LeaseCall, LeaseGrant, LeaseGrants, LeaseMessage, LeasePoll, LeaseRequest, LedgerView,
    OpenLease, SavedLeases, SiteTotal,
};

/// Most epochs of one claim. A sliding window has 31.
const MAX_EPOCHS: usize = 64;

/// Most nodes that a message names.
const MAX_NODES: usize = 4_096;

pub(super) fn body_of(message: LeaseMessage) -> Body {
    let texts = |texts: Vec<Arc<str>>| texts.iter().map(ToString::to_string).collect();
    match message {
        LeaseMessage::Poll(poll) => Body::LeasePoll(wire::LeasePoll {
            round: poll.round,
            counters: texts(poll.counters),
            recalled: texts(poll.recalled),
            asked: poll.asked.into_iter().map(origin_to).collect(),
            claims: poll.claims.iter().map(claim_to).collect(),
        }),
        LeaseMessage::PollReply {
            round,
            claims,
            members,
            ledger,
        } => Body::LeasePollReply(wire::LeasePollReply {
            round,
            claims: claims.iter().map(claim_to).collect(),
            members,
            ledger: Some(ledger_to(&ledger)),
        }),
        LeaseMessage::Call { round, call } => Body::LeaseCall(wire::LeaseCall {
            round,
            reports: call.reports.iter().map(claim_to).collect(),
            requests: call.requests.iter().map(request_to).collect(),
        }),
        LeaseMessage::CallReply { round, result } => Body::LeaseCallReply(wire::LeaseCallReply {
            round,
            store_id: result.as_ref().ok().map(|it| it.store_id),
            grants: result
                .iter()
                .flat_map(|it| &it.grants)
                .map(grant_to)
                .collect(),
        }),
    }
}

pub(super) fn poll_from(poll: wire::LeasePoll) -> Result<LeaseMessage, FrameError> {
    let asked = at_most(poll.asked, MAX_NODES, "nodes")?;
    Ok(LeaseMessage::Poll(LeasePoll {
        round: poll.round,
        counters: list_from(poll.counters, |text| Ok(text.into()))?,
        recalled: list_from(poll.recalled, |text| Ok(text.into()))?,
        asked: list_from(asked, |origin| origin_from(Some(origin)))?,
        claims: list_from(poll.claims, claim_from)?,
    }))
}

pub(super) fn poll_reply_from(reply: wire::LeasePollReply) -> Result<LeaseMessage, FrameError> {
    Ok(LeaseMessage::PollReply {
        round: reply.round,
        claims: list_from(reply.claims, claim_from)?,
        members: at_most(reply.members, MAX_NODES, "nodes")?,
        ledger: ledger_from(reply.ledger.unwrap_or_default()),
    })
}

pub(super) fn call_from(call: wire::LeaseCall) -> Result<LeaseMessage, FrameError> {
    Ok(LeaseMessage::Call {
        round: call.round,
        call: LeaseCall {
            reports: list_from(call.reports, claim_from)?,
            requests: list_from(call.requests, request_from)?,
        },
    })
}

pub(super) fn call_reply_from(reply: wire::LeaseCallReply) -> Result<LeaseMessage, FrameError> {
    let grants = list_from(reply.grants, grant_from)?;
    let result = reply.store_id.ok_or(());
    Ok(LeaseMessage::CallReply {
        round: reply.round,
        result: result.map(|store_id| LeaseGrants { store_id, grants }),
    })
}

impl SavedLeases {
    pub fn encode(self) -> Vec<u8> {
        let saved = wire::SavedLeases {
            claims: self.claims.iter().map(claim_to).collect(),
            members: self.members,
            ledger: Some(ledger_to(&self.ledger)),
        };
        saved.encode_to_vec()
    }

    /// Returns `None` if the bytes are damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let wire::SavedLeases {
            claims,
            members,
            ledger,
        } = Message::decode(bytes).ok()?;
        let claims = claims.into_iter().map(|claim| claim_from(claim).ok());
        let claims = claims.collect::<Option<_>>()?;
        let ledger = ledger_from(ledger.unwrap_or_default());
        Some(Self {
            claims,
            members,
            ledger,
        })
    }
}

fn ledger_to(ledger: &LedgerView) -> wire::LedgerView {
    let by_counter = ledger
        .site_totals
        .chunk_by(|left, right| left.counter == right.counter);
    let site_totals = by_counter.map(|totals| wire::SiteTotals {
        counter: totals[0].counter.to_string(),
        periods: totals.iter().map(|total| total.period).collect(),
        versions: totals.iter().map(|total| total.version).collect(),
        amounts: totals.iter().map(|total| total.amount).collect(),
    });
    wire::LedgerView {
        is_partial: !ledger.is_complete,
        has_sites: ledger.has_sites,
        site_totals: site_totals.collect(),
    }
}

fn ledger_from(ledger: wire::LedgerView) -> LedgerView {
    let site_totals = ledger.site_totals.into_iter().flat_map(|totals| {
        let counter: Arc<str> = totals.counter.into();
        let rows = totals
            .periods
            .into_iter()
            .zip(totals.versions)
            .zip(totals.amounts);
        rows.map(move |((period, version), amount)| SiteTotal {
            counter: Arc::clone(&counter),
            period,
            version,
            amount,
        })
    });
    LedgerView {
        is_complete: !ledger.is_partial,
        has_sites: ledger.has_sites,
        site_totals: site_totals.collect(),
    }
}

fn list_from<W, T>(
    list: Vec<W>,
    from: impl Fn(W) -> Result<T, FrameError>,
) -> Result<Vec<T>, FrameError> {
    at_most(list, MAX_FRAME_ITEMS, "leases")?
        .into_iter()
        .map(from)
        .collect()
}

fn claim_to(claim: &Claim) -> wire::Claim {
    let (epochs, settled) = claim.settled.iter().copied().unzip();
    wire::Claim {
        counter: claim.counter.to_string(),
        holder: Some(origin_to(claim.holder)),
        node: claim.node.to_string(),
        version: claim.version,
        period: claim.period,
        epochs,
        settled,
        leased: claim.leased,
        held: claim.held,
        last_epoch: claim.last_epoch,
        expires_at: claim.expires_at.0,
        ttl_seconds: claim
            .ttl
            .map(|ttl| u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX)),
    }
}

fn claim_from(claim: wire::Claim) -> Result<Claim, FrameError> {
    if claim.epochs.len() != claim.settled.len() || claim.node.len() > NAME_BYTES {
        return Err(FrameError::Length("claim"));
    }
    let epochs = at_most(claim.epochs, MAX_EPOCHS, "epochs")?;
    Ok(Claim {
        counter: claim.counter.into(),
        holder: origin_from(claim.holder)?,
        node: claim.node.into(),
        version: claim.version,
        period: claim.period,
        settled: epochs.into_iter().zip(claim.settled).collect(),
        leased: claim.leased,
        held: claim.held,
        last_epoch: claim.last_epoch,
        expires_at: Timestamp(claim.expires_at),
        ttl: claim.ttl_seconds.map(|ttl| Duration::from_secs(ttl.into())),
    })
}

fn request_to(request: &LeaseRequest) -> wire::LeaseRequest {
    wire::LeaseRequest {
        claim: Some(claim_to(&request.claim)),
        kept: request.retained,
        needed: request.needed,
        least: request.minimum_grant,
        room: request.remaining_limit,
        nodes: request.nodes,
        from_epoch: *request.epochs.start(),
        to_epoch: *request.epochs.end(),
    }
}

fn request_from(request: wire::LeaseRequest) -> Result<LeaseRequest, FrameError> {
    Ok(LeaseRequest {
        claim: claim_from(request.claim.ok_or(FrameError::Missing("claim"))?)?,
        retained: request.kept,
        needed: request.needed,
        minimum_grant: request.least,
        remaining_limit: request.room,
        nodes: request.nodes,
        epochs: request.from_epoch..=request.to_epoch,
    })
}

fn grant_to(grant: &LeaseGrant) -> wire::LeaseGrant {
    let lease_to = |lease: &OpenLease| wire::OpenLease {
        holder: Some(origin_to(lease.holder)),
        amount: lease.amount,
        unused: lease.unused,
        is_stranded: lease.is_stranded,
    };
    wire::LeaseGrant {
        amount: grant.amount,
        taken: grant.taken,
        others: grant.others.iter().map(lease_to).collect(),
    }
}

fn grant_from(grant: wire::LeaseGrant) -> Result<LeaseGrant, FrameError> {
    let lease_from = |lease: wire::OpenLease| {
        Ok(OpenLease {
            holder: origin_from(lease.holder)?,
            amount: lease.amount,
            unused: lease.unused,
            is_stranded: lease.is_stranded,
        })
    };
    Ok(LeaseGrant {
        amount: grant.amount,
        taken: grant.taken,
        others: list_from(grant.others, lease_from)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{FrameDecoder, FrameEncoder};
    use crate::message::Frame;
    use crate::simulation::lease_table::lease_request;

    #[test]
    fn messages_and_the_saved_state_read_back() {
        let mut request = lease_request(1, 30);
        (request.retained, request.minimum_grant, request.epochs) = (4, 5, -6..=7);
        let claim = &mut request.claim;
        (claim.period, claim.held, claim.last_epoch) = (8, 9, 10);
        (claim.settled, claim.ttl) = (vec![(-1, 2), (3, u64::MAX)], Some(Duration::from_secs(20)));
        let (round, claims, members) = (11, vec![claim.clone()], vec!["a".to_owned()]);
        let lease = OpenLease {
            holder: claim.holder,
            amount: 12,
            unused: 13,
            is_stranded: true,
        };
        let grants = vec![LeaseGrant {
            amount: 14,
            taken: 15,
            others: vec![lease],
        }];
        let call = LeaseCall {
            reports: claims.clone(),
            requests: vec![request],
        };
        let totals = [("b", -1), ("b", 2), ("c", 2)].map(|(counter, period)| SiteTotal {
            counter: counter.into(),
            period,
            version: 16,
            amount: 17,
        });
        let ledger = LedgerView {
            is_complete: false,
            has_sites: true,
            site_totals: totals.into(),
        };
        for message in [
            LeaseMessage::Poll(LeasePoll {
                round,
                counters: vec!["b".into(), "c".into()],
                recalled: vec!["c".into()],
                asked: vec![lease.holder],
                claims: claims.clone(),
            }),
            LeaseMessage::PollReply {
                round,
                claims: claims.clone(),
                members: members.clone(),
                ledger: ledger.clone(),
            },
            LeaseMessage::Call { round, call },
            LeaseMessage::CallReply {
                round,
                result: Ok(LeaseGrants {
                    store_id: 0,
                    grants,
                }),
            },
            LeaseMessage::CallReply {
                round,
                result: Err(()),
            },
        ] {
            let frame = Frame::Lease(message);
            let sent = FrameEncoder::default().encode(frame.clone()).remove(0);
            let received = wire::Frame::decode(&*sent.encode_to_vec()).unwrap();
            assert_eq!(FrameDecoder::default().decode(received), Ok(Some(frame)));
        }
        let saved = SavedLeases {
            claims,
            members,
            ledger,
        };
        let bytes = saved.clone().encode();
        assert_eq!(SavedLeases::decode(&bytes), Some(saved));
        assert_eq!(SavedLeases::decode(&bytes[..9]), None);
    }
}
