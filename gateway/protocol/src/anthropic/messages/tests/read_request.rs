//! Requests of clients.

use super::*;
use crate::conversation::{CacheLifetime, Effort, OutputFormat, Reasoning, ToolChoice, ToolKind};

/// A request of Claude Code 2.1 in the middle of a session, with shorter texts.
const CLAUDE_CODE: &str = r##"{"model":"gpt-5.5","messages":[
    {"role":"user","content":[{"type":"text","text":"<system-reminder>\nx\n</system-reminder>"},{"type":"text","text":"go"}]},
    {"role":"system","content":"# Environment"},
    {"role":"assistant","content":[
        {"type":"thinking","thinking":"hm","signature":"tyr.responses.rs_1:gAA="},
        {"type":"tool_use","id":"call_1","name":"ToolSearch","input":{"query":"select:WebFetch","max_results":5}}]},
    {"role":"user","content":[{"type":"tool_result","tool_use_id":"call_1",
        "content":[{"type":"tool_reference","tool_name":"WebFetch"}],"cache_control":{"type":"ephemeral"}}]}],
    "system":[{"type":"text","text":"x-anthropic-billing-header: cc_version=2.1.330.645; cc_entrypoint=cli; cch=0f3a1;"},
        {"type":"text","text":"You are an agent.","cache_control":{"type":"ephemeral","ttl":"1h"}}],
    "tools":[
        {"name":"Bash","description":"Runs.","input_schema":{"$schema":"s","type":"object","properties":{"z":{},"a":{}}}},
        {"name":"ToolSearch","description":"Loads.","input_schema":{"type":"object"}},
        {"name":"WebFetch","description":"Fetches.","input_schema":{"type":"object"},"defer_loading":true},
        {"name":"DeferredToolPlaceholder","description":"Never.","input_schema":{"type":"object"},"defer_loading":true}],
    "metadata":{"user_id":"{\"device_id\":\"de7797906467\",\"account_uuid\":\"\",\"session_id\":\"5730ce7b\"}"},
    "max_tokens":32000,"thinking":{"type":"adaptive","display":"omitted"},
    "context_management":{"edits":[{"type":"clear_thinking_20251015","keep":"all"}]},
    "output_config":{"effort":"high"},"stream":true}"##;

#[test]
fn a_session_of_claude_code_is_read() {
    let (request, left_out) = read(CLAUDE_CODE).unwrap();
    let mut system = message(Role::System, vec![text("You are an agent.")]);
    system.parts[0].cache = Some(CacheLifetime::Hour);
    let loaded = vec![text("The tool WebFetch can be called now.")];
    let mut results = message(Role::User, vec![result("call_1", loaded)]);
    results.parts[0].cache = Some(CacheLifetime::Short);
    let input = r#"{"query":"select:WebFetch","max_results":5}"#;
    let expected = [
        system,
        message(
            Role::User,
            vec![text("<system-reminder>\nx\n</system-reminder>"), text("go")],
        ),
        message(Role::System, vec![text("# Environment")]),
        message(
            Role::Assistant,
            vec![
                thought("hm", SignatureOrigin::Responses, "rs_1:gAA="),
                call("call_1", "ToolSearch", input),
            ],
        ),
        results,
    ];
    assert_eq!(request.messages, expected);
    let names: Vec<&str> = request.tools.iter().map(|tool| &*tool.name).collect();
    assert_eq!(names, ["Bash", "ToolSearch", "WebFetch"]);
    let ToolKind::Function { parameters, strict } = &request.tools[0].kind else {
        panic!("a function");
    };
    let schema = r#"{"$schema":"s","type":"object","properties":{"z":{},"a":{}}}"#;
    assert_eq!(parameters.as_ref().unwrap().get(), schema);
    assert_eq!((strict, request.max_output_tokens), (&None, Some(32_000)));
    let reasoning = Reasoning {
        effort: Some(Effort::High),
        ..Reasoning::default()
    };
    assert_eq!(request.reasoning, reasoning);
    assert_eq!(request.user.as_deref(), Some("de7797906467"));
    assert!(request.stream);
    assert_eq!(left_out, "context_management");
}

