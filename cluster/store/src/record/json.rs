//! Writes records as JSON, with the same output as `serde` in a third of its time.
//!
//! Field names are constants, so only values are checked for characters to escape.

use policy::{Charge, Usage};

use super::UsageRecord;

/// Appends the record as one JSON object, without a line break.
pub fn append(record: &UsageRecord, to: &mut Vec<u8>) {
    text(to, b"{\"request_id\":", &record.request_id);
    text(to, b",\"key\":", &record.key);
    optional(to, b",\"team\":", record.team.as_deref());
    optional(to, b",\"customer\":", record.customer.as_deref());
    optional(to, b",\"user\":", record.user.as_deref());
    optional(to, b",\"rule\":", record.rule.as_deref());
    text(to, b",\"model_requested\":", &record.model_requested);
    optional(to, b",\"model_served\":", record.model_served.as_deref());
    optional(to, b",\"provider\":", record.provider.as_deref());
    optional(to, b",\"credential\":", record.credential.as_deref());
    text(to, b",\"endpoint\":", &record.endpoint);
    to.extend_from_slice(if record.stream {
        b",\"stream\":true"
    } else {
        b",\"stream\":false"
    });
    number(to, b",\"usage\":{\"input\":", record.usage.input);
    number(to, b",\"cache_read\":", record.usage.cache_read);
    number(to, b",\"cache_write\":", record.usage.cache_write);
    number(to, b",\"cache_write_1h\":", record.usage.cache_write_1h);
    number(to, b",\"output\":", record.usage.output);
    number(to, b",\"reasoning\":", record.usage.reasoning);
    for (before, count) in rare_buckets(&record.usage) {
        if count > 0 {
            number(to, before, count);
        }
    }
    number(to, b"},\"cost_nano_usd\":", record.cost.0);
    text(to, b",\"basis\":", record.basis.as_str());
    number(to, b",\"status\":", record.status.into());
    number(to, b",\"started_at_ms\":", record.started_at.0);
    match record.first_byte_ms {
        Some(value) => number(to, b",\"first_byte_ms\":", value),
        None => to.extend_from_slice(b",\"first_byte_ms\":null"),
    }
    number(to, b",\"duration_ms\":", record.duration_ms);
    number(to, b",\"attempts\":", record.attempts.into());
    text(to, b",\"end\":", record.end.as_str());
    let id = record.upstream_request_id.as_deref();
    optional(to, b",\"upstream_request_id\":", id);
    if !record.tags.is_empty() {
        to.extend_from_slice(b",\"tags\":");
        serde_json::to_writer(&mut *to, &record.tags).expect("a Vec takes every byte");
    }
    if let Some(session) = &record.session {
        text(to, b",\"session\":", session);
    }
    if let Some(agent) = &record.agent {
        text(to, b",\"agent\":", agent);
    }
    if let Some(facts) = &record.cache_facts {
        text(to, b",\"cache_facts\":", facts);
    }
    if let Some(details) = &record.details {
        to.extend_from_slice(b",\"details\":");
        serde_json::to_writer(&mut *to, details).expect("a Vec takes every byte");
    }
    if !record.objects.is_empty() {
        to.extend_from_slice(b",\"objects\":");
        serde_json::to_writer(&mut *to, &record.objects).expect("a Vec takes every byte");
    }
    to.extend_from_slice(b",\"charges\":");
    append_charges(&record.charges, to);
    to.push(b'}');
}

