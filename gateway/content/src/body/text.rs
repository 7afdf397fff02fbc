//! One text of a body, and the changes to it.
//!
//! A text that is JSON stays JSON, whatever span is masked. Only the leaves within the span change,
//! escapes stay whole, and a masked number becomes a string. The end of that number may not have
//! arrived yet, so its closing quote is added when the lexer gets there.
//!
//! Example: masking the number in `{"pin":1234}` with `[PIN]` takes three edits: a quote before the
//! number, the placeholder in place of its 4 bytes, and a quote after it. The result is `{"pin":"[PIN]"}`.

use std::ops::Range;
use std::sync::Arc;

use gateway_protocol::{json_text, text_file};

use super::json_lexer::{JsonLexer, Role, Token};
use super::{Encoding, Purpose};
use crate::detector::{Cursor, Detector, Finding, Kind};

/// How often the rest of a match that spans several JSON values is searched again. After that, all
/// remaining values in the match are masked.
const RESCANS_MAX: usize = 64;

/// Who has written a text of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Author {
    /// The text is outside the messages, like a system prompt, so the model reads it before any message.
    #[default]
    Instructions,
    /// A user, or a tool.
    Client,
    Model,
}

/// One piece of text that guardrails check: a string in a JSON body, a text file embedded in the body, or a
/// text that is joined from several parts.
#[derive(Debug, Default)]
pub struct Text {
    /// Identifies the text within its body.
    pub id: usize,
    pub value: String,
    /// False for a name or a setting, which is not sent to external guardrails.
    pub is_content: bool,
    /// True if the text belongs to a tool definition or to a schema.
    pub is_definition: bool,
    /// True if the provider has signed the text. Edits are then not applied, because it would refuse them.
    pub is_signed: bool,
    pub(crate) author: Author,
    /// In a request: the name of the tool, if this text is part of an earlier tool call of the model.
    pub(crate) tool: Option<Box<str>>,
    /// Set if the text was decoded from a base64 file: the prefix to write before the encoded file.
    pub(super) file_prefix: Option<Box<str>>,
    /// True if the text may contain placeholders that will be restored. Scans ignore matches inside them.
    pub has_placeholders: bool,
    pub(crate) encoding: Encoding,
    /// The start offset and the purpose of each part of the text. Filled only when a response is restored.
    pub(super) purposes: Vec<(usize, Purpose)>,
    /// True while the stream can still append text.
    pub(super) is_open: bool,
    pub(super) cursor: Cursor,
    /// The name of the rule (a kind of data or a pattern) that matched first in this text, if any did.
    pub(super) first_rule: Option<Arc<str>>,
    /// Byte ranges of `value` and their replacements, sorted and without overlap.
    pub(super) edits: Vec<(Range<usize>, String)>,
    /// True if [`Text::replace`] has replaced the whole text. The replacement may not be valid JSON.
    pub(super) is_replaced: bool,
    /// Tracks the JSON structure within the text. It is created only when the text is masked or streamed.
    pub(super) lexer: Option<Box<JsonLexer>>,
    /// Masking turns a number into a string. While its closing quote is still missing, this is the number of
    /// nested JSON strings around it.
    pub(super) open_quote: Option<usize>,
}

/// The part of a masked span that lies within one JSON string or number.
#[derive(Clone, Copy, Debug)]
pub struct Leaf<'a> {
    /// The masked bytes as they stand in the text, with their JSON escapes.
    pub written: &'a str,
    /// All of the text before this leaf.
    pub before: &'a str,
    /// The number of nested JSON strings that enclose this leaf.
    pub depth: usize,
    /// True if the leaf is not a string but, for example, a number. Masking then puts it in quotes.
    pub is_scalar: bool,
}

impl Text {
    /// Scans the text that has arrived since the last call, and returns the findings.
    pub fn scan(&mut self, detector: &Detector) -> Vec<Finding> {
        let mut matches = detector.scan(&self.value, &mut self.cursor, !self.is_open);
        if self.has_placeholders {
            matches = self.outside_placeholders(&matches);
        }
        let Some(first) = matches.first() else {
            return matches;
        };
        self.first_rule.get_or_insert_with(|| first.kind.clone());
        let mut lexer = self.lexer.as_deref().cloned().unwrap_or_default();
        let mut findings = Vec::new();
        for finding in matches {
            let mut pending = vec![finding];
            let mut rescans = 0;
            while let Some(finding) = pending.pop() {
                if rescans < RESCANS_MAX
                    && let Some(first) = self.within_first_leaf(&finding, &mut lexer, detector)
                {
                    let rest = self.rescan(first.range.end..finding.range.end, detector);
                    pending.extend(rest.into_iter().rev());
                    findings.push(first);
                    rescans += 1;
                } else {
                    findings.push(finding);
                }
            }
        }
        findings
    }

    /// Narrows a finding to the JSON string in which it begins, because a pattern such as `token=\S+` runs
    /// past the string's end. Returns `None` if the string alone has no match. Secrets are not narrowed,
    /// because a private key may be a list of lines.
    fn within_first_leaf(
        &self,
        finding: &Finding,
        lexer: &mut JsonLexer,
        detector: &Detector,
    ) -> Option<Finding> {
        let range = &finding.range;
        if &*finding.kind == Kind::Secret.as_str() || !self.value[range.clone()].contains('"') {
            return None;
        }
        lexer.skip_to_end(&self.value[..range.start]);
        let tokens = lexer.clone().joined_tokens(&self.value[..range.end]);
        let [leaf, _, ..] = &tokens[..] else {
            return None;
        };
        let shorter = self.rescan(range.start..leaf.range.end, detector).pop()?;
        (shorter.range == leaf.range).then_some(shorter)
    }

