//! Converts frames to and from their wire format.
//!
//! Decoding an encoded frame gives the same frame. Invalid input gives an error, never a panic.
//! Frames of an unknown type, from a newer node, are skipped.
//!
//! A [`FrameEncoder`] and a [`FrameDecoder`] belong to one link and keep state, because the name of
//! a counter is sent only once per link. After an error their states differ, so the link has to
//! close.

mod cells;
mod claims;
mod demand;
mod leases;
mod values;

use std::time::Duration;

use bytes::Bytes;
use policy::Timestamp;
use proto::Message;
use proto::v1 as wire;
use proto::v1::frame::Body;

use self::cells::{CounterTextDecoder, CounterTextEncoder};
use self::values::{fixed, nanos, origin_from, origin_to, seen_from, seen_to};
use crate::fold::Folded;
use crate::message::{
    CellBatch, ConfigurationMark, EntityBatch, Frame, Hello, MessageId, NOTICE_BYTES, Notice,
    OUTCOME_BYTES, Outcome,
};

/// The largest frame in bytes. It fits the largest result of a leader task, with its other fields.
pub const FRAME_BYTES: usize = OUTCOME_BYTES + (64 << 10);

/// The most section hashes in one `ConfigurationMark`.
const MAX_MARK_PARTS: usize = 64;

/// The longest name that is accepted in a frame, in bytes. Names are logged and shown with each peer.
const NAME_BYTES: usize = 256;

/// Most entities or origins in one frame. Senders stay far below it.
const MAX_FRAME_ITEMS: usize = 65_536;

/// Most revocations in one frame.
const MAX_FRAME_REVOCATIONS: usize = 4_096;

/// Approximate memory of an entity, a revocation, an origin or a cell, without its strings.
const ITEM_BYTES: usize = 160;

