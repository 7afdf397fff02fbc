//! Tests of `form`.

use http::HeaderValue;
use proptest::prelude::*;

use super::*;

fn separator(boundary: &str) -> Result<Separator, RequestBodyError> {
    let mut headers = HeaderMap::new();
    let value = format!("multipart/form-data; {boundary}");
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_str(&value).expect("a value"),
    );
    Separator::read(&headers)
}

fn simple() -> Separator {
    separator("boundary=xyz").expect("valid")
}

/// The names and values of a form.
fn read(body: &str) -> Result<Vec<(String, String)>, String> {
    let fields = simple().fields(body.as_bytes());
    let fields = fields.map_err(|error| error.to_string())?;
    let pair = |field: FormField<'_>| (field.name.to_owned(), body[field.value].to_owned());
    Ok(fields.into_iter().map(pair).collect())
}

fn one(head: &str) -> String {
    format!("--xyz\r\n{head}\r\n\r\nvalue\r\n--xyz--\r\n")
}

#[test]
fn boundaries() {
    for (text, valid) in [
        ("boundary=xyz", true),
        ("boundary=\"x y:z\"", true),
        (
            "charset=utf-8; Boundary=----WebKitFormBoundary7MA4YWxkTrZu0gW",
            true,
        ),
        ("boundary=", false),
        ("charset=utf-8", false),
        ("boundary=a; boundary=b", false),
        ("boundary=\"a \"", false),
        ("boundary=a*b", false),
    ] {
        assert_eq!(separator(text).is_ok(), valid, "{text}");
    }
    assert!(separator(&format!("boundary={}", "a".repeat(71))).is_err());
}

/// As the official SDKs, browsers and curl write them.
#[test]
fn heads_of_known_clients() {
    for head in [
        "Content-Disposition: form-data; name=\"file\"",
        "Content-Disposition: form-data; name=\"file\"; filename=\"a.png\"\r\nContent-Type: image/png",
        "content-disposition: form-data; name=file",
        "Content-Disposition: form-data; size=5; name=\"file\"\r\nContent-Length: 5",
        "Content-Disposition: form-data; name=\"file\"; filename=\"a \\\"b\\\".png\"",
        "Content-Disposition: form-data; name=\"file\"; filename=\"%22a%22;=.png\"",
        "Content-Disposition: form-data; name=\"file\"; filename=\"my name=x.png\"",
        "Content-Disposition: form-data; name=\"file\"; filename=\"a\"; filename*=UTF-8''%C3%A9",
        "Content-Type: text/plain; charset=utf-8\r\nContent-Disposition: form-data; name=\"file\"",
    ] {
        let expected = vec![("file".to_owned(), "value".to_owned())];
        assert_eq!(read(&one(head)), Ok(expected), "{head}");
    }
}

