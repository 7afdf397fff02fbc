//! Requests whose translation would take far more memory or time than their size.

use serde_json::json;

use super::*;

fn chat(more: Value) -> (ApiOperation, Value) {
    let mut body = json!({"messages": [{"role": "user", "content": "hi"}]});
    let fields = body.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    (ApiOperation::ChatCompletions, body)
}

fn parsed((endpoint, body): (ApiOperation, Value)) -> Result<Request, TranslationError> {
    read_request(endpoint, body.to_string().as_bytes(), &mut Notes::default())
}

fn tool(number: usize, schema: &Value) -> Value {
    json!({"type": "function", "function": {"name": format!("t{number}"), "parameters": schema}})
}

/// A schema of so many bytes.
fn schema(bytes: usize) -> Value {
    json!({"title": "x".repeat(bytes - 12)})
}

#[test]
fn each_limit_is_exact() {
    const MIB: usize = 1024 * 1024;
    type Make = fn(usize) -> (ApiOperation, Value);
    let cases: [(&str, usize, Make); 9] = [
        ("tools", 4_096, |count| {
            chat(json!({"tools": (0..count).map(|it| tool(it, &json!({}))).collect::<Value>()}))
        }),
        ("tool_choice", 4_096, |count| {
            let names = vec![json!({"type": "function", "name": "f"}); count];
            let choice = json!({"type": "allowed_tools", "tools": names});
            let body = json!({"input": "hi", "tools": [names[0]], "tool_choice": choice});
            (ApiOperation::Responses, body)
        }),
        ("tools", 3 * MIB, |bytes| {
            chat(json!({"tools": [tool(0, &schema(MIB)), tool(1, &schema(bytes))]}))
        }),
        ("response_format", 3 * MIB, |bytes| {
            let format = json!({"type": "json_schema", "json_schema": {"schema": schema(bytes)}});
            chat(json!({"tools": [tool(0, &schema(MIB))], "response_format": format}))
        }),
        ("tools", 4 * MIB, |bytes| {
            let tools =
                json!([{"functionDeclarations": [{"name": "f", "parameters": schema(bytes)}]}]);
            let body = json!({"contents": [{"parts": [{"text": "hi"}]}], "tools": tools});
            (ApiOperation::GenerateContent, body)
        }),
        ("messages[].tool_calls", 1_024, |count| {
            let calls = vec![json!({"id": "a", "function": {"name": "f"}}); count];
            chat(json!({"messages": [{"role": "assistant", "tool_calls": calls}]}))
        }),
        ("tools", 1_024, |bytes| {
            chat(json!({"tools": [{"type": "function", "function": {"name": "n".repeat(bytes)}}]}))
        }),
        ("messages", 4 * MIB - 1, |bytes| {
            let calls = json!([{"id": "i".repeat(bytes), "function": {"name": "f"}}]);
            chat(json!({"messages": [{"role": "assistant", "tool_calls": calls}]}))
        }),
        ("tools[0].name", 256, |bytes| {
            let tools = json!([{"type": "function", "name": "f"}]);
            let namespace = json!({"type": "namespace", "name": "n".repeat(bytes), "tools": tools});
            (
                ApiOperation::Responses,
                json!({"input": "hi", "tools": [namespace]}),
            )
        }),
    ];
    for (field, limit, make) in cases {
        assert_eq!(parsed(make(limit)).err(), None, "{field}");
        let error = parsed(make(limit + 1)).err();
        let Some(error @ TranslationError::Unsupported { .. }) = error else {
            panic!("{field}: {error:?}");
        };
        assert_eq!(error.field(), field);
    }
}

#[test]
fn references_add_one_mebibyte_to_all_tools_of_nova_together() {
    let references = (0..20).map(|number| (format!("p{number}"), json!({"$ref": "#/$defs/d"})));
    let given = json!({
        "properties": references.collect::<serde_json::Map<_, _>>(),
        "$defs": {"d": schema(10_000)},
    });
    let tools: Value = (0..50).map(|number| tool(number, &given)).collect();
    let request = parsed(chat(json!({"tools": tools}))).unwrap();
    let nova = Target {
        model: "amazon.nova-pro-v1:0",
        base_model: "amazon.nova-pro-v1:0",
        profile: crate::vendor::test_profile("aws", "amazon.nova-pro-v1:0"),
        ..target(ApiOperation::Converse)
    };
    let written = write_request(
        ApiOperation::Converse,
        &request,
        nova,
        &mut Notes::default(),
    );
    let written = String::from_utf8(written.unwrap()).unwrap();
    assert_eq!(written.matches("\"title\"").count(), 104);
}

#[test]
fn deep_schemas_count_several_times() {
    let nested = |levels| (0..levels).fold(schema(1 << 20), |inner, _| json!({"items": inner}));
    assert!(parsed(chat(json!({"tools": [tool(0, &nested(20))]}))).is_ok());
    assert!(parsed(chat(json!({"tools": [tool(0, &nested(24))]}))).is_err());
}

#[test]
fn nesting_is_limited_whatever_the_configuration_allows() {
    use crate::conversation::limits::check_body;
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    let index = |depth| crate::json_index::JsonIndex::new(nested(depth).as_bytes()).unwrap();
    assert!(check_body(&index(512), usize::MAX).is_ok());
    assert!(check_body(&index(513), usize::MAX).is_err());
    let effort = |effort| parsed(chat(json!({"reasoning_effort": {"effort": effort}})));
    assert!(effort(json!("low")).is_ok());
    assert!(effort(json!({"effort": "low"})).is_err());
}

#[test]
fn errors_quote_little_of_the_request() {
    let long = "\u{7f}".repeat(100_000);
    for fields in [
        json!({"temperature": long}),
        json!({"messages": [{"role": long}]}),
    ] {
        let error = parsed(chat(fields)).unwrap_err().to_string();
        assert!(error.len() < 600, "{} bytes", error.len());
    }
}
