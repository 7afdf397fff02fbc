//! Validates and measures a JSON string with vector instructions.
//!
//! Strings are nearly all of a prompt, and source code has an escape every few bytes. So 64 bytes are
//! classified at a time, and the common escapes never leave the bit masks. The widest vectors that the
//! processor has are selected at run time, because AVX2 takes half the time of SSE2.

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x16, u8x64};

const LANES: usize = 16;
const BLOCK: usize = 64;

/// What is known of a valid string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StringInfo {
    /// Bytes between the quotes.
    pub length: usize,
    /// Bytes of the text that it stands for, in UTF-8.
    pub text_bytes: usize,
    /// How many of those are spaces right after a space.
    pub padding: usize,
    /// It has an escape other than that of a slash.
    pub has_escapes: bool,
    /// It has the escape of half a surrogate pair, which is valid JSON but no Unicode.
    pub has_unpaired: bool,
}

impl StringInfo {
    fn plain(length: usize) -> Self {
        StringInfo {
            length,
            text_bytes: length,
            ..Self::default()
        }
    }
}

/// Reads the string that follows an opening quote; `None` if it is invalid or does not end. UTF-8 is
/// not checked.
pub fn scan_string(rest: &[u8]) -> Option<StringInfo> {
    // Most strings are names and types. The vectors that every processor has need no selection at run time.
    let short = dispatch!(Level::baseline(), simd => short_length(simd, rest));
    match short {
        Some(length) => Some(StringInfo::plain(length)),
        None => scan_long(Level::new(), rest),
    }
}

/// Returns the length of a string that ends within one vector, and has neither escapes nor padding.
#[inline(always)]
fn short_length<S: Simd>(simd: S, rest: &[u8]) -> Option<usize> {
    let length = if let Some(start) = rest.first_chunk::<LANES>() {
        let start = u8x16::from_slice(simd, start);
        let stops = start.simd_eq(b'"') | start.simd_eq(b'\\') | start.simd_lt(b' ');
        let length = stops.to_bitmask().trailing_zeros() as usize;
        let spaces = start.simd_eq(b' ').to_bitmask();
        (length < LANES && spaces & spaces << 1 == 0).then_some(length)?
    } else {
        rest.iter()
            .position(|it| matches!(it, 0..=b' ' | b'"' | b'\\'))?
    };
    (rest[length] == b'"').then_some(length)
}

/// Reads a string of any length with the instruction set `level`. It is not inlined, so that short
/// strings do not pay for saving the many registers that it needs.
#[inline(never)]
pub(super) fn scan_long(level: Level, rest: &[u8]) -> Option<StringInfo> {
    dispatch!(level, simd => scan_blocks(simd, rest))
}

/// Must be inlined into `dispatch!`, like all it calls with vectors, to be compiled for the selected level.
#[inline(always)]
fn scan_blocks<S: Simd>(simd: S, rest: &[u8]) -> Option<StringInfo> {
    let mut scan = EscapeScan::default();
    // What the last byte of a block means for the first one of the next.
    let (mut first_is_escaped, mut after_space) = (0, 0);
    for start in (0..rest.len()).step_by(BLOCK) {
        let block = Block::new(simd, &rest[start..]);
        let [quotes, backslashes, spaces] = [block.find(b'"'), block.find(b'\\'), block.find(b' ')];
        let escaped = escaped_bytes(backslashes, &mut first_is_escaped);
        let ends = (quotes & !escaped) | block.controls();
        let inside = !ends & ends.wrapping_sub(1);
        let padding = spaces & (spaces << 1 | after_space) & inside;
        // Without POPCNT, counting costs more than this branch.
        if padding != 0 {
            scan.info.padding += padding.count_ones() as usize;
        }
        after_space = spaces >> (BLOCK - 1);
        let escaped = escaped & inside;
        if escaped != 0 {
            scan.saved += escaped.count_ones() as usize;
            let mut rare = escaped & !(quotes | backslashes | block.find(b'n'));
            scan.info.has_escapes |= rare != escaped;
            while rare != 0 {
                scan.escape(rest, start + rare.trailing_zeros() as usize)?;
                rare &= rare - 1;
            }
        }
        if ends != 0 {
            let length = start + ends.trailing_zeros() as usize;
            let text_bytes = length - scan.saved;
            return (rest.get(length) == Some(&b'"')).then_some(StringInfo {
                length,
                text_bytes,
                ..scan.info
            });
        }
    }
    None
}

