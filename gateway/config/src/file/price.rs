//! `models[].price` as a table.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Money;

/// Prices in US dollars per million tokens. If the price list has the model, omitted prices come from
/// the list, scaled to your `input` price; tool fees are not scaled. Otherwise the defaults below
/// apply. Service tiers and long prompts inherit omitted prices from this table. Models sold by the
/// image, minute, character or search need neither `input` nor `output`.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceTable {
    /// Uncached input.
    pub input: Option<Money>,
    /// Input read from the provider's cache; default: `input`.
    pub cache_read: Option<Money>,
    /// OpenAI's name for `cache_read`. Set only one of them.
    pub cached_input: Option<Money>,
    /// Input written to the cache; default: `input`.
    pub cache_write: Option<Money>,
    /// Input written to the cache for an hour or longer; default: `cache_write`.
    pub cache_write_1h: Option<Money>,
    /// Output; 0 for embeddings.
    pub output: Option<Money>,
    /// Reasoning output; default: `output`.
    pub reasoning: Option<Money>,
    /// Audio input; default: `input`.
    pub audio_input: Option<Money>,
    /// Audio output; default: `output`.
    pub audio_output: Option<Money>,
    /// Image input; default: `input`.
    pub image_input: Option<Money>,
    /// Image output; default: `output`.
    pub image_output: Option<Money>,
    /// Video input; default: `input`.
    pub video_input: Option<Money>,
    /// Video output; default: `output`.
    pub video_output: Option<Money>,
    /// US dollars per 1,000 searches of the provider's web search; default: 0.
    pub web_search: Option<Money>,
    /// US dollars per image, where the provider reports no tokens.
    pub image: Option<Money>,
    /// US dollars per image by quality, size or both, such as `high/1024x1024`. Other images cost
    /// `image`, or else the highest of these prices. xAI's `resolution` counts as the size, as in
    /// `low/1k`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub images: BTreeMap<String, Money>,
    /// US dollars per minute of audio that is transcribed or translated, rounded up to seconds.
    pub audio_minute: Option<Money>,
    /// US dollars per million characters of speech.
    pub characters: Option<Money>,
    /// US dollars per 1,000 searches of a rerank model. Unless the provider reports a number, each
    /// 100 documents are one search.
    pub rerank: Option<Money>,
    /// Prices of requests with long prompts. They apply to the whole request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub above: Vec<LongPromptPrice>,
    /// Prices by service tier, such as `priority` (or `fast`), `flex`, `batch` and `ultrafast`.
    /// Without an entry, `batch` costs half, `priority` twice and `ultrafast` six times the
    /// standard price. At OpenAI, `background_2h` costs 30 % less and `background_8h` 40 % less.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tiers: BTreeMap<String, TierPrice>,
    /// Price multipliers by `speed`, such as `{fast: 2}`. Without an entry, `fast` doubles the
    /// price.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub speed: BTreeMap<String, Money>,
    /// Price multipliers by the region of the inference, such as `{us: 1.1}`. Without an entry,
    /// `us` costs 10 % more.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub inference_geo: BTreeMap<String, Money>,
}

/// Defines a price table in which every price is optional, with further fields.
macro_rules! partial_price {
    ($(#[$about:meta])* pub struct $name:ident { $($own:tt)* }) => {
        $(#[$about])*
        #[serde_with::skip_serializing_none]
        #[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        pub struct $name {
            $($own)*
            input: Option<Money>,
            cache_read: Option<Money>,
            cached_input: Option<Money>,
            cache_write: Option<Money>,
            cache_write_1h: Option<Money>,
            output: Option<Money>,
            reasoning: Option<Money>,
            audio_input: Option<Money>,
            audio_output: Option<Money>,
            image_input: Option<Money>,
            image_output: Option<Money>,
            video_input: Option<Money>,
            video_output: Option<Money>,
            web_search: Option<Money>,
        }

        impl $name {
            /// Returns the prices that are set, with the names of their fields.
            pub fn stated(&self) -> impl Iterator<Item = (&'static str, &Money)> {
                stated([
                    ("input", self.input.as_ref()),
                    ("cache_read", self.cache_read.as_ref()),
                    ("cached_input", self.cached_input.as_ref()),
                    ("cache_write", self.cache_write.as_ref()),
                    ("cache_write_1h", self.cache_write_1h.as_ref()),
                    ("output", self.output.as_ref()),
                    ("reasoning", self.reasoning.as_ref()),
                    ("audio_input", self.audio_input.as_ref()),
                    ("audio_output", self.audio_output.as_ref()),
                    ("image_input", self.image_input.as_ref()),
                    ("image_output", self.image_output.as_ref()),
                    ("video_input", self.video_input.as_ref()),
                    ("video_output", self.video_output.as_ref()),
                    ("web_search", self.web_search.as_ref()),
                ])
            }
        }
    };
}

partial_price! {
    /// Prices of a service tier, with the same fields as the enclosing table. If omitted, `reasoning`
    /// keeps its ratio to `output`, and `cache_write_1h` its ratio to `cache_write`.
    pub struct TierPrice {
        /// This tier's prices for long prompts. Without them, prompt length does not change its prices.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub above: Vec<LongPromptPrice>,
    }
}

partial_price! {
    /// Prices of requests with a long prompt, with the same fields as the enclosing table. They apply
    /// to the whole request.
    pub struct LongPromptPrice {
        /// The prices apply to prompts with more tokens than this, including
        /// cached ones.
        pub input_tokens: u64,
    }
}

type Stated<'a> = (&'static str, Option<&'a Money>);

fn stated<const N: usize>(all: [Stated<'_>; N]) -> impl Iterator<Item = (&'static str, &Money)> {
    all.into_iter()
        .filter_map(|(name, money)| Some((name, money?)))
}

impl PriceTable {
    /// Returns the prices that are set, with the names of their fields.
    pub fn stated(&self) -> impl Iterator<Item = (&'static str, &Money)> {
        stated([
            ("input", self.input.as_ref()),
            ("cache_read", self.cache_read.as_ref()),
            ("cached_input", self.cached_input.as_ref()),
            ("cache_write", self.cache_write.as_ref()),
            ("cache_write_1h", self.cache_write_1h.as_ref()),
            ("output", self.output.as_ref()),
            ("reasoning", self.reasoning.as_ref()),
            ("audio_input", self.audio_input.as_ref()),
            ("audio_output", self.audio_output.as_ref()),
            ("image_input", self.image_input.as_ref()),
            ("image_output", self.image_output.as_ref()),
            ("video_input", self.video_input.as_ref()),
            ("video_output", self.video_output.as_ref()),
            ("web_search", self.web_search.as_ref()),
            ("image", self.image.as_ref()),
            ("audio_minute", self.audio_minute.as_ref()),
            ("characters", self.characters.as_ref()),
            ("rerank", self.rerank.as_ref()),
        ])
    }
}
