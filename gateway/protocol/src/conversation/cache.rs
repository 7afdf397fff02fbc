//! Where a prompt is cached, for models that cache only what a request marks.

use super::{CacheLifetime, Notes};

/// Most cache breakpoints of a request.
const BREAKPOINTS_MAX: usize = 4;

/// Claude looks for a cached prefix in this many blocks before a breakpoint.
const LOOKBACK: usize = 20;

/// Keeps the caller's last cache breakpoints. `marks` are the places for one, in the order of the
/// prompt. The first `prefix_len` are those of tools and of the system prompt. The last
/// `new_len` are those from the last response on, which the previous request did not have.
///
/// Most protocols cache by themselves and have no breakpoints. The prefix and the conversation so far
/// are then cached if the prompt `comes_again`: writing to the cache costs more than not using it.
pub(crate) fn place_breakpoints<T: From<CacheLifetime>>(
    mut marks: Vec<&mut Option<T>>,
    prefix_len: usize,
    new_len: usize,
    comes_again: bool,
    notes: &mut Notes,
) {
    let set = marks.iter().filter(|mark| mark.is_some()).count();
    if set > BREAKPOINTS_MAX {
        notes.ignore("cache_control");
        let set_marks = marks.iter_mut().filter(|mark| mark.is_some());
        for mark in set_marks.take(set - BREAKPOINTS_MAX) {
            **mark = None;
        }
    } else if set == 0 && comes_again {
        // Many parallel calls can put the end of the previous request out of reach.
        let previous = (new_len >= LOOKBACK).then(|| marks.len().saturating_sub(new_len));
        for end in [prefix_len, marks.len()].into_iter().chain(previous) {
            if let Some(mark) = end.checked_sub(1).and_then(|last| marks.get_mut(last)) {
                **mark = Some(CacheLifetime::Short.into());
            }
        }
    }
}
