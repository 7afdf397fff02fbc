//! Providers that sign in to a cloud: the credentials come from the environment and from files, and
//! the provider checks what is sent as the cloud does.

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};

use crate::harness::client::Connection;
use crate::harness::conf::{self, KEY, OPENAI_SECRET};
use crate::harness::sigv4::Signer;
use crate::harness::upstream::{Seen, chat_chunk, chat_completion};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};
use crate::import;

const CHAT: &str = "/v1/chat/completions";
const ID: &str = "AKIDEXAMPLE";
const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
const SESSION: &str = "session-token-0001";

/// No variable or file of the machine that runs the tests, and no metadata service.
pub fn nothing() -> Vec<(&'static str, String)> {
    vec![
        ("HOME", "/nonexistent".to_owned()),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
        ("AWS_SHARED_CREDENTIALS_FILE", "/nonexistent".to_owned()),
        ("AWS_CONFIG_FILE", "/nonexistent".to_owned()),
    ]
}

/// Says what is wrong with a request that should be signed.
fn check(seen: &Seen, session_token: Option<&str>) -> Result<(), String> {
    let signer = Signer {
        access_key_id: ID,
        secret_access_key: SECRET,
        session_token,
        region: "eu-west-3",
        service: "bedrock",
    };
    signer.check(&seen.method, &seen.path, &seen.headers, &seen.body)
}

/// A provider at AWS, which refuses requests that are not signed.
fn bedrock(session_token: Option<&'static str>) -> Upstream {
    Upstream::start(move |exchange| {
        if let Err(why) = check(&exchange.seen, session_token) {
            return exchange.json(403, &json!({"message": format!("signature: {why}")}));
        }
        if exchange.seen.json()["stream"] != true {
            return exchange.json(200, &chat_completion("pong", 10, 5));
        }
        exchange.stream();
        exchange.event(&chat_chunk("pong"));
        exchange.event("[DONE]");
        exchange.end();
    })
}

fn provider(name: &str, at: SocketAddr, auth: &str) -> String {
    format!(
        "  - name: {name}\n    kind: openai\n    base_url: http://{at}/openai/v1\n    \
         allow_private_addresses: true\n    retries: {{max: 0}}\n    auth: {auth}\n"
    )
}

fn chat(model: &str, stream: bool, text: &str) -> Value {
    let messages = json!([{"role": "user", "content": text}]);
    json!({"model": model, "stream": stream, "messages": messages})
}

fn with_providers(conf: &Conf, providers: String) -> Conf {
    Conf {
        providers,
        ..conf.clone()
    }
}

/// The configuration of one OpenAI model.
fn one_model(providers: String) -> Conf {
    let mut conf = with_providers(&Conf::empty(), providers);
    conf.models = conf::model("gpt", "openai", "free", 4096);
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: openai}}]}}\n");
    conf
}

