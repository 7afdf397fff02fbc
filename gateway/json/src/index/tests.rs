//! Differential tests against `serde_json`.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::Value;

use super::*;
use crate::size::JsonSize;
use crate::surrogates::replace_unpaired;

/// A string in any spelling, long enough to cross blocks.
fn literal() -> impl Strategy<Value = String> {
    let pieces = select(
        &[
            "a",
            "u",
            "n",
            " ",
            "  ",
            "é",
            "你",
            "😀",
            "{",
            "]",
            ",",
            ":",
            "\x7f",
            r"\\",
            r"\\\\\\\\",
            r#"\""#,
            r"\/",
            r"\b",
            r"\f",
            r"\n",
            r"\r",
            r"\t",
            r"\u0020",
            r"\u0000",
            r"\u00E9",
            r"\u4f60",
            r"\ud83d\ude00",
        ][..],
    );
    let lengths = prop_oneof![0..4_usize, 0..90_usize];
    lengths
        .prop_flat_map(move |count| prop::collection::vec(pieces.clone(), count))
        .prop_map(|pieces| format!("\"{}\"", pieces.concat()))
}

fn document() -> impl Strategy<Value = String> {
    let scalars = select(
        &[
            "0", "-0", "12", "-1.50", "1e9", "0.1E-2", "2e+3", "true", "false", "null",
        ][..],
    );
    prop_oneof![literal(), scalars.prop_map(str::to_owned)].prop_recursive(6, 24, 4, |value| {
        let entries = prop::collection::vec((literal(), value), 0..4);
        (entries, any::<bool>(), select(&["", " ", "\r\n\t"][..])).prop_map(
            |(entries, is_object, gap)| {
                let entries = entries.iter().map(|(name, value)| {
                    if is_object {
                        format!("{name}{gap}:{gap}{value}{gap}")
                    } else {
                        format!("{gap}{value}")
                    }
                });
                let (open, close) = if is_object { ('{', '}') } else { ('[', ']') };
                format!(
                    "{gap}{open}{gap}{}{close}{gap}",
                    entries.collect::<Vec<_>>().join(",")
                )
            },
        )
    })
}

fn rebuild(document: &str, value: RawJson<'_>) -> Value {
    assert_eq!(&document[value.range()], value.get());
    match value.get().as_bytes()[0] {
        b'{' => value
            .fields()
            .map(|(name, it)| (name.string().unwrap(), rebuild(document, it)))
            .collect(),
        b'[' => value.items().map(|it| rebuild(document, it)).collect(),
        b'"' => value.string().unwrap().into(),
        _ => serde_json::from_str(value.get()).unwrap(),
    }
}

#[track_caller]
fn agrees(bytes: &[u8]) {
    let (index, text) = (JsonIndex::new(bytes), String::from_utf8_lossy(bytes));
    assert_eq!(
        index.is_ok(),
        serde_json::from_slice::<&RawValue>(bytes).is_ok(),
        "{text}"
    );
    let Ok(index) = index else { return };
    let size = JsonSize::of(bytes);
    assert_eq!(
        (index.values, index.depth),
        (size.values, size.depth),
        "{text}"
    );
    assert_eq!(
        index.has_unpaired,
        replace_unpaired(bytes) != bytes,
        "{text}"
    );
    assert!(size_of_val(&*index.spans) <= bytes.len() / 2);
    if let Ok(expected) = serde_json::from_slice::<Value>(bytes) {
        assert_eq!(
            rebuild(&text, index.root(bytes).unwrap()),
            expected,
            "{text}"
        );
    }
}

/// Calls `check` with all sequences of up to `count` pieces.
fn sequences(start: &str, pieces: &[&str], count: usize, check: &impl Fn(&str)) {
    check(start);
    for piece in pieces.iter().filter(|_| count > 0) {
        sequences(&[start, piece].concat(), pieces, count - 1, check);
    }
}

#[test]
fn all_short_documents_are_judged_alike() {
    let check = |text: &str| agrees(text.as_bytes());
    sequences("", &["{", "}", "[", "]", ",", "\"\":", "1"], 5, &check);
    sequences("", &["0", "1", "-", "+", ".", "e"], 5, &check);
}

#[test]
fn escapes_are_judged_alike_across_the_ends_of_blocks() {
    let pieces = ["\\", "\"", "n", r"\ud800", r"\udc00", "u00", "\n"];
    for offset in (10..17).chain(52..66) {
        let start = format!("\"{}", "x".repeat(offset));
        sequences(&start, &pieces, 3, &|text| {
            agrees(format!("{text}\"").as_bytes())
        });
    }
}

#[test]
fn every_byte_is_judged_alike_in_every_role() {
    for (before, after) in [
        ("\"", "\""),
        ("\"\\", "\""),
        ("\"\\u", "000\""),
        ("[", "]"),
        ("1", ""),
        ("nul", ""),
    ] {
        for (byte, end) in (0..=u8::MAX).flat_map(|it| [(it, 0), (it, 80)]) {
            agrees(
                &[
                    before.as_bytes(),
                    &[byte],
                    after.as_bytes(),
                    &vec![b'\n'; end],
                ]
                .concat(),
            );
        }
    }
}

#[test]
fn deep_nesting_needs_no_stack_and_fills_no_more_than_its_share_of_the_index() {
    for depth in [20, 100, 50_000] {
        let nested = "[".repeat(depth) + &"]".repeat(depth);
        agrees(format!("[{nested},{nested},\"{}\"]", "x".repeat(50)).as_bytes());
    }
}

proptest! {
    #[test]
    fn documents_and_their_mutations_are_judged_alike(
        document in document(),
        edits in prop::collection::vec((any::<Index>(), select(&b"\"\\{}[],: u0d.e-\n\xc3"[..])), 4),
    ) {
        agrees(document.as_bytes());
        for (at, byte) in edits {
            let (before, after) = document.as_bytes().split_at(at.index(document.len()));
            for (inserted, rest) in [(&[byte][..], after), (&[byte], &after[1..]), (&[], &after[1..]), (&[], &[])] {
                agrees(&[before, inserted, rest].concat());
            }
        }
    }

    #[test]
    fn a_string_is_measured_as_its_text(literal in literal(), next in literal()) {
        let text: String = serde_json::from_str(&literal).unwrap();
        let expected = StringInfo {
            length: literal.len() - 2,
            text_bytes: text.len(),
            padding: text.as_bytes().windows(2).filter(|pair| pair == b"  ").count(),
            has_escapes: literal.replace(r"\/", "").contains('\\'),
            has_unpaired: false,
        };
        let rest = literal[1..].to_owned() + &next;
        prop_assert_eq!(scan_string(rest.as_bytes()), Some(expected));
        // Processors without wider vectors run other instructions.
        let baseline = string::scan_long(fearless_simd::Level::baseline(), rest.as_bytes());
        prop_assert_eq!(baseline, Some(expected));
    }
}
