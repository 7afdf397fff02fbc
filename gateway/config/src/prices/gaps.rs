//! Adds the prices that many entries of a price list omit, although their vendors charge them.

use policy::{PartialPrice, PartialRateTable, PartialRates, PerMillion, Price, PriceMultiplier};

/// What vendors charge for a web search with any of their models, in dollars per 1,000.
const SEARCH_FEES: [(&str, u64); 9] = [
    ("anthropic", 10),
    ("azure", 14),
    ("azure_ai", 10),
    ("bedrock_mantle", 12),
    ("gemini", 14),
    ("openai", 10),
    ("vertex_ai", 14),
    ("vertex_ai-language-models", 14),
    ("xai", 5),
];

/// A dollar per 1,000, in nano-dollars per million.
const DOLLAR_PER_THOUSAND: u64 = 1_000_000_000_000;

/// Completes the price of an entry. `mode` is the list's word for the kind of model.
pub(super) fn fill(vendor: &str, mode: &str, price: &mut PartialPrice) {
    let fee = SEARCH_FEES.iter().find(|(known, _)| *known == vendor);
    let can_search = matches!(mode, "chat" | "responses" | "image_generation" | "");
    if let Some((_, dollars)) = fee.filter(|_| can_search) {
        let fee = &mut price.standard.rates.web_search;
        fee.get_or_insert(PerMillion(dollars * DOLLAR_PER_THOUSAND));
    }
    if matches!(vendor, "mistral" | "xai") && price.regions.is_empty() {
        let surcharges = ["eu", "us"].map(|region| (region.into(), PriceMultiplier(1_100_000)));
        price.regions.extend(surcharges);
    }
    if vendor == "mistral" && mode == "chat" {
        add_priority_tier(price);
    }
    for (_, tier) in &mut price.tiers {
        fill_tier(tier, &price.standard);
    }
}

/// Mistral's priority tier costs 1.75 times as much. [`fill_tier`] derives the other rates.
fn add_priority_tier(price: &mut PartialPrice) {
    if price.tiers.iter().all(|(name, _)| **name != *"priority") {
        let mut tier = PartialRateTable::default();
        let input = price.standard.rates.input;
        tier.rates.input = input.and_then(|it| it.scaled(PerMillion(100), PerMillion(175)));
        price.tiers.push(("priority".into(), tier));
    }
}

/// Returns the price of a model in one region. If reading the cache has no rate of its own there, it
/// gets the discount that it has in the `general` price.
pub(crate) fn with_cache_discount(regional: &Price, general: &Price) -> Price {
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

/// A service tier changes the rates of all tokens alike, at each length of the prompt.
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

/// Returns the standard rate and that of the tier, for a kind of token that has both.
fn change(standard: &PartialRates, tier: &PartialRates) -> Option<(PerMillion, PerMillion)> {
    let both = standard.with(tier, Option::zip);
    both.input.or(both.output).or(both.image_output)
}

/// Not every vendor extends a discount to its cache.
fn fill_rates(
    tier: &mut PartialRates,
    standard: &PartialRates,
    (before, after): (PerMillion, PerMillion),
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
