//! Predicts the length of a model's responses for one virtual key.
//!
//! Each pair of key and model has a histogram of about its last 512 response lengths, with four buckets per
//! doubling. Reservations use the 90th percentile, rounded up to the end of its bucket. Charges for unknown
//! usage use the mean, so that their sum is accurate. For example, if 95 responses had 100 tokens and 5 had
//! 2,000, the prediction is 111 tokens and the mean is 195.
//!
//! The table is lock-free and has a fixed size: 8,192 pairs in 1.7 MB, allocated once. It is a 4-way
//! set-associative cache: in a full set, a new pair replaces the least recently updated one. Races can lose
//! or add single responses.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

use crate::cache_predictor::CachePredictor;
use crate::container_sessions::ContainerSessions;

#[cfg(test)]
mod tests;

const SETS: usize = 2_048;
const WAYS: usize = 4;
/// Longer responses count as this many tokens.
const LONGEST: u64 = 1 << 22;
/// The number of histogram buckets: four for each doubling of the length, up to `LONGEST`.
const BUCKETS: usize = 84;
/// After this many responses, all weights are halved. So a histogram never weighs more than twice this number
/// of responses.
const HALF_LIFE: u64 = 256;
/// The weight that one response adds to its bucket. It is large enough to survive halving, and small enough
/// that `2 * HALF_LIFE` responses fit into 16 bits.
const WEIGHT: u16 = 64;
/// The value of `LengthHistogram::owner` while no pair of key and model uses the histogram.
const FREE: u64 = 0;
/// The tag of a histogram that is being cleared for its next owner.
const CLEARING: u64 = 1;

/// What a node has learnt from responses, for the estimates of later requests.
#[derive(Debug, Default)]
pub struct UsagePredictor {
    /// Predicts the length of responses.
    pub output: OutputLengthPredictor,
    /// How much of a prompt is cached.
    pub cache: CachePredictor,
    /// Remembers which of the providers' code containers have been charged for their current session.
    pub containers: ContainerSessions,
}

/// The predicted length of the next response, in tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputPrediction {
    /// The 90th percentile of recent response lengths.
    pub likely: u64,
    /// The maximum of recent response lengths.
    pub longest: u64,
    /// The number of responses that the prediction is based on.
    pub responses: u64,
}

impl OutputPrediction {
    /// Returns the prediction for responses that are known to have this many tokens.
    #[must_use]
    pub fn exactly(tokens: u64) -> Self {
        Self {
            likely: tokens,
            longest: tokens,
            responses: u64::MAX,
        }
    }
}

/// The output tokens of one response, or their mean over recent responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLength {
    /// All output tokens, including the hidden ones.
    pub all: u64,
    /// The reasoning tokens that the provider bills but does not send.
    pub hidden: u64,
}

impl From<u64> for OutputLength {
    fn from(all: u64) -> Self {
        Self { all, hidden: 0 }
    }
}

/// Keeps histograms of response lengths by virtual key and model.
#[derive(Debug)]
pub struct OutputLengthPredictor {
    sets: Box<[Set]>,
}

/// One set of the set-associative table: the few histograms in which a given pair of key and model can be
/// stored.
#[derive(Debug, Default)]
struct Set {
    /// The number of responses recorded in this set. It serves as the clock for the age of histograms.
    learnt: AtomicU32,
    histograms: [LengthHistogram; WAYS],
}

/// The response lengths of one pair of key and model.
#[derive(Debug)]
struct LengthHistogram {
    /// The hash of the key and the model, or `FREE` or `CLEARING`.
    owner: AtomicU64,
    /// The number of responses recorded in this histogram.
    seen: AtomicU64,
    /// The value of `Set::learnt` when this histogram was last updated.
    updated_at: AtomicU32,
    /// The total weight of the responses in each bucket of lengths.
    weights: [AtomicU16; BUCKETS],
    /// The weighted sums of all output tokens and of hidden tokens, from which the means are computed.
    sums: [AtomicU64; 2],
}

/// Returns the index of the bucket for a response of this length.
fn bucket(tokens: u64) -> usize {
    let index = match tokens {
        0..4 => tokens,
        _ => {
            let octave = u64::from(tokens.ilog2());
            (octave - 1) * 4 + (tokens >> (octave - 2) & 3)
        }
    };
    usize::try_from(index).map_or(BUCKETS - 1, |index| index.min(BUCKETS - 1))
}

/// Returns the longest response length in a bucket, in tokens.
fn longest(bucket: usize) -> u64 {
    let bucket = bucket as u64;
    match bucket {
        0..4 => bucket,
        _ => ((bucket % 4 + 5) << (bucket / 4 - 1)) - 1,
    }
}

fn tag(key: &str, model: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (key, model).hash(&mut hasher);
    // The values `FREE` and `CLEARING` are reserved, so no hash may equal them.
    hasher.finish().max(CLEARING + 1)
}

impl Default for OutputLengthPredictor {
    fn default() -> Self {
        Self {
            sets: (0..SETS).map(|_| Set::default()).collect(),
        }
    }
}

