//! Tests of `batch`.

use http::{HeaderMap, HeaderValue, header};

use super::*;

const DEPTH: usize = 64;

fn line(url: &str, body: &str) -> String {
    format!(r#"{{"custom_id":"1","method":"POST","url":"{url}","body":{body}}}"#)
}

fn chat(body: &str) -> String {
    line("/v1/chat/completions", body)
}

fn read(file: &str) -> Result<BatchRequests, String> {
    BatchRequests::from_file(file.as_bytes(), 0..file.len(), DEPTH)
        .map_err(|error| error.to_string())
}

fn form(body: &str) -> Result<(String, String), String> {
    let mut headers = HeaderMap::new();
    let kind = HeaderValue::from_static("multipart/form-data; boundary=x");
    headers.insert(header::CONTENT_TYPE, kind);
    let form = Separator::read(&headers).unwrap();
    let upload = Upload::read(body.as_bytes(), &form).map_err(|error| error.to_string())?;
    Ok((upload.purpose.to_owned(), body[upload.content].to_owned()))
}

#[test]
fn only_the_models_of_a_file_change() {
    let file = [
        "\u{feff}".to_owned(),
        chat(r#"{"model":"fast","messages":[{"role":"user","content":"model \"fast\""}]}"#),
        "\r\n\r\n".to_owned(),
        line("/v1/moderations", r#"{"input":"hi"}"#),
        "\n".to_owned(),
        chat(r#"{"messages":[],"mod\u0065l" : "other"}"#),
    ]
    .concat();
    let requests = read(&file).unwrap();
    let models: Vec<&str> = requests
        .groups
        .iter()
        .map(|group| &*group.facts.model)
        .collect();
    assert_eq!(models, ["fast", "omni-moderation-latest", "other"]);
    let body = Bytes::from(file.clone());
    let file = file.trim_start_matches('\u{feff}');
    assert_eq!(
        requests.written(&body, &models, |_| None).unwrap(),
        file.as_bytes()
    );
    let written = requests
        .written(&body, &["gpt\"1", "mod", "other"], |_| None)
        .unwrap();
    let expected = file
        .replace(r#"{"model":"fast""#, r#"{"model":"gpt\"1""#)
        .replace(r#"{"input""#, r#"{"model":"mod","input""#);
    assert_eq!(written, expected.as_bytes());
    let body = Bytes::from(file.to_owned());
    let requests = read(file).unwrap();
    assert_eq!(
        requests.written(&body, &models, |_| None).unwrap().as_ptr(),
        body.as_ptr()
    );
}

#[test]
fn requests_with_the_same_parameters_are_one_group() {
    let lines: Vec<String> = (1..=300)
        .map(|n| {
            chat(&format!(
                r#"{{"model":"a","max_tokens":{n},"messages":["{n:>n$}"]}}"#
            ))
        })
        .collect();
    let requests = read(&lines.join("\n")).unwrap();
    assert_eq!((requests.items.len(), requests.groups.len()), (300, 1));
    let last = requests.items.last().unwrap();
    assert_eq!(last.max_output_tokens, Some(300));
    assert!(last.prompt_bytes > 0);
    assert_eq!(
        requests.groups[last.group].facts.terms.tier.as_deref(),
        Some(TIER)
    );
    let lines: Vec<String> = (0..=256)
        .map(|n| chat(&format!(r#"{{"model":"m{n}"}}"#)))
        .collect();
    assert!(
        read(&lines.join("\n"))
            .unwrap_err()
            .contains("more than 256 combinations")
    );
}

#[test]
fn a_refusal_names_the_line() {
    let good = chat(r#"{"model":"a"}"#);
    let twice = r#"{"url":"/v1/responses","body":{"model":"a"},"body":{"model":"b"}}"#;
    for (second, reason) in [
        (
            "{",
            "line 2 of the file: the request body is not valid JSON",
        ),
        (
            "[]",
            "line 2 of the file: the request body must be a JSON object",
        ),
        (&chat("{}"), "line 2 of the file: you must provide a model"),
        (
            &chat("7"),
            "line 2 of the file: the request body must be a JSON object",
        ),
        (twice, "duplicate field `body`"),
        (
            &twice.replace(r#"},"body""#, r#"},"\u0042ody""#),
            "the field 'body' must be written in lower case",
        ),
        (
            &chat(r#"{"model":"a","model":"b"}"#),
            "duplicate field 'model'",
        ),
        (
            &line("/v1/audio/speech", r#"{"model":"a"}"#),
            "batches cannot call this endpoint",
        ),
        (
            &line("/v1/responses", r#"{"model":"a","conversation":"conv_1"}"#),
            "cannot continue stored responses",
        ),
        // Two requests for a reader that ends lines at CR.
        (
            &good.replace("\"body\"", "\r\"body\""),
            "line 2 of the file",
        ),
    ] {
        let refused = read(&format!("{good}\n{second}\n{good}")).unwrap_err();
        assert!(refused.contains(reason), "{second}: {refused}");
    }
    assert_eq!(
        read("\n\n").unwrap_err(),
        "the batch is not valid: the file has no requests"
    );
    let line = format!("{good}\n");
    assert!(read(&line.repeat(50_000)).is_ok());
    assert!(
        read(&line.repeat(50_001))
            .unwrap_err()
            .contains("more than 50000 requests")
    );
}

#[test]
fn messages_are_read_from_the_body() {
    let body = r#"{"requests":[{"custom_id":"1","params":{"model":"fast","max_tokens":9}},
        {"params":{"max_tokens":9,"model":"fast"},"custom_id":"2"}]}"#;
    let requests = BatchRequests::from_messages(body.as_bytes(), DEPTH).unwrap();
    assert_eq!((requests.items.len(), requests.groups.len()), (2, 1));
    let written = requests
        .written(&Bytes::from_static(body.as_bytes()), &["claude"], |_| None)
        .unwrap();
    assert_eq!(written, body.replace("fast", "claude").as_bytes());
    for (body, reason) in [
        ("{}", "missing field `requests`"),
        ("[[]]", "must be a JSON object"),
        (
            r#"{"requests":[{"params":{"model":"a","thread":{"previous_message_id":"m"}}}]}"#,
            "cannot continue threads",
        ),
        (r#"{"requests":"x"}"#, "'requests': expected an array"),
        (r#"{"requests":[[0]]}"#, "requests.0: the request body must"),
        (
            r#"{"requests":[{"params":{},"Params":{}}]}"#,
            "'params' must be written in lower case",
        ),
        (r#"{"requests":[]}"#, "'requests' is empty"),
        (
            r#"{"requests":[{"params":{"model":"a"}},{"params":{}}]}"#,
            "requests.1.params: you must",
        ),
        (
            r#"{"requests":[],"requests":[]}"#,
            "duplicate field `requests`",
        ),
    ] {
        let refused = BatchRequests::from_messages(body.as_bytes(), DEPTH).unwrap_err();
        assert!(refused.to_string().contains(reason), "{body}: {refused}");
    }
}

#[test]
fn an_upload_has_one_file_and_one_purpose() {
    let file = "--x\r\ncontent-disposition: form-data; name=file; filename=a\r\n\r\n{}\r\n";
    let purpose = "--x\r\ncontent-disposition: form-data; name=purpose\r\n\r\nbatch\r\n";
    let end = "--x--\r\n";
    let expected = Ok(("batch".to_owned(), "{}".to_owned()));
    assert_eq!(form(&[file, purpose, end].concat()), expected);
    assert_eq!(form(&[purpose, file, end].concat()), expected);
    for (parts, reason) in [
        (&[file, end][..], "'purpose' is not valid: it is missing"),
        (&[purpose, end], "'file' is not valid: it is missing"),
        (&[purpose, file, purpose, end], "it is given twice"),
        (&[file, purpose, file, end], "it is given twice"),
    ] {
        let refused = form(&parts.concat()).unwrap_err();
        assert!(refused.contains(reason), "{refused}");
    }
}

#[test]
fn the_bounds_of_additional_models_are_kept() {
    let with = |most| {
        chat(&format!(
            r#"{{"model":"a","fallbacks":[{{"model":"b","max_tokens":{most}}}]}}"#
        ))
    };
    let requests = read(&format!("{}\n{}", with(9), with(30_000))).unwrap();
    let bounds = requests
        .groups
        .iter()
        .map(|group| group.facts.named_terms.max_tokens);
    assert_eq!(bounds.collect::<Vec<_>>(), [9, 30_000]);
}
