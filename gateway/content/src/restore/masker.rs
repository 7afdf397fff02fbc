//! Replaces the findings in a body by placeholders that can be restored.
//!
//! A restored value comes back in the next request, perhaps without the label that gave it away, as in
//! `mysql -pVALUE`. So a request takes two passes. The first collects the findings of all texts, and the
//! second masks these and every other occurrence of their values.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use aho_corasick::{AhoCorasick, AhoCorasickKind, MatchKind};
use regex::Regex;
use ring::hmac;

use super::table::ValueTable;
use super::value::{MaskedValue, unescaped};
use super::{compiled, placeholder};
use crate::body::{Body, Text, TooLarge, escaped};
use crate::detector::Detector;
use crate::difference;

/// The most bytes of distinct values. The automaton that finds them is many times larger.
const VALUE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Shorter values are masked only where they were found.
const REPEATED_MIN: usize = 3;
/// A secret of this length is masked even within a word or a name, unless it could be a word itself.
const DISTINCTIVE_MIN: usize = 8;
/// A finding may end within a line number, which then reaches at most this far beyond it.
const LINE_NUMBER_MAX: usize = 16;

/// A line break and the number that an agent puts before the next line, at any depth of JSON.
static LINE_NUMBER: LazyLock<Regex> =
    LazyLock::new(|| compiled(r"(?:\r?\n|(?:\\+r)?\\+n) *L?[0-9]{1,7} ?(?:\t|\\+t|→|[:|]) *"));

/// The spellings that the found values may have elsewhere, with their kinds.
type Spellings = BTreeMap<String, Arc<str>>;

#[derive(Debug)]
pub struct Masker {
    key: hmac::Key,
    /// By the id of their text.
    spans: BTreeMap<usize, Vec<Span>>,
}

#[derive(Debug)]
struct Span {
    range: Range<usize>,
    /// In upper case.
    kind: Arc<str>,
}

