//! Keeps values from a service that are meant only for an exempt provider.
//!
//! Built-in guardrails run first, so a service does not normally see what they find. One that exempts
//! the provider of a request leaves its values in the body. The service gets stand-ins for them, which
//! become the values again in the texts that it returns.

use std::cmp::Reverse;
use std::collections::HashMap;

use regex::{Captures, Regex};

use crate::body::TooLarge;

#[derive(Debug, Default)]
pub struct WithheldValues {
    stand_ins: Substitution,
    values: Substitution,
}

#[derive(Debug, Default)]
struct Substitution {
    replacements: HashMap<String, String>,
    /// Matches their keys; `None` if there are none.
    pattern: Option<Regex>,
}

impl WithheldValues {
    /// Numbers the values in their order, so that a growing conversation keeps its stand-ins.
    pub fn new(values: Vec<String>) -> Result<Self, TooLarge> {
        let mut stand_ins = HashMap::new();
        for value in values {
            let stand_in = format!("[WITHHELD_{}]", stand_ins.len());
            stand_ins.entry(value).or_insert(stand_in);
        }
        let reversed = stand_ins
            .iter()
            .map(|(value, stand_in)| (stand_in.clone(), value.clone()));
        Ok(Self {
            values: Substitution::new(reversed.collect())?,
            stand_ins: Substitution::new(stand_ins)?,
        })
    }

    /// Returns `None` if the text has none of the values.
    pub(super) fn hide(&self, text: &str) -> Option<String> {
        self.stand_ins.apply(text)
    }

    pub(super) fn reveal(&self, text: String) -> String {
        self.values.apply(&text).unwrap_or(text)
    }
}

impl Substitution {
    fn new(replacements: HashMap<String, String>) -> Result<Self, TooLarge> {
        let mut literals = Vec::from_iter(replacements.keys().map(|key| regex::escape(key)));
        // The first alternative wins, and one value may begin with another.
        literals.sort_by_key(|literal| Reverse(literal.len()));
        let pattern = (!literals.is_empty()).then(|| Regex::new(&literals.join("|")));
        Ok(Self {
            replacements,
            pattern: pattern.transpose().map_err(|_| TooLarge)?,
        })
    }

    fn apply(&self, text: &str) -> Option<String> {
        let pattern = self
            .pattern
            .as_ref()
            .filter(|pattern| pattern.is_match(text))?;
        let replaced =
            pattern.replace_all(text, |found: &Captures<'_>| &self.replacements[&found[0]]);
        Some(replaced.into_owned())
    }
}
