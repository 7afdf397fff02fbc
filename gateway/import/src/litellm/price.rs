//! Prices in the entries of `model_list`.

use super::LiteLlmImport;
use super::entry::ModelListEntry;
use crate::plan::Price;
use crate::price::{PriceFieldOutcome, Prices};

/// Modes without output tokens.
const WITHOUT_OUTPUT: &[&str] = &["embedding", "moderation", "rerank"];

impl<'a> LiteLlmImport<'a> {
    /// Returns the price of an entry; `None` if the price list applies.
    pub(super) fn price(&mut self, entry: &ModelListEntry<'a>) -> Option<Price> {
        let mut prices = Prices::default();
        for (name, node) in entry.settings() {
            if prices.read(name, node) == PriceFieldOutcome::Inexact {
                let then = "the price list applies";
                self.notes
                    .add_invalid(node, "a price that Tyr can store exactly", then);
                return None;
            }
        }
        match (prices.has("input"), prices.has("output")) {
            (true, false) => {
                let mode = entry.info.and_then(|info| info.peek("mode"));
                if !mode.is_some_and(|mode| WITHOUT_OUTPUT.contains(&mode)) {
                    let why = "`output_cost_per_token` is not set: output tokens are free";
                    self.notes.at(&entry.node.at, why);
                }
                prices.or_free("output");
            }
            (false, true) => {
                let why = "`input_cost_per_token` is not set: input tokens are free";
                self.notes.at(&entry.node.at, why);
                prices.or_free("input");
            }
            (false, false) if !prices.is_empty() => {
                let why = "the entry has no input or output price: the price list applies";
                self.notes.at(&entry.node.at, why);
            }
            _ => {}
        }
        prices.price()
    }
}
