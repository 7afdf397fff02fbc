//! Parser for LiteLLM's `model_prices_and_context_window.json`.
//!
//! The name of a price consists of the kind of token, the prompt length above which
//! it applies, and the service tier: `input_cost_per_token`,
//! `cache_read_input_token_cost_above_272k_tokens_priority`.
//!
//! Models for images, audio and rankings may have a price per unit instead.
//!
//! `scheduled_pricing` has prices that replace those of the entry at a later time. An entry with
//! `alias_of` has the fields of the entry that it names.
//!
//! An entry is used completely or not at all. Entries without the required prices, and
//! entries whose input and output cost nothing, are skipped.

use std::borrow::Cow;
use std::collections::BTreeMap;

use policy::{
    Capabilities, PartialPrice, PartialRates, PerMillion, Price, PriceMultiplier, Timestamp,
};
use serde_json::value::RawValue;

use super::amount::per_token;
use super::facts::{CAPABILITIES, ModelFacts};
use super::list::{ListError, ListedModel, NAME_MAX};

/// Modes of models that produce no output tokens and so need no output price.
const WITHOUT_OUTPUT: [&str; 3] = ["embedding", "rerank", "moderation"];

/// Maximum number of scheduled prices of one entry. Later ones are ignored.
const SCHEDULED_MAX: usize = 32;

/// Selects the rate for a kind of token.
type Bucket = fn(&mut PartialRates) -> &mut Option<PerMillion>;

/// Kinds of tokens by the start of a price's name. Longer names come before their
/// prefixes.
const KINDS: [(&str, Bucket); 15] = [
    ("input_cost_per_token_cache_hit", |rates| {
        &mut rates.cache_read
    }),
    ("input_cost_per_token", |rates| &mut rates.input),
    ("input_cost_per_audio_token", |rates| &mut rates.audio_input),
    ("input_cost_per_image_token", |rates| &mut rates.image_input),
    ("output_cost_per_token", |rates| &mut rates.output),
    ("output_cost_per_reasoning_token", |rates| {
        &mut rates.reasoning
    }),
    ("output_cost_per_audio_token", |rates| {
        &mut rates.audio_output
    }),
    ("output_cost_per_image_token", |rates| {
        &mut rates.image_output
    }),
    ("input_cost_per_video_token", |rates| &mut rates.video_input),
    ("output_cost_per_video_token", |rates| {
        &mut rates.video_output
    }),
    ("cache_read_input_token_cost", |rates| &mut rates.cache_read),
    ("cache_read_input_image_token_cost", |rates| {
        &mut rates.image_cache_read
    }),
    ("cache_creation_input_token_cost_above_1hr", |rates| {
        &mut rates.cache_write_1h
    }),
    ("cache_creation_input_token_cost_above_12hr", |rates| {
        &mut rates.cache_write_1h
    }),
    ("cache_creation_input_token_cost", |rates| {
        &mut rates.cache_write
    }),
];

/// The pseudo-region whose price multiplier applies to every Vertex AI location except `global`.
pub const REGIONAL_ENDPOINT: &str = "regional_endpoint";

/// Fields with price multipliers for the region of the inference.
const REGIONS: [(&str, &str); 4] = [
    ("fedramp_uplift_multiplier", "gov"),
    ("regional_endpoint_uplift_multiplier", REGIONAL_ENDPOINT),
    ("regional_processing_uplift_multiplier_us", "us"),
    ("regional_processing_uplift_multiplier_eu", "eu"),
];

type Entry<'a> = BTreeMap<Cow<'a, str>, &'a RawValue>;

