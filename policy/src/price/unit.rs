//! Prices of what is not billed by tokens.

use super::{PerMillion, Price, Rates, find};

/// What an endpoint bills by if the provider reports no tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BillingUnit {
    /// Tokens.
    Token,
    /// Pictures.
    Image,
    /// Seconds of sound that is transcribed.
    AudioSecond,
    /// Characters that are spoken.
    Character,
    /// Searches by a rerank model.
    Rerank,
}

impl BillingUnit {
    /// The rate of the unit, and that of the tokens which may stand for it.
    fn rates(self, rates: &Rates) -> (PerMillion, PerMillion) {
        match self {
            Self::Token => (PerMillion(0), PerMillion(0)),
            Self::Image => (rates.images, rates.image_output),
            Self::AudioSecond => (rates.audio_seconds, rates.audio_input),
            Self::Character => (rates.characters, rates.audio_output),
            Self::Rerank => (rates.rerank, rates.input),
        }
    }
}

impl Price {
    /// Returns true if a request is billed by this unit, or free.
    #[must_use]
    pub fn has_unit(&self, unit: BillingUnit) -> bool {
        let (own, _) = unit.rates(&self.standard.rates);
        let by_kind = unit == BillingUnit::Image && !self.pictures.is_empty();
        own.0 > 0 || by_kind || self.is_free()
    }

    /// Returns true if the tokens that stand for this unit have a price.
    #[must_use]
    pub fn has_tokens_for(&self, unit: BillingUnit) -> bool {
        let (_, tokens) = unit.rates(&self.standard.rates);
        tokens.0 > 0
    }

    /// Returns true if the price of a request to an endpoint with this unit is known. A
    /// model that is sold by the picture is not free where tokens are counted.
    #[must_use]
    pub fn covers(&self, unit: BillingUnit) -> bool {
        let rates = &self.standard.rates;
        self.is_known()
            && match unit {
                BillingUnit::Token => {
                    let is_sold_by_units = [
                        rates.images,
                        rates.audio_seconds,
                        rates.characters,
                        rates.rerank,
                    ]
                    .iter()
                    .any(|rate| rate.0 > 0)
                        || !self.pictures.is_empty();
                    !is_sold_by_units || rates.input.0 > 0 || rates.output.0 > 0
                }
                _ => self.has_unit(unit) || self.has_tokens_for(unit),
            }
    }

    /// Returns true if nothing has a price in the standard service tier.
    #[must_use]
    pub fn is_free(&self) -> bool {
        self.standard.rates == Rates::default() && self.pictures.is_empty()
    }

    /// The price of a picture: that of its quality and size, else of its size, else of its
    /// quality, else that of any picture, else the highest.
    pub(super) fn picture_rate(&self, kind: Option<&str>) -> PerMillion {
        let rate = |name: &str| find(&self.pictures, name).copied();
        let plain = self.standard.rates.images;
        let parts = kind.and_then(|kind| kind.split_once('/'));
        let listed = kind
            .and_then(rate)
            .or_else(|| parts.and_then(|(quality, size)| rate(size).or_else(|| rate(quality))));
        let highest = || self.pictures.iter().map(|(_, rate)| *rate).max();
        listed
            .or(Some(plain).filter(|plain| plain.0 > 0))
            .or_else(highest)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::money::NanoUsd;
    use crate::price::{PriceTermsRef, Usage};

    fn with(change: impl Fn(&mut Rates)) -> Price {
        let mut rates = Rates::default();
        change(&mut rates);
        rates.into()
    }

    #[test]
    fn a_price_covers_what_it_has_a_rate_for() {
        use BillingUnit::{AudioSecond, Character, Image, Rerank, Token};
        let all = [Token, Image, AudioSecond, Character, Rerank];
        let one = PerMillion(1);
        for (price, covered) in [
            (Price::FREE, &all[..]),
            (Price::UNKNOWN, &[]),
            (with(|rates| rates.images = one), &[Image]),
            (with(|rates| rates.audio_seconds = one), &[AudioSecond]),
            (with(|rates| rates.characters = one), &[Character]),
            (with(|rates| rates.rerank = one), &[Rerank]),
            // An embedding model has no picture, and no sound.
            (with(|rates| rates.input = one), &[Token, Rerank]),
            (
                with(|rates| (rates.input, rates.image_output) = (one, one)),
                &[Token, Image, Rerank],
            ),
        ] {
            for unit in all {
                assert_eq!(
                    price.covers(unit),
                    covered.contains(&unit),
                    "{unit:?} {price:?}"
                );
            }
        }
    }

    #[test]
    fn quality_and_size_decide_the_price_of_a_picture() {
        let cents = |cents: u64| PerMillion(cents * 10_000_000 * 1_000_000);
        let listed = |pictures: &[(&str, u64)], plain| Price {
            pictures: pictures
                .iter()
                .map(|(kind, price)| ((*kind).into(), cents(*price)))
                .collect(),
            ..with(|rates| rates.images = cents(plain))
        };
        let full = [("high/1024x1024", 17), ("1024x1024", 4), ("low", 1)];
        for (pictures, plain, kind, expected) in [
            (&full[..], 0, Some("high/1024x1024"), 17),
            (&full, 0, Some("medium/1024x1024"), 4),
            (&full, 0, Some("low/512x512"), 1),
            (&full, 0, Some("auto/auto"), 17),
            (&full, 0, None, 17),
            (&full, 9, Some("auto/auto"), 9),
            (&[], 9, Some("high/1024x1024"), 9),
        ] {
            let terms = PriceTermsRef {
                picture: kind,
                ..PriceTermsRef::default()
            };
            let two = Usage {
                images: 2,
                ..Usage::default()
            };
            let cost = listed(pictures, plain).cost(&two, terms);
            assert_eq!(cost, NanoUsd(2 * expected * 10_000_000), "{kind:?}");
        }
    }
}