impl Masker {
    pub fn new(secret: &[u8]) -> Self {
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, secret),
            spans: BTreeMap::new(),
        }
    }

    /// Numbered lines become separate values. Their numbers are not in the file, so the model must be
    /// able to leave them out.
    pub fn add_finding(&mut self, text: &Text, range: Range<usize>, kind: &str) {
        let kind = Arc::<str>::from(kind.to_ascii_uppercase());
        let spans = self.spans.entry(text.id).or_default();
        let window = &text.value[..text.value.ceil_char_boundary(range.end + LINE_NUMBER_MAX)];
        let mut start = range.start;
        while start < range.end {
            let gap = LINE_NUMBER
                .find_at(window, start)
                .map_or(range.end..range.end, |gap| gap.range());
            if start < gap.start {
                spans.push(Span {
                    range: start..gap.start.min(range.end),
                    kind: kind.clone(),
                });
            }
            start = gap.end;
        }
    }

    /// Turns the changes that an external service has made to the texts into findings.
    pub fn adopt_changes(&mut self, body: &mut Body) {
        for text in body.texts() {
            let Some(changed) = text.take_edited() else {
                continue;
            };
            for (range, kind) in difference::spans(&text.value, &changed) {
                for part in placeholder::unmasked_parts(&text.value, range) {
                    self.add_finding(text, part, kind);
                }
            }
        }
    }

    /// Masks the findings, and all other occurrences of their values.
    pub fn mask_request(mut self, body: &mut Body) -> Result<ValueTable, TooLarge> {
        let spellings = self.spellings(body)?;
        self.add_occurrences(body, &spellings)?;
        let mut table = ValueTable::default();
        for text in body.texts() {
            if !text.is_signed {
                table.note_client_tags(&text.value);
            }
            let tool = text.tool.take();
            self.mask(text, |placeholder, value| {
                table.insert(placeholder, value, tool.as_deref());
            });
        }
        Ok(table)
    }

    /// Masks what `detector` finds in any of these bodies in all of them, even in signed reasoning. They
    /// are copies that no provider gets.
    pub fn mask_copies(
        secret: &[u8],
        detector: &Detector,
        bodies: &mut [Body],
    ) -> Result<(), TooLarge> {
        let mut maskers = Vec::new();
        let mut spellings = Spellings::new();
        for body in &mut *bodies {
            let mut masker = Self::new(secret);
            for text in body.texts() {
                (text.is_signed, text.has_placeholders) = (false, true);
                for finding in text.scan(detector) {
                    masker.add_finding(text, finding.range, &finding.kind);
                }
            }
            spellings.extend(masker.spellings(body)?);
            maskers.push(masker);
        }
        for (mut masker, body) in maskers.into_iter().zip(bodies) {
            masker.add_occurrences(body, &spellings)?;
            masker.mask_response(body);
        }
        Ok(())
    }

    /// Masks the findings. Those that the request had, too, get the same placeholders as there.
    pub fn mask_response(mut self, body: &mut Body) {
        for text in body.texts() {
            self.mask(text, |_, _| {});
        }
    }

    fn spellings(&self, body: &mut Body) -> Result<Spellings, TooLarge> {
        let mut spellings = BTreeMap::new();
        let mut bytes = 0;
        for text in body.texts() {
            for span in self.spans.get(&text.id).into_iter().flatten() {
                let written = &text.value[span.range.clone()];
                if written.len() < REPEATED_MIN || spellings.contains_key(written) {
                    continue;
                }
                bytes += written.len();
                if bytes > VALUE_BYTES_MAX {
                    return Err(TooLarge);
                }
                let deeper = (0..=2).map(|depth| escaped(written.to_owned(), depth));
                for spelling in deeper
                    .chain(unescaped(written))
                    .chain(ascii_spelling(written))
                {
                    spellings
                        .entry(spelling)
                        .or_insert_with(|| span.kind.clone());
                }
            }
        }
        Ok(spellings)
    }

    fn add_occurrences(&mut self, body: &mut Body, spellings: &Spellings) -> Result<(), TooLarge> {
        let (spellings, kinds): (Vec<_>, Vec<_>) = spellings.iter().unzip();
        if spellings.is_empty() {
            return Ok(());
        }
        let automaton = AhoCorasick::builder()
            .match_kind(MatchKind::LeftmostLongest)
            // It searches only one body, which would not pay for building a DFA.
            .kind(Some(AhoCorasickKind::ContiguousNFA))
            .build(&spellings)
            .map_err(|_| TooLarge)?;
        for text in body.texts() {
            for found in automaton.find_iter(&text.value) {
                let kind = kinds[found.pattern().as_usize()];
                if is_occurrence(text, found.range(), kind) {
                    self.add_finding(text, found.range(), kind);
                }
            }
        }
        Ok(())
    }

    fn mask(&mut self, text: &mut Text, mut keep: impl FnMut(&str, MaskedValue)) {
        let mut spans = self.spans.remove(&text.id).unwrap_or_default();
        spans.sort_by_key(|span| span.range.start);
        spans.dedup_by(|next, first| {
            let overlaps = next.range.start < first.range.end;
            if overlaps {
                first.range.end = first.range.end.max(next.range.end);
                if placeholder::is_secret(&next.kind) {
                    first.kind = next.kind.clone();
                }
            }
            overlaps
        });
        let encoding = text.encoding;
        for span in spans {
            text.mask_leaves(span.range, |leaf| {
                let value = MaskedValue::new(leaf, encoding);
                let placeholder = placeholder::new(&self.key, &span.kind, &value);
                keep(&placeholder, value);
                placeholder
            });
        }
    }
}

/// Spells a value beyond ASCII as Python's `json.dumps` does.
fn ascii_spelling(value: &str) -> Option<String> {
    let spell = |unit: u16| match u8::try_from(unit) {
        Ok(byte) if byte.is_ascii() => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    (!value.is_ascii()).then(|| {
        escaped(value.to_owned(), 1)
            .encode_utf16()
            .map(spell)
            .collect()
    })
}

/// Returns false for a coincidence, such as `Ann` in `Announce`, or a tool named like a weak password.
fn is_occurrence(text: &Text, range: Range<usize>, kind: &str) -> bool {
    if placeholder::overlapping(&text.value, range.clone())
        .next()
        .is_some()
    {
        return false;
    }
    let bytes = text.value.as_bytes();
    let is_distinctive = placeholder::is_secret(kind)
        && range.len() >= DISTINCTIVE_MIN
        && !bytes[range.clone()]
            .iter()
            .all(|byte| byte.is_ascii_lowercase() || *byte == b'_');
    let splits_word = |offset: usize| match bytes.split_at(offset) {
        ([.., b'\\', b'n' | b'r' | b't'] | [.., b'\\', b'u', _, _, _, _], _) => false,
        ([.., left], [right, ..]) => left.is_ascii_alphanumeric() && right.is_ascii_alphanumeric(),
        _ => false,
    };
    is_distinctive
        || text.is_content
            && !text.is_definition
            && !splits_word(range.start)
            && !splits_word(range.end)
}
