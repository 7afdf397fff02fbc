//! The calls of tools in a response.

use crate::call_arguments::Arguments;
use crate::conversation::{Signature, SignatureOrigin, ToolCall};
use crate::json_view::{self as view, Json};

/// A call, or more of it, as the provider sends it.
#[derive(Debug, Default)]
pub(super) struct CallDelta {
    index: Option<u64>,
    id: Option<String>,
    name: Option<String>,
    pub(super) arguments: Option<String>,
    is_custom: bool,
    signature: Option<Signature>,
}

/// Reads `tool_calls`. Several calls without indexes, as in a whole response, are told apart by
/// their order.
pub(super) fn call_deltas(calls: &[u8]) -> Vec<CallDelta> {
    let mut deltas: Vec<CallDelta> = view::items(calls).map(call_delta).collect();
    if deltas.len() > 1 && deltas.iter().all(|delta| delta.index.is_none()) {
        for (index, delta) in (0..).zip(&mut deltas) {
            delta.index = Some(index);
        }
    }
    deltas
}

fn call_delta(call: &[u8]) -> CallDelta {
    // Some servers send every field, also the empty ones. So the first with content counts,
    // beginning with the one that the type names.
    let fields = Json(call);
    let mut places = [fields.at("type").word(), "function", "custom"].into_iter();
    let nested = places.find_map(|name| CallDelta::of_tool(fields.at(name), name == "custom"));
    let mut delta = nested
        .or_else(|| CallDelta::of_tool(fields, false))
        .unwrap_or_default();
    for (name, value) in view::fields(call) {
        match name {
            b"index" => delta.index = view::count(value),
            b"id" => delta.id = view::owned_text(value),
            b"extra_content" => {
                let google = view::field(value, b"google");
                let text = google.and_then(|it| view::field(it, b"thought_signature"));
                delta.read_signature(text.unwrap_or_default());
            }
            // Databricks has it here.
            b"thoughtSignature" => delta.read_signature(value),
            _ => {}
        }
    }
    delta
}

impl CallDelta {
    /// Reads the old `function_call`, of which a message has only one.
    pub(super) fn function(function: &[u8]) -> Option<Self> {
        Some(CallDelta {
            index: Some(0),
            ..Self::of_tool(Json(function), false)?
        })
    }

    /// Returns true if it has nothing but arguments, and the call lacks some.
    fn continues(&self, call: &Call) -> bool {
        let is_new = self.name.is_some() || self.id.is_some() && self.id != call.given;
        !is_new && self.arguments.is_some() && !call.arguments.is_complete
    }

    fn read_signature(&mut self, value: &[u8]) {
        if let Some(text) = view::owned_text(value) {
            self.signature = Some(Signature::from_text(&text, SignatureOrigin::Gemini));
        }
    }

    /// Reads a name and arguments. `None` if there are neither.
    fn of_tool(tool: Json<'_>, is_custom: bool) -> Option<Self> {
        let [name, arguments, input] = tool.pick(["name", "arguments", "input"]);
        let name = name.text();
        let arguments = arguments.arguments().or_else(|| input.arguments());
        (name.is_some() || arguments.is_some()).then(|| CallDelta {
            name,
            arguments,
            is_custom,
            ..CallDelta::default()
        })
    }
}

/// A call that has begun.
#[derive(Debug)]
pub(super) struct Call {
    index: Option<u64>,
    /// The provider's id, if it sent one.
    given: Option<String>,
    /// The id in the conversation.
    pub(super) id: String,
    /// `None` until the provider sends it.
    pub(super) name: Option<String>,
    pub(super) is_custom: bool,
    /// Gemini's signature, which belongs before the call.
    pub(super) signature: Option<Signature>,
    pub(super) arguments: Arguments,
    /// It is a part of the response already.
    pub(super) was_sent: bool,
}

/// Finds the call that a delta continues, or adds one.
pub(super) fn find(calls: &mut Vec<Call>, delta: &mut CallDelta) -> usize {
    let known = match delta.index {
        Some(_) => {
            let same = calls.iter().rposition(|call| call.index == delta.index);
            // Some servers count the pieces of a call instead of the calls.
            let is_continued = |last: &usize| delta.continues(&calls[*last]);
            same.or_else(|| calls.len().checked_sub(1).filter(is_continued))
        }
        None => {
            let same = |call: &Call| delta.id.is_some() && call.given == delta.id;
            let last = calls.len().checked_sub(1);
            calls.iter().rposition(same).or(last)
        }
    };
    // Some servers give every call the same index, or none.
    let is_next = |call: &Call| match (&delta.id, &call.given) {
        _ if delta.name.is_none() || call.name.is_none() => false,
        (Some(id), Some(given)) => id != given,
        _ => call.arguments.is_complete && delta.arguments.is_some(),
    };
    if let Some(at) = known.filter(|at| !is_next(&calls[*at])) {
        let call = &mut calls[at];
        call.is_custom |= call.name.is_none() && delta.is_custom;
        call.name = call.name.take().or(delta.name.take());
        call.signature = call.signature.take().or(delta.signature.take());
        return at;
    }
    let given = delta.id.take();
    // Some servers give parallel calls the same id.
    let is_unused = |id: &String| calls.iter().all(|call| call.id != *id);
    let id = given
        .clone()
        .filter(is_unused)
        .unwrap_or_else(ToolCall::new_id);
    calls.push(Call {
        index: delta.index,
        id,
        given,
        name: delta.name.take(),
        is_custom: delta.is_custom,
        signature: delta.signature.take(),
        arguments: Arguments::default(),
        was_sent: false,
    });
    calls.len() - 1
}

/// Finds out which call each piece of `tool_calls` belongs to.
#[derive(Debug, Default)]
pub(crate) struct CallNames(Vec<Call>);

impl CallNames {
    /// Reads `tool_calls`, and returns the place of each item's call.
    pub(crate) fn read(&mut self, calls: &[u8]) -> Vec<usize> {
        let places = call_deltas(calls).into_iter().map(|mut delta| {
            let at = find(&mut self.0, &mut delta);
            let arguments = delta.arguments.unwrap_or_default();
            self.0[at].arguments.take(&arguments);
            at
        });
        places.collect()
    }

    /// The names of the calls, as far as they have arrived.
    pub(crate) fn names(&self) -> Vec<Option<&str>> {
        self.0.iter().map(|call| call.name.as_deref()).collect()
    }
}
