//! The length of a WebM or Matroska file (RFC 9559). Browsers write no duration, so it is the sum
//! of the steps between blocks. Timestamps jump where recordings were cut or joined.

use super::{ELEMENTS_MAX, number, whole_seconds};

const SEGMENT: u64 = 0x1853_8067;
const INFO: u64 = 0x1549_a966;
const TIMESTAMP_SCALE: u64 = 0x2a_d7b1;
const CLUSTER: u64 = 0x1f43_b675;
const TIMESTAMP: u64 = 0xe7;
const BLOCK_GROUP: u64 = 0xa0;
const BLOCK: u64 = 0xa1;
const SIMPLE_BLOCK: u64 = 0xa3;

/// In nanoseconds. A longer gap between two blocks of a track is a cut, and does not count as audio.
const STEP_MAX: u64 = 5_000_000_000;

/// The number of tracks that are measured separately. Higher track numbers wrap around.
const TRACKS: usize = 8;

pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    if !file.starts_with(b"\x1a\x45\xdf\xa3") {
        return None;
    }
    let (mut nanos_per_tick, mut cluster) = (1_000_000, 0_u64);
    let (mut latest, mut nanos) = ([u64::MAX; TRACKS], [0; TRACKS]);
    let mut rest = file;
    for (id, content) in std::iter::from_fn(|| next_element(&mut rest)).take(ELEMENTS_MAX) {
        match id {
            TIMESTAMP_SCALE => nanos_per_tick = number(content, 0, content.len().min(8))?,
            TIMESTAMP => cluster = number(content, 0, content.len().min(8))?,
            BLOCK | SIMPLE_BLOCK => {
                let (track, rest) = content.split_at_checked(field_len(content)?)?;
                let track = usize::from(*track.last()?) % TRACKS;
                let offset = i16::from_be_bytes(*rest.first_chunk()?);
                let time = cluster.saturating_add_signed(offset.into());
                let step = time.saturating_sub(std::mem::replace(&mut latest[track], time));
                let step = step.saturating_mul(nanos_per_tick);
                nanos[track] += if step <= STEP_MAX { step } else { 0 };
            }
            _ => {}
        }
    }
    whole_seconds(nanos.into_iter().max()?, 1_000_000_000)
}

/// Takes the id and content of the next element. A container element has no content here and its children
/// follow, because its size is unknown in a live recording.
fn next_element<'a>(rest: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let id_len = field_len(rest)?;
    let size_len = field_len(rest.get(id_len..)?)?;
    let id = number(rest, 0, id_len)?;
    let size = match id {
        SEGMENT | INFO | CLUSTER | BLOCK_GROUP => 0,
        _ => number(rest, id_len, size_len)? & ((1 << (7 * size_len)) - 1),
    };
    let body = rest.get(id_len + size_len..)?;
    let (content, after) = body.split_at_checked(usize::try_from(size).ok()?)?;
    *rest = after;
    Some((id, content))
}

/// The length of a variable-size integer, which its leading zeros state.
fn field_len(bytes: &[u8]) -> Option<usize> {
    let first = bytes.first().filter(|first| **first != 0)?;
    Some(first.leading_zeros() as usize + 1)
}
