//! What is billed for images, audio and rankings.
//!
//! If the provider reports tokens and they have a price, they count. Else the images, seconds, characters or
//! searches count. If the model has a price for tokens only and none are reported, they are estimated.

use cluster_store::Basis;
use gateway_protocol::openai::tokens_per_image;
use policy::{BillingUnit, Demand, Model, Usage};

use crate::limits::demand::RequestProfile;

/// Tokens of a second of audio: OpenAI sells a minute as 1,000 to 1,250.
const TOKENS_PER_SECOND: u64 = 21;
/// Characters that are spoken in a second.
const CHARACTERS_PER_SECOND: u64 = 14;
/// Tokens of the words that are said in a second.
const WORDS_PER_SECOND: u64 = 4;
/// Bytes of compressed speech in a second.
const SPEECH_BYTES: u64 = 4_000;
/// The length of audio at an address, as long as there is no transcript.
const SECONDS_UNKNOWN: u64 = 60;

impl RequestProfile {
    /// The same for a request whose body is not known. `bytes` is the length of its text, or of its audio.
    pub(crate) fn with_units(mut self, bytes: u64) -> Self {
        match self.endpoint.unit() {
            BillingUnit::Token => {}
            BillingUnit::Image => self.units.images = self.answers.max(1),
            BillingUnit::AudioSecond => {
                self.units.audio_seconds = bytes.div_ceil(SPEECH_BYTES).max(1);
            }
            BillingUnit::Character => self.units.characters = bytes,
            BillingUnit::Rerank => self.units.rerank = 1,
        }
        self
    }

    /// What the request needs of its limits.
    pub(crate) fn unit_demand(&self, model: &Model) -> Demand {
        let (usage, _) = self.billed_usage(model, None, 0);
        let cost = model.price.cost(&usage, self.terms.as_terms());
        let tokens = model.quota.used(&usage, 0);
        Demand {
            tokens,
            cost,
            strict_tokens: tokens,
            strict_cost: cost,
            prompt_tokens: policy::Tokens(usage.total()),
            prompt_cost: cost,
            ..Demand::default()
        }
    }

    /// The units of the request. The length of audio at an address follows from its transcript.
    fn requested_units(&self, response_bytes: u64) -> Usage {
        let mut units = self.units;
        if self.endpoint.unit() == BillingUnit::AudioSecond && units.audio_seconds == 0 {
            units.audio_seconds = match response_bytes {
                0 => SECONDS_UNKNOWN,
                bytes => bytes.div_ceil(CHARACTERS_PER_SECOND),
            };
        }
        units
    }

    /// What is billed for a response with this report, and how it is known. `response_bytes` is
    /// the length of a complete response, else zero.
    pub(crate) fn billed_usage(
        &self,
        model: &Model,
        reported: Option<Usage>,
        response_bytes: u64,
    ) -> (Usage, Basis) {
        let unit = self.endpoint.unit();
        let by_unit = model.price.has_unit(unit);
        let by_token = model.price.has_tokens_for(unit);
        let reported = reported.unwrap_or_default();
        let reported_units = reported.units();
        let units = if reported_units.is_zero() {
            self.requested_units(response_bytes)
        } else {
            reported_units
        };
        let has_tokens = reported.total() > 0;
        if has_tokens && by_token {
            let tokens = Usage {
                web_search: reported.web_search,
                ..without_units(&reported)
            };
            return (tokens, Basis::Reported);
        }
        if by_unit {
            // The length of audio is an estimate unless the provider reports it.
            let is_exact = unit != BillingUnit::AudioSecond || !reported_units.is_zero();
            let basis = if is_exact {
                Basis::Reported
            } else {
                Basis::PartialEstimate
            };
            return (without_units(&reported).plus(&units), basis);
        }
        (self.estimated_tokens(model, &units), Basis::PartialEstimate)
    }

    fn estimated_tokens(&self, model: &Model, units: &Usage) -> Usage {
        let input = model.estimate.estimate(self.prompt_bytes).0;
        let plain = Usage {
            input,
            ..Usage::default()
        };
        match self.endpoint.unit() {
            BillingUnit::Image => Usage {
                image_output: units.images.saturating_mul(tokens_per_image(
                    &model.base_model,
                    self.terms.picture.as_deref(),
                )),
                ..plain
            },
            BillingUnit::AudioSecond => Usage {
                audio_input: units.audio_seconds.saturating_mul(TOKENS_PER_SECOND),
                output: units.audio_seconds.saturating_mul(WORDS_PER_SECOND),
                ..plain
            },
            BillingUnit::Character => Usage {
                audio_output: units
                    .characters
                    .div_ceil(CHARACTERS_PER_SECOND)
                    .saturating_mul(TOKENS_PER_SECOND),
                ..plain
            },
            BillingUnit::Token | BillingUnit::Rerank => plain,
        }
    }
}

fn without_units(usage: &Usage) -> Usage {
    usage.with(&usage.units(), u64::saturating_sub)
}

#[cfg(test)]
mod tests;
