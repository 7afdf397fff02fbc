//! Merges the responses of several rounds with tools into one, without a translation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Value;

use super::Event;
use crate::JsonObject;

/// The names of the tools whose calls the client does not see.
pub type HiddenTools = Arc<BTreeSet<String>>;

/// Writes one response from those of several rounds, which have the client's protocol. What the
/// neutral model lacks stays as the provider wrote it: ids, citations, the results of hosted tools.
pub trait ResponseMerger: Send {
    /// Reads an event of this round, and appends what the client gets now to `out`. The events that
    /// end the response wait for [`Self::end_stream`].
    fn read_event(&mut self, event: &Event<'_>, out: &mut String);

    /// Reads this round's response if it is not streamed.
    fn read_document(&mut self, document: &str);

    /// This round's `usage` as it was written; null without one.
    fn usage(&self) -> Value;

    /// Ends a round that is not the last. `history` has the model's message and the results of its
    /// calls, written from the neutral model, and gets back what that has lost. It is then appended to
    /// `request`.
    fn next_round(&mut self, request: &mut JsonObject<'_>, history: &mut Vec<Value>);

    /// Appends the events that end the response. `usage` replaces that of the last round.
    fn end_stream(&mut self, usage: Option<&Value>, out: &mut String);

    /// Returns the whole response; `None` if it is the last round's, unchanged.
    fn end_document(&mut self, document: &str, usage: Option<&Value>) -> Option<String>;

    /// Returns the events that end the response with an error.
    fn stream_error(&self, request_id: &str, message: &str) -> String;
}

/// Adds a round's `usage` to that of the rounds before it, field by field.
pub fn add_usage(total: &mut Value, more: Value) {
    match (total, more) {
        (_, Value::Null) => {}
        (Value::Object(total), Value::Object(more)) => {
            for (name, value) in more {
                add_usage(total.entry(name).or_insert(Value::Null), value);
            }
        }
        (Value::Array(total), Value::Array(more)) => total.extend(more),
        (total, more) => {
            let counts = total.as_u64().zip(more.as_u64());
            let amounts = total.as_f64().zip(more.as_f64());
            *total = match (counts, amounts) {
                (Some((a, b)), _) => a.saturating_add(b).into(),
                (None, Some((a, b))) => (a + b).into(),
                (None, None) => more,
            };
        }
    }
}

/// Appends a piece of a stream to what came before it: texts and lists grow.
pub(crate) fn add_delta(whole: &mut Value, delta: Value) {
    match (whole, delta) {
        (_, Value::Null) => {}
        (Value::String(whole), Value::String(more)) => whole.push_str(&more),
        (Value::Array(whole), Value::Array(more)) => whole.extend(more),
        (whole, delta) => *whole = delta,
    }
}

/// A field of an object as a value; null if it is absent.
pub fn field(object: &JsonObject<'_>, name: &str) -> Value {
    let value = object.value(name).and_then(|text| text.parse().ok());
    value.unwrap_or_default()
}

/// Appends an event whose data is JSON already.
pub(crate) fn relay_event(out: &mut String, name: &str, data: &str) {
    if !name.is_empty() {
        out.extend(["event: ", name, "\n"]);
    }
    super::sse::write_data(out, data);
}

/// Numbers the blocks or items that the client sees, through all rounds.
#[derive(Debug, Default)]
pub(crate) struct Indexes {
    /// The client's index for each of this round; `None` if it is hidden.
    round: BTreeMap<u64, Option<u64>>,
    next: u64,
}

impl Indexes {
    /// The client's index; `None` for what it does not see. The first event of an index decides.
    pub(crate) fn get(&mut self, index: u64, is_hidden: bool) -> Option<u64> {
        *self.round.entry(index).or_insert_with(|| {
            let shown = (!is_hidden).then_some(self.next);
            self.next += u64::from(!is_hidden);
            shown
        })
    }

    pub(crate) fn next_round(&mut self) {
        self.round.clear();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn usage_is_added_field_by_field() {
        let mut total = Value::Null;
        for round in [
            json!({"in": 1, "cost": 0.5, "tier": "a", "details": {"cached": 2}, "steps": [1]}),
            Value::Null,
            json!({"in": 2, "cost": 1, "tier": "b", "details": null, "steps": [2], "new": 7}),
        ] {
            add_usage(&mut total, round);
        }
        let expected = json!({"in": 3, "cost": 1.5, "tier": "b", "details": {"cached": 2},
            "steps": [1, 2], "new": 7});
        assert_eq!(total, expected);
    }
}