    fn rescan(&self, range: Range<usize>, detector: &Detector) -> Vec<Finding> {
        let mut findings = detector.scan(&self.value[range.clone()], &mut Cursor::default(), true);
        for finding in &mut findings {
            finding.range = range.start + finding.range.start..range.start + finding.range.end;
        }
        findings
    }

    /// Replaces a span by plain text. If it covers several JSON strings or numbers, the first one gets the
    /// placeholder, and the others lose their part of the span. Spans must be masked in their order.
    pub fn mask_range(&mut self, range: Range<usize>, placeholder: &str) {
        let mut placeholder = placeholder.to_owned();
        self.mask_leaves(range, |_| std::mem::take(&mut placeholder));
    }

    /// Replaces each [`Leaf`] of a span by the plain text that `placeholder_of` returns for it. In a text
    /// that is not JSON, the whole span is one leaf.
    pub fn mask_leaves(
        &mut self,
        range: Range<usize>,
        mut placeholder_of: impl FnMut(Leaf<'_>) -> String,
    ) {
        self.advance_lexer(range.start);
        let lexer = self.lexer.get_or_insert_default();
        for token in lexer.joined_tokens(&self.value[..range.end]) {
            self.close_quote_before(&token);
            if token.role == Role::Syntax || token.range.start < range.start {
                continue;
            }
            if let Role::Scalar { start } = token.role
                && self.open_quote.replace(token.depth).is_none()
            {
                self.insert_quote(start, token.depth);
            }
            let is_scalar = token.role != Role::Text;
            let placeholder = placeholder_of(Leaf {
                written: &self.value[token.range.clone()],
                before: &self.value[..token.range.start],
                depth: token.depth,
                is_scalar,
            });
            let written = escaped(placeholder, token.depth + usize::from(is_scalar));
            self.edits.push((token.range, written));
        }
    }

    /// Replaces the whole text. If the original is JSON, the body keeps it valid JSON when it releases the
    /// text.
    pub fn replace(&mut self, text: &str) {
        self.is_replaced = true;
        self.edits = vec![(0..self.value.len(), text.to_owned())];
    }

    /// Adds the closing quotes that masked numbers still lack, in the scanned part or, with `all`, in the
    /// whole text.
    pub(super) fn settle(&mut self, all: bool) {
        if self.is_open || self.open_quote.is_some() {
            self.advance_lexer(if all {
                self.value.len()
            } else {
                self.cursor.offset
            });
        }
    }

    /// Returns the length of the prefix that can no longer change. It excludes an unfinished JSON number,
    /// which needs an opening quote if it is masked later.
    pub(super) fn settled_len(&self) -> usize {
        match &self.lexer {
            Some(lexer) if self.is_open => lexer.settled_offset,
            _ => self.cursor.offset,
        }
    }

    /// Returns true if the whole text has been scanned without a finding.
    pub(super) fn is_clean(&self) -> bool {
        self.first_rule.is_none() && self.cursor.offset == self.value.len()
    }

    fn advance_lexer(&mut self, end: usize) {
        while let Some(token) = self
            .lexer
            .get_or_insert_default()
            .next_token(&self.value[..end])
        {
            self.close_quote_before(&token);
        }
    }

    fn close_quote_before(&mut self, token: &Token) {
        if !matches!(token.role, Role::Scalar { .. })
            && let Some(depth) = self.open_quote.take()
        {
            self.insert_quote(token.range.start, depth);
        }
    }

    fn insert_quote(&mut self, offset: usize, depth: usize) {
        self.edits
            .push((offset..offset, escaped("\"".to_owned(), depth)));
    }

    /// Returns the byte range `part` of the text with its edits applied, or `None` if it has none. A
    /// replacement that spans several parts goes into the part in which the replaced text begins.
    pub(super) fn edited(&self, part: &Range<usize>) -> Option<String> {
        let first = self
            .edits
            .partition_point(|(range, _)| range.start < part.start && range.end <= part.start);
        let mut edits = self.edits[first..]
            .iter()
            .take_while(|(range, _)| range.start < part.end)
            .peekable();
        edits.peek()?;
        let (mut edited, mut copied) = (String::new(), part.start);
        for (range, replacement) in edits {
            if range.start >= part.start {
                edited.extend([&self.value[copied..range.start], replacement]);
            }
            copied = range.end.min(part.end);
        }
        Some(edited + &self.value[copied..part.end])
    }

    /// Returns an edited part, encoded as the body needs it: in base64 for a file, or as a JSON string.
    /// `None` if the part has no edits or the text is signed.
    pub(super) fn written(&self, part: &Range<usize>, is_json_value: bool) -> Option<String> {
        let mut edited = self.edited(part).filter(|_| !self.is_signed)?;
        if let Some(prefix) = &self.file_prefix {
            edited = [prefix, &*text_file::encode(&edited)].concat();
        }
        let is_string = is_json_value && self.encoding != Encoding::RestoredNumber;
        Some(if is_string {
            json_text(&edited)
        } else {
            edited
        })
    }
}

/// Writes a text as the content of `depth` nested JSON strings.
pub(crate) fn escaped(text: String, depth: usize) -> String {
    (0..depth).fold(text, |text, _| {
        let quoted = json_text(&text);
        quoted[1..quoted.len() - 1].to_owned()
    })
}
