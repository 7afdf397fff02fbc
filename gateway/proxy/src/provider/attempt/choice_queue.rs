//! The order in which a request tries its upstream choices.

use std::collections::VecDeque;
use std::ops::Range;

/// Why a choice is tried when it is; earlier variants come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    /// The choice has its place of the plan.
    Planned,
    /// It works again, but this request is beyond the part of the load that it gets.
    Recovering,
    /// It is likely to fail.
    LastResort,
}

/// The choices that are left, as indexes into the plan.
#[derive(Debug)]
pub(crate) struct ChoiceQueue(VecDeque<(usize, Priority)>);

impl ChoiceQueue {
    pub(crate) fn new(indexes: Range<usize>) -> Self {
        Self(indexes.map(|index| (index, Priority::Planned)).collect())
    }

    pub(crate) fn pop(&mut self) -> Option<(usize, Priority)> {
        self.0.pop_front()
    }

    /// Puts a choice back, behind all that have this priority or a higher one.
    pub(crate) fn defer(&mut self, index: usize, priority: Priority) {
        let place = self.0.partition_point(|(_, other)| *other <= priority);
        self.0.insert(place, (index, priority));
    }

    /// Removes the choices for which `is_removed` returns true.
    pub(crate) fn remove(&mut self, is_removed: impl Fn(usize) -> bool) {
        self.0.retain(|(index, _)| !is_removed(*index));
    }

    /// Returns true if `accepts` a choice that has not been put back as likely to fail.
    pub(crate) fn has_promising(&self, accepts: impl Fn(usize) -> bool) -> bool {
        self.0
            .iter()
            .any(|(index, priority)| *priority != Priority::LastResort && accepts(*index))
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(index, _)| *index)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Priority::{LastResort, Planned, Recovering};
    use super::*;

    #[test]
    fn a_recovering_choice_comes_before_those_that_are_likely_to_fail() {
        let mut queue = ChoiceQueue::new(0..5);
        for priority in [LastResort, Recovering, LastResort, Recovering] {
            let (index, _) = queue.pop().unwrap();
            queue.defer(index, priority);
        }
        let order: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        let expected = [
            (4, Planned),
            (1, Recovering),
            (3, Recovering),
            (0, LastResort),
            (2, LastResort),
        ];
        assert_eq!(order, expected);
    }
}
