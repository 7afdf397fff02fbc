//! Completes an operator's own price with the model's entry in the price list.
//!
//! Operators often write only `input` and `output`. If the list has $3 for input and $0.30 for cache
//! reads, an own input price of $2 gives cache reads $0.20. Long prompts and service tiers keep their
//! ratios in the same way. Fees of hosted tools are not scaled, because discounts rarely cover them.

use super::{PartialPrice, PartialRates, PerMillion, Price, RateTable, Rates};

impl PartialPrice {
    /// Returns this price with every omitted part derived from `listed`, the model's entry in the price list.
    /// A price of nothing but zeros stays free.
    #[must_use]
    pub fn complete_from(&self, listed: &Price) -> Price {
        let stated = self.complete();
        if stated.is_free() {
            return stated;
        }
        let mut own = self.clone();
        let (standard, listed_rates) = (self.standard.rates, &listed.standard.rates);
        let tiers = own.tiers.iter_mut().map(|(_, table)| table);
        for table in tiers.chain([&mut own.standard]) {
            let above = table.above.iter_mut().map(|(_, rates)| rates);
            for rates in above.chain([&mut table.rates]) {
                // A rate that the operator has set for the standard tier takes precedence over the price
                // list.
                let inherited = inherited(rates.input, listed_rates)
                    .with(&standard, |listed, own| listed.filter(|_| own.is_none()));
                *rates = rates.with(&inherited, Option::or);
            }
        }
        let mut price = own.complete();
        let own_rates = price.standard.rates;
        let follow = |table: &RateTable| {
            let rates = |rates| with_change(&own_rates, listed_rates, rates);
            let above = table.above.iter();
            RateTable {
                rates: rates(&table.rates),
                above: above.map(|(tokens, it)| (*tokens, rates(it))).collect(),
            }
        };
        if price.standard.above.is_empty() {
            price.standard.above = follow(&listed.standard).above;
        }
        add_missing(&mut price.tiers, &listed.tiers, follow);
        add_missing(&mut price.speeds, &listed.speeds, Clone::clone);
        add_missing(&mut price.regions, &listed.regions, Clone::clone);
        price
    }
}

/// Returns the listed rates, scaled to an input price of `input`. A listed rate that equals the plain input
/// or output rate is omitted, so that reasoning, for example, follows the operator's output price.
fn inherited(input: Option<PerMillion>, listed: &Rates) -> PartialRates {
    let general = PartialRates {
        input: Some(listed.input),
        output: Some(listed.output),
        ..PartialRates::default()
    };
    let tokens = listed.with(&general.complete(), |rate, general| {
        rate.scaled(listed.input, input?)
            .filter(|_| rate != general)
    });
    PartialRates {
        web_search: Some(listed.web_search),
        file_search: Some(listed.file_search),
        containers: Some(listed.containers),
        // These rates are not inherited: an endpoint that needs one serves the model only if the operator
        // sets it.
        images: None,
        audio_seconds: None,
        characters: None,
        rerank: None,
        ..tokens
    }
}

/// Scales each of the `own` rates by the ratio of `after` to `before`.
fn with_change(own: &Rates, before: &Rates, after: &Rates) -> Rates {
    let changes = before.with(after, |before, after| (before, after));
    own.with(&changes, |own, (before, after)| {
        own.scaled(before, after).unwrap_or(own)
    })
}

fn add_missing<T>(
    own: &mut Vec<(Box<str>, T)>,
    listed: &[(Box<str>, T)],
    convert: impl Fn(&T) -> T,
) {
    for (name, value) in listed {
        if super::find(own, name).is_none() {
            own.push((name.clone(), convert(value)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{PartialRateTable, PriceTermsRef};
    use super::*;

    fn rates([input, cache_read, output, web_search]: [Option<u64>; 4]) -> PartialRates {
        PartialRates {
            input: input.map(PerMillion),
            cache_read: cache_read.map(PerMillion),
            output: output.map(PerMillion),
            web_search: web_search.map(PerMillion),
            ..PartialRates::default()
        }
    }

    fn price(stated: [Option<u64>; 4]) -> PartialPrice {
        let mut price = PartialPrice::default();
        price.standard.rates = rates(stated);
        price
    }

    #[test]
    fn omitted_parts_follow_the_list_and_stated_ones_stay() {
        let mut listed = price([300, 30, 1_500, 10].map(Some));
        let long = rates([Some(600), Some(60), Some(2_250), None]);
        listed.standard.above.push((200_000, long));
        let flex = PartialRateTable {
            rates: rates([Some(150), Some(15), Some(750), None]),
            above: Vec::new(),
        };
        listed.tiers.push(("flex".into(), flex));
        let short = [Some(200), None, Some(800), None];
        for (own, tier, prompt, expected) in [
            (short, None, 0, [200, 20, 800, 800, 10]),
            (short, None, 200_001, [400, 40, 1_200, 1_200, 10]),
            (short, Some("flex"), 0, [100, 10, 400, 400, 10]),
            ([200, 7, 800, 0].map(Some), None, 0, [200, 7, 800, 800, 0]),
            ([Some(0), None, Some(0), None], None, 0, [0; 5]),
        ] {
            let terms = PriceTermsRef {
                tier,
                ..PriceTermsRef::default()
            };
            let price = price(own).complete_from(&listed.complete());
            let it = price.quote(terms, prompt).rates.map(|rate| rate.0);
            let found = [
                it.input,
                it.cache_read,
                it.output,
                it.reasoning,
                it.web_search,
            ];
            assert_eq!(found, expected, "{own:?} {tier:?} {prompt}");
        }
    }
}
