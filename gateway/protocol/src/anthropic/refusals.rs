//! Decides whether Anthropic bills a refusal that comes before any output.
//!
//! The usage has its tokens either way. Only its category says which applies.

use crate::json_view as view;

/// Categories that are not billed, like a refusal without one. New ones count as billed.
const FREE: [&[u8]; 3] = [b"cyber", b"cryptanalysis", b"general_harms"];

/// The refusals in a response: that of its stop reason, and those that led to a fallback.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Refusals {
    any: bool,
    any_billed: bool,
}

impl Refusals {
    /// Adds a refusal.
    pub(crate) fn add(&mut self, category: Option<&[u8]>) {
        self.any = true;
        self.any_billed |= category.is_some_and(|category| !FREE.contains(&category));
    }

    /// Reads `stop_details`, or the `trigger` of a fallback.
    pub(crate) fn read(&mut self, details: Option<&[u8]>) {
        if let Some(category) = details.and_then(|details| view::field(details, b"category")) {
            self.add(view::text(category));
        }
    }

    /// Returns true if there are refusals, and none is billed.
    pub(crate) fn are_free(self) -> bool {
        self.any && !self.any_billed
    }
}
