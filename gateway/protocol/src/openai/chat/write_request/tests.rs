use serde_json::{Value, json};

use super::*;
use crate::conversation::{
    CacheLifetime, Content, Media, MediaKind, MediaSource, Message, Part, ReasoningText, Role,
    Signature, SignatureOrigin, ToolCall, ToolResult,
};
use crate::json_index::unindexed;
use crate::openai::chat::read_request;

/// Writes a request for a model `provider/name`. Returns what was ignored, too.
fn write(request: &Request, model: &str) -> Result<(Value, String), TranslationError> {
    let (provider, model) = model.split_once('/').unwrap();
    let target = Target {
        model,
        base_model: model,
        profile: crate::vendor::test_profile(provider, model),
        max_output_tokens: Some(1_000),
    };
    let mut notes = Notes::default();
    let body = write_request(request, target, &mut notes)?;
    let body = serde_json::from_slice(&body).unwrap();
    Ok((body, notes.header().unwrap_or_default()))
}

/// A request that a client of this protocol could send.
fn request(mut fields: Value) -> Request {
    if fields["messages"].is_null() {
        fields["messages"] = json!([{"role": "user", "content": "x"}]);
    }
    read_request(
        unindexed(fields.to_string().as_bytes()),
        &mut Notes::default(),
    )
    .unwrap()
}

fn with_messages(messages: Vec<Message>) -> Request {
    Request {
        messages,
        ..Request::default()
    }
}

fn message(role: Role, contents: Vec<Content>) -> Message {
    let parts = contents.into_iter().map(Part::from).collect();
    Message { role, parts }
}

fn text(text: &str) -> Content {
    Content::Text(text.into())
}

fn thought(text: &str, origin: SignatureOrigin) -> Content {
    let data = "S".to_owned();
    let signature = Some(Signature { origin, data });
    let text = text.to_owned();
    Content::Reasoning(ReasoningText { text, signature })
}

fn call(id: &str, arguments: &str, is_custom: bool) -> Content {
    Content::ToolCall(ToolCall {
        id: id.to_owned(),
        name: "f".to_owned(),
        arguments: arguments.to_owned(),
        is_custom,
    })
}

fn result(call_id: &str, contents: Vec<Content>) -> Content {
    Content::ToolResult(ToolResult {
        call_id: call_id.to_owned(),
        content: contents.into_iter().map(Part::from).collect(),
        is_error: false,
    })
}

fn media(kind: MediaKind, media_type: &str) -> Content {
    Content::Media(Media {
        kind,
        source: MediaSource::Inline {
            media_type: media_type.to_owned(),
            data: "AAAA".to_owned(),
        },
        name: None,
        detail: None,
    })
}

/// A conversation with a tool, as Claude Code has it.
fn tool_loop() -> Request {
    with_messages(vec![
        message(Role::System, vec![text("a"), text("b")]),
        message(Role::User, vec![text("c")]),
        message(
            Role::Assistant,
            vec![
                thought("hm", SignatureOrigin::Thinking),
                text("d"),
                call("toolu_01", "{\"x\":1}", false),
                thought("", SignatureOrigin::Gemini),
                call("toolu_02", "{\"x\":", false),
            ],
        ),
        message(
            Role::User,
            vec![
                result("toolu_01", vec![text("e")]),
                result("toolu_02", vec![media(MediaKind::Image, "image/png")]),
                text("f"),
            ],
        ),
    ])
}

