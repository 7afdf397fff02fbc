//! Collects the citations of a response.

use crate::conversation::{CITATIONS_MAX, Citation, Source};
use crate::json_view::Json;
use crate::openai::annotations;

/// The annotations of the message, and the lists of sources that Perplexity and xAI have beside it.
#[derive(Debug, Default)]
pub(super) struct Citations {
    annotations: Vec<Citation>,
    /// The text refers to these by their number, so their order matters.
    listed: Vec<Source>,
}

impl Citations {
    pub(super) fn annotate(&mut self, list: Json<'_>) {
        for citation in annotations::read(list) {
            if self.annotations.len() < CITATIONS_MAX && !self.annotations.contains(&citation) {
                self.annotations.push(citation);
            }
        }
    }

    /// Reads `citations` or `search_results`, which adds titles. Each event of a stream repeats them.
    pub(super) fn list(&mut self, list: Json<'_>) {
        for source in list.items().take(CITATIONS_MAX).filter_map(Source::read) {
            match self.listed.iter().position(|it| it.url == source.url) {
                Some(at) if self.listed[at].title.is_empty() => self.listed[at] = source,
                None if self.listed.len() < CITATIONS_MAX => self.listed.push(source),
                _ => {}
            }
        }
    }

    pub(super) fn into_list(mut self) -> Vec<Citation> {
        self.listed.retain(|source| {
            self.annotations
                .iter()
                .all(|it| it.source.url != source.url)
        });
        self.annotations
            .extend(self.listed.into_iter().map(|it| it.cited_for(0..0)));
        self.annotations
    }
}
