//! Assembles the tool calls of a chat completion from their deltas.
//!
//! Servers disagree on how a delta identifies its call: by index, by id, or not at all. A delta continues the
//! call with its index, or without an index the call with its id or the last call. It begins a new call if it
//! has a name and another id, or a name and arguments after complete arguments. Every call gets a unique id.
//!
//! For example, two named deltas with index 0 and the ids `a` and `b` are two calls. A third delta with index
//! 0 and only arguments continues `b`.

use crate::call_arguments::Arguments;
use crate::conversation::{Signature, SignatureOrigin, ToolCall};
use crate::json_view::{self as view, Json};

/// One item of `tool_calls`: a whole tool call, or a piece of a streamed call.
#[derive(Debug, Default)]
pub(super) struct CallDelta {
    index: Option<u64>,
    id: Option<String>,
    name: Option<String>,
    pub(super) arguments: Option<String>,
    is_custom: bool,
    signature: Option<Signature>,
}

/// Reads `tool_calls`. Several calls without indexes, as in a complete response, are numbered in order.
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
    // Some servers send both `function` and `custom`, one of them empty. Use the first object with content,
    // starting with the object that `type` names.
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
            // Databricks puts Gemini's signature directly into the call.
            b"thoughtSignature" => delta.read_signature(value),
            _ => {}
        }
    }
    delta
}

impl CallDelta {
    /// Reads the legacy `function_call` field, which holds at most one call per message.
    pub(super) fn function(function: &[u8]) -> Option<Self> {
        Some(CallDelta {
            index: Some(0),
            ..Self::of_tool(Json(function), false)?
        })
    }

    /// Returns true if this delta only adds arguments, and the arguments of `call` are incomplete.
    fn continues(&self, call: &Call) -> bool {
        let is_new = self.name.is_some() || self.id.is_some() && self.id != call.provider_id;
        !is_new && self.arguments.is_some() && !call.arguments.is_complete
    }

    fn read_signature(&mut self, value: &[u8]) {
        if let Some(text) = view::owned_text(value) {
            self.signature = Some(Signature::from_text(&text, SignatureOrigin::Gemini));
        }
    }

    /// Reads the name and the arguments of a tool call. Returns `None` if both are absent.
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

/// A tool call whose first delta has arrived.
#[derive(Debug)]
pub(super) struct Call {
    index: Option<u64>,
    /// The provider's id, if it sent one.
    provider_id: Option<String>,
    /// The call's unique id: the provider's id, or a generated id if that is missing or repeated.
    pub(super) id: String,
    /// The tool's name, or `None` until the provider sends it.
    pub(super) name: Option<String>,
    pub(super) is_custom: bool,
    /// Gemini's thought signature, which is emitted as reasoning before the call.
    pub(super) signature: Option<Signature>,
    pub(super) arguments: Arguments,
    /// True once the call has been emitted as a part of the response.
    pub(super) was_sent: bool,
}

/// Returns the index of the call that a delta continues, after adding a new call if needed.
pub(super) fn find(calls: &mut Vec<Call>, delta: &mut CallDelta) -> usize {
    let known = match delta.index {
        Some(_) => {
            let same = calls.iter().rposition(|call| call.index == delta.index);
            // Some servers raise the index with each delta of a call, instead of with each call.
            let is_continued = |last: &usize| delta.continues(&calls[*last]);
            same.or_else(|| calls.len().checked_sub(1).filter(is_continued))
        }
        None => {
            let same = |call: &Call| delta.id.is_some() && call.provider_id == delta.id;
            let last = calls.len().checked_sub(1);
            calls.iter().rposition(same).or(last)
        }
    };
    // Some servers give every call the same index, or none.
    let is_next = |call: &Call| match (&delta.id, &call.provider_id) {
        _ if delta.name.is_none() || call.name.is_none() => false,
        (Some(id), Some(provider_id)) => id != provider_id,
        _ => call.arguments.is_complete && delta.arguments.is_some(),
    };
    if let Some(at) = known.filter(|at| !is_next(&calls[*at])) {
        let call = &mut calls[at];
        call.is_custom |= call.name.is_none() && delta.is_custom;
        call.name = call.name.take().or(delta.name.take());
        call.signature = call.signature.take().or(delta.signature.take());
        return at;
    }
    let provider_id = delta.id.take();
    // Some servers give parallel calls the same id.
    let is_unused = |id: &String| calls.iter().all(|call| call.id != *id);
    let id = provider_id
        .clone()
        .filter(is_unused)
        .unwrap_or_else(ToolCall::new_id);
    calls.push(Call {
        index: delta.index,
        id,
        provider_id,
        name: delta.name.take(),
        is_custom: delta.is_custom,
        signature: delta.signature.take(),
        arguments: Arguments::default(),
        was_sent: false,
    });
    calls.len() - 1
}

/// Tracks which tool call each streamed item of `tool_calls` belongs to, and the names of the calls.
#[derive(Debug, Default)]
pub(crate) struct CallNames(Vec<Call>);

impl CallNames {
    /// Reads `tool_calls`, and returns for each item the index of the call that it belongs to.
    pub(crate) fn read(&mut self, calls: &[u8]) -> Vec<usize> {
        let places = call_deltas(calls).into_iter().map(|mut delta| {
            let at = find(&mut self.0, &mut delta);
            let arguments = delta.arguments.unwrap_or_default();
            self.0[at].arguments.take(&arguments);
            at
        });
        places.collect()
    }

    /// Returns the tool name of each call, or `None` for a name that has not arrived yet.
    pub(crate) fn names(&self) -> Vec<Option<&str>> {
        self.0.iter().map(|call| call.name.as_deref()).collect()
    }
}
