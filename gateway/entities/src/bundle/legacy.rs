//! Gives the hub's prices to sites of 0.3.0, which cannot receive a price list.
//!
//! An entry with `price: catalogue`, or of a provider with `price_multiplier`, is sent with its
//! price as a table. Models without an entry keep the
//! site's own prices: a new entry might have the name of an alias in the site's file, and would then
//! keep that version from starting.

use policy::{NanoUsd, PerMillion, Price, PriceMultiplier, RateTable, Rates};
use serde_json::{Value, json};

use gateway_config::live::LiveConfig;

const MILLION: u64 = 1_000_000;

/// Returns the entry of a model with the price that the hub charges; `None` if it needs no change.
pub(super) fn with_hub_price(entry: &Value, live: &LiveConfig) -> Option<Value> {
    let id = live
        .policy
        .model_of(entry["provider"].as_str()?, entry["name"].as_str()?)?;
    let model = live.policy.model(id);
    let is_from_own_list = entry["price"] == "catalogue" && live.pricing.source.is_some();
    let is_multiplied = live.price_multiplier(model.provider).is_some() && !model.price.is_free();
    if !is_from_own_list && !is_multiplied {
        return None;
    }
    let mut entry = entry.clone();
    if model.price.is_known() {
        entry["price"] = price_table(&model.price);
        entry["catalogue_name"] = Value::Null;
        entry["base_model"] = json!(*model.base_model);
        entry["max_output_tokens"] = json!(model.max_output_tokens);
    } else {
        entry["catalogue_name"] = json!("not-in-the-price-list-of-the-hub");
    }
    Some(entry)
}

/// The inverse of `resolve::price::table`.
fn price_table(price: &Price) -> Value {
    let mut table = rate_table(&price.standard);
    let rates = &price.standard.rates;
    let per_minute = PerMillion(rates.audio_seconds.0.saturating_mul(60));
    table["image"] = dollars(rates.images, MILLION);
    table["audio_minute"] = dollars(per_minute, MILLION);
    table["characters"] = dollars(rates.characters, 1);
    table["rerank"] = dollars(rates.rerank, 1_000);
    for (kind, rate) in &price.pictures {
        table["images"][&**kind] = dollars(*rate, MILLION);
    }
    for (tier, rates) in &price.tiers {
        table["tiers"][&**tier] = rate_table(rates);
    }
    for (field, multipliers) in [("speed", &price.speeds), ("inference_geo", &price.regions)] {
        for (name, PriceMultiplier(millionths)) in multipliers {
            table[field][&**name] = NanoUsd(millionths.saturating_mul(1_000))
                .to_decimal()
                .into();
        }
    }
    table
}

fn rate_table(table: &RateTable) -> Value {
    let above = table.above.iter().map(|(tokens, rates)| {
        let mut fields = token_rates(rates);
        fields["input_tokens"] = json!(tokens);
        fields
    });
    let mut fields = token_rates(&table.rates);
    fields["above"] = above.collect();
    fields
}

fn token_rates(rates: &Rates) -> Value {
    json!({
        "input": dollars(rates.input, 1),
        "cache_read": dollars(rates.cache_read, 1),
        "cache_write": dollars(rates.cache_write, 1),
        "cache_write_1h": dollars(rates.cache_write_1h, 1),
        "output": dollars(rates.output, 1),
        "reasoning": dollars(rates.reasoning, 1),
        "audio_input": dollars(rates.audio_input, 1),
        "audio_output": dollars(rates.audio_output, 1),
        "image_input": dollars(rates.image_input, 1),
        "image_output": dollars(rates.image_output, 1),
        "video_input": dollars(rates.video_input, 1),
        "video_output": dollars(rates.video_output, 1),
        "web_search": dollars(rates.web_search, 1_000),
    })
}

fn dollars(rate: PerMillion, divisor: u64) -> Value {
    NanoUsd(rate.0.div_ceil(divisor)).to_decimal().into()
}
