//! Removes the Markdown code fence around a response that has to be JSON.
//!
//! A model that is only asked for JSON often adds one. JSON has no line that begins with a backtick.

use crate::conversation::{Content, StreamEvent};

const FENCE: &str = "```";
const FENCE_LINE: &str = "\n```";

/// Most bytes that are held back because they may belong to a fence.
const HELD_MAX: usize = 64;

/// Filters the events of one response.
#[derive(Debug, Default)]
pub(super) struct CodeFenceFilter {
    position: Position,
    /// The end of the text, which may be a part of the fence.
    held: String,
    /// The characters of opening fences, by which later passages move.
    removed: usize,
}

/// Where in a part the stream is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Position {
    /// In a part that is not text, or has no fence.
    #[default]
    Unfenced,
    Start,
    Inside,
    After,
}

impl CodeFenceFilter {
    /// Returns what the client gets of these events.
    pub(super) fn filter(&mut self, events: Vec<StreamEvent>) -> Vec<StreamEvent> {
        let mut out = Vec::with_capacity(events.len());
        for event in events {
            if let StreamEvent::Cite(citation) = event {
                out.push(StreamEvent::Cite(
                    citation.within(&(self.removed..usize::MAX)),
                ));
                continue;
            }
            if let StreamEvent::Append(text) = &event
                && self.position != Position::Unfenced
            {
                self.held.push_str(text);
                let end = self.advance();
                self.release(end, &mut out);
                continue;
            }
            if self.position == Position::Inside && self.held.trim_end().ends_with(FENCE) {
                self.held.clear();
            }
            self.release(self.held.len(), &mut out);
            self.position = match event {
                StreamEvent::Begin(Content::Text(_)) => Position::Start,
                _ => Position::Unfenced,
            };
            out.push(event);
        }
        out
    }

    /// Drops the fence from the held text. Returns how much of the rest can be sent.
    fn advance(&mut self) -> usize {
        if self.position == Position::Start {
            let text = self.held.trim_start();
            let is_fence = text.starts_with(FENCE);
            let may_open = is_fence || FENCE.starts_with(text);
            match after_opening(text).filter(|_| is_fence) {
                Some(rest) => {
                    self.removed += self.held.chars().count() - rest.chars().count();
                    (self.held, self.position) = (rest.to_owned(), Position::Inside);
                }
                None if may_open && self.held.len() <= HELD_MAX => return 0,
                None => self.position = Position::Unfenced,
            }
        }
        match (self.position, self.held.find(FENCE_LINE)) {
            (Position::After, _) => self.held.clear(),
            (Position::Inside, Some(at)) => {
                self.held.truncate(at);
                self.position = Position::After;
            }
            (Position::Inside, None) => {
                let end = self.held.trim_end_matches(['\n', '`']).len();
                return end.max(self.held.len().saturating_sub(HELD_MAX));
            }
            (Position::Start | Position::Unfenced, _) => {}
        }
        self.held.len()
    }

    /// Sends the held text up to `end`.
    fn release(&mut self, end: usize, out: &mut Vec<StreamEvent>) {
        if end > 0 {
            let rest = self.held.split_off(end);
            out.push(StreamEvent::Append(std::mem::replace(&mut self.held, rest)));
        }
    }
}

/// Returns what follows the opening fence and its language. `None` if they may not be complete.
fn after_opening(text: &str) -> Option<&str> {
    let rest = text.trim_start_matches('`');
    let end = rest.find(|it: char| !it.is_alphanumeric() && !matches!(it, ' ' | '\r'))?;
    let on_same_line = || rest.strip_prefix("json").unwrap_or(rest).trim_start();
    Some(rest[end..].strip_prefix('\n').unwrap_or_else(on_same_line))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conversation::Response;

    #[test]
    fn only_a_fence_around_the_whole_text_is_removed_however_it_is_divided() {
        let unchanged = |text| (text, text);
        for (text, expected) in [
            ("```json\n{\"a\": \"ü\"}\n```", "{\"a\": \"ü\"}"),
            ("\n```\n[\n1\n]\n```\nThat is all.", "[\n1\n]"),
            ("```json\n\"```\"\n```\n", "\"```\""),
            ("```json\n{\"cut\n", "{\"cut\n"),
            ("```json {\n}```\n", "{\n}"),
            ("```` json5\r\n{}\n````", "{}"),
            ("```true```", "true"),
            unchanged("{\"code\": \"```\"}\n"),
            unchanged("No:\n```\ntext\n```"),
            unchanged("``"),
        ] {
            let letters: Vec<char> = text.chars().collect();
            for size in 1..=letters.len() {
                let pieces = letters.chunks(size).map(String::from_iter);
                let mut events = vec![StreamEvent::Begin(Content::Text("".into()))];
                events.extend(pieces.map(StreamEvent::Append));
                events.extend(Response::default().into_events().pop());
                let events = CodeFenceFilter::default().filter(events);
                let response = Response::from_events(events).unwrap();
                let expected = Content::Text(expected.into());
                assert_eq!(response.parts[0].content, expected, "pieces of {size}");
            }
        }
    }
}
