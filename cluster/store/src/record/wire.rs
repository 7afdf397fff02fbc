//! The JSON format of the `policy` types in a record.
//!
//! The `policy` crate has no serialization, so it is defined here. Field names are part of the file
//! format: add new ones with a default, never rename.

use std::borrow::Cow;

use policy::{Charge, NanoUsd, Timestamp, Usage};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[serde(remote = "NanoUsd")]
pub(super) struct Cost(u64);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Timestamp")]
pub(super) struct Millis(u64);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Usage", default = "Usage::default")]
pub(super) struct Buckets {
    input: u64,
    cache_read: u64,
    cache_write: u64,
    cache_write_1h: u64,
    output: u64,
    reasoning: u64,
    #[serde(skip_serializing_if = "is_zero")]
    audio_input: u64,
    #[serde(skip_serializing_if = "is_zero")]
    image_input: u64,
    #[serde(skip_serializing_if = "is_zero")]
    image_cache_read: u64,
    #[serde(skip_serializing_if = "is_zero")]
    audio_output: u64,
    #[serde(skip_serializing_if = "is_zero")]
    image_output: u64,
    #[serde(skip_serializing_if = "is_zero")]
    video_input: u64,
    #[serde(skip_serializing_if = "is_zero")]
    video_output: u64,
    #[serde(skip_serializing_if = "is_zero")]
    web_search: u64,
    #[serde(skip_serializing_if = "is_zero")]
    images: u64,
    #[serde(skip_serializing_if = "is_zero")]
    audio_seconds: u64,
    #[serde(skip_serializing_if = "is_zero")]
    characters: u64,
    #[serde(skip_serializing_if = "is_zero")]
    rerank: u64,
    #[serde(skip_serializing_if = "is_zero")]
    file_search: u64,
    #[serde(skip_serializing_if = "is_zero")]
    containers: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

pub(in crate::record) mod charges {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct ChargeJson<'a> {
        counter: Cow<'a, str>,
        epoch: i64,
        amount: u64,
        expires_at_ms: u64,
    }

    pub(in crate::record) fn serialize<S: Serializer>(
        value: &[Charge],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(value.iter().map(|charge| ChargeJson {
            counter: Cow::Borrowed(&charge.counter),
            epoch: charge.epoch,
            amount: charge.amount,
            expires_at_ms: charge.expires_at.0,
        }))
    }

    pub(in crate::record) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Charge>, D::Error> {
        let additions = Vec::<ChargeJson<'_>>::deserialize(deserializer)?;
        Ok(additions
            .into_iter()
            .map(|addition| Charge {
                counter: addition.counter.into_owned().into(),
                epoch: addition.epoch,
                amount: addition.amount,
                expires_at: Timestamp(addition.expires_at_ms),
            })
            .collect())
    }
}
