//! Requests as clients send them.

use super::*;
use crate::conversation::{
    AllowedTools, CacheLifetime, Effort, Media, MediaKind, MediaSource, Message, OutputFormat,
    Part, Role, ToolChoice, ToolKind, ToolResult,
};

/// The roles and contents of the messages.
fn contents(request: &Request) -> Vec<(Role, Vec<Content>)> {
    let parts = |message: &Message| {
        let parts = message.parts.iter();
        parts.map(|part| part.content.clone()).collect()
    };
    let messages = request.messages.iter();
    messages
        .map(|message| (message.role, parts(message)))
        .collect()
}

fn result(call_id: &str, content: Vec<Content>) -> Content {
    Content::ToolResult(ToolResult {
        call_id: call_id.to_owned(),
        content: content.into_iter().map(Part::from).collect(),
        is_error: false,
    })
}

fn image(source: MediaSource) -> Content {
    Content::Media(Media {
        kind: MediaKind::Image,
        source,
        name: None,
        detail: None,
    })
}

/// The second request of a session of Codex, shortened.
fn codex() -> Value {
    json!({
        "model": "claude-sonnet-4-5",
        "stream": true,
        "instructions": "You are Codex.",
        "input": [
            {"type": "message", "id": "msg_0", "role": "developer",
                "content": [{"type": "input_text", "text": "<permissions>"}]},
            {"type": "message", "id": "msg_1", "role": "user",
                "content": [{"type": "input_text", "text": "<environment_context>"}]},
            {"type": "message", "id": "msg_2", "role": "user",
                "content": [{"type": "input_text", "text": "do things"}]},
            {"type": "reasoning", "id": "rs_1", "content": null,
                "encrypted_content": "tyr.thinking.Eq+/=",
                "summary": [{"type": "summary_text", "text": "Let me look."}]},
            {"type": "message", "status": "completed", "id": "msg_3", "role": "assistant",
                "content": [{"type": "output_text", "text": "I look.", "annotations": []}]},
            {"type": "function_call", "status": "completed", "id": "fc_1", "name": "exec_command",
                "arguments": "{\"cmd\":\"ls\"}", "call_id": "toolu_1"},
            {"type": "function_call", "id": "fc_2", "name": "get_goal", "namespace": "goals",
                "arguments": "", "call_id": "toolu_2"},
            {"type": "custom_tool_call", "id": "ctc_1", "status": "completed", "call_id": "toolu_3",
                "name": "apply_patch", "input": "*** Begin Patch"},
            {"type": "function_call_output", "id": "f_1", "call_id": "toolu_1", "output": "a.txt"},
            {"type": "function_call_output", "id": "fco_2", "call_id": "toolu_2", "output": [
                {"type": "input_text", "text": "none"},
                {"type": "input_image", "detail": null,
                    "image_url": "data:image/png;base64,iVBO"}]},
            {"type": "custom_tool_call_output", "id": "ctco_1", "call_id": "toolu_3", "output": ""},
        ],
        "tools": [
            {"type": "function", "name": "exec_command", "description": "Runs it.", "strict": false,
                "parameters": {"type": "object", "properties": {"cmd": {"type": "string"}}}},
            {"type": "custom", "name": "apply_patch", "description": "Edits files.",
                "format": {"type": "grammar", "syntax": "lark", "definition": "start: patch"}},
            {"type": "namespace", "name": "goals", "description": "Goals.", "tools": [
                {"type": "function", "name": "get_goal", "description": "Reads it.",
                    "parameters": {}},
                {"type": "function", "name": "set_goal", "defer_loading": true}]},
            {"type": "web_search", "external_web_access": false},
        ],
        "tool_choice": "auto",
        "parallel_tool_calls": true,
        "reasoning": {"effort": "high", "summary": "auto"},
        "store": false,
        "include": ["reasoning.encrypted_content"],
        "prompt_cache_key": "01a29dc1",
        "text": {"verbosity": "low"},
        "client_metadata": {"turn_id": "1"},
    })
}