#[test]
fn a_tool_loop_is_written_for_openai() {
    let (body, ignored) = write(&tool_loop(), "openai/gpt-6-luna").unwrap();
    let expected = json!({"model": "gpt-6-luna", "messages": [
        {"role": "system", "content": [
            {"type": "text", "text": "a"}, {"type": "text", "text": "b"}]},
        {"role": "user", "content": "c"},
        {"role": "assistant", "content": "d", "tool_calls": [
            {"id": "toolu_01", "type": "function",
                "function": {"name": "f", "arguments": "{\"x\":1}"}},
            {"id": "toolu_02", "type": "function",
                "function": {"name": "f", "arguments": "{\"input\":\"{\\\"x\\\":\"}"}}]},
        {"role": "tool", "tool_call_id": "toolu_01", "content": "e"},
        {"role": "tool", "tool_call_id": "toolu_02",
            "content": "The result is in the next message of the user."},
        {"role": "user", "content": [
            {"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}},
            {"type": "text", "text": "f"}]},
    ]});
    assert_eq!((body, &*ignored), (expected, ""));
}

#[test]
fn each_provider_gets_the_messages_that_it_accepts() {
    let messages = |model| write(&tool_loop(), model).unwrap().0["messages"].take();
    let deepseek = messages("deepseek/deepseek-v4-pro");
    assert_eq!(deepseek[0]["content"], "a\n\nb");
    assert_eq!(deepseek[2]["reasoning_content"], "hm");
    let other = messages("gpu/llama");
    assert_eq!(other[0]["content"], "a\n\nb");
    assert!(other[2].get("reasoning_content").is_none());
    let gemini = messages("gemini/gemini-3.5-flash");
    let calls = &gemini[2]["tool_calls"];
    let extra = json!({"google": {"thought_signature": "S"}});
    assert!(calls[0].get("extra_content").is_none());
    assert_eq!(calls[1]["extra_content"], extra);
    let mistral = messages("mistral/mistral-large-latest");
    let roles: Vec<_> = mistral
        .as_array()
        .unwrap()
        .iter()
        .map(|it| &it["role"])
        .collect();
    assert_eq!(
        roles,
        [
            "system",
            "user",
            "assistant",
            "tool",
            "tool",
            "assistant",
            "user"
        ]
    );
    let id = &mistral[2]["tool_calls"][0]["id"];
    assert_eq!(
        (id.as_str().unwrap().len(), id),
        (9, &mistral[3]["tool_call_id"])
    );
}

#[test]
fn reasoning_that_is_missing_is_replaced_for_deepseek() {
    let calls = vec![
        message(Role::User, vec![text("a")]),
        message(Role::Assistant, vec![call("1", "{}", false)]),
        message(Role::User, vec![result("1", vec![])]),
    ];
    let (body, _) = write(&with_messages(calls), "moonshot/kimi-k2.6").unwrap();
    assert_eq!(body["messages"][1]["reasoning_content"], " ");
    assert_eq!(body["messages"][2]["content"], "");
    let plain = vec![
        message(Role::User, vec![text("a")]),
        message(
            Role::Assistant,
            vec![thought("b", SignatureOrigin::Thinking), text("c")],
        ),
        message(Role::User, vec![text("d")]),
    ];
    let (body, _) = write(&with_messages(plain), "deepseek/deepseek-flash").unwrap();
    assert_eq!(
        body["messages"][1],
        json!({"role": "assistant", "content": "c"})
    );
}

#[test]
fn messages_without_content_are_left_out_and_neighbours_joined() {
    let request = with_messages(vec![
        message(Role::User, vec![text("a")]),
        message(Role::User, vec![text(""), text("b")]),
        message(
            Role::Assistant,
            vec![thought("c", SignatureOrigin::Thinking)],
        ),
    ]);
    let (body, _) = write(&request, "gpu/llama").unwrap();
    assert_eq!(
        body["messages"],
        json!([{"role": "user", "content": "a\n\nb"}])
    );
    let (body, _) = write(&request, "openai/gpt-6-luna").unwrap();
    let separate = json!([{"role": "user", "content": "a"}, {"role": "user", "content": "b"}]);
    assert_eq!(body["messages"], separate);
}

#[test]
fn media_are_written_or_refused() {
    let source = |kind, source| {
        let (name, detail) = (Some("a.txt".to_owned()), None);
        Content::Media(Media {
            kind,
            source,
            name,
            detail,
        })
    };
    let document = |it| source(MediaKind::Document, it);
    let url = || MediaSource::Url("https://a.b/c".to_owned());
    let file = |id: &str| document(MediaSource::File(id.to_owned()));
    let pdf = json!({"type": "file",
        "file": {"filename": "document.pdf", "file_data": "data:application/pdf;base64,AAAA"}});
    let wav = json!({"type": "input_audio", "input_audio": {"data": "AAAA", "format": "wav"}});
    for (content, model, expected) in [
        (
            media(MediaKind::Document, "application/pdf"),
            "openai/m",
            Some(pdf),
        ),
        (media(MediaKind::Audio, "audio/wav"), "openai/m", Some(wav)),
        (media(MediaKind::Audio, "audio/ogg"), "openai/m", None),
        (media(MediaKind::Video, "video/mp4"), "openai/m", None),
        (
            media(MediaKind::Video, "video/mp4"),
            "vllm/m",
            Some(json!({"type": "video_url", "video_url": {"url": "data:video/mp4;base64,AAAA"}})),
        ),
        (
            source(MediaKind::Image, url()),
            "openai/m",
            Some(json!({"type": "image_url", "image_url": {"url": "https://a.b/c"}})),
        ),
        (document(url()), "openai/m", None),
        (
            document(MediaSource::Text("b".to_owned())),
            "openai/m",
            Some(json!({"type": "text", "text": "a.txt:\n\nb"})),
        ),
        (
            file("file-1"),
            "openai/m",
            Some(json!({"type": "file", "file": {"file_id": "file-1"}})),
        ),
        (file("file-1"), "groq/m", None),
        (file("file_011"), "openai/m", None),
    ] {
        let contents = vec![text("x"), content.clone()];
        let written = write(&with_messages(vec![message(Role::User, contents)]), model);
        let part = written.map(|(body, _)| body["messages"][0]["content"][1].clone());
        assert_eq!(part.ok(), expected, "{model}: {content:?}");
    }
}

#[test]
fn marks_for_the_cache_go_to_openrouter_only() {
    let mut system = Part::from(text("a"));
    system.cache = Some(CacheLifetime::Hour);
    let parts = vec![system];
    let request = with_messages(vec![Message {
        role: Role::System,
        parts,
    }]);
    let (body, _) = write(&request, "openrouter/anthropic/claude-opus-5").unwrap();
    let marked = json!([{"type": "text", "text": "a",
        "cache_control": {"type": "ephemeral", "ttl": "1h"}}]);
    assert_eq!(body["messages"][0]["content"], marked);
    let (body, _) = write(&request, "openai/gpt-6-luna").unwrap();
    assert_eq!(body["messages"][0]["content"], "a");
}

#[test]
fn options_have_the_names_that_the_provider_knows() {
    let all = request(json!({
        "max_tokens": 5_000, "temperature": 0.5, "presence_penalty": 0.1, "top_k": 3, "seed": 7,
        "stop": ["a"], "user": "u", "service_tier": "flex", "stream": true,
        "parallel_tool_calls": true,
    }));
    let messages = json!([{"role": "user", "content": "x"}]);
    let usage = json!({"include_usage": true});
    for (model, expected, ignored) in [
        (
            "openai/gpt-4.1",
            json!({"max_completion_tokens": 1_000, "temperature": 0.5, "presence_penalty": 0.1,
                "seed": 7, "stop": ["a"], "user": "u", "service_tier": "flex",
                "stream": true, "stream_options": usage}),
            "top_k",
        ),
        (
            "azure-eu/gpt-6-luna",
            json!({"max_completion_tokens": 1_000, "seed": 7, "stop": ["a"],
                "user": "u", "service_tier": "flex", "stream": true,
                "stream_options": usage}),
            "presence_penalty, temperature, top_k",
        ),
        (
            "groq/llama",
            json!({"max_tokens": 1_000, "temperature": 0.5, "presence_penalty": 0.1,
                "seed": 7, "stop": ["a"], "user": "u", "stream": true, "stream_options": usage}),
            "service_tier, top_k",
        ),
        (
            "mistral/mistral-large",
            json!({"max_tokens": 1_000, "temperature": 0.5, "presence_penalty": 0.1,
                "random_seed": 7, "stop": ["a"], "stream": true}),
            "service_tier, top_k, user",
        ),
        (
            "gemini/gemini-3.5-flash",
            json!({"max_tokens": 1_000, "temperature": 0.5, "stop": ["a"], "stream": true,
                "stream_options": usage}),
            "presence_penalty, seed, service_tier, top_k, user",
        ),
    ] {
        let (mut body, notes) = write(&all, model).unwrap();
        let body = body.as_object_mut().unwrap();
        assert!(model.ends_with(body.remove("model").unwrap().as_str().unwrap()));
        assert_eq!(body.remove("messages").unwrap(), messages);
        assert_eq!((json!(body), &*notes), (expected, ignored), "{model}");
    }
    let long = request(json!({"user": "user_".repeat(32)}));
    let (body, _) = write(&long, "openai/gpt-6-luna").unwrap();
    assert_eq!(body["user"].as_str().unwrap().len(), 16);
}

#[test]
fn efforts_are_what_the_model_accepts() {
    let tools = json!([{"type": "function", "function": {"name": "f"}}]);
    let effort = |effort: &str| request(json!({"reasoning_effort": effort}));
    let tool = request(json!({"reasoning_effort": "high", "tools": tools}));
    let forced = json!({"reasoning_effort": "high", "tools": tools, "tool_choice": "required"});
    let budget = request(json!({"thinking": {"type": "enabled", "budget_tokens": 10_000}}));
    let off = json!({"type": "disabled"});
    for (request, model, effort, thinking, ignored) in [
        (
            &effort("max"),
            "openai/gpt-6-luna",
            json!("max"),
            Value::Null,
            "",
        ),
        (
            &effort("minimal"),
            "openai/gpt-6-luna",
            json!("low"),
            Value::Null,
            "",
        ),
        (
            &effort("high"),
            "openai/gpt-4.1",
            Value::Null,
            Value::Null,
            "reasoning_effort",
        ),
        (
            &effort("high"),
            "azure/deployment",
            json!("high"),
            Value::Null,
            "",
        ),
        // Its current models refuse tools unless reasoning is off.
        (
            &tool,
            "openai/gpt-6-luna",
            json!("none"),
            Value::Null,
            "reasoning_effort",
        ),
        (&tool, "openai/o4-mini", json!("high"), Value::Null, ""),
        (&budget, "openrouter/x/y", json!("high"), Value::Null, ""),
        (&effort("none"), "deepseek/v4", Value::Null, off.clone(), ""),
        (&tool, "deepseek/v4", json!("high"), Value::Null, ""),
        (
            &request(forced),
            "deepseek/v4",
            Value::Null,
            off,
            "reasoning_effort",
        ),
        (
            &effort("none"),
            "gemini/gemini-3.5-flash",
            json!("minimal"),
            Value::Null,
            "",
        ),
        (
            &effort("max"),
            "groq/openai/gpt-oss-120b",
            json!("high"),
            Value::Null,
            "",
        ),
        (
            &effort("high"),
            "groq/llama",
            Value::Null,
            Value::Null,
            "reasoning_effort",
        ),
    ] {
        let (body, notes) = write(request, model).unwrap();
        assert_eq!(body["reasoning_effort"], effort, "{model}");
        assert_eq!(
            (&body["thinking"], &*notes),
            (&thinking, ignored),
            "{model}"
        );
    }
}

#[test]
fn tools_are_written_with_complete_schemas() {
    let function = |name: &str, parameters: Value| {
        let function = json!({"name": name, "parameters": parameters});
        json!({"type": "function", "function": function})
    };
    let tools = json!([
        function("a", json!({"type": "object", "properties": {"z": {}}})), function("b", json!({})),
        function("c", json!({"type": "object"})), function("d", Value::Null),
        {"type": "custom", "custom": {"name": "e", "description": "E"}}]);
    let only = json!({"type": "allowed_tools", "allowed_tools": {"mode": "required",
        "tools": [{"type": "function", "function": {"name": "a"}},
            {"type": "custom", "custom": {"name": "e"}}]}});
    let limited = request(json!({"tools": tools, "tool_choice": only}));
    let nothing = json!({"type": "object", "properties": {}});
    let any_text = json!({"type": "object", "properties": {"input": {"type": "string"}},
        "required": ["input"]});
    let a = function("a", json!({"type": "object", "properties": {"z": {}}}));
    let (body, _) = write(&limited, "openai/gpt-6-luna").unwrap();
    let expected = json!([
        a,
        function("b", nothing.clone()),
        function("c", nothing.clone()),
        function("d", nothing),
        tools[4]
    ]);
    assert_eq!((&body["tools"], &body["tool_choice"]), (&expected, &only));
    let (body, _) = write(&limited, "groq/llama").unwrap();
    let mut e = function("e", any_text);
    e["function"]["description"] = json!("E");
    assert_eq!(body["tools"], json!([a, e]));
    assert_eq!(body["tool_choice"], "required");
    let long = json!({"tools": [function(&"x".repeat(65), json!({}))]});
    let error = write(&request(long.clone()), "openai/gpt-6-luna").unwrap_err();
    assert_eq!(error.field(), "tools[0].name");
    assert!(write(&request(long), "vllm/llama").is_ok());
}

#[test]
fn formats_are_written_as_they_are_accepted() {
    let format = |name: &str| {
        let schema = json!({"name": name, "schema": {"b": 1, "a": 2}});
        json!({"type": "json_schema", "json_schema": schema})
    };
    let asked = json!([{"role": "user", "content": "Give me JSON"}]);
    let object = json!({"type": "json_object"});
    for (format, expected) in [
        (format("my schema"), format("my_schema")),
        (format(""), format("response")),
        (object.clone(), object.clone()),
    ] {
        let request = request(json!({"response_format": format, "messages": asked}));
        let (body, _) = write(&request, "openai/gpt-6-luna").unwrap();
        assert_eq!(
            (&body["response_format"], &body["messages"]),
            (&expected, &asked)
        );
    }
    let (body, _) = write(&request(json!({"response_format": object})), "groq/llama").unwrap();
    let instruction = "Answer with one JSON object only, without Markdown.";
    assert_eq!(body["messages"][0]["content"], instruction);
}

#[test]
fn deepseek_gets_a_schema_as_an_instruction() {
    for (kind, format) in [
        ("object", json!({"type": "json_object"})),
        ("array", json!(null)),
    ] {
        let schema = json!({"name": "n", "schema": {"type": kind}});
        let asked = json!({"response_format": {"type": "json_schema", "json_schema": schema}});
        let request = request(asked);
        let (body, ignored) = write(&request, "deepseek/deepseek-v4-pro").unwrap();
        assert_eq!(
            (&body["response_format"], &*ignored),
            (&format, "response_format")
        );
        let instruction = body["messages"][0]["content"].as_str().unwrap();
        assert!(instruction.contains(kind), "{instruction}");
        let (body, _) = write(&request, "moonshot/kimi-k3").unwrap();
        assert_eq!(body["response_format"]["type"], "json_schema");
    }
}

#[test]
fn values_that_a_model_refuses_are_replaced() {
    let request = request(json!({"reasoning_effort": "none", "temperature": 0,
        "tools": [{"type": "function", "function": {"name": "f"}}], "tool_choice": "required"}));
    for (model, field, value) in [
        (
            "gemini/gemini-3.5-flash",
            "reasoning_effort",
            json!("minimal"),
        ),
        ("gemini/gemini-3.8-flash", "reasoning_effort", json!("low")),
        ("fireworks_ai/glm-5p2", "reasoning_effort", json!("none")),
        ("moonshot/kimi-k2.6", "tool_choice", json!("required")),
        ("moonshot/kimi-k2.7-code", "tool_choice", Value::Null),
        ("moonshot/kimi-k2.7-code", "thinking", Value::Null),
        ("mistral/mistral-large-4", "top_p", json!(1.0)),
    ] {
        assert_eq!(write(&request, model).unwrap().0[field], value, "{model}");
    }
}

#[test]
fn zai_gets_its_reasoning_back_and_older_models_no_schema() {
    let format =
        json!({"type": "json_schema", "json_schema": {"name": "a", "schema": {"type": "object"}}});
    let request = request(json!({"response_format": format, "messages": [
        {"role": "user", "content": "x"},
        {"role": "assistant", "content": "y", "reasoning_content": "thought"},
        {"role": "user", "content": "z"}]}));
    for (model, format, has_reasoning) in [
        ("zai/glm-5.2", "json_object", true),
        ("zai/glm-5.3", "json_schema", true),
        ("vllm/glm-5.2", "json_schema", false),
    ] {
        let (body, _) = write(&request, model).unwrap();
        assert_eq!(body["response_format"]["type"], format, "{model}");
        assert_eq!(
            body.to_string().contains("thought"),
            has_reasoning,
            "{model}"
        );
    }
}

#[test]
fn databricks_gets_marks_for_claude_and_signatures_for_gemini() {
    let answer = vec![thought("", SignatureOrigin::Gemini), call("a", "{}", false)];
    let mut request = with_messages(vec![
        message(Role::User, vec![text("x")]),
        message(Role::Assistant, answer),
    ]);
    request.messages[0].parts[0].cache = Some(CacheLifetime::Short);
    for (model, expected) in [
        ("db/databricks-claude-sonnet-5-5", [true, false]),
        ("db/system.ai.gemini-4-neon", [false, true]),
        ("db/databricks-gpt-5", [false, false]),
    ] {
        let body = write(&request, model).unwrap().0.to_string();
        let found = ["cache_control", r#""thoughtSignature":"S""#].map(|it| body.contains(it));
        assert_eq!(found, expected, "{model}");
    }
}
