//! Forms and the audio files in them: the provider's copy differs in the model only.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, header};

use crate::ApiOperation;
use crate::request::{BodyReader, Separator, upstream_body};

const CONTENT_TYPE: &str = "multipart/form-data; boundary=boundary";
const BEFORE_FILE: &[u8] =
    b"--boundary\r\nContent-Disposition: form-data; name=\"model\"\r\n\r\nm\r\n\
    --boundary\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\n";

/// Checks the input as a form, and as the file of one.
pub fn form(bytes: &[u8]) {
    check(Bytes::copy_from_slice(bytes));
    check([BEFORE_FILE, bytes, b"\r\n--boundary--"].concat().into());
}

fn check(body: Bytes) {
    let content_type = (header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    let form = Separator::read(&HeaderMap::from_iter([content_type])).ok();
    for endpoint in [ApiOperation::Transcriptions, ApiOperation::ImageEdits] {
        let reader = BodyReader {
            endpoint,
            named: None,
            form: form.clone(),
            max_depth: 1,
        };
        let Ok(facts) = reader.facts(&body) else {
            continue;
        };
        let copy = upstream_body(&body, &facts, "another", false);
        let read = reader.facts(&copy).expect("the copy is valid, too");
        assert_eq!(read.model, "another");
        assert_eq!(
            (read.stream, read.prompt_bytes, read.units, &read.terms),
            (facts.stream, facts.prompt_bytes, facts.units, &facts.terms)
        );
        assert_eq!(upstream_body(&copy, &read, &facts.model, false), body);
    }
}
