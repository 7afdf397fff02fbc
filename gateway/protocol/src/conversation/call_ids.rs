//! Ids of tool calls that are not unique.
//!
//! Kimi's models number their calls (`functions.ls:0`), and many servers start at zero in each
//! response. Clients and other providers take a repeated id for the same call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::identifier::fingerprint;
use super::{Content, Request, ToolCall};

/// The ids of the calls in a request, by their sorted hashes. A collision only replaces an id needlessly.
#[derive(Clone, Debug, Default)]
pub struct PastCalls(Arc<[u64]>);

impl PastCalls {
    pub fn of(request: &Request) -> Self {
        let parts = request.messages.iter().flat_map(|message| &message.parts);
        let ids = parts.filter_map(|part| match &part.content {
            Content::ToolCall(call) => Some(&*call.id),
            _ => None,
        });
        ids.collect()
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    fn contains(&self, id: &str) -> bool {
        self.0.binary_search(&fingerprint(id)).is_ok()
    }

    fn are_unique(&self) -> bool {
        self.0.is_sorted_by(|one, next| one < next)
    }
}

impl<'a> FromIterator<&'a str> for PastCalls {
    fn from_iter<I: IntoIterator<Item = &'a str>>(ids: I) -> Self {
        let mut hashes = Vec::from_iter(ids.into_iter().map(fingerprint));
        hashes.sort_unstable();
        PastCalls(hashes.into())
    }
}

/// Gives a call of a response an id that is unique and that every provider accepts, if it is
/// numbered or the conversation has its id already.
pub(crate) fn replace_repeated(call: &mut ToolCall, past: &PastCalls, request_id: &str) {
    let number = call.id.rsplit_once(':').map(|(_, number)| number);
    if past.contains(&call.id) || number.is_some_and(|number| number.parse::<u32>().is_ok()) {
        let hash = fingerprint(&format!("{request_id} {}", call.id));
        call.id = format!("call_{hash:016x}");
    }
}

/// Numbers all calls as Kimi's models do. They fail to call tools after ids of another form.
pub(crate) fn number(request: &mut Request) {
    rename(request, |call, index| {
        Some(format!("functions.{}:{index}", call.name))
    });
}

/// Replaces the ids that an earlier call has, too.
pub(crate) fn make_unique(request: &mut Request) {
    if PastCalls::of(request).are_unique() {
        return;
    }
    let mut seen = BTreeSet::new();
    rename(request, |call, index| {
        (!seen.insert(call.id.clone())).then(|| format!("{}_{index}", call.id))
    });
}

/// Changes ids of calls, and of the results that follow them. `new_id` gets each call with its index.
fn rename(request: &mut Request, mut new_id: impl FnMut(&ToolCall, usize) -> Option<String>) {
    let mut renamed = BTreeMap::new();
    let mut index = 0;
    for part in request.messages.iter_mut().flat_map(|it| &mut it.parts) {
        match &mut part.content {
            Content::ToolCall(call) => {
                if let Some(id) = new_id(call, index) {
                    renamed.insert(std::mem::replace(&mut call.id, id.clone()), id);
                }
                index += 1;
            }
            Content::ToolResult(result) => {
                if let Some(id) = renamed.get(&result.call_id) {
                    result.call_id.clone_from(id);
                }
            }
            _ => {}
        }
    }
}