/// Parses a list and returns its models with a price, by name.
///
/// # Errors
/// The text is not a price list, or none of its entries has a price.
pub(super) fn read(raw: &[u8]) -> Result<BTreeMap<Box<str>, ListedModel>, ListError> {
    let text = std::str::from_utf8(raw).map_err(|_| ListError::NotUtf8)?;
    let text = text.trim_start_matches('\u{feff}');
    let entries: BTreeMap<String, &RawValue> =
        serde_json::from_str(text).map_err(|error| ListError::NotAList(error.to_string()))?;
    let listed = entries.iter().filter_map(|(name, entry)| {
        if name.is_empty() || name.len() > NAME_MAX {
            return None;
        }
        let mut entry: Entry<'_> = serde_json::from_str(entry.get()).ok()?;
        if let Some(target) = entry.get("alias_of").map(|name| unquoted(name)) {
            let own = entry;
            entry = serde_json::from_str(entries.get(target)?.get()).ok()?;
            entry.extend(own);
        }
        Some((name.as_str().into(), listed(&entry)?))
    });
    let listed: BTreeMap<Box<str>, ListedModel> = listed.collect();
    if listed.is_empty() {
        Err(ListError::Empty)
    } else {
        Ok(listed)
    }
}

/// Parses one entry; `None` if it has no price.
pub(super) fn read_model(entry: &str) -> Option<ListedModel> {
    listed(&serde_json::from_str(entry).ok()?)
}

fn listed(entry: &Entry<'_>) -> Option<ListedModel> {
    let text = |name: &str| entry.get(name).map(|raw| unquoted(raw));
    let vendor = text("litellm_provider")?;
    if vendor.is_empty() || vendor.len() > NAME_MAX {
        return None;
    }
    let mode = text("mode").unwrap_or_default();
    let scheduled = scheduled_prices(entry, vendor, mode);
    // Some entries have no price until their first scheduled change, whose price is used instead.
    let first_change = || Some(scheduled.first()?.1.clone());
    let most = text("max_output_tokens").and_then(|text| text.parse().ok());
    Some(ListedModel {
        vendor: vendor.into(),
        price: complete_price(entry, vendor, mode).or_else(first_change)?,
        scheduled,
        max_output_tokens: most.filter(|most| *most > 0),
        retires: text("deprecation_date").and_then(date).map(Into::into),
        facts: facts(entry),
        delisted_at: None,
    })
}

/// Returns the price after each scheduled change, earliest first. A change names only the fields that it
/// replaces, and `null` removes a field. A change that is unreadable or leaves no price is skipped.
fn scheduled_prices(entry: &Entry<'_>, vendor: &str, mode: &str) -> Vec<(Timestamp, Price)> {
    let changes = objects(entry, "scheduled_pricing").unwrap_or_default();
    let dated = changes.into_iter().filter_map(|change| {
        let from = unquoted(change.get("effective_at")?);
        Some((Timestamp::from_time_or_date(from)?, change))
    });
    let mut changes: Vec<_> = dated.collect();
    changes.sort_by_key(|(from, _)| *from);
    changes.truncate(SCHEDULED_MAX);
    let mut changed = Cow::Borrowed(entry);
    let prices = changes.into_iter().filter_map(|(from, change)| {
        let changed = changed.to_mut();
        changed.extend(change);
        changed.retain(|_, raw| raw.get() != "null");
        Some((from, complete_price(changed, vendor, mode)?))
    });
    prices.collect()
}

/// Parses a field as a list of objects. An absent field gives an empty list, and any other type `None`.
fn objects<'a>(entry: &Entry<'a>, name: &str) -> Option<Vec<Entry<'a>>> {
    let text = entry.get(name).map_or("null", |raw| raw.get());
    let objects: Option<_> = serde_json::from_str(text).ok()?;
    Some(objects.unwrap_or_default())
}

