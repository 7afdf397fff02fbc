//! Skips the text in which a built-in pattern cannot find a value.
//!
//! Each such value has a run of certain bytes, such as four digits. Vector instructions find these
//! runs many times faster than a regular expression.

use std::ops::Range;

use wide::u8x16;

/// Its first and last byte.
type ByteRange = [u8; 2];

const BLOCK: usize = 64;
const DIGITS: ByteRange = *b"09";
/// A little wider than the alphabet of secrets.
const SECRET: [ByteRange; 2] = [*b"++", *b"-~"];

#[derive(Clone, Copy, Debug)]
pub(super) struct Prefilter {
    /// Returns the next offsets at which a match may begin.
    pub(super) starts: fn(text: &[u8], from: usize) -> Option<Range<usize>>,
    /// How many bytes after them the expression may need.
    pub(super) trail: usize,
}

pub(super) const FORMATTED_SECRET: Prefilter = Prefilter {
    starts: |text, from| runs::<19, _>(text, from, SECRET).next(),
    trail: 0,
};

pub(super) const LABELLED_SECRET: Prefilter = Prefilter {
    starts: |text, from| {
        let run = runs::<20, _>(text, from, SECRET)
            .find(|it| text[it.clone()].iter().any(u8::is_ascii_digit))?;
        Some(run.start.saturating_sub(128)..run.end)
    },
    trail: 0,
};

pub(super) const CARD: Prefilter = Prefilter {
    starts: |text, from| runs::<4, _>(text, from, [DIGITS]).next(),
    trail: 29,
};

pub(super) const IBAN: Prefilter = Prefilter {
    starts: |text, from| {
        runs::<2, _>(text, from, [DIGITS]).find_map(|run| {
            let country = text[..run.start].last_chunk::<2>()?;
            country
                .iter()
                .all(u8::is_ascii_alphabetic)
                .then(|| run.start - 2..run.end)
        })
    },
    trail: 62,
};

pub(super) const SSN: Prefilter = Prefilter {
    starts: |text, from| runs::<11, _>(text, from, [DIGITS, *b"--"]).next(),
    trail: 1,
};

pub(super) const IPV4: Prefilter = Prefilter {
    starts: |text, from| runs::<7, _>(text, from, [DIGITS, *b".."]).next(),
    trail: 1,
};

pub(super) const IPV6: Prefilter = Prefilter {
    starts: |text, from| runs::<9, _>(text, from, [*b"0:", *b"AF", *b"af"]).next(),
    trail: 1,
};

/// The runs of at least `N` bytes of a class.
fn runs<const N: usize, const RANGES: usize>(
    text: &[u8],
    mut from: usize,
    class: [ByteRange; RANGES],
) -> impl Iterator<Item = Range<usize>> {
    std::iter::from_fn(move || {
        loop {
            let rest = text.get(from..)?;
            let mut bits = match rest.first_chunk() {
                Some(block) => mask(block, class),
                None => {
                    let mut block = [0; BLOCK];
                    block[..rest.len()].copy_from_slice(rest);
                    mask(&block, class)
                }
            };
            // A bit stays set if a run of `length` bytes begins there.
            let mut length = 1;
            while length < N {
                let step = length.min(N - length);
                bits &= bits >> step;
                length += step;
            }
            if bits != 0 {
                let start = from + bits.trailing_zeros() as usize;
                from = start
                    + N
                    + text[start + N..]
                        .iter()
                        .take_while(|it| {
                            class
                                .iter()
                                .any(|[first, last]| (first..=last).contains(it))
                        })
                        .count();
                return Some(start..from);
            }
            from += BLOCK + 1 - N;
        }
    })
}

/// One bit for each byte of the class.
#[inline]
fn mask<const RANGES: usize>(block: &[u8; BLOCK], class: [ByteRange; RANGES]) -> u64 {
    block.as_chunks().0.iter().rev().fold(0, |bits, chunk| {
        let bytes = u8x16::from_array(*chunk);
        let found = class.iter().fold(u8x16::ZERO, |found, &[first, last]| {
            found
                | bytes
                    .max(u8x16::splat(first))
                    .min(u8x16::splat(last))
                    .simd_eq(bytes)
        });
        bits << 16 | u64::from(found.to_bitmask())
    })
}
