use super::*;
use crate::conversation::{AllowedTools, ToolChoice, ToolKind};
use crate::json_index::unindexed;

#[test]
fn tools_and_choices_are_read() {
    let (request, ignored) = read(json!({
        "messages": [{"role": "user", "content": "x"}],
        "tools": [
            {"type": "function", "function": {"name": "a", "description": "A", "strict": true,
                "parameters": {"type": "object", "properties": {"z": {}, "b": {}}}}},
            {"type": "custom", "custom": {"name": "b", "description": "B", "format": {
                "type": "grammar", "grammar": {"syntax": "lark", "definition": "start: /x/"}}}},
            {"type": "web_search"}],
        "functions": [{"name": "c"}],
        "web_search_options": {},
    }));
    assert_eq!(ignored, "tools[].type, web_search_options");
    let [a, b, c] = &request.tools[..] else {
        panic!("three tools: {:?}", request.tools);
    };
    let ToolKind::Function { parameters, strict } = &a.kind else {
        panic!("a function: {a:?}");
    };
    let schema = parameters.as_ref().unwrap().get();
    assert!(
        schema.contains("properties") && *strict == Some(true),
        "{schema}"
    );
    assert!(matches!(b.kind, ToolKind::Custom));
    let description = "B\n\nThe input must match this lark grammar:\nstart: /x/";
    assert_eq!(b.description.as_deref(), Some(description));
    assert_eq!(c.name, "c");
    let allowed = |required| {
        let names = vec!["a".to_owned(), "b".to_owned()];
        ToolChoice::Allowed(AllowedTools { names, required })
    };
    let some = json!([{"type": "function", "function": {"name": "a"}},
        {"type": "custom", "custom": {"name": "b"}}]);
    for (name, value, expected) in [
        ("tool_choice", json!("auto"), ToolChoice::Auto),
        ("tool_choice", json!("none"), ToolChoice::None),
        ("tool_choice", json!("required"), ToolChoice::Required),
        (
            "tool_choice",
            json!({"type": "function", "function": {"name": "a"}}),
            ToolChoice::Named("a".to_owned()),
        ),
        (
            "tool_choice",
            json!({"type": "custom", "custom": {"name": "b"}}),
            ToolChoice::Named("b".to_owned()),
        ),
        (
            "tool_choice",
            json!({"type": "allowed_tools", "allowed_tools": {"mode": "auto", "tools": some}}),
            allowed(false),
        ),
        (
            "tool_choice",
            json!({"type": "allowed_tools", "allowed_tools": {"mode": "required", "tools": some}}),
            allowed(true),
        ),
        (
            "function_call",
            json!({"name": "a"}),
            ToolChoice::Named("a".to_owned()),
        ),
        ("function_call", json!("none"), ToolChoice::None),
    ] {
        let mut body = json!({"messages": [{"role": "user", "content": "x"}]});
        body[name] = value.clone();
        assert_eq!(read(body).0.tool_choice, expected, "{value}");
    }
}