/// Returns an entry's price with all rates filled in, or `None` if a required rate is missing.
fn complete_price(entry: &Entry<'_>, vendor: &str, mode: &str) -> Option<Price> {
    let mut price = price(entry)?;
    super::gaps::fill(vendor, mode, &mut price);
    if gateway_protocol::vendor::price_gaps(vendor).has_inclusive_thresholds {
        let tables = price.tiers.iter_mut().map(|(_, table)| table);
        let above = tables
            .chain([&mut price.standard])
            .flat_map(|table| &mut table.above);
        above.for_each(|(tokens, _)| *tokens = tokens.saturating_sub(1));
    }
    let has_unit = read_unit(entry, mode, &mut price.standard.rates);
    let rates = &mut price.standard.rates;
    let input = rates.input.or(has_unit.then_some(PerMillion(0)))?;
    if rates.output.is_none() {
        let free = has_unit || WITHOUT_OUTPUT.contains(&mode);
        rates.output = rates.image_output.or(free.then_some(PerMillion(0)));
    }
    let output = rates.output?;
    // Moderation is free at OpenAI. Elsewhere zero stands for an unknown price.
    let is_unknown = input.0 == 0 && output.0 == 0 && !has_unit && mode != "moderation";
    (!is_unknown).then(|| price.complete())
}

/// Reads an entry's mode, context size, capabilities and successor. Unreadable values count as unknown.
fn facts(entry: &Entry<'_>) -> ModelFacts {
    let text = |name: &str| entry.get(name).map(|raw| unquoted(raw));
    let known = CAPABILITIES.iter().filter_map(|(field, capability)| {
        let is_supported = entry.get(*field)?.get().parse().ok()?;
        Some((*capability, is_supported))
    });
    let most = text("max_input_tokens").and_then(|text| text.parse().ok());
    let mode = entry.get("mode");
    let successor = text("successor_model").filter(|name| (1..=NAME_MAX).contains(&name.len()));
    ModelFacts {
        mode: mode
            .and_then(|raw| serde_json::from_str(raw.get()).ok())
            .unwrap_or_default(),
        max_input_tokens: most.filter(|most| *most > 0),
        capabilities: known.fold(
            Capabilities::default(),
            |all, (capability, is_supported)| all.with(capability, is_supported),
        ),
        successor: successor.filter(|name| *name != "null").map(Into::into),
    }
}

/// Reads the rates that an entry states. Returns `None` if any rate is unreadable, so that the rate of
/// another kind of token is not used in its place.
fn price(entry: &Entry<'_>) -> Option<PartialPrice> {
    let mut price = PartialPrice::default();
    read_rates(entry, None, &mut price)?;
    for range in objects(entry, "tiered_pricing")? {
        let [from, _] = serde_json::from_str::<[f64; 2]>(range.get("range")?.get()).ok()?;
        read_rates(
            &range,
            Some(from as u64).filter(|from| *from > 0),
            &mut price,
        )?;
    }
    if let Some(search) = entry.get("search_context_cost_per_query") {
        let by_size: BTreeMap<Cow<'_, str>, &RawValue> = serde_json::from_str(search.get()).ok()?;
        let medium = by_size.get("search_context_size_medium");
        price.standard.rates.web_search = medium.and_then(|raw| per_token(unquoted(raw)));
    }
    read_factors(entry, &mut price);
    Some(price)
}

/// Reads the token rates of an entry. They apply to prompts longer than `from`, unless a rate's name has its
/// own threshold.
fn read_rates(entry: &Entry<'_>, from: Option<u64>, price: &mut PartialPrice) -> Option<()> {
    for (name, raw) in entry {
        let Some((bucket, rest)) = kind(name) else {
            continue;
        };
        if raw.get() == "null" {
            continue;
        }
        let amount = per_token(unquoted(raw))?;
        let (above, tier) = conditions(rest)?;
        let table = match tier {
            None => &mut price.standard,
            Some(tier) => value_or_default(&mut price.tiers, tier.into()),
        };
        let rates = match above.or(from) {
            None => &mut table.rates,
            Some(tokens) => value_or_default(&mut table.above, tokens),
        };
        *bucket(rates) = Some(amount);
    }
    Some(())
}

