//! Usage of the text models that write SVG.

use serde_json::{Value, json};

use super::super::{Meter, ServedBy};
use crate::ApiOperation;
use crate::openai::svg::SVG_CALLS_MAX;

fn picture(model: &str, output: u64) -> Value {
    let usage =
        json!({"model": model, "input_tokens": 1, "output_tokens": output, "reasoning_tokens": 1});
    json!({"type": "image_generation_call", "result": "x".repeat(100), "svg_usage": usage})
}

fn calls(meter: &Meter) -> Vec<(&str, u64)> {
    let named = meter.calls().filter_map(|(by, usage)| match by {
        ServedBy::Named(model) => Some((model, usage.answer())),
        _ => None,
    });
    named.collect()
}

fn whole(endpoint: ApiOperation, body: &Value, piece: usize) -> Meter {
    let mut meter = Meter::for_json(endpoint);
    for piece in body.to_string().as_bytes().chunks(piece) {
        meter.on_chunk(piece);
    }
    meter
}

#[test]
fn each_picture_of_a_document_counts_once() {
    let nested = json!({"type": "mcp_call", "output": picture("content", 9)});
    let output = json!([picture("a", 10), {"svg_usage": null}, nested, picture("b", 20)]);
    for piece in [1, 2, 7, usize::MAX] {
        let meter = whole(ApiOperation::Responses, &json!({"output": output}), piece);
        assert_eq!(calls(&meter), [("a", 10), ("b", 20)]);
        let meter = whole(ApiOperation::ImageGenerations, &picture("a", 10), piece);
        assert_eq!(calls(&meter), [("a", 10)]);
    }
}

#[test]
fn a_stream_counts_its_items_or_its_end() {
    let (a, b) = (picture("a", 10), picture("b", 20));
    let item = |item: &Value| json!({"type": "response.output_item.done", "item": item});
    let end = |output: Value| json!({"type": "response.completed", "response": {"output": output}});
    for events in [
        vec![item(&a), item(&b)],
        vec![item(&a), item(&b), end(json!([a, b]))],
        vec![item(&a), item(&b), end(json!([a]))],
        vec![item(&b), end(json!([a, b]))],
    ] {
        let mut meter = Meter::for_stream(ApiOperation::Responses, false);
        for event in &events {
            meter.on_chunk(format!("data: {event}\n\n").as_bytes());
        }
        assert_eq!(calls(&meter), [("a", 10), ("b", 20)], "{events:?}");
    }
}

#[test]
fn the_number_of_pictures_is_bounded() {
    let output = vec![picture("a", 10); SVG_CALLS_MAX + 1];
    let meter = whole(ApiOperation::Responses, &json!({"output": output}), 1_000);
    assert_eq!(calls(&meter).len(), SVG_CALLS_MAX);
}