#[test]
fn blocks_are_carried() {
    let image = MediaKind::Image;
    let pdf = MediaKind::Document;
    let cases: Vec<(&str, Vec<Content>)> = vec![
        (r#""hi""#, vec![text("hi")]),
        (
            r#"[{"type":"image","source":{"type":"base64","media_type":"image/png","data":"AA=="}},
                {"type":"image","source":{"type":"url","url":"https://x/a.png"}},
                {"type":"image","source":{"type":"file","file_id":"file_1"}}]"#,
            vec![
                media(image, inline("image/png", "AA=="), None),
                media(image, MediaSource::Url("https://x/a.png".into()), None),
                media(image, MediaSource::File("file_1".into()), None),
            ],
        ),
        (
            r#"[{"type":"document","title":"a.pdf","context":"from 2025","citations":{"enabled":false},
                 "source":{"type":"base64","media_type":"application/pdf","data":"AA=="}},
                {"type":"document","source":{"type":"text","media_type":"text/plain","data":"t"}},
                {"type":"document","title":"b","source":{"type":"content","content":[{"type":"text","text":"c"}]}}]"#,
            vec![
                text("from 2025"),
                media(pdf, inline("application/pdf", "AA=="), Some("a.pdf")),
                media(pdf, MediaSource::Text("t".into()), None),
                text("b"),
                text("c"),
            ],
        ),
        (
            r#"[{"type":"search_result","title":"T","source":"https://x","content":[{"type":"text","text":"c"}]}]"#,
            vec![text("T\nhttps://x"), text("c")],
        ),
        (
            r#"[{"type":"thinking","thinking":"a","signature":"Eq=="},{"type":"thinking","thinking":"","signature":""},
                {"type":"redacted_thinking","data":"Em=="},{"type":"thinking","thinking":"b","signature":""}]"#,
            vec![
                thought("a", SignatureOrigin::Thinking, "Eq=="),
                thought("", SignatureOrigin::RedactedThinking, "Em=="),
                thought("b", SignatureOrigin::Thinking, ""),
            ],
        ),
        (
            r#"[{"type":"tool_use","id":"t","name":"f","caller":{"type":"direct"}},
                {"type":"tool_result","tool_use_id":"t"},{"type":"tool_result","tool_use_id":"u","content":"x"},
                {"type":"fallback","from":{},"to":{}},{"type":"compaction","content":"so far"}]"#,
            vec![
                call("t", "f", "{}"),
                result("t", vec![]),
                result("u", vec![text("x")]),
                text("so far"),
            ],
        ),
    ];
    for (content, expected) in cases {
        let body = format!(r#"{{"messages":[{{"role":"user","content":{content}}}]}}"#);
        let (request, left_out) = read(&body).unwrap();
        assert_eq!(request.messages, [message(Role::User, expected)]);
        assert_eq!(left_out, "", "{content}");
    }
}