/// Reads the price per image, second, character or search. Returns true if the model has such a price.
fn read_unit(entry: &Entry<'_>, mode: &str, rates: &mut PartialRates) -> bool {
    let (names, rate) = match mode {
        "image_generation" | "image_edit" => (
            ["output_cost_per_image", "input_cost_per_image"],
            &mut rates.images,
        ),
        "audio_transcription" => (
            ["input_cost_per_second", "output_cost_per_second"],
            &mut rates.audio_seconds,
        ),
        "audio_speech" => (
            ["input_cost_per_character", "output_cost_per_character"],
            &mut rates.characters,
        ),
        "rerank" => (["input_cost_per_query"; 2], &mut rates.rerank),
        _ => return false,
    };
    let mut prices = names.iter().filter_map(|name| {
        let price = per_token(unquoted(entry.get(*name)?))?;
        Some(price).filter(|price| price.0 > 0)
    });
    *rate = prices.next();
    rate.is_some()
}

/// Splits a price's name into the kind of token and the rest.
fn kind(name: &str) -> Option<(Bucket, &str)> {
    KINDS.iter().find_map(|(kind, bucket)| {
        let rest = name.strip_prefix(kind)?;
        (rest.is_empty() || rest.starts_with('_')).then_some((*bucket, rest))
    })
}

/// Parses the suffix of a price's name, such as `_above_272k_tokens_priority`, into a prompt length and a
/// service tier.
fn conditions(rest: &str) -> Option<(Option<u64>, Option<&str>)> {
    let (above, tier) = match rest.strip_prefix("_above_") {
        None => (None, rest),
        Some(rest) => {
            let (length, tier) = rest.split_once("_tokens")?;
            let (digits, unit) = match length.strip_suffix('k') {
                Some(digits) => (digits, 1_000),
                None => (length, 1),
            };
            (Some(digits.parse::<u64>().ok()?.checked_mul(unit)?), tier)
        }
    };
    let tier = match tier.strip_prefix('_') {
        Some("batches") => Some("batch"),
        tier => tier,
    };
    Some((above, tier))
}

/// Returns the value of `key` in a list of pairs, after adding a default value if the key is new.
fn value_or_default<K: PartialEq, V: Default>(pairs: &mut Vec<(K, V)>, key: K) -> &mut V {
    let at = pairs.iter().position(|(known, _)| *known == key);
    let at = at.unwrap_or_else(|| {
        pairs.push((key, V::default()));
        pairs.len() - 1
    });
    &mut pairs[at].1
}

/// Reads multipliers: Anthropic's for `speed` and `inference_geo`, and OpenAI's for the
/// region of the processing.
fn read_factors(entry: &Entry<'_>, price: &mut PartialPrice) {
    let factor =
        |raw: &RawValue| per_token(unquoted(raw)).map(|one| PriceMultiplier(one.0 / 1_000_000_000));
    for (name, region) in REGIONS {
        if let Some(factor) = entry.get(name).and_then(|raw| factor(raw)) {
            price.regions.push((region.into(), factor));
        }
    }
    let Some(own) = entry.get("provider_specific_entry") else {
        return;
    };
    let own: BTreeMap<Cow<'_, str>, &RawValue> =
        serde_json::from_str(own.get()).unwrap_or_default();
    for (name, raw) in own {
        match (&*name, factor(raw)) {
            ("fast", Some(factor)) => price.speeds.push((name.into(), factor)),
            // Only a two-letter name is a region. Other entries are not price multipliers.
            (region, Some(factor)) if region.len() == 2 => {
                price.regions.push((region.into(), factor));
            }
            _ => {}
        }
    }
}

/// Returns the text if it has the form `2027-01-14`.
fn date(text: &str) -> Option<&str> {
    let digits = |part: &str, len| part.len() == len && part.bytes().all(|b| b.is_ascii_digit());
    let mut parts = text.split('-');
    let form = [4, 2, 2]
        .into_iter()
        .all(|len| parts.next().is_some_and(|part| digits(part, len)));
    (form && parts.next().is_none()).then_some(text)
}

/// Returns the text of a number, without quotes if it was written as a string.
fn unquoted(raw: &RawValue) -> &str {
    let text = raw.get();
    text.strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'))
        .unwrap_or(text)
}
