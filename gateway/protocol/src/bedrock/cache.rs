//! Where Claude caches a prompt.

use super::model::Model;
use crate::conversation::{Notes, Request, Role, Target, place_breakpoints};

/// Sets cache points as for Anthropic's own API. Some models before Claude 4 refuse them.
pub(crate) fn place_cache_points(request: &mut Request, target: Target<'_>, notes: &mut Notes) {
    let messages = request.messages.iter();
    let leading = messages.take_while(|it| it.role == Role::System).count();
    let (system, turns) = request.messages.split_at_mut(leading);
    let comes_again = !request.tools.is_empty() || turns.len() > 1;
    let last_response = turns.iter().rposition(|it| it.role == Role::Assistant);
    let new = &turns[last_response.unwrap_or(turns.len())..];
    let new_len = new.iter().map(|message| message.parts.len()).sum();

    let tools = request.tools.iter_mut().map(|tool| &mut tool.cache);
    let system = system.iter_mut().flat_map(|message| &mut message.parts);
    let mut marks: Vec<_> = tools.chain(system.map(|part| &mut part.cache)).collect();
    let prefix_len = marks.len();
    let parts = turns.iter_mut().flat_map(|message| &mut message.parts);
    marks.extend(parts.map(|part| &mut part.cache));
    let caches = Model::new(target).is_claude_from(4, 0);
    place_breakpoints(marks, prefix_len, new_len, comes_again && caches, notes);
}
