//! `models[].price`: converts a price table into a price.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{PartialPrice, PartialRateTable, PartialRates, PerMillion, PriceMultiplier};

use super::Checks;
use crate::file::{ConfigFile, LongPromptPrice, Money, PriceTable};
use crate::problem::{FieldPath, Finding};

/// Converts a price per unit into the stored price per million units.
const MILLION: u64 = 1_000_000;

/// A larger `price_multiplier` is most likely meant as a percentage.
const MULTIPLIER_MAX: u64 = 10;

/// Pairs of a provider's name for a service tier and Tyr's name for it.
const SYNONYMS: [(&str, &str); 2] = [("fast", "priority"), ("batches", "batch")];

pub(super) fn table(checks: &mut Checks<'_>, at: &FieldPath, table: &PriceTable) -> PartialPrice {
    let units = [
        &table.image,
        &table.audio_minute,
        &table.characters,
        &table.rerank,
    ];
    if units.iter().all(|unit| unit.is_none()) && table.images.is_empty() {
        for (name, amount) in [("input", &table.input), ("output", &table.output)] {
            if amount.is_none() {
                checks.problem(at, Finding::missing_field(name));
            }
        }
    }
    let pictures = table.images.iter().map(|(kind, money)| {
        let amount = per_million(checks, &at.key("images").key(kind), money);
        let rate = PerMillion(amount.0.saturating_mul(MILLION));
        (kind.to_ascii_lowercase().into(), rate)
    });
    let pictures = pictures.collect();
    let standard = PartialRateTable {
        rates: rates(checks, at, table.stated()),
        above: above(checks, at, &table.above),
    };
    let mut tiers = Vec::with_capacity(table.tiers.len());
    for (name, tier) in &table.tiers {
        let at = at.key("tiers").key(name);
        let stated = PartialRateTable {
            rates: rates(checks, &at, tier.stated()),
            above: above(checks, &at, &tier.above),
        };
        let lower = name.to_ascii_lowercase();
        let synonym = SYNONYMS.iter().find(|(word, _)| *word == lower);
        let name = synonym.map_or(lower.as_str(), |(_, name)| name);
        if tiers
            .iter()
            .any(|(known, _): &(Box<str>, _)| **known == *name)
        {
            checks.problem(&at, format!("means the same as `{name}`: give one of them"));
        }
        tiers.push((Box::from(name), stated));
    }
    PartialPrice {
        standard,
        tiers,
        speeds: factors(checks, &at.key("speed"), &table.speed),
        regions: factors(checks, &at.key("inference_geo"), &table.inference_geo),
        pictures,
    }
}

fn above(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    prices: &[LongPromptPrice],
) -> Vec<(u64, PartialRates)> {
    let mut above: Vec<(u64, PartialRates)> = Vec::with_capacity(prices.len());
    for (index, price) in prices.iter().enumerate() {
        let at = at.key("above").index(index);
        if above
            .iter()
            .any(|(tokens, _)| *tokens == price.input_tokens)
        {
            checks.problem(&at.key("input_tokens"), "is listed twice");
        }
        above.push((price.input_tokens, rates(checks, &at, price.stated())));
    }
    above
}

fn rates<'a>(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    stated: impl Iterator<Item = (&'static str, &'a Money)>,
) -> PartialRates {
    let mut rates = PartialRates::default();
    for (name, money) in stated {
        let at = at.key(name);
        let amount = per_million(checks, &at, money);
        let bucket = match name {
            "input" => &mut rates.input,
            "cache_read" | "cached_input" => &mut rates.cache_read,
            "cache_write" => &mut rates.cache_write,
            "cache_write_1h" => &mut rates.cache_write_1h,
            "output" => &mut rates.output,
            "reasoning" => &mut rates.reasoning,
            "audio_input" => &mut rates.audio_input,
            "audio_output" => &mut rates.audio_output,
            "image_input" => &mut rates.image_input,
            "image_output" => &mut rates.image_output,
            "video_input" => &mut rates.video_input,
            "video_output" => &mut rates.video_output,
            "image" => &mut rates.images,
            "audio_minute" => &mut rates.audio_seconds,
            "characters" => &mut rates.characters,
            "rerank" => &mut rates.rerank,
            _ => &mut rates.web_search,
        };
        if bucket.is_some() {
            checks.problem(&at, "means the same as `cache_read`: give one of them");
        }
        let amount = match name {
            "web_search" | "rerank" => amount.0.saturating_mul(1_000),
            "image" => amount.0.saturating_mul(MILLION),
            "audio_minute" => amount.0.saturating_mul(MILLION).div_ceil(60),
            _ => amount.0,
        };
        *bucket = Some(PerMillion(amount));
    }
    rates
}

fn per_million(checks: &mut Checks<'_>, at: &FieldPath, money: &Money) -> PerMillion {
    PerMillion::from_decimal(&money.0).unwrap_or_else(|error| {
        checks.problem(at, format!("`{}`: {error}", money.0.escape_debug()));
        PerMillion::default()
    })
}

/// Parses named price multipliers, such as `{fast: 2}`. They are written like amounts of money, and kept with
/// a precision of one millionth.
fn factors(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    stated: &BTreeMap<String, Money>,
) -> Vec<(Box<str>, PriceMultiplier)> {
    let factors = stated.iter().map(|(name, factor)| {
        let factor = per_million(checks, &at.key(name), factor);
        (
            name.to_ascii_lowercase().into(),
            PriceMultiplier(factor.0 / 1_000),
        )
    });
    factors.collect()
}

/// Returns the `price_multiplier` of each provider.
pub(super) fn multipliers(
    checks: &mut Checks<'_>,
    file: &ConfigFile,
) -> Arc<[Option<PriceMultiplier>]> {
    let multipliers = file.providers.iter().enumerate().map(|(index, provider)| {
let written = provider.price_multiplier.as_ref()?;
let multiplier = parse_multiplier(written);
if multiplier.is_none() {
let at = FieldPath::root().key("providers").index(index).key("price_multiplier");
let message = format!("expected a factor above 0 and at most {MULTIPLIER_MAX} with up to six decimals, such as `0.85` for a discount of 15 %, found `{}`", written.0.escape_debug());
checks.problem(&at, message);
}
multiplier
});
    multipliers.collect()
}

fn parse_multiplier(written: &Money) -> Option<PriceMultiplier> {
    let billionths = PerMillion::from_decimal(&written.0).ok()?.0;
    let millionths = billionths / 1_000;
    let is_valid =
        millionths * 1_000 == billionths && (1..=MULTIPLIER_MAX * MILLION).contains(&millionths);
    is_valid.then_some(PriceMultiplier(millionths))
}
