//! Measures the built-in detectors: recall of personal data, and time per request.
//!
//! Usage: `detectors DATASET SOURCE_DIRECTORY`. The dataset is `data/synth_dataset_v2.json` of
//! <https://github.com/microsoft/presidio-research>.

#![expect(clippy::print_stdout, reason = "it prints a report")]

use std::error::Error;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use gateway_content::body::{Body, Format};
use gateway_content::detector::{Cursor, Detector, Kind};
use ring::hmac;
use serde::Deserialize;
use serde_json::json;

const LABELS: [(&str, Kind); 6] = [
    ("EMAIL_ADDRESS", Kind::Email),
    ("CREDIT_CARD", Kind::Card),
    ("IBAN_CODE", Kind::Iban),
    ("US_SSN", Kind::Ssn),
    ("IP_ADDRESS", Kind::Ip),
    ("PHONE_NUMBER", Kind::Phone),
];

#[derive(Deserialize)]
struct Sample {
    full_text: String,
    spans: Vec<Span>,
}

#[derive(Deserialize)]
struct Span {
    entity_type: String,
    entity_value: String,
}

fn main() -> Result<(), Box<dyn Error>> {
    let [_, dataset, directory] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: detectors DATASET SOURCE_DIRECTORY".into());
    };
    let samples: Vec<Sample> = serde_json::from_slice(&std::fs::read(dataset)?)?;
    let detector = Detector::new(&Kind::ALL, &[])?;
    let scan = |text: &str| detector.scan(text, &mut Cursor::default(), true);
    for (label, kind) in LABELS {
        let (mut labelled, mut found, mut wrong) = (0, 0, 0);
        for Sample { full_text, spans } in &samples {
            let expected = Vec::from_iter(
                spans
                    .iter()
                    .filter(|it| it.entity_type == label)
                    .map(|it| &*it.entity_value),
            );
            let values = Vec::from_iter(
                scan(full_text)
                    .into_iter()
                    .filter(|it| *it.kind == *kind.as_str())
                    .map(|it| &full_text[it.range]),
            );
            labelled += expected.len();
            found += expected.iter().filter(|it| values.contains(it)).count();
            wrong += values.iter().filter(|it| !expected.contains(it)).count();
        }
        println!(
            "{}: {found} of {labelled} found exactly, {wrong} other findings",
            kind.as_str()
        );
    }

    let mut code = String::new();
    read_sources(Path::new(directory), &mut code)?;
    time("source code", &detector, &code)?;
    time(
        "the dataset",
        &detector,
        &Vec::from_iter(samples.into_iter().map(|it| it.full_text))
            .join("\n")
            .repeat(2),
    )
}

/// Times all that a request needs: reading the JSON, the search, masking and writing.
fn time(name: &str, detector: &Detector, text: &str) -> Result<(), Box<dyn Error>> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"key");
    let mut times = Vec::new();
    for chunk in text.as_bytes().chunks_exact(200_000).cycle().take(500) {
        let messages = chunk
            .chunks(2_000)
            .map(|it| json!({"role": "user", "content": String::from_utf8_lossy(it)}));
        let request =
            Bytes::from(json!({"model": "m", "messages": Vec::from_iter(messages)}).to_string());
        let started = Instant::now();
        let mut body = Body::new(Format::Document);
        body.push(request, true)?;
        for text in body.texts() {
            text.scan(detector).iter().for_each(|finding| {
                text.mask_range(finding.range.clone(), &finding.placeholder(&key))
            });
        }
        std::hint::black_box(body.release(true));
        times.push(started.elapsed());
    }
    times.sort();
    let at = |percent: usize| {
        times
            .get(times.len() * percent / 100)
            .ok_or("less than 200 kB of text")
    };
    println!(
        "200 kB of {name} in 100 messages: median {:?}, p95 {:?}",
        at(50)?,
        at(95)?
    );
    Ok(())
}

/// Leaves out tests, which have sensitive values on purpose.
fn read_sources(path: &Path, code: &mut String) -> std::io::Result<()> {
    if path.is_dir() {
        for entry in path.read_dir()? {
            let entry = entry?;
            if !["test", "site-packages"]
                .iter()
                .any(|it| entry.file_name().to_string_lossy().contains(it))
            {
                read_sources(&entry.path(), code)?;
            }
        }
    } else if path.extension().is_some_and(|it| it == "rs" || it == "py") {
        code.push_str(&String::from_utf8_lossy(&std::fs::read(path)?));
    }
    Ok(())
}
