//! Citations as `groundingMetadata` and `citationMetadata`, whose offsets count bytes.

use std::ops::Range;

use serde_json::{Value, json};

use crate::conversation::{CITATIONS_MAX, Citation, Source};
use crate::json_view::{self, Json};

/// Most bytes of text that are kept to convert offsets. A later citation has no passage.
const TEXT_MAX: usize = 256 * 1024;
/// Most bytes of a passage that its segment repeats.
const SEGMENT_MAX: usize = 4096;

/// The citations of one response that is read or written.
#[derive(Debug, Default)]
pub(super) struct Grounding {
    text: String,
    /// The `groundingChunks` that were read. Their indexes count through all events.
    chunks: Vec<Option<Source>>,
    citations: Vec<Citation>,
}

impl Grounding {
    pub(super) fn add_text(&mut self, text: &str) {
        let room = TEXT_MAX.saturating_sub(self.text.len());
        self.text.push_str(&text[..text.ceil_char_boundary(room)]);
    }

    pub(super) fn add(&mut self, citation: Citation) {
        if self.citations.len() < CITATIONS_MAX && !self.citations.contains(&citation) {
            self.citations.push(citation);
        }
    }

    /// Reads `groundingMetadata`.
    pub(super) fn read(&mut self, metadata: Json<'_>) {
        let [chunks, supports] = metadata.pick(["groundingChunks", "groundingSupports"]);
        let chunks: Vec<_> = chunks.items().take(CITATIONS_MAX).map(read_chunk).collect();
        // An event may repeat the earlier ones.
        let new = chunks.strip_prefix(&*self.chunks).unwrap_or(&chunks);
        self.chunks.extend_from_slice(new);
        self.chunks.truncate(CITATIONS_MAX);
        for support in supports.items().take(CITATIONS_MAX) {
            let span = self.passage(support.at("segment")).unwrap_or_default();
            for index in support.at("groundingChunkIndices").items() {
                if let Some(source) = index.index().and_then(|at| self.chunks.get(at)?.clone()) {
                    self.add(source.cited_for(span.clone()));
                }
            }
        }
    }

    /// Reads `citationMetadata`, whose list has another name at Vertex.
    pub(super) fn read_recitations(&mut self, metadata: Json<'_>) {
        let lists = metadata.pick(["citationSources", "citations"]);
        for item in lists.into_iter().flat_map(Json::items).take(CITATIONS_MAX) {
            if let Some(source) = Source::read(item) {
                self.add(source.cited_for(self.passage(item).unwrap_or_default()));
            }
        }
    }

    /// Returns what was read, including the sources that support no passage.
    pub(super) fn into_citations(mut self) -> Vec<Citation> {
        for source in std::mem::take(&mut self.chunks).into_iter().flatten() {
            if self.citations.iter().all(|it| it.source != source) {
                self.add(source.cited_for(0..0));
            }
        }
        self.citations
    }

    /// Returns the characters of a segment. Its text decides, because its offsets may count from the
    /// start of a part, or be off by a few bytes.
    fn passage(&self, segment: Json<'_>) -> Option<Range<usize>> {
        let [start, end, text] = segment.pick(["startIndex", "endIndex", "text"]);
        let mut bytes = start.index().unwrap_or(0)..end.index().unwrap_or(0);
        if let Some(text) = text.text()
            && self.text.get(bytes.clone()) != Some(&*text)
            && let Some(at) = self.text.find(&text)
        {
            bytes = at..at + text.len();
        }
        let start = self.text.get(..bytes.start)?.chars().count();
        Some(start..start + self.text.get(bytes)?.chars().count())
    }

    /// Writes `groundingMetadata`; `None` without citations.
    pub(super) fn write(&self) -> Option<Value> {
        let (mut sources, mut supports) = (Vec::<&Source>::new(), Vec::new());
        for group in self.citations.chunk_by(|one, next| one.span == next.span) {
            let mut indexes = Vec::new();
            for Citation { source, .. } in group {
                let known = sources
                    .iter()
                    .position(|it| *it == source || it.url.is_some() && it.url == source.url);
                indexes.push(known.unwrap_or(sources.len()));
                sources.extend(known.is_none().then_some(source));
            }
            indexes.dedup();
            if let Some(segment) = self.segment(&group[0].span) {
                supports.push(json!({"segment": segment, "groundingChunkIndices": indexes}));
            }
        }
        let chunks: Vec<Value> = sources.into_iter().map(write_chunk).collect();
        (!chunks.is_empty())
            .then(|| json!({"groundingChunks": chunks, "groundingSupports": supports}))
    }

    fn segment(&self, span: &Range<usize>) -> Option<Value> {
        let (start, end) = (self.offset(span.start)?, self.offset(span.end)?);
        let text = self.text.get(start..end).filter(|_| end > 0)?;
        let text = (text.len() <= SEGMENT_MAX).then_some(text);
        Some(json!({"startIndex": start, "endIndex": end, "text": text}))
    }

    /// Returns the bytes of the first characters.
    fn offset(&self, characters: usize) -> Option<usize> {
        let mut rest = self.text.chars();
        if let Some(last) = characters.checked_sub(1) {
            rest.nth(last)?;
        }
        Some(self.text.len() - rest.as_str().len())
    }
}

/// A chunk has one field, which is named after its kind: `web`, `maps` and others.
fn read_chunk(chunk: Json<'_>) -> Option<Source> {
    json_view::fields(chunk.0).find_map(|(_, value)| Source::read(Json(value)))
}

fn write_chunk(source: &Source) -> Value {
    match &source.url {
        Some(url) => json!({"web": {"uri": url, "title": source.title}}),
        None => json!({"retrievedContext": {"title": source.title, "text": source.excerpt}}),
    }
}