#[test]
fn the_conversation_of_codex_is_carried() {
    let (request, ignored) = read(&codex()).unwrap();
    let png = MediaSource::Inline {
        media_type: "image/png".to_owned(),
        data: "iVBO".to_owned(),
    };
    let expected = vec![
        (
            Role::System,
            vec![text("You are Codex."), text("<permissions>")],
        ),
        (
            Role::User,
            vec![text("<environment_context>"), text("do things")],
        ),
        (
            Role::Assistant,
            vec![
                thought("Let me look.", SignatureOrigin::Thinking, "Eq+/="),
                text("I look."),
                call("toolu_1", "exec_command", "{\"cmd\":\"ls\"}"),
                call("toolu_2", "goals--get_goal", "{}"),
                custom_call("toolu_3", "apply_patch", "*** Begin Patch"),
            ],
        ),
        (
            Role::User,
            vec![
                result("toolu_1", vec![text("a.txt")]),
                result("toolu_2", vec![text("none"), image(png)]),
                result("toolu_3", vec![]),
            ],
        ),
    ];
    assert_eq!(contents(&request), expected);
    assert_eq!(request.reasoning.effort, Some(Effort::High));
    assert!(request.reasoning.is_shown && request.stream);
    assert_eq!(request.parallel_tool_calls, Some(true));
    let fields = "client_metadata, prompt_cache_key, text.verbosity, tools[web_search]";
    assert_eq!(ignored, fields);
}

#[test]
fn the_tools_of_codex_are_functions_and_custom_tools() {
    let (request, _) = read(&codex()).unwrap();
    let tools = request.tools.iter().map(|tool| {
        let kind = match &tool.kind {
            ToolKind::Function { parameters, strict } => {
                let parameters = parameters.as_ref().map(|schema| schema.get());
                format!("{} {strict:?}", parameters.unwrap_or("-"))
            }
            ToolKind::Custom => "custom".to_owned(),
        };
        (
            &*tool.name,
            tool.description.as_deref().unwrap_or("-"),
            kind,
        )
    });
    let schema = r#"{"properties":{"cmd":{"type":"string"}},"type":"object"} Some(false)"#;
    let grammar = "Edits files.\n\nThe input must match this lark grammar:\nstart: patch";
    let expected = [
        ("exec_command", "Runs it.", schema),
        ("apply_patch", grammar, "custom"),
        ("goals--get_goal", "Goals.\n\nReads it.", "{} None"),
        ("goals--set_goal", "-", "- None"),
    ];
    let expected = expected.map(|(name, about, kind)| (name, about, kind.to_owned()));
    assert_eq!(tools.collect::<Vec<_>>(), expected);
}

#[test]
fn prompts_are_marked_for_the_cache() {
    let marks = |body: &Value| {
        let (request, _) = read(body).unwrap();
        let parts = request
            .messages
            .into_iter()
            .flat_map(|message| message.parts);
        parts.map(|part| part.cache).collect::<Vec<_>>()
    };
    let (short, hour) = (Some(CacheLifetime::Short), Some(CacheLifetime::Hour));
    // After the instructions, where the last request ended and at the end.
    let expected = [
        None, short, None, short, None, None, None, None, None, None, None, short,
    ];
    assert_eq!(marks(&codex()), expected);
    let mut long = codex();
    long["prompt_cache_retention"] = "24h".into();
    assert_eq!(marks(&long).iter().filter(|mark| **mark == hour).count(), 3);
    let mut explicit = codex();
    explicit["prompt_cache_options"] = json!({"mode": "explicit"});
    assert!(marks(&explicit).iter().all(Option::is_none));
    let mut marked = codex();
    marked["input"][0]["content"][0]["prompt_cache_breakpoint"] =
        json!({"mode": "explicit", "ttl": "12h"});
    assert_eq!(marks(&marked)[1], hour);
    assert_eq!(marks(&marked).iter().flatten().count(), 1);
}