#[test]
fn whole_and_streamed_requests_are_signed() {
    let upstream = bedrock(Some(SESSION));
    let auth = "{type: aws, region: eu-west-3}";
    let conf = one_model(provider("openai", upstream.address, auth));
    let mut variables = nothing();
    variables.extend([
        ("AWS_ACCESS_KEY_ID", ID.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
        ("AWS_SESSION_TOKEN", SESSION.to_owned()),
    ]);
    let node = Node::start_with(&conf, variables);
    let long = "é".repeat(100_000);
    for (stream, text) in [(false, "ping"), (true, "ping"), (false, &*long)] {
        let ask = Ask::post(CHAT, &chat("gpt", stream, text))
            .header("x-amz-date", "20000101T000000Z")
            .header("x-amz-security-token", "of the client");
        let answer = node.ask(&ask);
        assert_eq!(answer.status(), 200, "{}", answer.text());
        assert!(answer.text().contains("pong"), "{}", answer.text());
    }
    let headers = format!("{:?}", upstream.seen()[0].headers);
    assert!(
        !headers.contains(KEY) && !headers.contains("of the client"),
        "{headers}"
    );
    let health = node.admin("GET", "/api/health/providers").json();
    let key = &health["providers"][0]["keys"][0];
    assert_eq!(
        (&key["name"], &key["state"]),
        (&json!("aws"), &json!("healthy"))
    );
    let records = node.records_exactly(3);
    assert!(
        records
            .iter()
            .all(|record| record.credential.as_deref() == Some("aws")),
        "{records:?}"
    );
}

#[test]
fn llama_at_bedrock_answers_a_stream_with_tools_in_one_piece() {
    let upstream = Upstream::start(|exchange| {
        let call = json!({"toolUse": {"toolUseId": "a", "name": "tide", "input": {}}});
        let answer = json!({"output": {"message": {"role": "assistant", "content": [call]}},
            "stopReason": "tool_use", "usage": {"inputTokens": 7, "outputTokens": 5}});
        if exchange.seen.path.ends_with("/converse") {
            exchange.json(200, &answer)
        } else {
            exchange.fail(400, &[])
        }
    });
    let mut conf = one_model(conf::provider(
        "openai",
        "bedrock",
        upstream.address,
        "a-secret",
        "",
    ));
    conf.models = conf::model("us.meta.llama4-scout", "openai", "free", 4096);
    let node = Node::start(&conf);
    let mut body = chat("us.meta.llama4-scout", true, "ping");
    body["tools"] = json!([{"type": "function", "function": {"name": "tide"}}]);
    let text = node.post(CHAT, &body).text();
    assert!(
        text.contains("tide") && text.ends_with("data: [DONE]\n\n"),
        "{text}"
    );
    assert_eq!(node.records_exactly(1)[0].end_reason, "success");
}

#[test]
fn a_changed_file_changes_the_credential() {
    let upstream = bedrock(None);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("credentials");
    let write = |id: &str| {
        let profile = format!("[work]\naws_access_key_id={id}\naws_secret_access_key={SECRET}\n");
        fs::write(&path, profile).unwrap();
    };
    write("AKIDOLD");
    let auth = "{type: aws, region: eu-west-3, profile: work}";
    let conf = one_model(provider("openai", upstream.address, auth));
    let mut variables = nothing();
    variables.push(("AWS_SHARED_CREDENTIALS_FILE", path.display().to_string()));
    let node = Node::start_with(&conf, variables);
    let ask = || node.post(CHAT, &chat("gpt", false, "ping"));
    let refused = ask();
    assert_eq!(refused.status(), 502, "{}", refused.text());
    assert!(
        refused.text().contains("provider 'openai'"),
        "{}",
        refused.text()
    );
    write(ID);
    eventually("the new key is used", || {
        (ask().status() == 200).then_some(())
    });
}

#[test]
fn without_a_credential_another_provider_answers() {
    let upstream = Upstream::chat();
    let auth = "{type: aws, region: eu-west-3}";
    let mut conf = one_model(
        provider("openai", upstream.address, auth)
            + &conf::provider("second", "openai", upstream.address, OPENAI_SECRET, ""),
    );
    conf.models += &conf::model("gpt", "second", "free", 4096);
    conf.models += "  - {name: either, choices: [openai/gpt, second/gpt]}\n";
    conf.keys = conf
        .keys
        .replace("{name: openai}", "{name: openai}, {name: second}");
    let node = Node::start_with(&conf, nothing());
    node.await_log(&["a provider has no valid credential", "openai"]);
    for _ in 0..3 {
        let answer = node.post(CHAT, &chat("either", false, "ping"));
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    let answer = node.post(CHAT, &chat("openai/gpt", false, "ping"));
    assert_eq!(answer.status(), 502, "{}", answer.text());
    assert!(
        answer.text().contains("provider 'openai'"),
        "{}",
        answer.text()
    );
    assert_eq!(
        upstream.count(),
        3,
        "no request without a credential was sent"
    );
}

#[test]
fn a_request_waits_for_the_token_that_replaces_an_expired_one() {
    let renewal = Arc::new(Mutex::new(()));
    let held = renewal.lock().unwrap();
    let (gate, is_first) = (renewal.clone(), AtomicBool::new(true));
    let tokens = Upstream::start(move |exchange| {
        let (token, seconds) = if is_first.swap(false, Ordering::SeqCst) {
            ("first", 1)
        } else {
            drop(gate.lock());
            ("second", 3_600)
        };
        exchange.json(200, &json!({"access_token": token, "expires_in": seconds}));
    });
    let upstream = Upstream::chat();
    let conf = one_model(provider("openai", upstream.address, "{type: google}"));
    let mut variables = nothing();
    variables.push(("GCE_METADATA_HOST", tokens.address.to_string()));
    let node = Node::start_with(&conf, variables);
    eventually("the first token has expired", || {
        (tokens.count() > 1).then_some(())
    });
    let mut client = Connection::open(node.data);
    client.ask(&Ask::post(CHAT, &chat("gpt", false, "ping")));
    eventually("the request waits", || {
        (node.metric("tyr_in_flight_requests", "") > 0.0).then_some(())
    });
    drop(held);
    let answer = client.answer();
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(
        upstream.seen()[0].header("authorization"),
        Some("Bearer second")
    );
}

/// What is wrong with a request to Bedrock or Vertex AI, whose tokens this server issues, too.
fn refused(seen: &Seen) -> Option<String> {
    if seen.path.starts_with("/model/") {
        let signer = Signer {
            access_key_id: "value-of-the-variable-KEY_ID",
            secret_access_key: "value-of-the-variable-KEY",
            session_token: None,
            region: "eu-west-3",
            service: "bedrock",
        };
        let checked = signer.check(&seen.method, &seen.path, &seen.headers, &seen.body);
        return checked.err();
    }
    let bearer = ("authorization".to_owned(), "Bearer of-google".to_owned());
    (!seen.headers.contains(&bearer)).then(|| format!("{:?}", seen.headers))
}

/// Bedrock and Vertex AI.
fn clouds() -> Upstream {
    Upstream::start(|exchange| {
        if exchange.seen.path == "/token" {
            return exchange.json(
                200,
                &json!({"access_token": "of-google", "expires_in": 3599}),
            );
        }
        if let Some(why) = refused(&exchange.seen) {
            return exchange.json(403, &json!({"message": why}));
        }
        let content = json!([{"text": "pong"}]);
        let path = exchange.seen.path.clone();
        match &*path {
            "/model/eu.amazon.nova-lite-v1%3A0/converse" => exchange.json(
                200,
                &json!({
                    "output": {"message": {"role": "assistant", "content": content}},
                    "stopReason": "end_turn",
                    "usage": {"inputTokens": 10, "outputTokens": 5, "totalTokens": 15},
                    "metrics": {"latencyMs": 1},
                }),
            ),
            "/v1/projects/p/locations/global/publishers/google/models/gemini-2.5-flash:generateContent" =>
            {
                exchange.json(200, &json!({
                    "candidates": [{"content": {"role": "model", "parts": content}, "finishReason": "STOP"}],
                    "usageMetadata": {"promptTokenCount": 10, "candidatesTokenCount": 5, "totalTokenCount": 15},
                }));
            }
            other => exchange.json(404, &json!({"message": other})),
        }
    })
}

/// A file of LiteLLM becomes a configuration whose models answer as before.
#[test]
fn imported_models_of_clouds_answer() {
    let upstream = clouds();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let address = format!("http://{}", upstream.address);
    fs::write(path("subject"), "of-the-pod").unwrap();
    let credentials = json!({
        "type": "external_account",
        "audience": "//iam.googleapis.com/pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": format!("{address}/token"),
        "credential_source": {"file": path("subject")},
    });
    fs::write(path("google.json"), credentials.to_string()).unwrap();
    let models = json!([
        {"model_name": "nova", "litellm_params": {
            "model": "bedrock/eu.amazon.nova-lite-v1:0",
            "aws_region_name": "eu-west-3",
            "aws_access_key_id": "os.environ/KEY_ID",
            "aws_secret_access_key": "os.environ/KEY",
            "aws_bedrock_runtime_endpoint": address,
        }},
        {"model_name": "gemini", "litellm_params": {
            "model": "vertex_ai/gemini-2.5-flash",
            "api_base": format!("{address}/v1/projects/p/locations/global/publishers/google/models/gemini-2.5-flash"),
            "vertex_credentials": path("google.json"),
        }},
    ]);
    fs::write(
        path("config.yaml"),
        json!({"model_list": models}).to_string(),
    )
    .unwrap();
    let imported = import::tyr(&["import", "litellm"], &path("config.yaml"));
    let yaml = String::from_utf8(imported.stdout).unwrap();
    let node = Node::start_with(&import::conf(&yaml), nothing());
    for model in ["nova", "gemini"] {
        let ask = Ask::post(CHAT, &chat(model, false, "ping"));
        let answer = node.ask(&ask.bearer("value-of-the-variable-TYR_DEFAULT_KEY"));
        assert_eq!(answer.status(), 200, "{model}: {}\n{yaml}", answer.text());
        assert!(answer.text().contains("pong"), "{}", answer.text());
    }
    let records = node.records_exactly(2);
    let has_price = records.iter().all(|record| record.cost_nano_usd > 0);
    assert!(has_price, "{records:?}\n{yaml}");
}
