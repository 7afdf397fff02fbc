//! The sources that a response cites.

use std::ops::Range;

use crate::json_view::Json;

/// Most citations of one response.
pub(crate) const CITATIONS_MAX: usize = 1024;

/// Most bytes of a URL or an id, and of a title or an excerpt. Each citation repeats its source.
const URL_MAX: usize = 4096;
const TEXT_MAX: usize = 1024;

/// A passage of a response and its source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Citation {
    pub(crate) source: Source,
    /// Counts the characters of all text parts together. `0..0` if the provider names no passage.
    pub(crate) span: Range<usize>,
}

/// A web page or, without a URL, a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) url: Option<String>,
    /// The provider's id of the document.
    pub(crate) file_id: Option<String>,
    /// May be empty.
    pub(crate) title: String,
    /// What the source says; may be empty.
    pub(crate) excerpt: String,
}

impl Source {
    /// Reads a URL, or an object of any protocol: these differ only in the names of their fields.
    /// `None` if it says nothing about a source.
    pub(crate) fn read(value: Json<'_>) -> Option<Self> {
        let first = |names: &[&str]| names.iter().find_map(|name| value.at(name).text());
        let fits = |text: &String| text.len() <= URL_MAX;
        let url = first(&["url", "uri"])
            .or_else(|| value.at("location").at("web").at("url").text())
            .or_else(|| {
                first(&["source"])
                    .or_else(|| value.text())
                    .filter(|it| it.contains("://"))
            });
        let excerpt = first(&["cited_text", "text", "content", "snippet"]).or_else(|| {
            value
                .at("sourceContent")
                .items()
                .find_map(|it| it.at("text").text())
        });
        let source = Source {
            url: url.filter(fits),
            file_id: first(&["file_id"]).filter(fits),
            title: shortened(first(&["title", "document_title", "filename", "source"])),
            excerpt: shortened(excerpt),
        };
        (source != Source::default()).then_some(source)
    }

    /// Cites this source for a passage.
    pub(crate) fn cited_for(self, span: Range<usize>) -> Citation {
        Citation { source: self, span }
    }
}

fn shortened(text: Option<String>) -> String {
    let text = text.unwrap_or_default();
    text[..text.floor_char_boundary(TEXT_MAX)].to_owned()
}

impl Citation {
    /// Limits the passage to a part of the text, and counts from the start of that part.
    pub(crate) fn within(mut self, part: &Range<usize>) -> Self {
        let inside = |at: usize| at.min(part.end).saturating_sub(part.start);
        self.span = inside(self.span.start.min(self.span.end))..inside(self.span.end);
        self
    }

    /// Moves the passage behind `offset` characters of earlier text.
    pub(crate) fn after(mut self, offset: usize) -> Self {
        self.span = self.span.start.saturating_add(offset)..self.span.end.saturating_add(offset);
        self
    }
}

/// Gives each citation to the text part in which its passage ends.
#[derive(Debug)]
pub(crate) struct CitationsByPart {
    /// Those that no part has taken.
    pub(crate) left: Vec<Citation>,
    /// The characters of the last part.
    pub(crate) part: Range<usize>,
}

impl CitationsByPart {
    pub(crate) fn new(left: Vec<Citation>) -> Self {
        CitationsByPart { left, part: 0..0 }
    }

    /// Takes the citations of the next part.
    pub(crate) fn take(&mut self, text: &str) -> Vec<Citation> {
        if text.is_empty() || self.left.is_empty() {
            return Vec::new();
        }
        let end = self.part.end + text.chars().count();
        self.part = self.part.end..end;
        self.left.extract_if(.., |it| it.span.end <= end).collect()
    }
}

/// Collects citations that belong to whole blocks of text, as in Messages and Converse.
#[derive(Debug, Default)]
pub(crate) struct BlockCitations {
    block: Range<usize>,
    sources: Vec<Source>,
}

impl BlockCitations {
    pub(crate) fn add_text(&mut self, text: &str) {
        self.block.end += text.chars().count();
    }

    /// Adds one citation or a list.
    pub(crate) fn add(&mut self, citations: Json<'_>) {
        let room = CITATIONS_MAX - self.sources.len();
        self.sources
            .extend(citations.one_or_many().filter_map(Source::read).take(room));
    }

    /// Ends the block and returns its citations.
    pub(crate) fn end_block(&mut self) -> impl Iterator<Item = Citation> {
        let block = self.block.clone();
        self.block.start = block.end;
        self.sources
            .drain(..)
            .map(move |it| it.cited_for(block.clone()))
    }
}