/// Codex for the newest models: the tools are in the input, and agents write to one another.
#[test]
fn tools_and_messages_of_agents_in_the_input_are_read() {
    let (request, ignored) = read_items(&[
        json!({"type": "additional_tools", "id": "at_1", "role": "developer", "tools": [
            {"type": "namespace", "name": "functions", "description": "", "tools": [
                {"type": "custom", "name": "exec", "description": "Runs JavaScript."}]},
            {"type": "namespace", "name": "agents", "description": "", "tools": [
                {"type": "function", "name": "wait"}]}]}),
        json!({"type": "agent_message", "id": "amsg_1", "author": "/root", "recipient": "/root/sub",
            "content": [{"type": "input_text", "text": "Payload:\n"},
                {"type": "encrypted_content", "encrypted_content": "do it"}]}),
        json!({"type": "additional_tools", "tools": [
            {"type": "custom", "name": "exec", "description": "Runs it."}]}),
        json!({"type": "configuration_update", "reasoning": {"effort": "max"}}),
    ])
    .unwrap();
    let names: Vec<&str> = request.tools.iter().map(|tool| &*tool.name).collect();
    assert_eq!(names, ["exec", "agents--wait"]);
    assert_eq!(request.tools[0].description.as_deref(), Some("Runs it."));
    let expected = [(
        Role::User,
        vec![text("hi"), text("Payload:\n"), text("do it")],
    )];
    assert_eq!(contents(&request), expected);
    assert_eq!(request.reasoning.effort, Some(Effort::Max));
    assert_eq!(ignored, "");
}

#[test]
fn builtin_tools_of_clients_are_functions() {
    let (request, ignored) = read(&json!({
        "input": [
            {"type": "local_shell_call", "id": "lsh_1", "call_id": "c1", "status": "completed",
                "action": {"type": "exec", "command": ["ls"], "env": {}}},
            {"type": "local_shell_call_output", "id": "c1", "output": "a.txt"},
            {"type": "tool_search_call", "call_id": "c2", "execution": "client",
                "arguments": {"query": "agent"}},
            {"type": "tool_search_output", "call_id": "c2", "execution": "client", "tools": [
                {"type": "namespace", "name": "agents", "description": "", "tools": [
                    {"type": "function", "name": "spawn", "defer_loading": true}]}]},
            {"type": "shell_call_output", "call_id": "c3",
                "output": [{"stdout": "x", "stderr": "", "outcome": {"type": "exit"}}]},
            {"type": "apply_patch_call_output", "call_id": "c4", "status": "failed"},
        ],
        "tools": [
            {"type": "local_shell"},
            {"type": "tool_search", "execution": "client", "description": "Finds tools."},
            {"type": "apply_patch"},
            {"type": "shell", "environment": {"type": "container_auto"}},
        ],
    }))
    .unwrap();
    let names: Vec<&str> = request.tools.iter().map(|tool| &*tool.name).collect();
    let expected = [
        "openai--local_shell",
        "openai--tool_search",
        "openai--apply_patch",
        "agents--spawn",
    ];
    assert_eq!(names, expected);
    assert_eq!(ignored, "tools[shell]");
    for tool in &request.tools[..3] {
        let ToolKind::Function { parameters, .. } = &tool.kind else {
            panic!("{tool:?}");
        };
        let schema: Value = serde_json::from_str(parameters.as_ref().unwrap().get()).unwrap();
        assert_eq!(schema["type"], "object");
    }
    let arguments = r#"{"command":["ls"],"env":{},"type":"exec"}"#;
    let found = contents(&request);
    assert_eq!(found[0].1, [call("c1", "openai--local_shell", arguments)]);
    assert_eq!(found[1].1, [result("c1", vec![text("a.txt")])]);
    let found_tools = "These tools can be called now: agents--spawn";
    assert_eq!(found[3].1[0], result("c2", vec![text(found_tools)]));
    let Content::ToolResult(failed) = &found[3].1[2] else {
        panic!("{found:?}");
    };
    assert!(failed.is_error);
}