#[test]
fn the_rest_is_listed_or_refused() {
    let ask = r#""messages":[{"role":"user","content":"x"}]"#;
    let tool = r#"{"name":"f","input_schema":{}}"#;
    for (fields, expected) in [
        (
            r#""model":"m","speed":"standard","service_tier":"auto","top_k":5"#,
            Ok(""),
        ),
        (
            r#""speed":"fast","fallbacks":"default","diagnostics":null"#,
            Ok("fallbacks, speed"),
        ),
        (
            &format!(r#""tools":[{tool},{{"type":"web_search_20260318","name":"web_search"}}]"#),
            Ok("tools[].web_search_20260318"),
        ),
        (
            r#""tools":[{"name":"f","input_schema":{},"input_examples":[{}],"type":"custom"}]"#,
            Ok("tools[].input_examples"),
        ),
        (
            r#""messages":[{"role":"user","content":[{"type":"text","text":"x","citations":[]},
                {"type":"server_tool_use","id":"s","name":"web_search","input":{}},
                {"type":"web_search_tool_result","tool_use_id":"s","content":[]}]}]"#,
            Ok(
                "messages[].content[].citations, messages[].content[].server_tool_use, \
                messages[].content[].web_search_tool_result",
            ),
        ),
        (
            r#""output_config":{"effort":"heroic","task_budget":{}}"#,
            Ok("output_config.effort, output_config.task_budget"),
        ),
        (
            r#""tools":[{"type":"web_search_20250305","name":"web_search"}]"#,
            Err("tools[].web_search_20250305"),
        ),
        (
            r#""mcp_servers":[{"type":"url","url":"https://x","name":"x"}]"#,
            Err("mcp_servers"),
        ),
        (
            r#""tools":[{"type":"computer_20251124","name":"computer"}]"#,
            Err("tools[0].type"),
        ),
        (r#""container":"c""#, Err("container")),
        (r#""thread":{"type":"create"}"#, Err("thread")),
        (r#""inference_geo":"us""#, Err("inference_geo")),
        (r#""max_tokens":0"#, Err("max_tokens")),
        (
            r#""messages":[{"role":"user","content":[{"type":"container_upload","file_id":"f"}]}]"#,
            Err("messages[0].content[0].type"),
        ),
        (
            r#""messages":[{"role":"user","content":[{"type":"new"}]}]"#,
            Err("messages[0].content[0].type"),
        ),
        (
            r#""messages":[{"role":"user","content":[{"type":"text"}]}]"#,
            Err("messages[0].content[0].text"),
        ),
        (
            r#""messages":[{"role":"tool","content":"x"}]"#,
            Err("messages[0].role"),
        ),
        (r#""messages":[]"#, Err("messages")),
        (r#""thinking":{"type":"deep"}"#, Err("thinking.type")),
        (
            r#""tool_choice":{"type":"tool","name":"g"}"#,
            Err("tool_choice.name"),
        ),
    ] {
        let body = if fields.contains(r#""messages""#) {
            format!("{{{fields}}}")
        } else {
            format!("{{{fields},{ask}}}")
        };
        let read = read(&body).map(|(_, left_out)| left_out);
        let read = read.as_deref().map_err(TranslationError::field);
        assert_eq!(read, expected, "{fields}");
    }
}

#[test]
fn reasoning_and_formats_are_read() {
    let shown = |effort, budget_tokens| Reasoning {
        effort,
        budget_tokens,
        is_shown: true,
    };
    let hidden = |effort| Reasoning {
        effort,
        ..Reasoning::default()
    };
    for (fields, expected) in [
        (r#""top_p":1"#, hidden(None)),
        (
            r#""output_config":{"effort":"xhigh"}"#,
            hidden(Some(Effort::XHigh)),
        ),
        (
            r#""thinking":{"type":"enabled","budget_tokens":9000}"#,
            shown(None, Some(9_000)),
        ),
        (
            r#""max_tokens":9001,"thinking":{"type":"enabled","budget_tokens":9000}"#,
            shown(Some(Effort::High), Some(9_000)),
        ),
        (
            r#""thinking":{"type":"enabled"}"#,
            shown(Some(Effort::Medium), None),
        ),
        (
            r#""thinking":{"type":"adaptive"}"#,
            hidden(Some(Effort::Medium)),
        ),
        (
            r#""thinking":{"type":"adaptive","display":"summarized"},"output_config":{"effort":"low"}"#,
            shown(Some(Effort::Low), None),
        ),
        (
            r#""thinking":{"type":"disabled"},"output_config":{"effort":"low"}"#,
            hidden(Some(Effort::None)),
        ),
    ] {
        let body = format!(r#"{{{fields},"messages":[{{"role":"user","content":"x"}}]}}"#);
        assert_eq!(read(&body).unwrap().0.reasoning, expected, "{fields}");
    }
    let format = r#"{"type":"json_schema","schema":{"b":1,"a":2}}"#;
    for field in [
        format!(r#""output_config":{{"format":{format}}}"#),
        format!(r#""output_format":{format}"#),
    ] {
        let body = format!(r#"{{{field},"messages":[{{"role":"user","content":"x"}}]}}"#);
        let format = read(&body).unwrap().0.format;
        let OutputFormat::JsonSchema { schema, strict, .. } = format else {
            panic!("a schema");
        };
        assert_eq!((schema.get(), strict), (r#"{"b":1,"a":2}"#, Some(true)));
    }
}

#[test]
fn messages_change_tools_and_effort() {
    let body = r#"{"tools":[{"name":"a","input_schema":{}},{"name":"b","input_schema":{},"defer_loading":true},
            {"type":"bash_20250124","name":"bash"},{"type":"text_editor_20250728","name":"edit"}],
        "tool_choice":{"type":"any","disable_parallel_tool_use":true},
        "messages":[{"role":"user","content":"1"},
            {"role":"system","clear_at":"next_user_message","content":"passes"},
            {"role":"assistant","content":"2"},{"role":"user","content":"3"},
            {"role":"system","content":[{"type":"tool_removal","tool":{"type":"tool_reference","name":"a"}},
                {"type":"tool_addition","tool":{"type":"tool_reference","name":"b"}},
                {"type":"tool_addition","tool":{"type":"tool_definition","definition":{"name":"c","input_schema":{}}}}],
             "output_config":{"effort":"low"}},
            {"role":"system","clear_at":"next_user_message","content":"holds"}]}"#;
    let (request, left_out) = read(body).unwrap();
    let names: Vec<&str> = request.tools.iter().map(|tool| &*tool.name).collect();
    assert_eq!(names, ["b", "bash", "edit", "c"]);
    for tool in &request.tools[1..3] {
        let ToolKind::Function { parameters, .. } = &tool.kind else {
            panic!("a function");
        };
        assert!(parameters.as_ref().unwrap().get().contains("\"command\""));
        assert!(tool.description.is_some());
    }
    let texts = request.messages.iter().flat_map(|message| &message.parts);
    let texts: Vec<&Content> = texts.map(|part| &part.content).collect();
    let expected = ["1", "2", "3", "holds"].map(text);
    assert_eq!(texts, expected.iter().collect::<Vec<_>>());
    assert_eq!(request.reasoning.effort, Some(Effort::Low));
    assert_eq!(request.tool_choice, ToolChoice::Required);
    assert_eq!(request.parallel_tool_calls, Some(false));
    assert_eq!(left_out, "");
}

#[test]
fn nesting_is_limited() {
    let open = r#"{"type":"tool_result","tool_use_id":"t","content":["#;
    for (depth, is_valid) in [(3, true), (4, false), (2_000, false)] {
        let content = open.repeat(depth) + &"]}".repeat(depth);
        let body = format!(r#"{{"messages":[{{"role":"user","content":[{content}]}}]}}"#);
        assert_eq!(read(&body).is_ok(), is_valid, "{depth}");
    }
}
