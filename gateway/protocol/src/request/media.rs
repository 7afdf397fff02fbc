//! Measures inlined media by what they are, because their bytes say little about their tokens.
//!
//! A string counts as media only if all of it is base64 of a binary file. Everything else is text and
//! counts in full.
//!
//! The first bytes identify the format. Audio and video then count by their seconds, documents by their
//! pages, and an image as a fixed size. For example, a PNG of 3 MB counts as 6,400 bytes of prompt, about
//! 1,600 tokens.

use memchr::memmem;

use super::INLINE_MEDIA_BYTES;
use crate::text_file;

/// The number of base64 characters that are decoded to identify a file's format.
const HEAD_LENGTH: usize = 256;

/// A media file's tracks and a PDF's page count are searched within this many bytes of either end.
const HEADER_BYTES: usize = 64 * 1024;

/// The assumed bit rate of a video that does not state its duration: 1 Mbit/s.
const VIDEO_BYTES_PER_SECOND: u64 = 125_000;

/// The assumed size of a page, for a document that does not state its page count.
const PAGE_BYTES: u64 = 64 * 1024;

/// The most pages that a document counts as, because no provider reads more.
const PAGES_MAX: u64 = 1_000;

/// The audio, video and documents in a prompt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MediaSize {
    pub audio_seconds: u64,
    pub video_seconds: u64,
    pub pages: u64,
}