#[test]
fn items_are_read_as_clients_write_them() {
    let media = |kind, source, name: Option<&str>| {
        Content::Media(Media {
            kind,
            source,
            name: name.map(str::to_owned),
            detail: None,
        })
    };
    let inline = |media_type: &str, data: &str| MediaSource::Inline {
        media_type: media_type.to_owned(),
        data: data.to_owned(),
    };
    let (audio, document) = (MediaKind::Audio, MediaKind::Document);
    let url = || MediaSource::Url("https://a.test/x".to_owned());
    for (part, expected) in [
        (json!({"type": "input_text", "text": "a"}), text("a")),
        (
            json!({"type": "input_image", "image_url": "https://a.test/x"}),
            image(url()),
        ),
        (
            json!({"type": "input_image", "file_id": "f1"}),
            image(MediaSource::File("f1".to_owned())),
        ),
        (
            json!({"type": "input_file", "file_url": "https://a.test/x"}),
            media(document, url(), None),
        ),
        (
            json!({"type": "input_file", "filename": "a.pdf", "file_data": "JVBE"}),
            media(document, inline("application/pdf", "JVBE"), Some("a.pdf")),
        ),
        (
            json!({"type": "input_file", "filename": "a.csv",
                "file_data": "data:text/csv;base64,w6ksMQ=="}),
            media(document, MediaSource::Text("é,1".to_owned()), Some("a.csv")),
        ),
        (
            json!({"type": "input_audio", "input_audio": {"data": "SUQz", "format": "mp3"}}),
            media(audio, inline("audio/mpeg", "SUQz"), None),
        ),
        (
            json!({"type": "input_audio", "audio_url": "data:audio/wav;base64,UklG"}),
            media(audio, inline("audio/wav", "UklG"), None),
        ),
    ] {
        let (request, ignored) = read_items(&[json!({"role": "user", "content": [part]})]).unwrap();
        assert_eq!(contents(&request)[0].1[1..], [expected]);
        assert_eq!(ignored, "");
    }
    let (request, ignored) = read_items(&[
        json!({"type": "web_search_call", "id": "ws_1", "status": "completed", "action": {}}),
        json!({"type": "reasoning", "id": "rs_1", "summary": []}),
        json!({"type": "reasoning", "id": "rs_2", "encrypted_content": "gAAA",
            "summary": [{"type": "summary_text", "text": "s"}],
            "content": [{"type": "reasoning_text", "text": "c"}]}),
        json!({"type": "image_generation_call", "id": "ig_1", "result": "iVBO"}),
        json!({"role": "assistant", "content": [{"type": "refusal", "refusal": "No."}]}),
    ])
    .unwrap();
    let expected = vec![
        thought("s", SignatureOrigin::Responses, "rs_2:gAAA"),
        image(inline("image/png", "iVBO")),
        Content::Refusal("No.".into()),
    ];
    assert_eq!(contents(&request)[1], (Role::Assistant, expected));
    assert_eq!(ignored, "input[web_search_call]");
}

#[test]
fn what_cannot_be_carried_is_refused() {
    let tools = json!([{"type": "function", "name": "f"}, {"type": "web_search"}]);
    for (field, value, at) in [
        (
            "previous_response_id",
            json!("resp_1"),
            "previous_response_id",
        ),
        ("conversation", json!({"id": "conv_1"}), "conversation"),
        ("prompt", json!({"id": "pmpt_1"}), "prompt"),
        ("background", json!(true), "background"),
        ("top_logprobs", json!(2), "top_logprobs"),
        (
            "include",
            json!(["message.output_text.logprobs"]),
            "include",
        ),
        (
            "tool_choice",
            json!({"type": "web_search"}),
            "tool_choice.type",
        ),
        (
            "tool_choice",
            json!({"type": "mcp", "server_label": "x"}),
            "tool_choice.type",
        ),
        ("tools", json!([{"type": "web_search"}]), "tools"),
        (
            "text",
            json!({"format": {"type": "grammar"}}),
            "text.format.type",
        ),
        (
            "input",
            json!([{"type": "item_reference", "id": "msg_1"}]),
            "input[0].id",
        ),
        ("input", json!([{"id": "msg_1"}]), "input[0].id"),
        (
            "input",
            json!([{"type": "compaction", "encrypted_content": "x"}]),
            "input[0].type",
        ),
        (
            "input",
            json!([{"type": "computer_call", "call_id": "c"}]),
            "input[0].type",
        ),
        (
            "input",
            json!([{"role": "user", "content": [{"type": "input_video"}]}]),
            "input[0].content[0].type",
        ),
    ] {
        let mut body = json!({"input": "hi", "tools": tools});
        body[field] = value;
        let error = read(&body).unwrap_err();
        assert!(
            matches!(error, TranslationError::Unsupported { .. }),
            "{error}"
        );
        assert_eq!(error.field(), at);
    }
}

