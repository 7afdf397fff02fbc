//! Recall on the notations in `gateway/content/corpus`. `--nocapture` shows the figures.

use std::ops::Range;

use ring::digest::{SHA512, digest};

use crate::detector::{Cursor, Detector, Kind};

pub(super) const TUNING: &str = include_str!("../../../corpus/tuning.txt");
const HELD_OUT: &str = include_str!("../../../corpus/held_out.txt");

const ALPHANUMERIC: &str = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";

pub(super) struct Sample {
    pub(super) text: String,
    secrets: Vec<Range<usize>>,
}

/// Fills each notation `rounds` times. The values are the same in every run.
pub(super) fn samples(notations: &str, rounds: usize) -> Vec<Sample> {
    let mut samples = Vec::new();
    for notation in notations.lines().filter(|line| !line.starts_with("## ")) {
        for round in 0..rounds {
            let mut text = String::new();
            let mut secrets = Vec::new();
            for (index, part) in notation.replace('⏎', "\n").split(['«', '»']).enumerate() {
                if index % 2 == 0 {
                    text += part;
                } else {
                    let start = text.len();
                    text += &generate(part, round, &format!("{notation} {round} {index}"));
                    secrets.push(start..text.len());
                }
            }
            samples.push(Sample { text, secrets });
        }
    }
    samples
}

fn generate(marker: &str, round: usize, seed: &str) -> String {
    let random = digest(&SHA512, seed.as_bytes());
    let random = random.as_ref();
    let (alphanumerics, symbols, length) = match (marker, round % 5) {
        ("pem", _) => (62, "+/", 64),
        ("password" | "url", 0) => (62, "", 12),
        ("password" | "url", 1) => {
            let word = ["Autumn", "Liverpool", "marigold", "BlueHeron"][usize::from(random[0] % 4)];
            return format!("{word}20{}", 10 + random[1] % 20);
        }
        ("password", 2) => (62, "!@#$%^&*", 16),
        ("password" | "url", _) => (62, "-_", 24),
        (_, 0) => (16, "", 32),
        (_, 1) => (36, "", 20),
        ("token", 2) => (62, "+/", 40),
        ("token", 3) => (62, "-_", 64),
        _ => (62, "", 32),
    };
    let alphabet = [&ALPHANUMERIC[..alphanumerics], symbols]
        .concat()
        .into_bytes();
    random[..length]
        .iter()
        .map(|byte| char::from(alphabet[usize::from(*byte) % alphabet.len()]))
        .collect()
}

/// A sample counts only if findings cover every character of its secrets.
fn assert_recall(name: &str, notations: &str, percent: usize) {
    let detector = Detector::new(&[Kind::Secret], &[]).unwrap();
    let samples = samples(notations, 10);
    let is_found = |sample: &&Sample| {
        let findings = detector.scan(&sample.text, &mut Cursor::default(), true);
        let is_covered = |offset| {
            findings
                .iter()
                .any(|finding| finding.range.contains(&offset))
        };
        sample.secrets.iter().cloned().flatten().all(is_covered)
    };
    let (found, missed): (Vec<_>, Vec<_>) = samples.iter().partition(is_found);
    if notations == TUNING {
        for sample in missed {
            println!("missed: {:?}", sample.text);
        }
    }
    println!("{name}: {} of {} found", found.len(), samples.len());
    assert!(found.len() * 100 >= samples.len() * percent);
}

#[test]
fn recall_on_the_tuning_part() {
    assert_recall("tuning", TUNING, 93);
}

#[test]
fn recall_on_the_held_out_part() {
    assert_recall("held out", HELD_OUT, 90);
}