/// Marks the bytes that follow an odd number of backslashes (Langdale and Lemire, "Parsing Gigabytes of
/// JSON per Second", section 3.1.1).
#[inline]
fn escaped_bytes(backslashes: u64, first_is_escaped: &mut u64) -> u64 {
    const EVEN: u64 = 0x5555_5555_5555_5555;
    let runs = backslashes & !*first_is_escaped;
    let starts = runs & !(runs << 1);
    // Adding the first bit of a run carries through it, and so clears it.
    let from_odd = runs & runs.wrapping_add(starts & EVEN);
    // Every other backslash of a run begins an escape.
    let escapes = runs & (from_odd ^ EVEN);
    escapes << 1 | std::mem::replace(first_is_escaped, escapes >> (BLOCK - 1))
}

#[derive(Default)]
struct EscapeScan {
    info: StringInfo,
    /// By how many bytes the escapes are longer than their text.
    saved: usize,
    /// Where the `u` of a following escape would be, after a high surrogate and after a space.
    low_surrogate_at: usize,
    after_space_at: usize,
}

impl EscapeScan {
    /// Reads the escape whose letter is at `at`.
    #[inline(always)]
    fn escape(&mut self, text: &[u8], at: usize) -> Option<()> {
        self.info.has_escapes |= text[at] != b'/';
        if text[at] != b'u' {
            return matches!(text[at], b'/' | b'b' | b'f' | b'r' | b't').then_some(());
        }
        let (unit, next) = (code_unit(text, at)?, at + 6);
        let utf8_length = match unit {
            0x20 => {
                let follows = text[..at].ends_with(b" \\") || self.after_space_at == at;
                let precedes = text.get(next - 1) == Some(&b' ');
                self.info.padding += usize::from(follows) + usize::from(precedes);
                self.after_space_at = next;
                1
            }
            0..=0x7f => 1,
            0x80..=0x7ff => 2,
            0xd800..=0xdbff => {
                self.info.has_unpaired |= !matches!(code_unit(text, next), Some(0xdc00..=0xdfff));
                self.low_surrogate_at = next;
                2
            }
            0xdc00..=0xdfff => {
                self.info.has_unpaired |= self.low_surrogate_at != at;
                2
            }
            _ => 3,
        };
        self.saved += 5 - utf8_length;
        Some(())
    }
}

/// Reads an escape such as `\u00e9`, whose `u` is at `at`.
#[inline]
fn code_unit(text: &[u8], at: usize) -> Option<u32> {
    let [b'\\', b'u', digits @ ..] = text.get(at - 1..)?.first_chunk::<6>()? else {
        return None;
    };
    digits.iter().try_fold(0, |unit, digit| {
        Some(unit << 4 | char::from(*digit).to_digit(16)?)
    })
}

/// 64 bytes of a string. Its methods return one bit for each byte, the first byte lowest.
struct Block<S: Simd>(u8x64<S>);

impl<S: Simd> Block<S> {
    #[inline(always)]
    fn new(simd: S, bytes: &[u8]) -> Self {
        Block(match bytes.first_chunk::<BLOCK>() {
            Some(block) => u8x64::from_slice(simd, block),
            None => u8x64::from_slice(simd, &padded(bytes)),
        })
    }

    #[inline(always)]
    fn find(&self, byte: u8) -> u64 {
        self.0.simd_eq(byte).to_bitmask()
    }

    #[inline(always)]
    fn controls(&self) -> u64 {
        self.0.simd_lt(b' ').to_bitmask()
    }
}

/// Fills the last block with zeros, which no string may contain.
#[cold]
fn padded(bytes: &[u8]) -> [u8; BLOCK] {
    let mut padded = [0; BLOCK];
    padded[..bytes.len()].copy_from_slice(bytes);
    padded
}