#[test]
fn wrong_fields_are_named() {
    for (body, at) in [
        (json!({}), "input"),
        (json!({"input": 3}), "input"),
        (
            json!({"input": [{"role": "robot", "content": "x"}]}),
            "input[0].role",
        ),
        (json!({"input": [{"content": "x"}]}), "input[0].role"),
        (
            json!({"input": [{"type": "function_call", "name": "f"}]}),
            "input[0].call_id",
        ),
        (
            json!({"input": "x", "tools": [{"type": "function"}]}),
            "tools[0].name",
        ),
        (
            json!({"input": "x", "tool_choice": "required"}),
            "tool_choice",
        ),
        (
            json!({"input": "x", "tools": [{"type": "function", "name": "f"}],
                "tool_choice": {"type": "function", "name": "g"}}),
            "tool_choice.name",
        ),
        (
            json!({"input": [{"role": "user", "content": [
                {"type": "input_image", "image_url": "data:image/png,abc"}]}]}),
            "input[0].content[0].image_url",
        ),
    ] {
        let error = read(&body).unwrap_err();
        assert!(matches!(error, TranslationError::Invalid { .. }), "{error}");
        assert_eq!(error.field(), at);
    }
}

#[test]
fn choices_and_options_are_read() {
    let named = |name: &str| ToolChoice::Named(name.to_owned());
    for (choice, expected) in [
        (json!(null), ToolChoice::Auto),
        (json!("none"), ToolChoice::None),
        (json!("required"), ToolChoice::Required),
        (json!({"type": "function", "name": "f"}), named("f")),
        (json!({"type": "custom", "name": "c"}), named("c")),
        (json!({"type": "apply_patch"}), named("openai--apply_patch")),
        (
            json!({"type": "allowed_tools", "mode": "required", "tools": [
                {"type": "function", "name": "f"}, {"type": "web_search"}]}),
            ToolChoice::Allowed(AllowedTools {
                names: vec!["f".to_owned()],
                required: true,
            }),
        ),
    ] {
        let (request, _) = read(&json!({"input": "x", "tool_choice": choice, "tools": [
            {"type": "function", "name": "f"}, {"type": "custom", "name": "c"},
            {"type": "apply_patch"}]}))
        .unwrap();
        assert_eq!(request.tool_choice, expected);
    }
    let (request, ignored) = read(&json!({
        "input": "x", "store": true, "truncation": "disabled", "background": false,
        "metadata": {"a": "b"},
        "temperature": 0.5, "top_p": 0.9, "max_output_tokens": 100, "service_tier": "flex",
        "user": "u", "safety_identifier": "s", "reasoning": {"effort": "ultra", "context": "auto"},
        "text": {"format": {"type": "json_schema", "name": "n", "schema": {"b": 1, "a": 2}}},
    }))
    .unwrap();
    assert_eq!((request.temperature, request.top_p), (Some(0.5), Some(0.9)));
    assert_eq!(request.max_output_tokens, Some(100));
    assert_eq!(request.service_tier.as_deref(), Some("flex"));
    assert_eq!(request.user.as_deref(), Some("s"));
    assert!(matches!(
        request.format,
        OutputFormat::JsonSchema { strict: None, .. }
    ));
    assert_eq!(
        ignored,
        "metadata, reasoning.context, reasoning.effort, store"
    );
}
