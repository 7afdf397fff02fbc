//! The length of an MP4 file (ISO/IEC 14496-12). Browsers record fragments, which the duration in the
//! head leaves out.

use super::{ELEMENTS_MAX, number, whole_seconds};

/// Adds up the duration of the first track over all fragments of a file.
#[derive(Default)]
struct Fragments {
    track: Option<u64>,
    ticks_per_second: Option<u64>,
    /// The duration of a sample if a fragment states none.
    track_default: u64,
    /// The default duration of a sample in the current fragment; `None` if the fragment belongs to another
    /// track.
    fragment_default: Option<u64>,
    ticks: u64,
}

pub(super) fn seconds(file: &[u8]) -> Option<u64> {
    if file.get(4..8)? != b"ftyp" {
        return None;
    }
    let (mut movie, mut longest_track) = (None, None);
    let (mut fragments, mut rest) = (Fragments::default(), file);
    for (kind, content) in std::iter::from_fn(|| next_box(&mut rest)).take(ELEMENTS_MAX) {
        match kind {
            b"mvhd" => movie = stated_seconds(content),
            b"mdhd" => longest_track = longest_track.max(stated_seconds(content)),
            _ => {}
        }
        fragments.read(kind, content).unwrap_or_default();
    }
    // In a piece that was cut from a recording, the movie's duration includes the time before the piece.
    let stated = movie.into_iter().chain(longest_track).min();
    let rate = fragments.ticks_per_second.unwrap_or(0);
    stated.max(whole_seconds(fragments.ticks, rate))
}

/// Takes the type and content of the next box. A container box has no content here: its children follow.
fn next_box<'a>(rest: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    let kind = rest.get(4..8)?;
    let (head, size) = match number(rest, 0, 4)? {
        1 => (16, number(rest, 8, 8)?),
        size => (8, size),
    };
    let end = match kind {
        b"moov" | b"trak" | b"mdia" | b"mvex" | b"moof" | b"traf" => head,
        _ => usize::try_from(size).ok()?,
    };
    let content = rest.get(head..end)?;
    *rest = &rest[end..];
    Some((kind, content))
}

/// Returns the width in bytes of the time fields in a header box, and the offset after its creation and
/// modification times.
fn after_times(content: &[u8]) -> (usize, usize) {
    let width = if content.first() == Some(&0) { 4 } else { 8 };
    (width, 4 + 2 * width)
}

/// Returns the duration in seconds that a movie header (`mvhd`) or media header (`mdhd`) states.
fn stated_seconds(content: &[u8]) -> Option<u64> {
    let (width, at) = after_times(content);
    // All bits are set if the duration is unknown.
    let ticks = number(content, at + 4, width).filter(|it| it.count_ones() as usize != 8 * width);
    whole_seconds(ticks?, number(content, at, 4)?)
}

impl Fragments {
    /// Updates the totals from one box, which is an element of an MP4 file. Returns `None` if the box is too
    /// short, or lists the samples of another track.
    fn read(&mut self, kind: &[u8], content: &[u8]) -> Option<()> {
        let field = |at| number(content, at, 4);
        let flags = field(0)?;
        let size_if = |flag: u64, size: usize| if flags & flag == 0 { 0 } else { size };
        match kind {
            b"tkhd" => self.track = self.track.or(field(after_times(content).1)),
            b"mdhd" => {
                self.ticks_per_second = self.ticks_per_second.or(field(after_times(content).1));
            }
            b"trex" if field(4) == self.track => self.track_default = field(12)?,
            b"tfhd" => {
                let default = match flags & 0x8 {
                    0 => self.track_default,
                    _ => field(8 + size_if(0x1, 8) + size_if(0x2, 4))?,
                };
                self.fragment_default = (field(4) == self.track).then_some(default);
            }
            b"trun" => {
                let (default, samples) = (self.fragment_default?, field(4)?);
                let ticks = match flags & 0x100 {
                    0 => samples * default,
                    // Each sample has up to four fields, of which the duration is the first.
                    _ => {
                        let list = content.get(8 + size_if(0x1, 4) + size_if(0x4, 4)..)?;
                        let list = list.chunks_exact(4 * (flags & 0xf00).count_ones() as usize);
                        list.filter_map(|sample| number(sample, 0, 4)).sum()
                    }
                };
                self.ticks = self.ticks.saturating_add(ticks);
            }
            _ => {}
        }
        Some(())
    }
}
