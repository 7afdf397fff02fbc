//! What must hold for frames between two nodes. The types are private to `cluster_core`, so this module
//! is part of that crate, in fuzz builds only.

use proto::{Message, v1 as wire};

use crate::codec::{FrameDecoder, FrameEncoder};
pub use crate::membership::fuzzing::gossip;
use crate::message::Frame;

/// Reads `bytes` as the frames of one link, each behind its length. A frame that can be read is the
/// same after another link has carried it.
pub fn link(mut bytes: &[u8]) {
    let mut received = FrameDecoder::default();
    let (mut outbound, mut inbound) = (FrameEncoder::default(), FrameDecoder::default());
    while !bytes.is_empty()
        && let Ok(frame) = wire::Frame::decode_length_delimited(&mut bytes)
        && let Ok(frame) = received.decode(frame)
    {
        let Some(frame) = frame else { continue };
        // One frame stays one: only more than a mebibyte of cells is split.
        let sent = outbound.encode(frame.clone());
        let read: Vec<Frame> = sent
            .into_iter()
            .map(|frame| {
                let bytes = frame.encode_to_vec();
                let frame = wire::Frame::decode(bytes.as_slice()).expect("an encoded frame");
                let frame = inbound.decode(frame).expect("a frame that a node sends");
                frame.expect("a frame that this version knows")
            })
            .collect();
        assert_eq!(read, [frame]);
    }
}
