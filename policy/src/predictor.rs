//! Predicts the length of a model's answers for one virtual key.
//!
//! The prediction for a key and a model is the 90th percentile of about their
//! last 512 answers, rounded up by at most a quarter of an octave. Reservations
//! use it. A charge for unknown usage is the mean, so that a sum of many is right.
//!
//! The table is lock-free and has a fixed size: 8,192 pairs of key and model in
//! 1.7 MB, allocated once. It is a 4-way set-associative cache: in a full set, a
//! new pair replaces the least recently updated one. Races can lose or add
//! single answers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU16, AtomicU32, AtomicU64, Ordering};

use crate::cache_predictor::CachePredictor;
use crate::container_sessions::ContainerSessions;

#[cfg(test)]
mod tests;

const SETS: usize = 2_048;
const WAYS: usize = 4;
/// Longer answers count as this many tokens.
const LONGEST: u64 = 1 << 22;
/// Quarters of an octave up to that length.
const BUCKETS: usize = 84;
/// After this many answers the weight of all earlier ones is halved, so that
/// together they never weigh more than twice as many.
const HALF_LIFE: u64 = 256;
/// What one answer adds to its bucket: large enough that halving loses
/// nothing that matters, small enough that twice the half-life fits 16 bits.
const WEIGHT: u16 = 64;
/// The tag of a free histogram.
const FREE: u64 = 0;
/// The tag of a histogram that is being cleared for its next owner.
const CLEARING: u64 = 1;

/// What a node has learnt from responses, for the estimates of later requests.
#[derive(Debug, Default)]
pub struct UsagePredictor {
    /// How long responses are.
    pub output: OutputLengthPredictor,
    /// How much of a prompt is cached.
    pub cache: CachePredictor,
    /// Which containers of providers are paid for.
    pub containers: ContainerSessions,
}

/// What recent answers say about the next one, in tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputPrediction {
    /// Nine of ten were no longer than this.
    pub likely: u64,
    /// None was longer than this.
    pub longest: u64,
}

/// The output tokens of one response, or their mean over recent responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLength {
    /// All of them.
    pub all: u64,
    /// Those of reasoning that the provider bills but does not send.
    pub hidden: u64,
}

impl From<u64> for OutputLength {
    fn from(all: u64) -> Self {
        Self { all, hidden: 0 }
    }
}

/// Lengths of answers by key and model.
#[derive(Debug)]
pub struct OutputLengthPredictor {
    sets: Box<[Set]>,
}

/// The histograms that a pair may use.
#[derive(Debug, Default)]
struct Set {
    /// Number of answers learnt in this set. It serves as the clock for the age
    /// of histograms.
    learnt: AtomicU32,
    histograms: [LengthHistogram; WAYS],
}

/// The answer lengths of one pair.
#[derive(Debug)]
struct LengthHistogram {
    /// The hash of the pair.
    owner: AtomicU64,
    /// The answers it had.
    seen: AtomicU64,
    /// `Set::learnt` at its last answer.
    heard: AtomicU32,
    /// Weight of the answers by their length.
    weights: [AtomicU16; BUCKETS],
    /// The tokens of the answers, and the hidden ones, each times its weight.
    sums: [AtomicU64; 2],
}

/// The bucket of an answer of this length.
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

/// The longest answer of a bucket, in tokens.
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
    // Two tags are reserved.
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
    /// A predictor that has learnt nothing.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that an answer of `model` for `key` had this length.
    pub fn learn(&self, key: &str, model: &str, length: impl Into<OutputLength>) {
        let tag = tag(key, model);
        let set = self.set(tag);
        let now = set.learnt.fetch_add(1, Ordering::Relaxed);
        if let Some(histogram) = set.find(tag).or_else(|| set.claim(tag, now)) {
            histogram.heard.store(now, Ordering::Relaxed);
            histogram.learn(length.into());
        }
    }

    /// Predicts the next answer of `model` for `key`; `None` until one was seen.
    #[must_use]
    pub fn predict(&self, key: &str, model: &str) -> Option<OutputPrediction> {
        let tag = tag(key, model);
        self.set(tag).find(tag)?.predict()
    }

    /// The mean length of recent answers of `model` for `key`; `None` until one was seen.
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
        // The remainder is below `SETS`, which fits.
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
            // Wraps with the count itself.
            _ => now.wrapping_sub(histogram.heard.load(Ordering::Relaxed)),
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
            heard: AtomicU32::new(0),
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
        // The closures always give a value.
        let _ =
            self.weights[bucket(tokens)].fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        let seen = self.seen.fetch_add(1, Ordering::Relaxed) + 1;
        // One thread sees each count, so one thread halves.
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
        })
    }
}