#[test]
fn options_are_read_and_the_others_listed() {
    let (request, ignored) = read(json!({
        "model": "m", "messages": [{"role": "user", "content": "x", "name": "bob"}],
        "max_tokens": 10, "max_completion_tokens": 20, "temperature": 0.5, "top_p": 1, "top_k": 4,
        "presence_penalty": 0.1, "frequency_penalty": -0.1, "seed": -7, "stop": "END",
        "parallel_tool_calls": false, "safety_identifier": "s", "user": "u", "stream": true,
        "service_tier": "flex", "stream_options": {"include_usage": true}, "n": 1,
        "logprobs": false, "top_logprobs": 0, "modalities": ["text"], "store": true,
        "metadata": {}, "verbosity": "medium", "logit_bias": {"1": 2}, "prompt_cache_key": "k",
        "response_format": {"type": "json_schema", "json_schema": {
            "name": "n", "schema": {"type": "object"}, "strict": true}},
    }));
    assert_eq!(
        ignored,
        "logit_bias, messages[].name, prompt_cache_key, store"
    );
    assert_eq!(request.max_output_tokens, Some(20));
    assert_eq!((request.temperature, request.top_p), (Some(0.5), Some(1.0)));
    assert_eq!((request.top_k, request.seed), (Some(4), Some(-7)));
    assert_eq!(request.presence_penalty, Some(0.1));
    assert_eq!(request.frequency_penalty, Some(-0.1));
    assert_eq!(request.stop, ["END"]);
    assert_eq!(request.parallel_tool_calls, Some(false));
    assert_eq!(request.user.as_deref(), Some("s"));
    assert_eq!(request.service_tier.as_deref(), Some("flex"));
    assert!(request.stream);
    let OutputFormat::JsonSchema {
        name,
        schema,
        strict,
        ..
    } = request.format
    else {
        panic!("a schema: {:?}", request.format);
    };
    assert_eq!(
        (name.as_deref(), schema.get(), strict),
        (Some("n"), r#"{"type":"object"}"#, Some(true))
    );
    let body = json!({"messages": [{"role": "user", "content": "x"}],
        "max_tokens": 10, "stop": ["a", "b"], "user": "u", "service_tier": "auto",
        "response_format": {"type": "json_object"}});
    let (request, ignored) = read(body);
    assert_eq!((&*ignored, request.max_output_tokens), ("", Some(10)));
    assert_eq!(request.stop, ["a", "b"]);
    assert_eq!(
        (request.user.as_deref(), request.service_tier),
        (Some("u"), None)
    );
    assert!(matches!(request.format, OutputFormat::JsonObject));
}

#[test]
fn reasoning_is_requested_in_several_ways() {
    for (fields, effort, budget_tokens, is_shown) in [
        (json!({}), None, None, false),
        (
            json!({"reasoning_effort": "high"}),
            Some(Effort::High),
            None,
            true,
        ),
        (
            json!({"reasoning_effort": "none"}),
            Some(Effort::None),
            None,
            false,
        ),
        (json!({"reasoning_effort": "default"}), None, None, false),
        (
            json!({"reasoning_effort": {"effort": "low"}}),
            Some(Effort::Low),
            None,
            true,
        ),
        (
            json!({"reasoning": {"effort": "xhigh"}}),
            Some(Effort::XHigh),
            None,
            true,
        ),
        (
            json!({"reasoning": {"max_tokens": 9, "exclude": true}}),
            None,
            Some(9),
            false,
        ),
        (
            json!({"reasoning": {"enabled": false}}),
            Some(Effort::None),
            None,
            false,
        ),
        (
            json!({"thinking": {"type": "enabled", "budget_tokens": 9}}),
            None,
            Some(9),
            true,
        ),
        (
            json!({"thinking": {"type": "disabled"}}),
            Some(Effort::None),
            None,
            false,
        ),
    ] {
        let mut body = fields.clone();
        body["messages"] = json!([{"role": "user", "content": "x"}]);
        let (request, ignored) = read(body);
        let expected = Reasoning {
            effort,
            budget_tokens,
            is_shown,
        };
        assert_eq!((request.reasoning, &*ignored), (expected, ""), "{fields}");
    }
}

#[test]
fn errors_name_the_field() {
    let user = json!([{"role": "user", "content": "x"}]);
    let invalid = "invalid";
    let unsupported = "is not supported";
    for (name, value, field, kind) in [
        ("n", json!(2), "n", unsupported),
        ("logprobs", json!(true), "logprobs", unsupported),
        (
            "modalities",
            json!(["text", "audio"]),
            "modalities",
            unsupported,
        ),
        (
            "moderation",
            json!({"model": "m"}),
            "moderation",
            unsupported,
        ),
        (
            "web_search_options",
            json!({}),
            "web_search_options",
            unsupported,
        ),
        (
            "tools",
            json!([{"type": "mcp"}]),
            "tools[0].type",
            unsupported,
        ),
        (
            "tools",
            json!([{"type": "function"}]),
            "tools[0].function",
            invalid,
        ),
        ("tool_choice", json!("perhaps"), "tool_choice", invalid),
        (
            "reasoning_effort",
            json!("extreme"),
            "reasoning_effort",
            invalid,
        ),
        (
            "response_format",
            json!({"type": "xml"}),
            "response_format.type",
            unsupported,
        ),
        ("stop", json!([1]), "stop", invalid),
        ("max_tokens", json!(-1), "max_tokens", invalid),
        ("messages", json!([]), "messages", invalid),
        (
            "messages",
            json!([{"content": "x"}]),
            "messages[0].role",
            invalid,
        ),
        (
            "messages",
            json!([{"role": "robot"}]),
            "messages[0].role",
            invalid,
        ),
        (
            "messages",
            json!([{"role": "user", "content": [{"type": "smell"}]}]),
            "messages[0].content[0].type",
            invalid,
        ),
        (
            "messages",
            json!([{"role": "user", "content": [
                {"type": "image_url", "image_url": {"url": "data:image/png,xx"}}]}]),
            "messages[0].content[0].image_url",
            invalid,
        ),
        (
            "messages",
            json!([{"role": "function", "name": "f", "content": "x"}]),
            "messages[0].tool_call_id",
            invalid,
        ),
        (
            "messages",
            json!([{"role": "assistant", "audio": {"id": "a"}}]),
            "messages[0].audio",
            unsupported,
        ),
    ] {
        let mut body = json!({"model": "m", "messages": user});
        body[name] = value;
        let error = read_request(
            unindexed(body.to_string().as_bytes()),
            &mut Notes::default(),
        )
        .unwrap_err();
        assert_eq!(error.field(), field);
        assert!(error.to_string().contains(kind), "{error}");
    }
}
