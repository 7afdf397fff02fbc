//! The number of tokens per byte of prompt, learnt for each model from the
//! usage that providers report.
//!
//! All callers of a model share its ratio, so the influence of one report is
//! bounded: it moves the ratio by at most a ninth of the distance, and small
//! prompts move it less. A strict limit always reserves at least one token per
//! four bytes, whatever was learnt. The state is one atomic integer.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::money::Tokens;

#[cfg(test)]
mod tests;

/// The maximum weight of all reports together, in bytes of prompt. Older reports
/// lose weight as newer ones arrive.
const WINDOW: u64 = 512 * 1024;
/// The weight of the initial ratio, one token per four bytes.
const PRIOR: u64 = 64 * 1024;
/// The largest weight of one report, in bytes of prompt.
const MOST_WEIGHT: u64 = 8 * 1024;
/// Prompts with fewer bytes are ignored: most of their tokens are added by the
/// provider, or belong to a conversation that the provider stores.
const LEAST_BYTES: u64 = 200;
/// Tokens are stored in fractions of 1/4096, so that small reports count.
const PARTS: u64 = 4096;
/// A report counts as at least one token in this many bytes, and at most as
/// one token a byte.
const MOST_BYTES_A_TOKEN: u64 = 20;
/// The initial ratio, and the least that strict limits reserve.
const BYTES_A_TOKEN: u64 = 4;

/// A moving average of tokens per byte.
#[derive(Debug)]
pub struct TokenRatio {
    /// A packed [`Sums`].
    packed: AtomicU64,
}

/// Weighted sums over the reports. Both fit 32 bits: `bytes` is at most
/// `WINDOW`, `parts` at most `WINDOW * PARTS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sums {
    bytes: u64,
    /// Tokens in parts of `PARTS`.
    parts: u64,
}

impl Sums {
    const START: Self = Self {
        bytes: PRIOR,
        parts: PRIOR * PARTS / BYTES_A_TOKEN,
    };

    const fn pack(self) -> u64 {
        self.bytes << 32 | self.parts
    }

    fn unpack(packed: u64) -> Self {
        Self {
            bytes: packed >> 32,
            parts: packed & u64::from(u32::MAX),
        }
    }

    fn with(self, bytes: u64, tokens: u64) -> Self {
        let weight = bytes.min(MOST_WEIGHT);
        let parts = u128::from(tokens) * u128::from(weight * PARTS) / u128::from(bytes);
        let most = weight * PARTS;
        let parts = u64::try_from(parts)
            .unwrap_or(most)
            .clamp(most / MOST_BYTES_A_TOKEN, most);
        let kept = self.bytes.min(WINDOW - weight);
        Self {
            bytes: kept + weight,
            parts: self.parts * kept / self.bytes + parts,
        }
    }
}

impl Default for TokenRatio {
    fn default() -> Self {
        Self {
            packed: AtomicU64::new(Sums::START.pack()),
        }
    }
}

impl TokenRatio {
    /// The initial ratio: one token per four bytes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Likely tokens of a prompt of `bytes` bytes, rounded up.
    #[must_use]
    pub fn estimate(&self, bytes: u64) -> Tokens {
        let sums = Sums::unpack(self.packed.load(Ordering::Relaxed));
        let tokens = u128::from(bytes) * u128::from(sums.parts);
        let tokens = tokens.div_ceil(u128::from(sums.bytes * PARTS));
        Tokens(u64::try_from(tokens).unwrap_or(u64::MAX))
    }

    /// The number of tokens that a strict limit reserves for a prompt of `bytes`
    /// bytes: the likely number, but at least one token per four bytes, because
    /// other callers' prompts may have lowered the ratio.
    #[must_use]
    pub fn estimate_strict(&self, bytes: u64) -> Tokens {
        self.estimate(bytes)
            .max(Tokens(bytes.div_ceil(BYTES_A_TOKEN)))
    }

    /// Records that a prompt of `bytes` bytes had `input_tokens` tokens,
    /// including cached ones. The weight of a report is its size, at most 8 KiB;
    /// its ratio is limited to 0.05 to 1. Reports without tokens and prompts
    /// under 200 bytes are ignored.
    pub fn learn(&self, bytes: u64, input_tokens: u64) {
        if bytes < LEAST_BYTES || input_tokens == 0 {
            return;
        }
        let add = |packed| Some(Sums::unpack(packed).with(bytes, input_tokens).pack());
        let _ = self
            .packed
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
    }
}
