//! The length of an Ogg file (RFC 3533). Each page has its position in the recording. The steps between
//! pages add up to the length, also of files that were joined or cut.

use super::{ELEMENTS_MAX, little_endian, number, whole_seconds};

const MICROS_PER_SECOND: u64 = 1_000_000;

/// The duration assumed for each packet of a page whose sample position runs backwards or jumps too far
/// ahead. It is the default of Opus encoders.
const USUAL_PACKET_MICROS: u64 = 20_000;

struct Page<'a> {
    serial: u64,
    begins_stream: bool,
    /// Samples since the start of the recording.
    position: u64,
    /// How many packets end on this page.
    packets: u64,
    content: &'a [u8],
}

/// A logical stream with audio.
struct Stream {
    serial: u64,
    samples_per_second: u64,
    /// The maximum number of samples in one packet.
    packet_max: u64,
    position: u64,
}

pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    if !file.starts_with(b"OggS") {
        return None;
    }
    let (mut stream, mut micros, mut rest) = (None, 0_u64, file);
    for page in std::iter::from_fn(|| next_page(&mut rest)).take(ELEMENTS_MAX) {
        if page.begins_stream {
            stream = Stream::new(&page).or(stream);
        } else if let Some(stream) = &mut stream {
            micros = micros.saturating_add(stream.advance(&page));
        }
    }
    whole_seconds(micros, MICROS_PER_SECOND)
}

/// Takes the next page, and skips any bytes before it, such as the rest of a page that was cut.
fn next_page<'a>(rest: &mut &'a [u8]) -> Option<Page<'a>> {
    let page = &rest[memchr::memmem::find(rest, b"OggS\0")?..];
    let (segments, after) = page
        .get(27..)?
        .split_at_checked(usize::from(*page.get(26)?))?;
    let len = segments.iter().copied().map(usize::from).sum();
    let content;
    (content, *rest) = after.split_at_checked(len)?;
    Some(Page {
        serial: number(page, 14, 4)?,
        begins_stream: page[5] & 2 != 0,
        position: little_endian(page, 6, 8)?,
        // A packet ends with its first segment that is not full.
        packets: segments.iter().filter(|len| **len < 255).count() as u64,
        content,
    })
}

impl Stream {
    /// Reads the first page of a stream. `None` for video and unknown codecs.
    fn new(page: &Page<'_>) -> Option<Self> {
        let (samples_per_second, packet_max) = match page.content {
            // Opus counts samples at 48 kHz, whatever was recorded.
            head if head.starts_with(b"OpusHead") => (48_000, 5_760),
            head if head.starts_with(b"\x01vorbis") => (little_endian(head, 12, 4)?, 4_096),
            head if head.starts_with(b"\x7fFLAC") => {
                (number(head, 27, 3)? >> 4, number(head, 19, 2)?)
            }
            _ => return None,
        };
        (samples_per_second > 0).then_some(Self {
            serial: page.serial,
            samples_per_second,
            packet_max,
            position: 0,
        })
    }

    /// Returns the microseconds of audio on a page.
    fn advance(&mut self, page: &Page<'_>) -> u64 {
        if page.serial != self.serial || page.packets == 0 {
            return 0;
        }
        let before = std::mem::replace(&mut self.position, page.position);
        match page.position.checked_sub(before) {
            Some(samples) if samples <= page.packets * self.packet_max => {
                samples * MICROS_PER_SECOND / self.samples_per_second
            }
            _ => page.packets * USUAL_PACKET_MICROS,
        }
    }
}