impl OutputLengthPredictor {
    /// Records the length of a response of `model` to `key`.
    pub fn learn(&self, key: &str, model: &str, length: impl Into<OutputLength>) {
        let tag = tag(key, model);
        let set = self.set(tag);
        let now = set.learnt.fetch_add(1, Ordering::Relaxed);
        if let Some(histogram) = set.find(tag).or_else(|| set.claim(tag, now)) {
            histogram.updated_at.store(now, Ordering::Relaxed);
            histogram.learn(length.into());
        }
    }

    /// Predicts the length of the next response of `model` to `key`; `None` until one was recorded.
    #[must_use]
    pub fn predict(&self, key: &str, model: &str) -> Option<OutputPrediction> {
        let tag = tag(key, model);
        self.set(tag).find(tag)?.predict()
    }

    /// Returns the mean length of recent responses of `model` to `key`; `None` until one was recorded.
    #[must_use]
    pub fn mean(&self, key: &str, model: &str) -> Option<OutputLength> {
        let tag = tag(key, model);
        let histogram = self.set(tag).find(tag)?;
        let weights = histogram.weights.iter();
        let total: u64 = weights
            .map(|it| u64::from(it.load(Ordering::Relaxed)))
            .sum();
        let mean = |sum: &AtomicU64| sum.load(Ordering::Relaxed).checked_div(total);
        let [all, hidden] = &histogram.sums;
        Some(OutputLength {
            all: mean(all)?,
            hidden: mean(hidden)?,
        })
    }

    fn set(&self, tag: u64) -> &Set {
        // The remainder is below `SETS`, so the cast cannot truncate.
        &self.sets[(tag % SETS as u64) as usize]
    }
}

impl Set {
    fn find(&self, tag: u64) -> Option<&LengthHistogram> {
        self.histograms
            .iter()
            .find(|histogram| histogram.owner.load(Ordering::Acquire) == tag)
    }

    /// Takes a free histogram, or else the least recently updated one. `None` if
    /// another thread is taking it.
    fn claim(&self, tag: u64, now: u32) -> Option<&LengthHistogram> {
        let age = |histogram: &&LengthHistogram| match histogram.owner.load(Ordering::Relaxed) {
            FREE => u32::MAX,
            CLEARING => 0,
            // The subtraction wraps like the counter, so the age stays correct after an overflow.
            _ => now.wrapping_sub(histogram.updated_at.load(Ordering::Relaxed)),
        };
        let histogram = self.histograms.iter().max_by_key(age)?;
        let old = histogram.owner.load(Ordering::Relaxed);
        if old == CLEARING {
            return None;
        }
        histogram
            .owner
            .compare_exchange(old, CLEARING, Ordering::Acquire, Ordering::Relaxed)
            .ok()?;
        histogram.seen.store(0, Ordering::Relaxed);
        for weight in &histogram.weights {
            weight.store(0, Ordering::Relaxed);
        }
        for sum in &histogram.sums {
            sum.store(0, Ordering::Relaxed);
        }
        histogram.owner.store(tag, Ordering::Release);
        Some(histogram)
    }
}

impl Default for LengthHistogram {
    fn default() -> Self {
        Self {
            owner: AtomicU64::new(FREE),
            seen: AtomicU64::new(0),
            updated_at: AtomicU32::new(0),
            weights: [const { AtomicU16::new(0) }; BUCKETS],
            sums: Default::default(),
        }
    }
}

impl LengthHistogram {
    fn learn(&self, length: OutputLength) {
        let tokens = length.all.min(LONGEST);
        let [all, hidden] = &self.sums;
        all.fetch_add(tokens * u64::from(WEIGHT), Ordering::Relaxed);
        let weighted = length.hidden.min(tokens) * u64::from(WEIGHT);
        hidden.fetch_add(weighted, Ordering::Relaxed);
        let add = |weight: u16| Some(weight.saturating_add(WEIGHT));
        let halve = |weight: u16| Some(weight / 2);
        // `fetch_update` cannot fail, because the closures always return `Some`.
        let _ =
            self.weights[bucket(tokens)].fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        let seen = self.seen.fetch_add(1, Ordering::Relaxed) + 1;
        // Exactly one thread sees each value of `seen`, so the weights are halved once.
        if seen.is_multiple_of(HALF_LIFE) {
            for weight in &self.weights {
                let _ = weight.fetch_update(Ordering::Relaxed, Ordering::Relaxed, halve);
            }
            for sum in &self.sums {
                sum.fetch_sub(sum.load(Ordering::Relaxed) / 2, Ordering::Relaxed);
            }
        }
    }

    fn predict(&self) -> Option<OutputPrediction> {
        let weights: [u64; BUCKETS] =
            std::array::from_fn(|index| self.weights[index].load(Ordering::Relaxed).into());
        let total: u64 = weights.iter().sum();
        let mut below = 0;
        let bucket = weights.iter().position(|weight| {
            below += weight;
            // All weights can be 0 if another thread has just cleared them.
            *weight > 0 && below * 10 >= total * 9
        });
        Some(OutputPrediction {
            likely: longest(bucket?),
            longest: longest(weights.iter().rposition(|weight| *weight > 0)?),
            responses: self.seen.load(Ordering::Relaxed),
        })
    }
}
