//! The format of a price on disk and between nodes.
//!
//! The first version of the format is an array of six rates. Everything else is in an optional field beside
//! it, so that old and new nodes can read each other's lists.

use policy::{PerMillion, Price, PriceMultiplier, RateTable, Rates};
use serde::{Deserialize, Serialize};

/// The rates of tokens other than video, and of web searches, in the order of `policy::Buckets`.
type RateRow = [u64; 12];

/// The rates of images, seconds, characters and rerank searches.
type UnitRow = [u64; 4];

/// The rates of video input and output.
type VideoRow = [u64; 2];

/// The rest of a price that its six main rates do not fully describe. Those are the rates for input, cache
/// reads, cache writes, one-hour cache writes, output and reasoning.
#[derive(Deserialize, Serialize)]
pub(super) struct ExtraRates {
    #[serde(flatten)]
    standard: StoredRateTable,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tiers: Vec<(Box<str>, StoredRateTable)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    speeds: Vec<(Box<str>, u64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    regions: Vec<(Box<str>, u64)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pictures: Vec<(Box<str>, u64)>,
}

#[derive(Deserialize, Serialize)]
struct StoredRateTable {
    rates: RateRow,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    above: Vec<(u64, RateRow)>,
    /// The rates per image, second, character and search, which apply at every prompt length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    units: Option<UnitRow>,
    /// The video rates for `rates`, and then for each item of `above`. Empty if video costs as much as text.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    video: Vec<VideoRow>,
}

/// Splits a price into its six main token rates and, if those do not fully describe it, the [`ExtraRates`].
pub(super) fn parts(price: &Price) -> ([u64; 6], Option<ExtraRates>) {
    let (row, _) = rows(&price.standard.rates);
    let [input, read, write, write_1h, output, reasoning, ..] = row;
    let first = [input, read, write, write_1h, output, reasoning];
    let more = (from_first(first) != *price).then(|| ExtraRates {
        standard: table(&price.standard),
        tiers: price
            .tiers
            .iter()
            .map(|(name, rates)| (name.clone(), table(rates)))
            .collect(),
        speeds: factors(&price.speeds),
        regions: factors(&price.regions),
        pictures: price
            .pictures
            .iter()
            .map(|(kind, rate)| (kind.clone(), rate.0))
            .collect(),
    });
    (first, more)
}

/// Rebuilds a price from the two values that [`parts`] has split it into.
pub(super) fn price(first: [u64; 6], more: Option<ExtraRates>) -> Price {
    let Some(more) = more else {
        return from_first(first);
    };
    let factors = |kept: Vec<(Box<str>, u64)>| {
        let factors = kept
            .into_iter()
            .map(|(name, factor)| (name, PriceMultiplier(factor)));
        factors.collect()
    };
    let tiers = more.tiers.into_iter();
    Price {
        standard: more.standard.into(),
        tiers: tiers.map(|(name, table)| (name, table.into())).collect(),
        speeds: factors(more.speeds),
        regions: factors(more.regions),
        pictures: more
            .pictures
            .into_iter()
            .map(|(kind, rate)| (kind, PerMillion(rate)))
            .collect(),
    }
}

/// Builds a price from the six main token rates alone. Other kinds of tokens cost as much as text.
fn from_first([input, read, write, write_1h, output, reasoning]: [u64; 6]) -> Price {
    let rates = [
        input, read, write, write_1h, output, reasoning, input, input, read, output, output, 0,
    ];
    rates_of(rates, None, None).into()
}

fn rows(rates: &Rates) -> (RateRow, Option<UnitRow>) {
    let [
        tokens @ ..,
        _,
        _,
        searches,
        images,
        seconds,
        characters,
        rerank,
        // File search and container fees are not stored, because they come from `vendors.yaml`.
        _file_search,
        _containers,
    ] = rates.map(|rate| rate.0).to_array();
    let mut row = [searches; 12];
    row[..tokens.len()].copy_from_slice(&tokens);
    let units = [images, seconds, characters, rerank];
    (row, Some(units).filter(|units| *units != [0; 4]))
}

fn rates_of(row: RateRow, units: Option<UnitRow>, video: Option<VideoRow>) -> Rates {
    let [images, audio_seconds, characters, rerank] = units.unwrap_or_default().map(PerMillion);
    let [tokens @ .., web_search] = row.map(PerMillion);
    let mut all = Rates::default().to_array();
    all[..tokens.len()].copy_from_slice(&tokens);
    let rates = Rates::from_array(all);
    let [video_input, video_output] =
        video.map_or([rates.input, rates.output], |row| row.map(PerMillion));
    Rates {
        video_input,
        video_output,
        web_search,
        images,
        audio_seconds,
        characters,
        rerank,
        ..rates
    }
}

fn table(table: &RateTable) -> StoredRateTable {
    let above = table.above.iter();
    let (rates, units) = rows(&table.rates);
    let all = || std::iter::once(&table.rates).chain(above.clone().map(|(_, rates)| rates));
    let is_like_text = all().all(|it| (it.video_input, it.video_output) == (it.input, it.output));
    StoredRateTable {
        rates,
        units,
        video: if is_like_text {
            Vec::new()
        } else {
            all()
                .map(|it| [it.video_input.0, it.video_output.0])
                .collect()
        },
        above: above
            .map(|(tokens, rates)| (*tokens, rows(rates).0))
            .collect(),
    }
}

fn factors(factors: &[(Box<str>, PriceMultiplier)]) -> Vec<(Box<str>, u64)> {
    let factors = factors.iter();
    factors
        .map(|(name, factor)| (name.clone(), factor.0))
        .collect()
}

impl From<StoredRateTable> for RateTable {
    fn from(kept: StoredRateTable) -> Self {
        let mut video = kept.video.into_iter();
        let mut rates = |row| rates_of(row, kept.units, video.next());
        let above = kept.above.into_iter();
        Self {
            rates: rates(kept.rates),
            above: above.map(|(tokens, row)| (tokens, rates(row))).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns token rates that all differ and depend on `start`, with fixed rates for units.
    fn distinct(start: u64) -> Rates {
        let mut all = Rates::default().to_array();
        for (rate, number) in all.iter_mut().zip(start..).take(14) {
            *rate = PerMillion(number);
        }
        Rates::from_array(all)
    }

    #[test]
    fn every_rate_is_stored() {
        let mut stated = Price::from(distinct(1));
        stated.standard.above.push((1_000, distinct(100)));
        let (first, more) = parts(&stated);
        let text = serde_json::to_string(&more).unwrap();
        assert_eq!(price(first, serde_json::from_str(&text).unwrap()), stated);
    }

    #[test]
    fn video_without_a_stored_rate_costs_as_much_as_text() {
        let more = serde_json::from_str(r#"{"rates":[1,2,3,4,5,6,7,8,9,10,11,12]}"#).unwrap();
        let rates = price([1, 2, 3, 4, 5, 6], more)
            .standard
            .rates
            .map(|rate| rate.0);
        assert_eq!((rates.video_input, rates.video_output), (1, 5));
        assert_eq!((rates.image_output, rates.web_search), (11, 12));
    }
}
