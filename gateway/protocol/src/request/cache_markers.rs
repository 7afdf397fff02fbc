//! Finds the fields `cache_control`, with which a request marks what the provider should cache.
//!
//! Clients move these markers to the end of the conversation in each turn. The provider ignores them when it
//! compares prompts, so a hash of the prompt must ignore them too.

use std::ops::Range;

use crate::json_index::RawJson;

const NAME: &[u8] = b"cache_control";

/// Anthropic allows four markers. Any beyond this number are hashed like other text.
const MAX_MARKERS: usize = 8;

/// The places in a body that may have a marker. They spare all other messages a search.
#[derive(Debug, Default)]
pub(super) struct CacheMarkers {
    addresses: [usize; MAX_MARKERS],
    count: usize,
}

impl CacheMarkers {
    /// Searches a body that no other pass has observed.
    pub(super) fn search(body: RawJson<'_>) -> Self {
        let (text, mut markers) = (body.get().as_bytes(), Self::default());
        for at in memchr::memmem::find_iter(text, b"\"cache_control\"") {
            markers.observe(&text[at + 1..][..NAME.len()]);
        }
        markers
    }

    /// Looks at the name of a field, which must be a slice of the body.
    #[inline(always)]
    pub(super) fn observe(&mut self, name: &[u8]) {
        if matches!(name, b"cache_control") && self.count < MAX_MARKERS {
            self.addresses[self.count] = name.as_ptr().addr();
            self.count += 1;
        }
    }

    /// Returns the markers of a message or block, in order, as ranges of its JSON. Without these ranges, it
    /// is the JSON that the client would write without markers.
    pub(super) fn of(&self, part: RawJson<'_>) -> Vec<Range<usize>> {
        if self.count == 0 {
            return Vec::new();
        }
        let start = part.get().as_ptr().addr();
        let is_inside = |address: &usize| (start..start + part.get().len()).contains(address);
        if !self.addresses[..self.count].iter().any(is_inside) {
            return Vec::new();
        }
        let blocks = part.field("content").into_iter().flat_map(RawJson::items);
        let offset = part.range().start;
        let markers = blocks.chain([part]).filter_map(marker).take(MAX_MARKERS);
        let mut markers = Vec::from_iter(markers.map(|it| it.start - offset..it.end - offset));
        markers.sort_by_key(|marker| marker.start);
        markers
    }
}

/// Returns the place of an object's marker in the body, with the comma that separates it from a neighbour.
fn marker(object: RawJson<'_>) -> Option<Range<usize>> {
    let (mut fields, mut previous_end) = (object.fields(), None);
    while let Some((name, value)) = fields.next() {
        if name.get().trim_matches('"').as_bytes() == NAME {
            return Some(match previous_end {
                Some(previous_end) => previous_end..value.range().end,
                None => name.range().start..fields.next()?.0.range().start,
            });
        }
        previous_end = Some(value.range().end);
    }
    None
}

/// Returns the JSON of a message whose content is one block of text, with that text as a plain string. Some
/// clients write a block only while it needs a marker.
pub(super) fn with_plain_content(message: RawJson<'_>) -> Option<[&str; 3]> {
    let content = message.field("content")?;
    let mut blocks = content.items();
    let text = blocks
        .next()?
        .field("text")
        .filter(|_| blocks.next().is_none())?;
    let (offset, json) = (message.range().start, message.get());
    let Range { start, end } = content.range();
    Some([&json[..start - offset], text.get(), &json[end - offset..]])
}
