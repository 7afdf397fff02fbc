//! Estimates the length of a sound file from its container, without decoding it.
//!
//! Providers that bill by the second report it with most responses. This estimate is what limits
//! reserve, and what is charged for a response without a report.

mod flac;
mod mp4;
mod ogg;
mod webm;

/// Most elements of a container that are read: hours of sound in the smallest frames.
const ELEMENTS_MAX: usize = 1 << 20;

/// The rate of a file that does not state its length: speech in Opus or AAC.
const BYTES_PER_SECOND: u64 = 4_000;

/// Bit rates of MPEG layer III in kbit/s, by version: 1, then 2 and 2.5.
const MP3_RATES: [[u64; 15]; 2] = [
    [
        0, 32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320,
    ],
    [0, 8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160],
];

/// The length of a file in seconds, at least 1.
pub(super) fn seconds(file: &[u8]) -> u64 {
    let known = wav(file)
        .or_else(|| flac::seconds(file))
        .or_else(|| mp4::seconds(file))
        .or_else(|| webm::seconds(file))
        .or_else(|| ogg::seconds(file))
        .or_else(|| mp3(file));
    // A head may say anything, but no format has less than 100 bytes per second.
    let longest = file.len() as u64 / 100;
    let guess = (file.len() as u64).div_ceil(BYTES_PER_SECOND);
    known.map_or(guess, |known| known.min(longest)).max(1)
}

/// Converts ticks to seconds, rounded up. `None` for zero, which recorders write while they do not
/// know the length.
fn whole_seconds(ticks: u64, per_second: u64) -> Option<u64> {
    (ticks > 0 && per_second > 0).then(|| ticks.div_ceil(per_second))
}

/// A big-endian number of up to eight bytes.
fn number(file: &[u8], at: usize, len: usize) -> Option<u64> {
    let bytes = file.get(at..at.checked_add(len)?)?;
    Some(
        bytes
            .iter()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}

/// The same with the least significant byte first.
fn little_endian(file: &[u8], at: usize, len: usize) -> Option<u64> {
    Some(number(file, at, len)?.swap_bytes() >> (64 - 8 * len))
}

/// The chunk `fmt ` has the bytes per second. The size of `data` is wrong in live recordings.
fn wav(file: &[u8]) -> Option<u64> {
    if !matches!(file.get(..4)?, b"RIFF" | b"RF64") || file.get(8..12)? != b"WAVE" {
        return None;
    }
    let head = &file[..file.len().min(4096)];
    let format = memchr::memmem::find(head, b"fmt ")?;
    let sound = memchr::memmem::find(head, b"data").map_or(0, |at| at + 8);
    let bytes = file.len().saturating_sub(sound) as u64;
    whole_seconds(bytes, little_endian(file, format + 16, 4)?)
}

/// The first frame has the bit rate, or with a variable one the number of frames.
fn mp3(file: &[u8]) -> Option<u64> {
    let start = match file.strip_prefix(b"ID3") {
        // The length has seven bits a byte.
        Some(tag) => {
            let len = tag.get(3..7)?.iter();
            10 + len.fold(0, |len, byte| len << 7 | usize::from(byte & 0x7f))
        }
        None => 0,
    };
    let frame = number(file, start, 4)?;
    // Eleven bits mark a frame; layer III is 01.
    if frame >> 21 != 0x7ff || frame >> 17 & 3 != 1 {
        return None;
    }
    let version = usize::from(frame >> 19 & 3 != 3);
    if let Some(frames) = xing_frames(&file[start..]) {
        let base = *[44_100, 48_000, 32_000].get(usize::try_from(frame >> 10 & 3).ok()?)?;
        // A frame of version 2 has half the samples at half the rate, and 2.5 halves the rate again.
        let slower = if frame >> 19 & 3 == 0 { 2 } else { 1 };
        return Some(frames * 1_152 * slower / base + 1);
    }
    let rate = *MP3_RATES[version].get(usize::try_from(frame >> 12 & 15).ok()?)?;
    let bytes = (file.len() - start) as u64;
    bytes.checked_div(rate * 125).map(|whole| whole + 1)
}

fn xing_frames(frame: &[u8]) -> Option<u64> {
    let at = memchr::memmem::find(frame.get(..44)?, b"Xing")?;
    let has_count = number(frame, at + 4, 4)? & 1 == 1;
    number(frame, at + 8, 4).filter(|frames| has_count && *frames > 0)
}

#[cfg(test)]
mod tests;
