//! Reversible masking, without storage.
//!
//! Clients resend their history, so a request has every value that its response can refer to. A
//! [`Masker`] replaces these values and collects them in a [`ValueTable`], which lives as long as the
//! request. A [`Restorer`] puts them back into the response. A placeholder is a keyed hash of its value,
//! so the next turn is masked to the same bytes on any node, and prompt caches keep working.

mod citations;
mod masker;
mod placeholder;
mod restorer;
mod table;
#[cfg(test)]
mod tests;
mod value;

pub use masker::Masker;
pub use placeholder::has_placeholder;
pub(crate) use placeholder::unmasked_parts;
use regex::Regex;
pub use restorer::{Outcome, RestoreError, Restorer, ValueSource};
pub use table::ValueTable;

pub(crate) fn compiled(expression: &str) -> Regex {
    Regex::new(expression).expect("a constant that the tests compile")
}