/// Why a frame cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("{0} has a wrong length")]
    Length(&'static str),
    #[error("{0} is out of range")]
    Range(&'static str),
    #[error("too many {0}")]
    Many(&'static str),
    #[error("a cell refers to an unknown counter number")]
    UnknownText,
}

/// The sending half of a link.
#[derive(Debug, Default)]
pub struct FrameEncoder {
    texts: CounterTextEncoder,
}

/// The receiving half of a link.
#[derive(Debug, Default)]
pub struct FrameDecoder {
    texts: CounterTextDecoder,
}

/// Approximate memory of a decoded frame in bytes, which can be much larger than its size on the
/// wire.
pub fn weight(frame: &wire::Frame) -> usize {
    let items = match &frame.body {
        Some(
            Body::Digest(wire::Digest { seen })
            | Body::Folded(wire::Digest { seen })
            | Body::Summed(wire::Digest { seen })
            | Body::Relay(wire::Relay { seen })
            | Body::Ack(wire::Ack { seen }),
        ) => seen.len(),
        Some(Body::Cells(batch)) => batch.cells.len(),
        Some(Body::Entities(batch)) => batch.entities.len(),
        Some(Body::Revocations(batch)) => 2 * batch.revocations.len(),
        Some(Body::LeasePoll(poll)) => poll.counters.len() + poll.claims.len(),
        Some(Body::LeasePollReply(reply)) => reply.claims.len(),
        Some(Body::LeaseCall(call)) => call.reports.len() + call.requests.len(),
        Some(Body::LeaseCallReply(reply)) => reply.grants.len(),
        Some(Body::Demand(report)) => report.tenants.len(),
        Some(Body::Claims(update)) => update.added.iter().map(|it| 1 + it.amounts.len()).sum(),
        _ => 0,
    };
    frame.encoded_len() + items * ITEM_BYTES
}

/// Returns an error if `list` has more than `most` items.
fn at_most<T>(list: Vec<T>, most: usize, what: &'static str) -> Result<Vec<T>, FrameError> {
    if list.len() > most {
        Err(FrameError::Many(what))
    } else {
        Ok(list)
    }
}

impl FrameEncoder {
    /// Encodes a frame. A large batch of cells gives several wire frames.
    pub fn encode(&mut self, frame: Frame) -> Vec<wire::Frame> {
        let frame_of = |body| wire::Frame { body: Some(body) };
        match body_of(frame) {
            Ok(body) => vec![frame_of(body)],
            Err(batch) => {
                let parts = self.texts.encode(batch);
                parts.into_iter().map(Body::Cells).map(frame_of).collect()
            }
        }
    }
}

/// Converts a frame to its wire body. A batch of cells is returned as the error, because encoding it needs
/// the link's name table.
fn body_of(frame: Frame) -> Result<Body, CellBatch> {
    let body = match frame {
        Frame::Cells(batch) => return Err(batch),
        Frame::Hello(hello) => Body::Hello(hello_to(hello)),
        Frame::Digest(seen) => Body::Digest(wire::Digest {
            seen: seen_to(seen),
        }),
        Frame::Relay(seen) => Body::Relay(wire::Relay {
            seen: seen_to(seen),
        }),
        Frame::CaughtUp => Body::CaughtUp(wire::CaughtUp {}),
        Frame::Ack(seen) => Body::Ack(wire::Ack {
            seen: seen_to(seen),
        }),
        Frame::Entities(batch) => Body::Entities(wire::EntityBatch {
            id: id_to(batch.id),
            after: batch.after,
            has_more: batch.has_more,
            entities: batch.entities.into_iter().map(values::entity_to).collect(),
        }),
        Frame::EntitiesWanted { after } => Body::EntitiesWanted(wire::EntitiesWanted { after }),
        Frame::Revocations { id, revocations } => Body::Revocations(wire::Revocations {
            id: id_to(id),
            revocations: revocations.into_iter().map(values::revocation_to).collect(),
        }),
        Frame::Received(id) => Body::Received(wire::Received { id: id_to(id) }),
        Frame::Applied { revision } => Body::Applied(wire::Applied { revision }),
        Frame::Outcome(outcome) => Body::Outcome(outcome_to(outcome)),
        Frame::Ping { number, sent } => Body::Ping(wire::Ping {
            number,
            sent: nanos(sent),
        }),
        Frame::Pong {
            number,
            echoed,
            wall,
        } => Body::Pong(wire::Pong {
            number,
            echoed: nanos(echoed),
            wall: wall.0,
        }),
        Frame::Suspect { about } => Body::Suspect(wire::Suspect {
            about: Some(origin_to(about)),
        }),
        Frame::Verdict { about, gone } => Body::Verdict(wire::Verdict {
            about: Some(origin_to(about)),
            gone,
        }),
        Frame::Lease(message) => leases::body_of(message),
        Frame::Demand(report) => Body::Demand(demand::report_to(&report)),
        Frame::Claims(update) => Body::Claims(claims::update_to(update)),
        Frame::Folded(folded) => Body::Folded(wire::Digest {
            seen: seen_to(folded.entries().map(|entry| (entry, 0)).collect()),
        }),
        Frame::Summed(processes) => Body::Summed(wire::Digest {
            seen: seen_to(processes.into_iter().map(|process| (process, 0)).collect()),
        }),
        Frame::HeartbeatRenewed => Body::HeartbeatRenewed(wire::HeartbeatRenewed {}),
        Frame::OtherDatabase => Body::OtherDatabase(wire::OtherDatabase {}),
        Frame::Drain => Body::Drain(wire::Drain {}),
        Frame::StoreAway { away } => Body::StoreAway(wire::StoreAway { away }),
        Frame::Configuration(mark) => Body::Configuration(mark_to(mark)),
        Frame::Notice(Notice { about, body }) => Body::Notice(wire::Notice {
            about,
            body: body.to_vec(),
        }),
    };
    Ok(body)
}

fn hello_to(hello: Hello) -> wire::Hello {
    wire::Hello {
        origin: Some(origin_to(hello.origin)),
        name: hello.name,
        cluster: hello.cluster,
        region: hello.region,
        zone: hello.zone,
        build: hello.build,
        proto_min: hello.proto_min.into(),
        proto_max: hello.proto_max.into(),
        caps: hello.caps,
        grpc_port: hello.grpc_port.into(),
    }
}

fn outcome_to(outcome: Outcome) -> wire::Outcome {
    wire::Outcome {
        task: outcome.task,
        scope: outcome.scope,
        term: outcome.term,
        hash: outcome.hash.to_vec(),
        at: outcome.at.0,
        body: Bytes::from_owner(outcome.body),
    }
}

fn mark_to(mark: ConfigurationMark) -> wire::Configuration {
    let part = |(name, hash): (String, [u8; 32])| wire::ConfigurationPart {
        name,
        hash: hash.to_vec(),
    };
    wire::Configuration {
        hash: mark.hash.to_vec(),
        revision: mark.revision,
        parts: mark.parts.into_iter().map(part).collect(),
    }
}

fn id_to(MessageId(id): MessageId) -> Vec<u8> {
    id.to_be_bytes().to_vec()
}

impl FrameDecoder {
    /// Decodes a frame. Returns `None` if this build does not know its type.
    pub fn decode(&mut self, frame: wire::Frame) -> Result<Option<Frame>, FrameError> {
        let Some(body) = frame.body else {
            return Ok(None);
        };
        let frame = match body {
            Body::Hello(hello) => Frame::Hello(hello_from(hello)?),
            Body::Digest(wire::Digest { seen }) => Frame::Digest(seen_from(seen)?),
            Body::Relay(wire::Relay { seen }) => Frame::Relay(seen_from(seen)?),
            Body::CaughtUp(wire::CaughtUp {}) => Frame::CaughtUp,
            Body::Cells(batch) => Frame::Cells(self.texts.decode(batch)?),
            Body::Ack(wire::Ack { seen }) => Frame::Ack(seen_from(seen)?),
            Body::Entities(batch) => Frame::Entities(EntityBatch {
                id: id_from(&batch.id)?,
                after: batch.after,
                has_more: batch.has_more,
                entities: at_most(batch.entities, MAX_FRAME_ITEMS, "entities")?
                    .into_iter()
                    .map(values::entity_from)
                    .collect(),
            }),
            Body::EntitiesWanted(wire::EntitiesWanted { after }) => Frame::EntitiesWanted { after },
            Body::Revocations(wire::Revocations { id, revocations }) => Frame::Revocations {
                id: id_from(&id)?,
                revocations: at_most(revocations, MAX_FRAME_REVOCATIONS, "revocations")?
                    .into_iter()
                    .map(values::revocation_from)
                    .collect::<Result<_, _>>()?,
            },
            Body::Received(wire::Received { id }) => Frame::Received(id_from(&id)?),
            Body::Applied(wire::Applied { revision }) => Frame::Applied { revision },
            Body::Outcome(outcome) => Frame::Outcome(outcome_from(outcome)?),
            Body::Ping(wire::Ping { number, sent }) => Frame::Ping {
                number,
                sent: Duration::from_nanos(sent),
            },
            Body::Pong(wire::Pong {
                number,
                echoed,
                wall,
            }) => Frame::Pong {
                number,
                echoed: Duration::from_nanos(echoed),
                wall: Timestamp(wall),
            },
            Body::Suspect(wire::Suspect { about }) => Frame::Suspect {
                about: origin_from(about)?,
            },
            Body::Verdict(wire::Verdict { about, gone }) => Frame::Verdict {
                about: origin_from(about)?,
                gone,
            },
            Body::LeasePoll(poll) => Frame::Lease(leases::poll_from(poll)?),
            Body::LeasePollReply(reply) => Frame::Lease(leases::poll_reply_from(reply)?),
            Body::LeaseCall(call) => Frame::Lease(leases::call_from(call)?),
            Body::LeaseCallReply(reply) => Frame::Lease(leases::call_reply_from(reply)?),
            Body::Demand(report) => Frame::Demand(demand::report_from(report)?),
            Body::Claims(update) => Frame::Claims(claims::update_from(update)?),
            Body::Folded(wire::Digest { seen }) => Frame::Folded(Folded::from_entries(
                seen_from(seen)?.into_iter().map(|(entry, _)| entry),
            )),
            Body::Summed(wire::Digest { seen }) => {
                Frame::Summed(seen_from(seen)?.into_iter().map(|(it, _)| it).collect())
            }
            Body::HeartbeatRenewed(wire::HeartbeatRenewed {}) => Frame::HeartbeatRenewed,
            Body::OtherDatabase(wire::OtherDatabase {}) => Frame::OtherDatabase,
            Body::Drain(wire::Drain {}) => Frame::Drain,
            Body::StoreAway(wire::StoreAway { away }) => Frame::StoreAway { away },
            Body::Configuration(mark) => Frame::Configuration(mark_from(mark)?),
            Body::Notice(wire::Notice { about, body }) => {
                if about.len() + body.len() > NOTICE_BYTES {
                    return Err(FrameError::Length("notice"));
                }
                let body = body.into();
                Frame::Notice(Notice { about, body })
            }
        };
        Ok(Some(frame))
    }
}

fn hello_from(hello: wire::Hello) -> Result<Hello, FrameError> {
    let texts = [
        &hello.name,
        &hello.cluster,
        &hello.region,
        &hello.zone,
        &hello.build,
    ];
    if texts.iter().any(|text| text.len() > NAME_BYTES) {
        return Err(FrameError::Length("name"));
    }
    let small = |value: u32| u8::try_from(value).map_err(|_| FrameError::Range("protocol"));
    Ok(Hello {
        origin: origin_from(hello.origin)?,
        name: hello.name,
        cluster: hello.cluster,
        region: hello.region,
        zone: hello.zone,
        build: hello.build,
        proto_min: small(hello.proto_min)?,
        proto_max: small(hello.proto_max)?,
        caps: hello.caps,
        grpc_port: u16::try_from(hello.grpc_port).map_err(|_| FrameError::Range("port"))?,
    })
}

fn outcome_from(outcome: wire::Outcome) -> Result<Outcome, FrameError> {
    if outcome.body.len() > OUTCOME_BYTES {
        return Err(FrameError::Length("outcome"));
    }
    Ok(Outcome {
        task: outcome.task,
        scope: outcome.scope,
        term: outcome.term,
        hash: fixed(&outcome.hash, "hash")?,
        at: Timestamp(outcome.at),
        body: outcome.body.as_ref().into(),
    })
}

fn mark_from(mark: wire::Configuration) -> Result<ConfigurationMark, FrameError> {
    let parts = at_most(mark.parts, MAX_MARK_PARTS, "parts of a configuration")?;
    if parts.iter().any(|part| part.name.len() > NAME_BYTES) {
        return Err(FrameError::Length("name"));
    }
    let part = |part: wire::ConfigurationPart| Ok((part.name, fixed(&part.hash, "hash")?));
    Ok(ConfigurationMark {
        hash: fixed(&mark.hash, "hash")?,
        revision: mark.revision,
        parts: parts.into_iter().map(part).collect::<Result<_, _>>()?,
    })
}

fn id_from(bytes: &[u8]) -> Result<MessageId, FrameError> {
    Ok(MessageId(u128::from_be_bytes(fixed(bytes, "id")?)))
}

#[cfg(test)]
mod tests;