/// The size of one inlined file, for the estimate of the prompt's tokens.
pub(super) struct InlineFile {
    /// The bytes that the file adds to `RequestFacts::prompt_bytes`.
    pub(super) prompt_bytes: u64,
    pub(super) size: MediaSize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum MediaKind {
    Image,
    Audio,
    Video,
    /// An MP4 or WebM container, whose tracks decide whether it is audio or video.
    Tracks,
    Pdf,
    /// Any other binary file, such as a spreadsheet.
    Other,
}

impl MediaSize {
    pub(super) fn add(&mut self, other: Self) {
        self.audio_seconds += other.audio_seconds;
        self.video_seconds += other.video_seconds;
        self.pages += other.pages;
    }
}

/// Identifies the kind of media by the file's first bytes. Returns `None` for text.
fn kind(head: &[u8]) -> Option<MediaKind> {
    let has = |at: usize, marks: &[&[u8]]| {
        let rest = head.get(at..).unwrap_or_default();
        marks.iter().any(|mark| rest.starts_with(mark))
    };
    let is_binary = text_file::is_binary(head);
    let images: &[&[u8]] = &[b"\x89PNG", b"\xff\xd8\xff", b"GIF8", b"II*\0", b"MM\0*"];
    let videos: &[&[u8]] = &[
        b"FLV\x01",
        b"\0\0\x01\xba",
        b"\0\0\x01\xb3",
        b"\x30\x26\xb2\x75",
    ];
    Some(match head {
        _ if has(0, images) || has(8, &[b"WEBP"]) => MediaKind::Image,
        _ if has(4, &[b"ftypheic", b"ftypheix", b"ftypmif1", b"ftypavif"]) => MediaKind::Image,
        [b'B', b'M', ..] if is_binary => MediaKind::Image,
        _ if has(0, &[b"ID3", b"fLaC", b"OggS", b"#!AMR"]) => MediaKind::Audio,
        _ if has(8, &[b"WAVE", b"AIFF", b"M4A "]) => MediaKind::Audio,
        _ if has(0, videos) || has(8, &[b"AVI "]) => MediaKind::Video,
        _ if has(4, &[b"ftyp"]) || has(0, &[b"\x1a\x45\xdf\xa3"]) => MediaKind::Tracks,
        // The byte order mark of UTF-16 looks like the sync word of MP3 and AAC frames.
        [0xff, 0xfe, ..] => return None,
        [0xff, second, ..] if second & 0xe0 == 0xe0 => MediaKind::Audio,
        [b'%', b'P', b'D', b'F', ..] => MediaKind::Pdf,
        _ if is_binary => MediaKind::Other,
        _ => return None,
    })
}

/// Measures a JSON string's content if it is a base64 file, bare or as a `data:` URL. The only escape that
/// the content may have is the escaped slash.
pub(super) fn measure(content: &[u8]) -> Option<InlineFile> {
    let encoded = if content.starts_with(b"data:") {
        let head = &content[..content.len().min(256)];
        let comma = memchr::memchr(b',', head)?;
        if !head[..comma].ends_with(b";base64") {
            return None;
        }
        &content[comma + 1..]
    } else {
        content
    };
    let kind = kind(&text_file::bytes_in_json(encoded, HEAD_LENGTH)?)?;
    // Text may follow the head of an image, so every byte is checked.
    if !encoded.chunks(4096).all(is_base64) {
        return None;
    }
    let file = || text_file::bytes_in_json(encoded, usize::MAX).unwrap_or_default();
    let bytes = encoded.len() as u64 * 3 / 4;
    let pages = |stated: Option<u64>| stated.unwrap_or(bytes.div_ceil(PAGE_BYTES)).min(PAGES_MAX);
    let mut size = MediaSize::default();
    match kind {
        MediaKind::Image => {}
        MediaKind::Pdf => size.pages = pages(stated_pages(&file())),
        MediaKind::Other => size.pages = pages(None),
        MediaKind::Audio | MediaKind::Video | MediaKind::Tracks => {
            let file = file();
            if kind == MediaKind::Audio || kind == MediaKind::Tracks && has_only_audio(&file) {
                size.audio_seconds = gateway_audio::seconds(&file);
            } else {
                let guess = bytes.div_ceil(VIDEO_BYTES_PER_SECOND);
                size.video_seconds = gateway_audio::stated_seconds(&file).unwrap_or(guess).max(1);
            }
        }
    }
    let is_image = kind == MediaKind::Image;
    let prompt_bytes = if is_image { INLINE_MEDIA_BYTES } else { 0 };
    Some(InlineFile { prompt_bytes, size })
}

fn both_ends(file: &[u8]) -> [&[u8]; 2] {
    let length = file.len().min(HEADER_BYTES);
    [&file[..length], &file[file.len() - length..]]
}

/// Returns true if an MP4 or WebM file has an audio track and no video track.
fn has_only_audio(file: &[u8]) -> bool {
    let has = |marks: &[&[u8]]| {
        let is_in = |part| marks.iter().any(|mark| memmem::find(part, mark).is_some());
        both_ends(file).into_iter().any(is_in)
    };
    has(&[b"\0\0\0\0soun", b"A_OPUS", b"A_VORBIS"])
        && !has(&[b"\0\0\0\0vide", b"V_VP8", b"V_VP9", b"V_AV1", b"V_MPEG"])
}

/// Reads a PDF's page count from its linearization header, or else from the root of its page tree. Returns
/// `None` if neither is found, as when the tree is compressed.
fn stated_pages(file: &[u8]) -> Option<u64> {
    let number_in_object = |part: &[u8], mark: &str, name: &str| {
        let numbers = memmem::find_iter(part, mark).take(64).filter_map(|at| {
            let start = memmem::rfind(&part[..at], b"obj")?;
            let object = &part[start..at + memmem::find(&part[at..], b"endobj")?];
            let value =
                object[memmem::find(object, name.as_bytes())? + name.len()..].trim_ascii_start();
            let digits = value.iter().take_while(|it| it.is_ascii_digit()).count();
            str::from_utf8(&value[..digits]).ok()?.parse::<u64>().ok()
        });
        numbers.max()
    };
    let [head, tail] = both_ends(file);
    let of_tree = |part| number_in_object(part, "/Pages", "/Count");
    number_in_object(head, "/Linearized", "/N")
        .or_else(|| of_tree(head).max(of_tree(tail)))
        .filter(|pages| *pages > 0)
}

/// Returns true if all bytes are base64 in either alphabet, padding, or the backslash of an escaped slash.
/// The loop has no branch, so that it compiles to vector instructions.
fn is_base64(block: &[u8]) -> bool {
    let bad = block.iter().fold(0_u8, |bad, byte| {
        let letter = (byte | 0x20).wrapping_sub(b'a') < 26;
        let digit = byte.wrapping_sub(b'/') <= b'9' - b'/';
        let other = (*byte == b'+')
            | (*byte == b'-')
            | (*byte == b'_')
            | (*byte == b'=')
            | (*byte == b'\\');
        bad | u8::from(!(letter | digit | other))
    });
    bad == 0
}

#[cfg(test)]
mod tests;
