//! The wire format of membership: foca's packets, and the exchanges over TCP.
//!
//! Decoded identities are within their bounds, and any other input gives an error. Both the sender
//! and the receiver enforce the bounds on lists.

use std::net::SocketAddr;

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Message, PostcardCodec};
use serde::{Deserialize, Serialize};

use super::MembershipError;
use super::identity::Identity;
use super::notice::Notice;

/// Most members in one list.
const MAX_LISTED_MEMBERS: usize = 2_048;
/// Most datagrams in one exchange.
pub(super) const MAX_WRAPPED_DATAGRAMS: usize = 64;
/// Most notices in one list.
const MAX_LISTED_NOTICES: usize = 512;

/// foca's own format, with bounds on identities.
#[derive(Clone, Copy, Debug)]
pub(super) struct WireCodec;

impl Codec<Identity> for WireCodec {
    type Error = postcard::Error;

    fn encode_header(
        &mut self,
        header: &Header<Identity>,
        buf: impl BufMut,
    ) -> Result<(), Self::Error> {
        PostcardCodec.encode_header(header, buf)
    }

    fn decode_header(&mut self, buf: impl Buf) -> Result<Header<Identity>, Self::Error> {
        let header: Header<Identity> = PostcardCodec.decode_header(buf)?;
        let third_is_somebody = match &header.message {
            Message::PingReq { target, .. } | Message::IndirectAck { target, .. } => {
                is_somebody(target)
            }
            Message::IndirectPing { origin, .. } | Message::ForwardedAck { origin, .. } => {
                is_somebody(origin)
            }
            _ => true,
        };
        // The receiver may be known by its address alone.
        let accepted = third_is_somebody && is_somebody(&header.src) && header.dst.fits();
        if accepted {
            Ok(header)
        } else {
            Err(postcard::Error::DeserializeBadEncoding)
        }
    }

    fn encode_member(
        &mut self,
        member: &foca::Member<Identity>,
        buf: impl BufMut,
    ) -> Result<(), Self::Error> {
        PostcardCodec.encode_member(member, buf)
    }

    fn decode_member(&mut self, buf: impl Buf) -> Result<foca::Member<Identity>, Self::Error> {
        let member: foca::Member<Identity> = PostcardCodec.decode_member(buf)?;
        if is_somebody(member.id()) {
            Ok(member)
        } else {
            Err(postcard::Error::DeserializeBadEncoding)
        }
    }
}

/// Returns true if the identity is complete and packets can be sent to its address.
fn is_somebody(identity: &Identity) -> bool {
    identity.fits()
        && identity.is_known()
        && identity.addr.port() != 0
        && !identity.addr.ip().is_unspecified()
}

/// A message over TCP, in both directions.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Exchange {
    /// The sender's member list. The response is the receiver's list.
    Lists(Lists),
    /// Datagrams that UDP does not deliver. The response holds the datagrams that answer them.
    Wrapped {
        /// The sender's gossip address.
        from: SocketAddr,
        packets: Vec<Vec<u8>>,
    },
}

/// A member list and its sender.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Lists {
    pub(super) cluster: String,
    pub(super) from: Identity,
    pub(super) members: Vec<foca::Member<Identity>>,
    pub(super) notices: Vec<Notice>,
}

impl Exchange {
    pub(super) fn encode(mut self) -> Vec<u8> {
        match &mut self {
            Self::Lists(lists) => {
                lists.members.truncate(MAX_LISTED_MEMBERS);
                lists.notices.truncate(MAX_LISTED_NOTICES);
            }
            Self::Wrapped { packets, .. } => packets.truncate(MAX_WRAPPED_DATAGRAMS),
        }
        postcard::to_stdvec(&self).expect("encoding an exchange into memory cannot fail")
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, MembershipError> {
        let (exchange, rest): (Self, _) =
            postcard::take_from_bytes(bytes).map_err(|_| MembershipError::Malformed)?;
        let accepted = rest.is_empty()
            && match &exchange {
                Self::Lists(lists) => {
                    is_somebody(&lists.from)
                        && lists.members.len() <= MAX_LISTED_MEMBERS
                        && lists.notices.len() <= MAX_LISTED_NOTICES
                        && lists.members.iter().all(|member| is_somebody(member.id()))
                }
                Self::Wrapped { packets, .. } => packets.len() <= MAX_WRAPPED_DATAGRAMS,
            };
        if accepted {
            Ok(exchange)
        } else {
            Err(MembershipError::Malformed)
        }
    }
}
