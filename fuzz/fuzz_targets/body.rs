//! JSON bodies of requests: the provider's copy differs from the client's body in the edited fields
//! only, and the order of fields does not matter.
#![no_main]

use std::collections::BTreeMap;

use bytes::Bytes;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::request::{RequestBodyError, RequestFacts, read_facts, upstream_body};
use gateway_protocol::{ApiOperation, OutputBound};
use libfuzzer_sys::fuzz_target;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// The default of `server.max_json_depth`.
const MAX_DEPTH: usize = 128;
/// The provider's name of the model; JSON must escape it.
const MODEL: &str = "another \"name\"\n";
/// The output bound to lower requests to.
const MAX_OUTPUT: u64 = 100;

fuzz_target!(|bytes: &[u8]| {
    let body = Bytes::copy_from_slice(bytes);
    let is_json = serde_json::from_slice::<&RawValue>(bytes).is_ok();
    assert_eq!(JsonIndex::new(bytes).is_ok(), is_json);
    for endpoint in ApiOperation::ALL {
        if let Ok(facts) = read_facts(&body, endpoint, MAX_DEPTH) {
            check_copy(&body, endpoint, &facts);
            check_order(&body, endpoint);
        }
    }
});

fn check_copy(body: &Bytes, endpoint: ApiOperation, facts: &RequestFacts) {
    let same = upstream_body(body, facts, &facts.model, false);
    assert_eq!(same.as_ptr(), body.as_ptr(), "copied without an edit");

    let copy = upstream_body(body, facts, MODEL, true);
    let bound = OutputBound {
        tokens: MAX_OUTPUT,
        needs_max_tokens: true,
    };
    if let Ok(written) = bound.write(endpoint, &copy) {
        check_bound(
            written.as_ref().map_or(&copy[..], String::as_bytes),
            endpoint,
        );
    }
    let read = read_facts(&copy, endpoint, MAX_DEPTH).expect("the copy is valid, too");
    assert_eq!(read.model, MODEL);
    assert_eq!(read.max_output_tokens, facts.max_output_tokens);
    assert_eq!(
        read.include_usage,
        facts.include_usage || facts.hides_usage(true)
    );
    assert_eq!(read.stream, facts.stream);
    assert_eq!(read.choices_n, facts.choices_n);
    assert_eq!(read.answer, facts.answer);
    assert_eq!(read.terms, facts.terms);
    assert_eq!(read.named_models, facts.named_models);
    assert_eq!(
        upstream_body(&copy, &read, MODEL, true),
        copy,
        "edited twice"
    );
    if let Some(before) = unedited(body) {
        assert_eq!(unedited(&copy), Some(before));
    }
}

fn check_bound(body: &[u8], endpoint: ApiOperation) {
    let read = read_facts(body, endpoint, MAX_DEPTH).expect("a bound keeps the body valid");
    let has_bound = matches!(
        endpoint,
        ApiOperation::ChatCompletions
            | ApiOperation::Completions
            | ApiOperation::Messages
            | ApiOperation::Responses
    );
    let is_bounded = matches!(read.max_output_tokens, Some(1..=MAX_OUTPUT));
    assert_eq!(is_bounded, has_bound);
}

/// The body without what may be edited, and the same of its `stream_options`. `None` if `Value`
/// cannot represent the body, because of a number such as `1e999` for example.
fn unedited(body: &[u8]) -> Option<(Value, Map<String, Value>)> {
    let mut body: Value = serde_json::from_slice(body).ok()?;
    let fields = body.as_object_mut()?;
    fields.remove("model");
    let mut options = match fields.remove("stream_options") {
        Some(Value::Object(options)) => options,
        _ => Map::new(),
    };
    options.remove("include_usage");
    Some((body, options))
}

fn check_order(body: &[u8], endpoint: ApiOperation) {
    let Ok(fields) = serde_json::from_slice::<BTreeMap<String, &RawValue>>(body) else {
        return;
    };
    let mut fields: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{}:{value}", Value::from(name.as_str())))
        .collect();
    let forwards = format!("{{{}}}", fields.join(","));
    fields.reverse();
    let backwards = format!("{{{}}}", fields.join(","));
    assert_eq!(
        summary(&forwards, endpoint),
        summary(&backwards, endpoint),
        "{forwards}"
    );
}

/// All facts that do not depend on the place of a field.
fn summary(body: &str, endpoint: ApiOperation) -> Result<String, RequestBodyError> {
    let mut facts = read_facts(body.as_bytes(), endpoint, MAX_DEPTH)?;
    facts.named_models.sort();
    let read = (
        &facts.model,
        facts.stream,
        facts.max_output_tokens,
        facts.choices_n,
        facts.include_usage,
        facts.prompt_bytes,
        facts.answer,
        &facts.terms,
        &facts.named_models,
    );
    Ok(format!("{read:?}"))
}
