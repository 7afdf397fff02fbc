//! Prices as written in the configuration and in price lists, where rates may
//! be omitted.

use super::{Buckets, PerMillion, Price, PriceMultiplier, RateTable, Rates};

/// Rates of which some may be omitted.
pub type PartialRates = Buckets<Option<PerMillion>>;

/// A [`RateTable`] with omitted rates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartialRateTable {
    /// The rates for prompts that reach no threshold in `above`.
    pub rates: PartialRates,
    /// The rates for prompts with more tokens than each threshold, in any order.
    pub above: Vec<(u64, PartialRates)>,
}

/// A [`Price`] with omitted rates. Service tiers and long prompts use the
/// standard rate where they omit their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartialPrice {
    /// The rates of the standard service tier.
    pub standard: PartialRateTable,
    /// The rates of other service tiers, by name.
    pub tiers: Vec<(Box<str>, PartialRateTable)>,
    /// Multipliers by the `speed` of the inference.
    pub speeds: Vec<(Box<str>, PriceMultiplier)>,
    /// Multipliers by the region of the inference (`inference_geo`).
    pub regions: Vec<(Box<str>, PriceMultiplier)>,
    /// The price of an image by quality, size or both, such as `high/1024x1024`.
    pub pictures: Vec<(Box<str>, PerMillion)>,
}

impl PartialRates {
    /// Fills omitted rates from `others`. Reasoning keeps its ratio to output, and one-hour cache writes keep
    /// their ratio to default cache writes.
    fn or(&self, others: &Self) -> Self {
        let reasoning = scaled(others.reasoning, others.output, self.output);
        let long = scaled(others.cache_write_1h, others.cache_write, self.cache_write);
        let others = Self {
            reasoning: reasoning.or(others.reasoning),
            cache_write_1h: long.or(others.cache_write_1h),
            ..*others
        };
        self.with(&others, Option::or)
    }

    /// Fills omitted rates with the closest general rate: cached input costs as much as input, and reasoning
    /// as much as output.
    pub(super) fn complete(&self) -> Rates {
        let input = self.input.unwrap_or_default();
        let output = self.output.unwrap_or_default();
        let cache_read = self.cache_read.unwrap_or(input);
        let cache_write = self.cache_write.unwrap_or(input);
        Rates {
            input,
            cache_read,
            cache_write,
            cache_write_1h: self.cache_write_1h.unwrap_or(cache_write),
            output,
            reasoning: self.reasoning.unwrap_or(output),
            audio_input: self.audio_input.unwrap_or(input),
            image_input: self.image_input.unwrap_or(input),
            image_cache_read: self.image_cache_read.unwrap_or(cache_read),
            audio_output: self.audio_output.unwrap_or(output),
            image_output: self.image_output.unwrap_or(output),
            video_input: self.video_input.unwrap_or(input),
            video_output: self.video_output.unwrap_or(output),
            web_search: self.web_search.unwrap_or_default(),
            images: self.images.unwrap_or_default(),
            audio_seconds: self.audio_seconds.unwrap_or_default(),
            characters: self.characters.unwrap_or_default(),
            rerank: self.rerank.unwrap_or_default(),
            file_search: self.file_search.unwrap_or_default(),
            containers: self.containers.unwrap_or_default(),
        }
    }
}

/// Returns `rate * after / before`; `None` if a rate is omitted or `before` is zero.
fn scaled(
    rate: Option<PerMillion>,
    before: Option<PerMillion>,
    after: Option<PerMillion>,
) -> Option<PerMillion> {
    rate?.scaled(before?, after?)
}

impl PartialPrice {
    /// The price with all omitted rates filled in.
    #[must_use]
    pub fn complete(&self) -> Price {
        let plain = &self.standard.rates;
        let table = |stated: &PartialRateTable| {
            let rates = stated.rates.or(plain);
            let above = stated.above.iter();
            let mut above: Vec<(u64, Rates)> = above
                .map(|(tokens, stated)| (*tokens, stated.or(&rates).complete()))
                .collect();
            above.sort_by_key(|(tokens, _)| *tokens);
            RateTable {
                rates: rates.complete(),
                above,
            }
        };
        let tiers = self.tiers.iter();
        Price {
            standard: table(&self.standard),
            tiers: tiers
                .map(|(name, stated)| (name.clone(), table(stated)))
                .collect(),
            speeds: self.speeds.clone(),
            regions: self.regions.clone(),
            pictures: self.pictures.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_out_costs_what_the_standard_price_says() {
        let some = |rate| Some(PerMillion(rate));
        let stated = PartialPrice {
            standard: PartialRateTable {
                rates: PartialRates {
                    input: some(10),
                    cache_read: some(1),
                    output: some(40),
                    web_search: some(7),
                    ..PartialRates::default()
                },
                above: vec![
                    (200, PartialRates::default()),
                    (
                        100,
                        PartialRates {
                            input: some(20),
                            output: some(60),
                            ..PartialRates::default()
                        },
                    ),
                ],
            },
            tiers: vec![(
                "priority".into(),
                PartialRateTable {
                    rates: PartialRates {
                        output: some(80),
                        ..PartialRates::default()
                    },
                    above: Vec::new(),
                },
            )],
            ..PartialPrice::default()
        };
        let price = stated.complete();
        let plain = price.standard.rates;
        assert_eq!(
            (plain.cache_write_1h, plain.reasoning),
            (PerMillion(10), PerMillion(40))
        );
        let lengths: Vec<u64> = price
            .standard
            .above
            .iter()
            .map(|(tokens, _)| *tokens)
            .collect();
        assert_eq!(lengths, [100, 200]);
        let long = price.standard.above[0].1;
        assert_eq!(
            (long.cache_read, long.audio_output),
            (PerMillion(1), PerMillion(60))
        );
        assert_eq!(price.standard.above[1].1, plain);
        let priority = price.tiers[0].1.rates;
        assert_eq!(
            (priority.input, priority.reasoning),
            (PerMillion(10), PerMillion(80))
        );
        assert_eq!(priority.web_search, PerMillion(7));
    }
}