#[test]
fn what_servers_read_differently_is_refused() {
    for head in [
        "Content-Disposition: form-data; name=\"a\"\r\nContent-Disposition: form-data; name=\"b\"",
        "Content-Disposition: form-data; name=\"a\"; name=\"b\"",
        "Content-Disposition: form-data; name*=utf-8''a",
        "Content-Disposition: form-data; name=\"a\\b\"",
        "Content-Disposition: form-data; filename=\"a\\\"; name=\\\"b\"; name=\"c\"",
        "Content-Disposition: form-data; filename=\"a\"",
        "Content-Disposition: form-data;\r\n name=\"a\"",
        "Content-Disposition: attachment; name=\"a\"",
        "Content-Disposition : form-data; name=\"a\"",
        "Content-Disposition: form-data; name=\"a\"\nX: y",
        "Content-Disposition: form-data; name=\"a\" b",
        "Content-Type: text/plain",
    ] {
        assert!(read(&one(head)).is_err(), "{head}");
    }
    let field = "--xyz\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\n";
    for (body, why) in [
        (String::new(), "begin with its boundary"),
        (
            format!("text\r\n{field}1\r\n--xyz--"),
            "begin with its boundary",
        ),
        (format!("{field}1"), "'a' is not valid: it does not end"),
        (
            format!("{field}1\n--xyz--"),
            "'a' is not valid: it contains the boundary",
        ),
        (
            format!("{field}1--xyz\r\n--xyz--"),
            "'a' is not valid: it contains the boundary",
        ),
        (
            format!("{field}--xyz--"),
            "'a' is not valid: it contains the boundary",
        ),
        (
            format!("{field}1\r\n--xyz1\r\n--xyz--"),
            "followed by other text",
        ),
        (format!("{field}1\r\n--xyz--{field}"), "something follows"),
        (
            format!("{}--xyz--", format!("{field}1\r\n").repeat(1_001)),
            "more than 1000",
        ),
        (
            one(
                "Content-Disposition: form-data; name=\"a\"\r\nContent-Type: multipart/mixed; boundary=b",
            ),
            "'a' is not valid: a form inside",
        ),
        (
            one("Content-Disposition: form-data; name=\"a\"\r\nContent-Transfer-Encoding: base64"),
            "'a' is not valid: it must not have a transfer encoding",
        ),
    ] {
        let refused = read(&body).expect_err(&body);
        assert!(refused.contains(why), "{refused}: {why}");
    }
}

/// What forms are made of, whole and broken.
const PIECES: &[&[u8]] = &[
    b"--xyz",
    b"--",
    b"\r\n",
    b"\n",
    b"\r\n\r\n",
    b"a",
    b"\xff",
    b"Content-Disposition: form-data; name=\"a\"",
    b"; name=",
    b"\"",
];

proptest! {
    /// Whatever the fields contain, they are found as they were written.
    #[test]
    fn fields_are_found_whatever_they_contain(
        boundary in "[-a-z0-9']{4,70}",
        values in prop::collection::vec("([-\r\na-c:\" ]|--|\r\n--|\\PC){0,40}", 0..6),
    ) {
        let separator = separator(&format!("boundary={boundary}")).expect("valid");
        prop_assume!(values.iter().all(|value| !format!("{value}\r").contains(&format!("--{boundary}"))));
        let mut body = String::new();
        for (at, value) in values.iter().enumerate() {
            body += &format!("--{boundary}\r\nContent-Disposition: form-data; name=\"f{at}\"\r\n\r\n{value}\r\n");
        }
        body += &format!("--{boundary}--\r\n");
        // A value may end like the beginning of the boundary that follows it.
        let count = memchr::memmem::find_iter(body.as_bytes(), &separator.0).count();
        prop_assume!(count == values.len() + 1);
        let found = separator.fields(body.as_bytes()).expect("valid");
        let found: Vec<&str> = found.into_iter().map(|field| &body[field.value]).collect();
        prop_assert_eq!(&found, &values);
        let more = separator.with_first_field(body.as_bytes(), "model", "m");
        let more_fields = separator.fields(&more).expect("valid");
        prop_assert_eq!(more_fields.len(), values.len() + 1);
        prop_assert_eq!(&more[more_fields[0].value.clone()], b"m");
        prop_assert!(more.ends_with(body.as_bytes()));
    }

    /// Any bytes are read or refused, and no field overlaps another.
    #[test]
    fn any_bytes_end(parts in prop::collection::vec(prop::sample::select(PIECES), 0..40)) {
        let body = parts.concat();
        if let Ok(fields) = simple().fields(&body) {
            let mut last = 0;
            for field in fields {
                prop_assert!(field.value.start >= last && field.value.end >= field.value.start);
                last = field.value.end;
            }
        }
    }
}

#[test]
fn a_form_may_begin_with_a_line_break() {
    let plain = one("Content-Disposition: form-data; name=\"a\"");
    let body = format!("\r\n{plain}");
    assert_eq!(read(&body).expect("valid"), read(&plain).expect("valid"));
    let with_model = |body: &str| simple().with_first_field(body.as_bytes(), "model", "m");
    assert_eq!(with_model(&body), with_model(&plain));
}
