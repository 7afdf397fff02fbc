//! Skips the text in which a built-in pattern cannot find a value.
//!
//! Each built-in value comes with a clue: digits, an `@`, a keyword or a long word. Vector
//! instructions find clues many times faster than a regular expression finds values, and all patterns
//! with the same kind of clue share one pass over the text. A pattern's [`Prefilter`] then turns each
//! clue into the [`Place`] where its expression runs.
//!
//! A prefilter never changes the result, which a property test checks.

use std::ops::Range;

use fearless_simd::prelude::*;
use fearless_simd::{Level, dispatch, u8x64};

/// Its first and last byte.
type ByteRange = [u8; 2];

const BLOCK: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Clue {
    Digits,
    AtSign,
    Keyword,
    LongWord,
}

/// Where a match may be.
pub(super) enum Place {
    StartsAt(usize),
    Within(Range<usize>),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Prefilter {
    /// The function gets the text and a run of digits in it.
    Digits(fn(&[u8], Range<usize>) -> Option<Place>),
    /// A match has an `@` and no white space.
    AtSign,
    /// A match begins with one of these. No keyword of any pattern is the beginning of another.
    Keywords(&'static [&'static str]),
    /// A match is within one of the [`long_words`].
    LongWord,
}

impl Prefilter {
    pub(super) fn clue(self) -> Clue {
        match self {
            Self::Digits(_) => Clue::Digits,
            Self::AtSign => Clue::AtSign,
            Self::Keywords(_) => Clue::Keyword,
            Self::LongWord => Clue::LongWord,
        }
    }

    pub(super) fn keywords(self) -> &'static [&'static str] {
        match self {
            Self::Keywords(keywords) => keywords,
            _ => &[],
        }
    }

    #[inline]
    pub(super) fn place(self, text: &[u8], clue: Range<usize>) -> Option<Place> {
        match self {
            Self::Digits(place) => place(text, clue),
            Self::AtSign => Some(word_around(text, clue)),
            Self::Keywords(keywords) => keywords
                .iter()
                .map(|keyword| keyword.as_bytes())
                .any(|keyword| keyword[0] == text[clue.start] && *keyword == text[clue.clone()])
                .then_some(Place::StartsAt(clue.start)),
            Self::LongWord => may_be_key(&text[clue.clone()]).then_some(Place::Within(clue)),
        }
    }
}

pub(super) const ENCODED_AT_SIGN: Prefilter = Prefilter::Digits(|text, digits| {
    text[digits.start.checked_sub(1)?..]
        .starts_with(b"%40")
        .then(|| word_around(text, digits))
});

pub(super) const CARD: Prefilter = Prefilter::Digits(|_, digits| {
    matches!(digits.len(), 4 | 12..=19).then_some(Place::StartsAt(digits.start))
});

pub(super) const IBAN: Prefilter = Prefilter::Digits(|text, digits| {
    let country = text[..digits.start].last_chunk::<2>()?;
    (digits.len() >= 2 && country.iter().all(u8::is_ascii_alphabetic))
        .then_some(Place::StartsAt(digits.start - 2))
});

pub(super) const SSN: Prefilter = Prefilter::Digits(|text, digits| {
    (digits.len() == 3 && text.get(digits.end) == Some(&b'-'))
        .then_some(Place::StartsAt(digits.start))
});

pub(super) const IPV4: Prefilter = Prefilter::Digits(|text, digits| {
    matches!(text[digits.end..], [b'.', b'0'..=b'9', ..]).then_some(Place::StartsAt(digits.start))
});

pub(super) const IPV6: Prefilter = Prefilter::Digits(|text, digits| {
    // A group has at most four digits, so a colon is near.
    let nearby = &text[digits.start.saturating_sub(4)..text.len().min(digits.start + 5)];
    if !nearby.contains(&b':') {
        return None;
    }
    let address = widen(text, digits, |byte| {
        byte.is_ascii_hexdigit() || byte == b':'
    });
    (address.len() >= "2000:1::1".len()).then_some(Place::Within(address))
});

pub(super) const PHONE: Prefilter = Prefilter::Digits(|text, digits| {
    let shortest = text[digits.start..].first_chunk::<7>()?;
    let has_sign = matches!(text[..digits.start], [.., b'+' | b'(']);
    shortest
        .iter()
        .all(|byte| matches!(byte, b'-'..=b'9' | b' ' | b'(' | b')' | 0x80..))
        .then_some(Place::StartsAt(digits.start - usize::from(has_sign)))
});

/// Most long words in code are names and paths, with few capitals and no digit or hyphen.
pub(super) fn may_be_key(word: &[u8]) -> bool {
    let weight = |byte: &u8| {
        usize::from(byte.is_ascii_uppercase())
            + 5 * usize::from(byte.is_ascii_digit() | (*byte == b'-'))
    };
    word.iter().map(weight).sum::<usize>() >= 5
}

fn word_around(text: &[u8], clue: Range<usize>) -> Place {
    Place::Within(widen(text, clue, |byte| byte > b' '))
}

fn widen(text: &[u8], range: Range<usize>, belongs: impl Fn(u8) -> bool) -> Range<usize> {
    let before = text[..range.start]
        .iter()
        .rev()
        .take_while(|byte| belongs(**byte));
    let after = text[range.end..].iter().take_while(|byte| belongs(**byte));
    range.start - before.count()..range.end + after.count()
}

pub(super) fn digits(text: &[u8], from: usize) -> impl Iterator<Item = Range<usize>> {
    runs::<1>(text, from, *b"09")
}

/// The class is a little wider than the alphabet of `secret_formats.txt`.
pub(super) fn long_words(text: &[u8], from: usize) -> impl Iterator<Item = Range<usize>> {
    runs::<19>(text, from, *b"+~")
}

/// The runs of at least `N` bytes of a class.
fn runs<const N: usize>(
    text: &[u8],
    mut from: usize,
    class: ByteRange,
) -> impl Iterator<Item = Range<usize>> {
    let level = Level::new();
    std::iter::from_fn(move || {
        let start = dispatch!(level, simd => run_start::<N>(simd, text, from, class))?;
        let rest = text[start + N..].iter();
        let more = rest.take_while(|byte| (class[0]..=class[1]).contains(byte));
        from = start + N + more.count();
        Some(start..from)
    })
}

/// Finds the next run. It must be inlined into `dispatch!` to be compiled for the processor's vectors.
#[inline(always)]
fn run_start<const N: usize>(
    simd: impl Simd,
    text: &[u8],
    mut from: usize,
    [first, last]: ByteRange,
) -> Option<usize> {
    loop {
        let rest = text.get(from..).filter(|rest| rest.len() >= N)?;
        let bytes = if let Some(block) = rest.first_chunk::<BLOCK>() {
            u8x64::from_slice(simd, block)
        } else {
            let mut block = [0; BLOCK];
            block[..rest.len()].copy_from_slice(rest);
            u8x64::from_slice(simd, &block)
        };
        let mut bits = (bytes.simd_ge(first) & bytes.simd_le(last)).to_bitmask();
        // A bit stays set if a run of `length` bytes begins there.
        let mut length = 1;
        while length < N {
            let step = length.min(N - length);
            bits &= bits >> step;
            length += step;
        }
        if bits != 0 {
            return Some(from + bits.trailing_zeros() as usize);
        }
        from += BLOCK + 1 - N;
    }
}
