//! Token prices, by the field names that both gateways use.
//!
//! A name consists of the kind of token, an optional minimum prompt length and an
//! optional service tier: `input_cost_per_token_above_272k_tokens_priority`.

use std::collections::BTreeMap;

use policy::{NanoUsd, Rates};

use crate::amount::{dollars, is_zero, per_million, per_thousand};
use crate::plan::Price;
use crate::source::{SourceNode, Value};
use crate::yaml::{Block, YamlValue, plain};

/// The fields of `price`, in output order.
const FIELDS: [&str; 13] = [
    "input",
    "cache_read",
    "cache_write",
    "cache_write_1h",
    "output",
    "reasoning",
    "audio_input",
    "audio_output",
    "image_input",
    "image_output",
    "video_input",
    "video_output",
    "web_search",
];

/// Prefixes of the names. A longer prefix comes before a shorter one that it starts
/// with.
const KINDS: &[(&str, &str)] = &[
    ("input_cost_per_token_cache_hit", "cache_read"),
    ("input_cost_per_token", "input"),
    ("cache_read_input_token_cost", "cache_read"),
    (
        "cache_creation_input_token_cost_above_12hr",
        "cache_write_1h",
    ),
    (
        "cache_creation_input_token_cost_above_1hr",
        "cache_write_1h",
    ),
    ("cache_creation_input_token_cost", "cache_write"),
    ("output_cost_per_token", "output"),
    ("output_cost_per_reasoning_token", "reasoning"),
    ("input_cost_per_audio_token", "audio_input"),
    ("output_cost_per_audio_token", "audio_output"),
    ("input_cost_per_image_token", "image_input"),
    ("output_cost_per_image_token", "image_output"),
    ("input_cost_per_video_token", "video_input"),
    ("output_cost_per_video_token", "video_output"),
];

/// Suffixes of the names, with the service tier of each.
const TIERS: &[(&str, &str)] = &[
    ("", ""),
    ("_batch", "batch"),
    ("_batch_requests", "batch"),
    ("_batches", "batch"),
    ("_flex", "flex"),
    ("_priority", "priority"),
    ("_ultrafast", "ultrafast"),
];

/// The price of a web search, by the size of the search context.
const SEARCH: &str = "search_context_cost_per_query";

/// Note for a price field that Tyr does not have.
pub(crate) const PART: &str =
    "not imported: Tyr has no such price; these requests cost the standard price per token";

/// The kind of requests and tokens that a price applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Part {
    /// Service tier; empty for the default tier.
    tier: &'static str,
    /// Applies to prompts with more tokens than this.
    above: u64,
    field: &'static str,
}

/// US dollars per million tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prices(BTreeMap<Part, String>);

/// The result of reading a price field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PriceFieldOutcome {
    Taken,
    /// Not a price, or a price that Tyr does not have.
    Unknown,
    /// Not an amount that Tyr can store exactly.
    Inexact,
}

/// Returns true if a field of the source is a price.
pub(crate) fn is_price(field: &str) -> bool {
    field.contains("_cost_per_") || field.contains("_token_cost")
}

impl Part {
    const fn plain(field: &'static str) -> Self {
        Self {
            tier: "",
            above: 0,
            field,
        }
    }

    fn of(name: &str) -> Option<Self> {
        let (field, rest) = KINDS.iter().find_map(|(kind, field)| {
            let rest = name.strip_prefix(kind)?;
            (rest.is_empty() || rest.starts_with('_')).then_some((*field, rest))
        })?;
        let (above, rest) = match rest.strip_prefix("_above_") {
            None => (0, rest),
            Some(rest) => {
                let (length, rest) = rest.split_once("_tokens")?;
                let thousands: u64 = length.strip_suffix('k')?.parse().ok()?;
                (thousands.checked_mul(1_000)?, rest)
            }
        };
        let (_, tier) = TIERS.iter().find(|(end, _)| *end == rest)?;
        Some(Self { tier, above, field })
    }
}

impl Prices {
    /// Reads a field of the source if it is a price. A price that is already set is
    /// kept.
    pub(crate) fn read(&mut self, name: &str, node: &SourceNode) -> PriceFieldOutcome {
        let (part, amount) = match (name, Part::of(name)) {
            (SEARCH, _) => (Part::plain("web_search"), search(node)),
            (_, Some(part)) => (part, node.as_number().and_then(per_million)),
            _ => return PriceFieldOutcome::Unknown,
        };
        let Some(amount) = amount else {
            return PriceFieldOutcome::Inexact;
        };
        self.0.entry(part).or_insert(amount);
        PriceFieldOutcome::Taken
    }

