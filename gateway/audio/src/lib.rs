//! Estimates the length of an audio file from its container, without decoding it.
//!
//! Providers that bill by the second report it with most responses. This estimate is what limits
//! reserve, and what is charged for a response without a report.

mod flac;
mod mp4;
mod mpeg;
mod ogg;
mod webm;

/// The maximum number of container elements that are read. It covers hours of audio in the smallest
/// frames.
const ELEMENTS_MAX: usize = 1 << 20;

/// The byte rate that is assumed for a file of unknown duration. It is typical of speech in Opus or AAC.
const BYTES_PER_SECOND: u64 = 4_000;

/// The length of a file in seconds, at least 1.
pub fn seconds(file: &[u8]) -> u64 {
    let guess = (file.len() as u64).div_ceil(BYTES_PER_SECOND);
    stated_seconds(file).unwrap_or(guess).max(1)
}

/// Returns the duration of an audio or video file according to its headers or frames. `None` if the format is
/// unknown, or reveals no duration.
pub fn stated_seconds(file: &[u8]) -> Option<u64> {
    let known = wav(file)
        .or_else(|| flac::seconds(file))
        .or_else(|| mp4::seconds(file))
        .or_else(|| webm::seconds(file))
        .or_else(|| ogg::seconds(file))
        .or_else(|| mpeg::seconds(file));
    // A header can state any length. Cap it by the file size, because no format has less than 100 bytes
    // per second.
    Some(known?.min(file.len() as u64 / 100))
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

/// Reads a little-endian number of one to eight bytes.
fn little_endian(file: &[u8], at: usize, len: usize) -> Option<u64> {
    Some(number(file, at, len)?.swap_bytes() >> (64 - 8 * len))
}

/// Returns the seconds of a WAV file, from the file size and the byte rate in its `fmt ` chunk. The size
/// that the `data` chunk states is wrong in live recordings.
fn wav(file: &[u8]) -> Option<u64> {
    if !matches!(file.get(..4)?, b"RIFF" | b"RF64") || file.get(8..12)? != b"WAVE" {
        return None;
    }
    let head = &file[..file.len().min(4096)];
    let format = memchr::memmem::find(head, b"fmt ")?;
    let audio = memchr::memmem::find(head, b"data").map_or(0, |at| at + 8);
    let bytes = file.len().saturating_sub(audio) as u64;
    whole_seconds(bytes, little_endian(file, format + 16, 4)?)
}

#[cfg(test)]
mod tests;
