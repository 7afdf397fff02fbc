//! Usage of the text models that write images with `output_format: svg`.
//!
//! Each image reports it in `svg_usage`, apart from all other usage of the response.

use policy::Usage;

use crate::json_view as view;

/// The name of the field.
pub(crate) const SVG_USAGE: &[u8] = b"svg_usage";

/// Most images of one response whose usage is read.
pub(crate) const SVG_CALLS_MAX: usize = 256;

/// Longest value of the field that is read, in bytes.
pub(crate) const SVG_USAGE_MAX: usize = 1024;

/// The model and its usage, for each image of a response.
#[derive(Clone, Debug, Default)]
pub(crate) struct SvgCalls(Vec<(String, Usage)>);

impl SvgCalls {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Usage)> {
        self.0.iter().map(|(model, usage)| (&**model, *usage))
    }

    /// Reads an item of a Responses stream.
    pub(super) fn read_item(&mut self, item: &[u8]) {
        // The search is faster than the parser, and few items have the field.
        if memchr::memmem::find(item, SVG_USAGE).is_some() {
            self.add(view::field(item, SVG_USAGE).unwrap_or_default());
        }
    }

    /// Reads the `output` in the last event of a Responses stream, and keeps the longer list. A resumed
    /// stream skips the first items, and the digest of a large event may omit the last ones.
    pub(super) fn read_output(&mut self, output: &[u8]) {
        if memchr::memmem::find(output, SVG_USAGE).is_none() {
            return;
        }
        let values = view::items(output).filter_map(|item| view::field(item, SVG_USAGE));
        let all: Self = values.collect();
        if all.0.len() > self.0.len() {
            *self = all;
        }
    }

    fn add(&mut self, value: &[u8]) {
        let has_room = self.0.len() < SVG_CALLS_MAX && value.len() <= SVG_USAGE_MAX;
        if let Some(usage) = super::usage(value).filter(|_| has_room) {
            let model = view::field(value, b"model").and_then(view::owned_text);
            self.0.push((model.unwrap_or_default(), usage));
        }
    }
}

/// Reads values of `svg_usage`.
impl<'a> FromIterator<&'a [u8]> for SvgCalls {
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(values: I) -> Self {
        let mut calls = Self::default();
        values.into_iter().for_each(|value| calls.add(value));
        calls
    }
}
