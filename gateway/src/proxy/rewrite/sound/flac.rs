//! The length of a FLAC file (RFC 9639).

use super::{number, whole_seconds};

/// How far from the end the last frame is searched.
const FRAME_MAX: usize = 256 * 1024;

/// The first block has the sample rate (20 bits) and the number of samples (36 bits). An encoder that
/// cannot seek leaves that number zero.
pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    if !file.starts_with(b"fLaC") {
        return None;
    }
    let packed = number(file, 18, 8)?;
    let samples = match packed & ((1 << 36) - 1) {
        0 => {
            let end = &file[file.len().saturating_sub(FRAME_MAX)..];
            // This code begins the frames of a stream with one block size.
            let mut frames = memchr::memmem::rfind_iter(end, b"\xff\xf8");
            let last = frames.find_map(|at| frame_number(&end[at..]))?;
            (last + 1) * number(file, 10, 2)?
        }
        samples => samples,
    };
    whole_seconds(samples, packed >> 44)
}

/// Reads the head of a frame. `None` if its checksum shows that it is none.
fn frame_number(frame: &[u8]) -> Option<u64> {
    let (sizes, first) = (*frame.get(2)?, *frame.get(4)?);
    // The number is written like a character in UTF-8.
    let (len, bits) = match first.leading_ones() {
        0 => (1, first),
        ones @ 2..=6 => (ones as usize, first & (0x7f >> ones)),
        _ => return None,
    };
    let rest = frame.get(5..4 + len)?.iter();
    let count = rest.fold(u64::from(bits), |it, byte| it << 6 | u64::from(byte & 0x3f));
    // An uncommon block size or sample rate follows it.
    let block_size = match sizes >> 4 {
        6 => 1,
        7 => 2,
        _ => 0,
    };
    let rate = match sizes & 15 {
        12 => 1,
        13 | 14 => 2,
        _ => 0,
    };
    (crc8(frame.get(..=4 + len + block_size + rate)?) == 0).then_some(count)
}

fn crc8(bytes: &[u8]) -> u8 {
    let shift = |crc: u8, _| crc << 1 ^ if crc & 0x80 == 0 { 0 } else { 7 };
    bytes
        .iter()
        .fold(0, |crc, byte| (0..8).fold(crc ^ byte, shift))
}
