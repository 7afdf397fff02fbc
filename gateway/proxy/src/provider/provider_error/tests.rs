//! Tests of `provider_error`.

use gateway_protocol::ClientProtocol;

use super::*;

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const SECRET: &str = "sk-upstream/0001";

fn error(status: u16, headers: &[(&'static str, &str)], body: &str) -> ProviderError {
    let mut response = Response::builder().status(status);
    for (name, value) in headers {
        response = response.header(*name, *value);
    }
    let (parts, ()) = response.body(()).unwrap().into_parts();
    let body = Some(Bytes::copy_from_slice(body.as_bytes()));
    ProviderError::new(parts, body, &[SECRET], true, NOW)
}

/// What the caller sees: status, `x-should-retry` and body.
fn told(error: ProviderError) -> (u16, String, String) {
    match error.into_response("acme", true) {
        Ok((parts, body)) => {
            let retry = parts.headers["x-should-retry"].to_str().unwrap();
            let body = String::from_utf8(body.to_vec()).unwrap();
            (parts.status.as_u16(), retry.to_owned(), body)
        }
        Err(reply) => {
            let mut headers = reply.headers().into_iter();
            let retry = headers.find(|(name, _)| *name == "x-should-retry");
            let body = reply.body(ClientProtocol::OpenAi, "r").to_vec();
            let status = reply.status(ClientProtocol::OpenAi).as_u16();
            (status, retry.unwrap().1, String::from_utf8(body).unwrap())
        }
    }
}

#[test]
#[rustfmt::skip]
fn errors_are_told_apart() {
    use ErrorCategory::{Address, Credential, Limit, Provider, Request};
    for (status, body, expected) in [
        (400, r#"{"error":{"type":"invalid_request_error","message":"no credit for an api key"}}"#, Request),
        (400, r#"{"error":{"type":"invalid_request_error","message":"Your credit balance is too low to use the API"}}"#, Credential),
        (400, r#"{"error":{"status":"INVALID_ARGUMENT","message":"API key not valid. Please pass a valid one."}}"#, Credential),
        (400, r#"{"error":{"status":"INVALID_ARGUMENT","message":"API key expired. Please renew it."}}"#, Credential),
        (400, r#"{"error":{"status":"INVALID_ARGUMENT","message":"API Key not found. Pass a valid one."}}"#, Credential),
        (400, r#"{"code":"invalid argument","error":"Incorrect API key provided: xa***01."}"#, Credential),
        (400, r#"{"error":{"status":"FAILED_PRECONDITION","message":"Gemini API free tier is not available in your country. Please enable billing."}}"#, Credential),
        (400, r#"{"error":{"status":"FAILED_PRECONDITION","message":"User location is not supported for the API use."}}"#, Credential),
        (400, r#"{"error":{"status":"FAILED_PRECONDITION","message":"Project `1` is not allowed to use Publisher Model `m`"}}"#, Credential),
        (400, r#"{"error":{"status":"FAILED_PRECONDITION","message":"The File a is not in an ACTIVE state."}}"#, Request),
        (400, r#"{"message":"Operation not allowed"}"#, Credential),
        (400, r#"{"message":"Your account is not authorized to invoke this API operation."}"#, Credential),
        (400, r#"{"message":"The tool 'operation not allowed' has an invalid name"}"#, Request),
        (404, r#"{"message":"Model use case details have not been submitted for this account."}"#, Credential),
        (401, r#"{"error":{"message":"no"}}"#, Credential),
        (400, r#"{"error":{"message":"You have reached your specified API usage limits."}}"#, Credential),
        (403, r#"{"error":{"message":"Insufficient balance"}}"#, Credential),
        (401, "", Credential),
        (402, r#"{"error":{"type":"billing_error","message":"pay"}}"#, Credential),
        (402, r#"{"error":{"type":"billing_error","message":"pay","details":{"error_code":"user_profile_not_billable"}}}"#, Request),
        (403, r#"{"error":{"type":"permission_error","message":"Your API key does not have permission"}}"#, Credential),
        (403, r#"{"error":{"code":"unsupported_country_region_territory","message":"not here"}}"#, Credential),
        (403, r#"{"error":{"type":"permission_error","message":"This user profile is not billable","details":{"error_code":"user_profile_not_billable"}}}"#, Request),
        (403, r#"{"error":{"code":"content_policy","message":"flagged by your organization's rules"}}"#, Request),
        (403, r#"{"error":{"type":"permission_error","message":"This is not allowed"}}"#, Request),
        (403, "<html>blocked</html>", Credential),
        (404, r#"{"error":{"code":"model_not_found","message":"no such model"}}"#, Request),
        (424, r#"{"message":"Model produced invalid sequence as part of ToolUse."}"#, Provider),
        (424, r#"{"error":{"type":"external_connector_error","message":"No tool list"}}"#, Request),
        (400, r#"{"error":{"type":"invalid_request_error","message":"You're out of extra usage."}}"#, Credential),
        (498, r#"{"error":{"code":"capacity_exceeded"}}"#, Provider),
        (403, r#"{"error":{"code":403,"message":"Your input was flagged. No credits were charged."}}"#, Request),
        (400, r#"{"error":{"code":"Arrearage","message":"Access denied"}}"#, Credential),
        (400, r#"{"error":{"message":"'insufficient balance' is not a valid value of enum"}}"#, Request),
        (308, "", Address),
        (408, r#"{"error":{"code":"Timeout"}}"#, Provider),
        (500, r#"{"error":{"code":"content_filter"}}"#, Request),
        (429, r#"{"error":{"code":"content_policy_violation"}}"#, Request),
        (429, r#"{"error":{"code":"insufficient_quota"}}"#, Limit),
        (500, "", Provider),
        (529, r#"{"type":"error","error":{"type":"overloaded_error"}}"#, Provider),
    ] {
        assert_eq!(error(status, &[], body).category, expected, "{status} {body}");
    }
}

#[test]
fn an_empty_balance_is_not_worth_a_wait() {
    let coded = |code| error(429, &[], &format!(r#"{{"error":{{"code":"{code}"}}}}"#));
    assert!(!coded("1113").is_retryable());
    assert!(coded("1302").is_retryable());
}

#[test]
fn refused_history_is_recognized() {
    for message in [
        "messages.1.content.0.thinking: each thinking block must contain thinking",
        "messages.1: The final block in an assistant message cannot be `thinking`.",
        "`thinking` or `redacted_thinking` blocks in the latest assistant message cannot be modified.",
        "Invalid 'input[1].id': '7c1e'. Expected an ID that begins with 'msg'.",
    ] {
        let body = format!(r#"{{"error":{{"message":"{message}"}}}}"#);
        assert!(error(400, &[], &body).is_about_reasoning(), "{message}");
    }
}

#[test]
fn an_error_about_the_clients_own_credential_is_the_clients() {
    let (parts, ()) = Response::builder()
        .status(401)
        .body(())
        .unwrap()
        .into_parts();
    let body = Bytes::from_static(br#"{"error":{"type":"authentication_error"}}"#);
    let error = ProviderError::new(parts, Some(body.clone()), &[], false, NOW);
    let (parts, told) = error.into_response("acme", true).expect("as it is");
    assert_eq!((parts.status.as_u16(), told), (401, body));
    assert_eq!(parts.headers["x-should-retry"], "false");
}

#[test]
fn callers_get_the_providers_own_body() {
    let body = r#"{ "type":"error", "error":{"type":"overloaded_error","message":"Overloaded"} }"#;
    let expected = (529, "true".to_owned(), body.to_owned());
    assert_eq!(told(error(529, &[], body)), expected);
    // An error that is not JSON is sent in the client's protocol, with its
    // status.
    let (status, retry, text) = told(error(503, &[("content-type", "text/plain")], "try later"));
    assert_eq!((status, retry.as_str()), (503, "true"));
    assert!(
        text.contains("provider 'acme' returned 503: try later"),
        "{text}"
    );
}

#[test]
fn what_is_said_about_our_credential_stays_here() {
    let quoted = format!(r#"{{"error":{{"message":"{SECRET} is not good"}}}}"#);
    let escaped = quoted.replace('/', "\\/");
    for body in [&quoted, &escaped] {
        let (status, _, text) = told(error(422, &[], body));
        assert_eq!(status, 422);
        assert!(text.contains("*** is not good"), "{text}");
        let refused = error(401, &[], body);
        assert_eq!(refused.text(), "status 401");
        let (status, retry, text) = told(refused);
        assert_eq!((status, retry.as_str()), (502, "false"));
        assert!(text.contains("'acme'") && !text.contains("good"), "{text}");
    }
}

#[test]
fn a_wait_comes_in_seconds_milliseconds_or_as_a_date() {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(NOW.0 + 30_000));
    for (headers, millis) in [
        (vec![("retry-after", "7")], Some(7_000)),
        (vec![("retry-after", " 0.5 ")], Some(500)),
        (
            vec![("retry-after-ms", "250"), ("retry-after", "7")],
            Some(250),
        ),
        (
            vec![("retry-after-ms", "soon"), ("retry-after", "7")],
            Some(7_000),
        ),
        (vec![("retry-after", &date)], Some(30_000)),
        (
            vec![("retry-after", "Sun, 06 Nov 1994 08:49:37 GMT")],
            Some(0),
        ),
        (vec![("retry-after", "-1")], None),
        (vec![("retry-after", "soon")], None),
        (vec![], None),
    ] {
        let found = error(429, &headers, "{}").retry_after;
        assert_eq!(found, millis.map(Duration::from_millis), "{headers:?}");
    }
}

#[test]
fn a_provider_says_whether_to_ask_again() {
    let quota = r#"{"error":{"code":"insufficient_quota"}}"#;
    for (status, headers, body, again) in [
        (429, vec![], "{}", true),
        (429, vec![], quota, false),
        (429, vec![("retry-after", "60")], "{}", true),
        (429, vec![("retry-after", "61")], "{}", false),
        (500, vec![("x-should-retry", "false")], "{}", false),
        (400, vec![], "{}", false),
        (400, vec![("x-should-retry", "true")], "{}", true),
        (404, vec![("x-should-retry", "true")], "{}", false),
        (409, vec![], "{}", true),
        (301, vec![("x-should-retry", "true")], "", false),
    ] {
        let (_, retry, _) = told(error(status, &headers, body));
        assert_eq!(retry, again.to_string(), "{status} {headers:?} {body}");
    }
    let (parts, _) = error(500, &[], "{}").into_response("acme", false).unwrap();
    assert_eq!(
        parts.headers["x-should-retry"], "false",
        "another attempt still runs"
    );
}

#[test]
fn google_has_errors_in_arrays_and_delays_in_their_details() {
    let body = r#"[{"error":{"message":"slow down","details":[{},{"retryDelay":"41.5s"}]}}]"#;
    let error = error(429, &[], body);
    assert_eq!(error.retry_after, Some(Duration::from_millis(41_500)));
    assert_eq!(error.said.message, "slow down");
}

#[test]
fn a_full_context_window_has_the_words_that_agents_look_for() {
    for (said, expected) in [
        (
            "over the context window",
            "prompt is too long: over the context window",
        ),
        (
            "prompt is too long: 9 tokens",
            "prompt is too long: 9 tokens",
        ),
    ] {
        let body = serde_json::json!({"error": {"message": said}}).to_string();
        assert_eq!(error(400, &[], &body).into_reply("acme").message, expected);
    }
}

#[test]
fn a_validation_error_names_its_field_and_not_its_input() {
    let detail = r#"{"detail":[{"loc":["body","x"],"msg":"Not permitted","input":"secret"}]}"#;
    for body in [detail.to_owned(), format!(r#"{{"message":{detail}}}"#)] {
        let message = error(422, &[], &body).into_reply("acme").message;
        assert!(
            message.ends_with(r#"Not permitted at ["body","x"]"#),
            "{message}"
        );
    }
}

#[test]
fn alibabas_limit_per_minute_is_no_spent_quota() {
    for (message, is_spent) in [("no quota", true), ("see error-code#token-limit", false)] {
        let body = format!(r#"{{"error":{{"code":"insufficient_quota","message":"{message}"}}}}"#);
        assert_eq!(error(429, &[], &body).has(ErrorCause::QuotaSpent), is_spent);
    }
}

#[test]
fn a_full_context_is_recognized_by_each_code() {
    for code in [
        "exceed_context_size_error",
        "model_max_prompt_tokens_exceeded",
    ] {
        let body = format!(r#"{{"error":{{"code":"{code}","message":"too much"}}}}"#);
        let reply = error(400, &[], &body).into_reply("p");
        assert_eq!(reply.reason, ErrorReason::ContextTooLong, "{code}");
    }
}

#[test]
fn a_credential_that_begins_with_another_one_is_masked_as_a_whole() {
    let masked = without(
        &["sk-team", "sk-team-reserve"],
        "sk-team-reserve has expired".into(),
    );
    assert_eq!(masked, "*** has expired");
}

#[test]
fn an_error_that_quotes_the_request_is_read() {
    for (body, message) in [
        (r#"{"error":{"message":"bad: \ud83d"}}"#, "bad: \u{fffd}"),
        (
            r#"[{"error":{"message":"bad: data:image"}}]"#,
            "bad: data:image",
        ),
    ] {
        assert_eq!(ProviderErrorBody::read(body.as_bytes()).message, message);
    }
}
