//! Configuration files: every problem names a line of the file, and the document that
//! `GET /api/config` shows can be read again.
#![no_main]

use std::path::PathBuf;

use gateway_config::{Document, Problem, References, check, parse_all, redacted};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let verdict = read(text).and_then(|document| {
        let shown = redacted(&document);
        let again = read(&format!("{shown:#}")).expect("what is shown is valid");
        assert_eq!(redacted(&again), shown);
        check(&document, References::Skip)
    });
    if let Err(problems) = &verdict {
        assert!(!problems.is_empty(), "refused without a reason");
    }
    let breaks = text.bytes().filter(|byte| matches!(byte, b'\n' | b'\r'));
    let lines = breaks.count() + 1;
    for problem in verdict.unwrap_or_else(|problems| problems) {
        assert!((1..=lines).contains(&(problem.line as usize)), "{problem}");
    }
});

fn read(text: &str) -> Result<Document, Vec<Problem>> {
    parse_all(&[(PathBuf::from("t.yaml"), text.to_owned())])
}
