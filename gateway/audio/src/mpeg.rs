//! MPEG audio (MP2, MP3) and AAC in ADTS: frames without a container.
//!
//! Each frame may have its own bit rate. The number of frames that an encoder writes into the first
//! one is missing in live recordings, and wrong in joined or cut files, so all frames are read.

use super::{ELEMENTS_MAX, number, whole_seconds};

/// The unit in which frame durations are added. Every sample rate divides it, so nothing is rounded.
const TICKS_PER_SECOND: u64 = 28_224_000;

/// Bit rates in kbit/s: layers II and III of version 1, and both layers of later versions.
const BIT_RATES: [[u64; 14]; 3] = [
    [
        32, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320, 384,
    ],
    [
        32, 40, 48, 56, 64, 80, 96, 112, 128, 160, 192, 224, 256, 320,
    ],
    [8, 16, 24, 32, 40, 48, 56, 64, 80, 96, 112, 128, 144, 160],
];

const AAC_SAMPLE_RATES: [u64; 13] = [
    96_000, 88_200, 64_000, 48_000, 44_100, 32_000, 24_000, 22_050, 16_000, 12_000, 11_025, 8_000,
    7_350,
];

/// More than the size of any frame, in bytes. It bounds the search for the first frame of a cut file.
const FRAME_MAX: usize = 8 * 1024;

/// How many consecutive valid frames prove that bytes are audio.
const CONFIRMATIONS: usize = 4;

struct Frame {
    len: usize,
    ticks: u64,
}

pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    let start = after_tags(file, 0);
    let first = next_frame(file, start, FRAME_MAX)?;
    let (mut at, mut ticks) = (first, 0);
    for _ in 0..ELEMENTS_MAX {
        if let Some(frame) = frame(file, at) {
            ticks += frame.ticks;
            at += frame.len;
            continue;
        }
        match next_frame(file, after_tags(file, at), FRAME_MAX * CONFIRMATIONS) {
            Some(next) => at = next,
            None => break,
        }
    }
    // Extrapolate the unread rest of the file at the average bit rate of the frames that were read.
    let (read, all) = (at.min(file.len()) - first, file.len() - first);
    let ticks = u128::from(ticks) * all as u128 / read as u128;
    whole_seconds(u64::try_from(ticks).ok()?, TICKS_PER_SECOND)
}

/// Skips ID3 tags, which may have large images.
fn after_tags(file: &[u8], mut at: usize) -> usize {
    while let Some([b'I', b'D', b'3', _, _, _, len @ ..]) = file.get(at..at + 10) {
        // The length of an ID3 tag uses only the low seven bits of each byte.
        at += 10
            + len
                .iter()
                .fold(0, |len, byte| len << 7 | usize::from(byte & 0x7f));
    }
    at
}

/// Finds the start of consecutive frames within `distance` bytes of `from`.
fn next_frame(file: &[u8], from: usize, distance: usize) -> Option<usize> {
    let near = file.get(from..file.len().min(from + distance))?;
    let mut marks = memchr::memchr_iter(0xff, near).map(|at| from + at);
    marks.find(|at| {
        let end = (0..CONFIRMATIONS).try_fold(*at, |at, _| Some(at + frame(file, at)?.len));
        end.is_some()
    })
}

fn frame(file: &[u8], at: usize) -> Option<Frame> {
    let head = number(file, at, 7)?;
    let bits = |first: u32, len: u32| head >> (56 - first - len) & ((1 << len) - 1);
    let index = |first, len| usize::try_from(bits(first, len)).ok();
    if bits(0, 11) != 0x7ff {
        return None;
    }
    let (len, samples, sample_rate) = match (bits(11, 2), bits(13, 2)) {
        // ADTS frames have 0 in the layer field.
        (2 | 3, 0) => {
            let sample_rate = *AAC_SAMPLE_RATES.get(index(18, 4)?)?;
            (bits(30, 13), (bits(54, 2) + 1) * 1_024, sample_rate)
        }
        // MPEG audio: the version codes 0, 2 and 3 mean 2.5, 2 and 1. The layer codes 1 and 2 mean III and
        // II.
        (version @ (0 | 2 | 3), layer @ (1 | 2)) => {
            let (bit_rates, samples) = match (version, layer) {
                (3, 2) => (&BIT_RATES[0], 1_152),
                (3, _) => (&BIT_RATES[1], 1_152),
                (_, 2) => (&BIT_RATES[2], 1_152),
                _ => (&BIT_RATES[2], 576),
            };
            let bit_rate = *bit_rates.get(index(16, 4)?.checked_sub(1)?)?;
            let sample_rate = *[44_100, 48_000, 32_000].get(index(20, 2)?)? / (4 - version);
            let padding = bits(22, 1);
            (
                samples * bit_rate * 125 / sample_rate + padding,
                samples,
                sample_rate,
            )
        }
        _ => return None,
    };
    Some(Frame {
        len: usize::try_from(len).ok().filter(|len| *len >= 7)?,
        ticks: samples * (TICKS_PER_SECOND / sample_rate),
    })
}
