use super::*;

fn create(text: &str) -> CreateMessage {
    match read_message(Bytes::copy_from_slice(text.as_bytes())) {
        Ok(ClientMessage::Create(message)) => message,
        other => panic!("{other:?}"),
    }
}

fn refused(text: &str) -> InvalidMessage {
    read_message(Bytes::copy_from_slice(text.as_bytes())).unwrap_err()
}

#[test]
fn a_message_becomes_the_request_of_http() {
    let message = create(
        r#"{"type": "response.create", "stream_id": "a", "model": "m", "x": 1.50, "input": "hi"}"#,
    );
    assert_eq!(message.stream_id.as_deref(), Some("\"a\""));
    assert!(message.generates && message.previous_response_id.is_none());
    let request = message.into_request(None);
    assert_eq!(
        request.body,
        r#"{"stream":true,"model":"m","x":1.50,"input":"hi"}"#
    );
    let item = r#"{"type":"message","role":"user","content":"hi"}"#;
    assert_eq!(request.input, item);
}

#[test]
fn the_previous_response_becomes_input() {
    let text =
        r#"{"type":"response.create","previous_response_id":"r","input":[{"b":2}],"model":"m"}"#;
    let request = create(text).into_request(Some(br#"{"a":1}"#));
    assert_eq!(
        request.body,
        r#"{"stream":true,"model":"m","input":[{"a":1},{"b":2}]}"#
    );
    assert_eq!(request.input, r#"{"a":1},{"b":2}"#);
    let request = create(text).into_request(None);
    assert_eq!(
        request.body,
        r#"{"stream":true,"previous_response_id":"r","input":[{"b":2}],"model":"m"}"#
    );
    // Without new input.
    let text = r#"{"type":"response.create","previous_response_id":"r"}"#;
    let request = create(text).into_request(Some(br#"{"a":1}"#));
    assert_eq!(request.body, r#"{"stream":true,"input":[{"a":1}]}"#);
}

#[test]
fn invalid_messages() {
    assert!(refused("{").message.contains("not valid JSON"));
    for text in ["1", "[]", "{}", r#"{"type":"response.cancel"}"#] {
        assert_eq!(refused(text).param, Some("type"), "{text}");
    }
    let other = refused(r#"{"type":"x","stream_id":"a"}"#);
    assert_eq!(other.stream_id.as_deref(), Some("\"a\""));
    let long = "x".repeat(STREAM_ID_MAX);
    for id in ["1", "{}", &format!("\"{long}\"")] {
        let text = format!(r#"{{"type":"response.create","stream_id":{id}}}"#);
        assert_eq!(refused(&text).param, Some("stream_id"), "{text}");
    }
    let steer = r#"{"type":"response.steer","previous_response_id":"r","input":"stop"}"#;
    let steer = read_message(Bytes::from_static(steer.as_bytes()));
    let Ok(ClientMessage::Steer(answer)) = steer else {
        panic!("{steer:?}");
    };
    let answer: Value = serde_json::from_str(&answer).unwrap();
    assert_eq!(answer["type"], "response.steer.failed");
    assert_eq!(
        answer["steer"],
        json!({"input": "stop", "previous_response_id": "r"})
    );
}

fn event(data: &str) -> ServerMessage {
    message_of_event(b"", data.as_bytes(), Some("\"a\"")).unwrap()
}

#[test]
fn events_become_messages() {
    let delta = event(r#"{"type":"response.output_text.delta","delta":"x"}"#);
    assert_eq!(
        delta.text,
        r#"{"stream_id":"a","type":"response.output_text.delta","delta":"x"}"#
    );
    assert!(!delta.is_last && delta.finished.is_none());
    assert_eq!(message_of_event(b"", b"[DONE]", None), None);

    let last = event(
        r#"{"type":"response.completed","response":{"id":"r","store":false,"output":[
            {"type":"reasoning","summary":[],"encrypted_content":null},
            {"type":"reasoning","summary":[],"encrypted_content":"x"},
            {"type":"message"}]}}"#,
    );
    assert!(last.is_last);
    let finished = last.finished.unwrap();
    assert_eq!((&*finished.id, finished.is_stored), ("r", false));
    let output = r#"{"type":"reasoning","summary":[],"encrypted_content":"x"},{"type":"message"}"#;
    assert_eq!(String::from_utf8(finished.output).unwrap(), output);
    assert!(event(r#"{"type":"response.failed","response":{}}"#).is_last);
}

#[test]
fn errors_have_the_form_of_the_protocol() {
    let flat = r#"{"type":"error","code":"c","message":"m","param":null,"sequence_number":3}"#;
    let error: Value = serde_json::from_str(&event(flat).text).unwrap();
    let inner = json!({"type": "server_error", "code": "c", "message": "m", "param": null});
    let whole = json!({"type": "error", "error": inner, "sequence_number": 3, "stream_id": "a"});
    assert_eq!(error, whole);

    let mut headers = HeaderMap::new();
    headers.insert("retry-after", "7".parse().unwrap());
    headers.insert("content-type", "application/json".parse().unwrap());
    let body =
        br#"{"error":{"type":"t","code":null,"message":"m","param":"previous_response_id"}}"#;
    let error = error_message(400, &headers, body, None);
    let error: Value = serde_json::from_str(&error).unwrap();
    assert_eq!(error["status"], 400);
    assert_eq!(error["error"]["code"], "previous_response_not_found");
    assert_eq!(error["headers"], json!({"retry-after": "7"}));
    assert_eq!(error["error"]["headers"], error["headers"]);

    let error: Value =
        serde_json::from_str(&error_message(502, &headers, b"<html>", None)).unwrap();
    assert_eq!(error["error"]["type"], "server_error");
}

#[test]
fn a_response_without_output() {
    let caller = Caller {
        model: "m".to_owned(),
        request_id: "1".to_owned(),
        ..Caller::default()
    };
    let [first, last] = empty_response(&caller, Some("\"a\""));
    assert!(first.starts_with(r#"{"stream_id":"a","#) && first.contains("response.created"));
    let last: Value = serde_json::from_str(&last).unwrap();
    assert_eq!(last["type"], "response.completed");
    assert_eq!(last["response"]["id"], "resp_1");
    assert_eq!(last["response"]["usage"]["total_tokens"], 0);
}