    /// Overwrites prices with those of `other`.
    pub(crate) fn replace(&mut self, other: &Self) {
        let others = other.0.iter();
        self.0
            .extend(others.map(|(part, amount)| (*part, amount.clone())));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if there is a price for default requests.
    pub(crate) fn has(&self, field: &'static str) -> bool {
        self.0.contains_key(&Part::plain(field))
    }

    /// Sets the price of a kind of token to zero unless it is set.
    pub(crate) fn or_free(&mut self, field: &'static str) {
        let part = Part::plain(field);
        self.0.entry(part).or_insert_with(|| "0".to_owned());
    }

    /// Adds the listed rates of the cache that are not set, as both gateways do. In Tyr, such tokens
    /// would cost as much as other input.
    pub(crate) fn or_cache_rates(&mut self, listed: &Rates) {
        for (field, rate, by_default) in [
            ("cache_read", listed.cache_read, listed.input),
            ("cache_write", listed.cache_write, listed.input),
            ("cache_write_1h", listed.cache_write_1h, listed.cache_write),
        ] {
            if rate != by_default
                && let Some(amount) = dollars(&NanoUsd(rate.0).to_decimal())
            {
                self.0.entry(Part::plain(field)).or_insert(amount);
            }
        }
    }

    /// Returns `None` unless both the input and the output price are set.
    pub(crate) fn price(self) -> Option<Price> {
        if !self.has("input") || !self.has("output") {
            return None;
        }
        if self.0.values().all(|amount| is_zero(amount)) {
            Some(Price::Free)
        } else {
            Some(Price::Table(self))
        }
    }

    /// Writes the value of `price`, on one line if it is short.
    pub(crate) fn write(&self) -> YamlValue {
        let pairs = self.pairs("");
        let mut tiers: Vec<&'static str> = self.0.keys().map(|part| part.tier).collect();
        tiers.retain(|tier| !tier.is_empty());
        tiers.dedup();
        if tiers.is_empty() && !pairs.iter().any(|(field, _)| *field == "above") {
            return YamlValue::Pairs(pairs);
        }
        let mut block = Block::default();
        for (field, value) in pairs {
            block.put(field, value);
        }
        if !tiers.is_empty() {
            let mut own = Block::default();
            for tier in tiers {
                own.put(tier, YamlValue::Pairs(self.pairs(tier)));
            }
            block.put("tiers", YamlValue::Block(own));
        }
        YamlValue::Block(block)
    }

    /// Returns the prices of a tier; those for longer prompts come last.
    fn pairs(&self, tier: &str) -> Vec<(&'static str, YamlValue)> {
        let mut by_length: BTreeMap<u64, Vec<(&'static str, YamlValue)>> = BTreeMap::new();
        for (part, amount) in self.0.iter().filter(|(part, _)| part.tier == tier) {
            let pairs = by_length.entry(part.above).or_default();
            pairs.push((part.field, plain(amount)));
        }
        let order =
            |(field, _): &(&'static str, YamlValue)| FIELDS.iter().position(|own| own == field);
        by_length
            .values_mut()
            .for_each(|pairs| pairs.sort_by_key(order));
        let mut pairs = by_length.remove(&0).unwrap_or_default();
        let above = by_length.into_iter().map(|(tokens, prices)| {
            let tokens = [("input_tokens", plain(tokens))];
            YamlValue::Pairs(tokens.into_iter().chain(prices).collect())
        });
        let above: Vec<YamlValue> = above.collect();
        if !above.is_empty() {
            pairs.push(("above", YamlValue::Items(above)));
        }
        pairs
    }
}

/// Returns US dollars per thousand searches, for the medium context size.
fn search(node: &SourceNode) -> Option<String> {
    let each = match &node.value {
        Value::Map(_) => {
            node.mark_all_read();
            let usual = node.number("search_context_size_medium");
            usual.or_else(|| node.as_entries().first()?.1.as_number())
        }
        _ => node.as_number(),
    };
    each.and_then(per_thousand)
}
