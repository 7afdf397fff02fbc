//! The length of a FLAC file (RFC 9639), found by counting its frames. The length in the header is
//! unreliable: it is missing if the encoder could not seek, and too long in a piece that was copied from a
//! recording.

use super::{ELEMENTS_MAX, number, whole_seconds};

/// The first two bytes of a frame, in streams with a fixed and with a variable block size.
const SYNC_CODES: [&[u8]; 2] = [b"\xff\xf8", b"\xff\xf9"];

pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    if !file.starts_with(b"fLaC") {
        return None;
    }
    // The first metadata block states the maximum block size, the sample rate (20 bits) and the total number
    // of samples (36 bits).
    let (largest, packed) = (number(file, 10, 2)?, number(file, 18, 8)?);
    let (rate, stated) = (packed >> 44, packed & ((1 << 36) - 1));
    let starts = SYNC_CODES.map(|code| memchr::memmem::find_iter(file, code));
    let frames = starts.into_iter().flatten().take(ELEMENTS_MAX);
    // About once in 20 MB, audio data looks like a frame header by chance. Each such match adds at most
    // one block.
    let sizes = frames.filter_map(|at| block_size(&file[at..]).filter(|size| *size <= largest));
    whole_seconds(sizes.sum(), rate).or_else(|| whole_seconds(stated, rate))
}

/// Returns the number of samples in a frame. `None` if the bytes are not a valid frame header.
fn block_size(frame: &[u8]) -> Option<u64> {
    let codes = *frame.get(2)?;
    // The number of the frame is written like a character in UTF-8.
    let at = match frame.get(4)?.leading_ones() {
        0 => 5,
        ones @ 2..=7 => 4 + ones as usize,
        _ => return None,
    };
    // An uncommon block size or sample rate is stored in extra bytes after the frame number.
    let (size, size_len) = match codes >> 4 {
        0 => return None,
        1 => (192, 0),
        code @ 2..=5 => (144 << code, 0),
        6 => (number(frame, at, 1)? + 1, 1),
        7 => (number(frame, at, 2)? + 1, 2),
        code => (1 << code, 0),
    };
    let rate_len = match codes & 15 {
        12 => 1,
        13 | 14 => 2,
        _ => 0,
    };
    (crc8(frame.get(..=at + size_len + rate_len)?) == 0).then_some(size)
}

fn crc8(bytes: &[u8]) -> u8 {
    let shift = |crc: u8, _| crc << 1 ^ if crc & 0x80 == 0 { 0 } else { 7 };
    bytes
        .iter()
        .fold(0, |crc, byte| (0..8).fold(crc ^ byte, shift))
}
