//! Adds the prices that many entries of a price list omit, although their vendors charge them.
//!
//! A service tier often has only an input price. Its other token rates are scaled by the same ratio: with
//! standard rates of $2 for input and $8 for output, a batch input rate of $1 gives a batch output rate of
//! $4. Stated rates are never replaced.

use gateway_protocol::vendor::price_gaps;
use policy::{
    PartialPrice, PartialRateTable, PartialRates, PerMillion, Price, PriceMultiplier, Rates,
};

use super::facts::ModelMode;
use super::list::ListedModel;

/// A standard rate, and the same rate in a service tier.
struct RateChange {
    before: PerMillion,
    after: PerMillion,
}

/// A price of $1 per 1,000 uses, in the unit of `PerMillion`: nano-dollars per million uses.
const DOLLAR_PER_THOUSAND: u64 = 1_000_000_000_000;

/// Completes the price of an entry. `mode` is the list's word for the kind of model.
pub(super) fn fill(vendor: &str, mode: &str, price: &mut PartialPrice) {
    let gaps = price_gaps(vendor);
    let can_search = matches!(mode, "chat" | "responses" | "image_generation" | "");
    if let Some(dollars) = gaps.search_usd_per_1000.filter(|_| can_search) {
        let fee = &mut price.standard.rates.web_search;
        fee.get_or_insert(PerMillion(dollars * DOLLAR_PER_THOUSAND));
    }
    if let Some(percent) = gaps.regional_percent
        && price.regions.is_empty()
    {
        let surcharges =
            ["eu", "us"].map(|region| (region.into(), PriceMultiplier(percent * 10_000)));
        price.regions.extend(surcharges);
    }
    if let Some(percent) = gaps.priority_percent
        && mode == "chat"
    {
        add_priority_tier(price, percent);
    }
    for (_, tier) in &mut price.tiers {
        fill_tier(tier, &price.standard);
    }
}

/// Returns a price of the `listed` model with its vendor's fees for file search and containers, which
/// price lists do not state by model.
pub fn with_tool_fees(price: &Price, listed: &ListedModel) -> Price {
    let gaps = price_gaps(&listed.vendor);
    let fee = |cents_per_1000: u64| PerMillion(cents_per_1000 * DOLLAR_PER_THOUSAND / 100);
    let has_tools = matches!(listed.facts.mode, ModelMode::Chat | ModelMode::Responses);
    if !has_tools {
        return price.clone();
    }
    price.map_rates(|rates| Rates {
        file_search: fee(gaps.file_search_cents_per_1000),
        containers: fee(gaps.container_cents_per_1000),
        ..*rates
    })
}

/// Adds a priority tier with only an input rate, unless it exists. [`fill_tier`] derives its other rates.
fn add_priority_tier(price: &mut PartialPrice, percent: u64) {
    if price.tiers.iter().all(|(name, _)| **name != *"priority") {
        let mut tier = PartialRateTable::default();
        let input = price.standard.rates.input;
        tier.rates.input = input.and_then(|it| it.scaled(PerMillion(100), PerMillion(percent)));
        price.tiers.push(("priority".into(), tier));
    }
}

/// Returns a model's regional price. Where that price has no rate for cache reads, they get the same discount
/// on the input rate as in the `general` price.
pub fn with_cache_discount(regional: &Price, general: &Price) -> Price {
    let (mut price, general) = (regional.clone(), &general.standard.rates);
    let tiers = price.tiers.iter_mut().map(|(_, table)| table);
    for table in tiers.chain([&mut price.standard]) {
        let above = table.above.iter_mut().map(|(_, rates)| rates);
        let all = above.chain([&mut table.rates]);
        for rates in all.filter(|rates| rates.cache_read == rates.input) {
            let read = general.cache_read.scaled(general.input, rates.input);
            rates.cache_read = read.unwrap_or(rates.cache_read);
        }
    }
    price
}

/// Derives the missing rates of a service tier from the standard rates. A tier is assumed to change all token
/// rates by the same ratio, at every prompt length.
fn fill_tier(tier: &mut PartialRateTable, standard: &PartialRateTable) {
    let long_change = |(tokens, long): &(u64, PartialRates)| {
        let (_, in_tier) = tier.above.iter().find(|(it, _)| it == tokens)?;
        change(long, in_tier)
    };
    let short_change = change(&standard.rates, &tier.rates);
    let Some(ratio) = short_change.or_else(|| standard.above.iter().find_map(long_change)) else {
        return;
    };
    fill_rates(&mut tier.rates, &standard.rates, ratio);
    let changes = standard.rates.with(&tier.rates, Option::zip);
    for (tokens, long) in &standard.above {
        let derived = long.with(&changes, |long, change| match change {
            Some((before, after)) => long?.scaled(before, after),
            None => long,
        });
        match tier.above.iter_mut().find(|(it, _)| it == tokens) {
            Some((_, stated)) => *stated = stated.with(&derived, Option::or),
            None => tier.above.push((*tokens, derived)),
        }
    }
}

/// Returns the standard rate and the tier's rate, for the first kind of token that has both.
fn change(standard: &PartialRates, tier: &PartialRates) -> Option<RateChange> {
    let both = standard.with(tier, Option::zip);
    let (before, after) = both.input.or(both.output).or(both.image_output)?;
    Some(RateChange { before, after })
}

/// Fills a tier's missing token rates by scaling the standard rates. Cache rates are scaled only by a
/// surcharge, because not every vendor extends a discount to its cache.
fn fill_rates(
    tier: &mut PartialRates,
    standard: &PartialRates,
    RateChange { before, after }: RateChange,
) {
    let all = standard.with(tier, |standard, stated| {
        stated.or_else(|| standard?.scaled(before, after))
    });
    let cache = if after > before { &all } else { &*tier };
    *tier = PartialRates {
        input: all.input,
        output: all.output,
        audio_input: all.audio_input,
        image_input: all.image_input,
        video_input: all.video_input,
        audio_output: all.audio_output,
        image_output: all.image_output,
        video_output: all.video_output,
        cache_read: cache.cache_read,
        cache_write: cache.cache_write,
        ..*tier
    };
}