/// Returns the rare kinds of usage, which the JSON omits when they are zero. Each comes as the text that
/// precedes its value, and its count.
fn rare_buckets(usage: &Usage) -> [(&'static [u8], u64); 14] {
    [
        (b",\"audio_input\":", usage.audio_input),
        (b",\"image_input\":", usage.image_input),
        (b",\"image_cache_read\":", usage.image_cache_read),
        (b",\"audio_output\":", usage.audio_output),
        (b",\"image_output\":", usage.image_output),
        (b",\"video_input\":", usage.video_input),
        (b",\"video_output\":", usage.video_output),
        (b",\"web_search\":", usage.web_search),
        (b",\"images\":", usage.images),
        (b",\"audio_seconds\":", usage.audio_seconds),
        (b",\"characters\":", usage.characters),
        (b",\"rerank\":", usage.rerank),
        (b",\"file_search\":", usage.file_search),
        (b",\"containers\":", usage.containers),
    ]
}

/// Appends the charges as a JSON array, as the store keeps them.
pub(crate) fn append_charges(charges: &[Charge], to: &mut Vec<u8>) {
    to.push(b'[');
    for (at, charge) in charges.iter().enumerate() {
        let before: &[u8] = match at {
            0 => b"{\"counter\":",
            _ => b",{\"counter\":",
        };
        text(to, before, &charge.counter);
        to.extend_from_slice(b",\"epoch\":");
        if charge.epoch < 0 {
            to.push(b'-');
        }
        number(to, b"", charge.epoch.unsigned_abs());
        number(to, b",\"amount\":", charge.amount);
        number(to, b",\"expires_at_ms\":", charge.expires_at.0);
        to.push(b'}');
    }
    to.push(b']');
}

fn optional(to: &mut Vec<u8>, before: &[u8], value: Option<&str>) {
    match value {
        Some(value) => text(to, before, value),
        None => {
            to.extend_from_slice(before);
            to.extend_from_slice(b"null");
        }
    }
}

fn text(to: &mut Vec<u8>, before: &[u8], value: &str) {
    to.extend_from_slice(before);
    let is_odd = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
    // Checks every byte without an early exit, so that the compiler vectorizes the loop.
    let odd = value.bytes().fold(false, |odd, byte| odd | is_odd(byte));
    if odd {
        serde_json::to_writer(to, value).expect("a Vec takes every byte");
    } else {
        to.push(b'"');
        to.extend_from_slice(value.as_bytes());
        to.push(b'"');
    }
}

fn number(to: &mut Vec<u8>, before: &[u8], value: u64) {
    to.extend_from_slice(before);
    serde_json::to_writer(to, &value).expect("a Vec takes every byte");
}

#[cfg(test)]
mod tests {
    use policy::{NanoUsd, Timestamp};
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{charge, details, record, stored_object};

    fn append_to_string(record: &UsageRecord) -> String {
        let mut bytes = Vec::new();
        append(record, &mut bytes);
        String::from_utf8(bytes).unwrap()
    }

    proptest! {
        #[test]
        fn the_text_is_that_of_serde(
            texts in prop::collection::vec(".{0,9}", 4),
            absent in any::<bool>(),
            large in any::<u64>(),
            epoch in any::<i64>(),
        ) {
            let mut record = record(large % 1_000);
            record.key.clone_from(&texts[0]);
            record.model_served = Some(texts[1].clone());
            record.customer = Some(texts[2].clone()).filter(|_| absent);
            record.first_byte_ms = Some(large).filter(|_| !absent);
            [record.session, record.agent, record.cache_facts] =
                [2, 3, 5].map(|it| Some(texts[2].clone()).filter(|_| large % it == 0));
            record.cost = NanoUsd(large);
            record.usage.audio_input = large % 3;
            (record.usage.video_input, record.usage.video_output) = (large % 5, large % 7);
            record.usage.web_search = large % 2;
            record.usage.images = large % 5;
            record.usage.rerank = large % 7;
            (record.usage.file_search, record.usage.containers) = (large % 3, large % 4);
            record.details = Some(Box::new(details(&texts[0]))).filter(|_| absent);
            record.started_at = Timestamp(large);
            record.objects = (0..large % 3).map(|id| stored_object(&id.to_string(), &texts[0])).collect();
            record.tags = (0..large % 3).map(|tag| (tag.to_string(), texts[1].clone())).collect();
            record.charges.push(charge(&texts[3], epoch, large));
            record.charges.truncate(usize::from(!absent) * 3);
            let expected = serde_json::to_string(&record).unwrap();
            prop_assert_eq!(append_to_string(&record), expected);
        }
    }
}
