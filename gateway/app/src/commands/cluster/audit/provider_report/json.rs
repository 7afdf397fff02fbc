//! The JSON of the providers' usage APIs. A file may hold several pages, one after the other.

use gateway_admin::TokenTotals;
use policy::Timestamp;
use serde_json::{Deserializer, Value};

use super::{ReportError, ReportRow, ReportSource};

pub(super) fn read(text: &str) -> Result<(ReportSource, Vec<ReportRow>), ReportError> {
    let (mut rows, mut found) = (Vec::new(), None);
    for page in Deserializer::from_str(text).into_iter::<Value>() {
        let page = page?;
        let pages = match &page {
            // A list of pages, or only the buckets of one.
            Value::Array(items) if items.iter().all(|item| item.get("data").is_some()) => {
                items.iter().map(buckets).collect()
            }
            Value::Array(items) => vec![Some(items)],
            page => vec![buckets(page)],
        };
        for bucket in pages
            .into_iter()
            .flat_map(|page| page.into_iter().flatten())
        {
            let place = format!("bucket {}", rows.len() + 1);
            let source = source_of(bucket).ok_or(ReportError::UnknownFormat)?;
            if *found.get_or_insert(source) != source {
                return Err(ReportError::MixedProviders);
            }
            read_bucket(source, bucket, &place, &mut rows)?;
        }
    }
    let source = found.ok_or(ReportError::UnknownFormat)?;
    Ok((source, rows))
}

fn buckets(page: &Value) -> Option<&Vec<Value>> {
    page.get("data")?.as_array()
}

fn source_of(bucket: &Value) -> Option<ReportSource> {
    results(bucket)?;
    let has = |field: &str| bucket.get(field).is_some();
    match (has("start_time"), has("starting_at")) {
        (true, false) => Some(ReportSource::OpenAi),
        (false, true) => Some(ReportSource::Anthropic),
        _ => None,
    }
}

fn results(bucket: &Value) -> Option<&Vec<Value>> {
    // The description of OpenAI's API says `result`.
    let results = bucket.get("results").or_else(|| bucket.get("result"));
    results?.as_array()
}

fn read_bucket(
    source: ReportSource,
    bucket: &Value,
    place: &str,
    rows: &mut Vec<ReportRow>,
) -> Result<(), ReportError> {
    let [begin, end] = match source {
        ReportSource::OpenAi => ["start_time", "end_time"],
        ReportSource::Anthropic => ["starting_at", "ending_at"],
    };
    let time = |field: &'static str| {
        let value = bucket.get(field);
        let at = value.and_then(|value| match value {
            Value::String(text) => Timestamp::from_rfc3339(text),
            value => Some(Timestamp(value.as_u64()?.checked_mul(1_000)?)),
        });
        let place = place.to_owned();
        at.ok_or(ReportError::Field { place, field })
    };
    let (from, until) = (time(begin)?, time(end)?);
    // Also says that nothing was used in this time.
    rows.push(ReportRow {
        from,
        until,
        usage: None,
    });
    for result in results(bucket).into_iter().flatten() {
        let tokens = match source {
            ReportSource::OpenAi => openai(result, place)?,
            ReportSource::Anthropic => anthropic(result, place)?,
        };
        let model = result.get("model").and_then(Value::as_str);
        let model = model.ok_or(ReportError::NotByModel)?.to_owned();
        let usage = Some((model, tokens));
        rows.push(ReportRow { from, until, usage });
    }
    Ok(())
}

fn openai(result: &Value, place: &str) -> Result<TokenTotals, ReportError> {
    // Reports of costs, images and others have the same frame.
    let object = result.get("object").and_then(Value::as_str);
    if object.is_some_and(|object| object != "organization.usage.completions.result") {
        return Err(ReportError::UnknownFormat);
    }
    Ok(TokenTotals {
        input: required(result, "input_tokens", place)?,
        cached: optional(result, "input_cached_tokens"),
        output: required(result, "output_tokens", place)?,
    })
}

fn anthropic(result: &Value, place: &str) -> Result<TokenTotals, ReportError> {
    let cached = required(result, "cache_read_input_tokens", place)?;
    let written = result.get("cache_creation").unwrap_or(&Value::Null);
    Ok(TokenTotals {
        input: required(result, "uncached_input_tokens", place)?
            .saturating_add(cached)
            .saturating_add(optional(written, "ephemeral_5m_input_tokens"))
            .saturating_add(optional(written, "ephemeral_1h_input_tokens")),
        cached,
        output: required(result, "output_tokens", place)?,
    })
}

fn required(result: &Value, field: &'static str, place: &str) -> Result<u64, ReportError> {
    let number = result.get(field).and_then(Value::as_u64);
    number.ok_or_else(|| ReportError::Field {
        place: place.to_owned(),
        field,
    })
}

fn optional(result: &Value, field: &str) -> u64 {
    let number = result.get(field).and_then(Value::as_u64);
    number.unwrap_or_default()
}
