//! Converts the offsets of citations from a masked text to the restored one.

use crate::body::Unit;

/// Offsets in the masked and in the restored text that mean the same place.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    masked: usize,
    restored: usize,
}

/// Its arrays have one position for each [`Unit`].
#[derive(Debug, Default)]
pub(super) struct OffsetMap {
    end: [Position; 2],
    value_ends: Vec<[Position; 2]>,
}

impl OffsetMap {
    /// Appends a part of the text in both forms.
    pub(super) fn push(&mut self, masked: &str, restored: &str) {
        for unit in [Unit::Bytes, Unit::Characters] {
            let length = |text: &str| match unit {
                Unit::Bytes => text.len(),
                Unit::Characters => text.chars().count(),
            };
            self.end[unit as usize].masked += length(masked);
            self.end[unit as usize].restored += length(restored);
        }
        if masked != restored {
            self.value_ends.push(self.end);
        }
    }

    /// An offset within a placeholder stays within its value.
    pub(super) fn restored(&self, offset: usize, unit: Unit) -> usize {
        let unit = unit as usize;
        let passed = self
            .value_ends
            .partition_point(|end| end[unit].masked <= offset);
        let (before, after) = self.value_ends.split_at(passed);
        let base = before
            .last()
            .map_or_else(Position::default, |end| end[unit]);
        let limit = after.first().map_or(usize::MAX, |end| end[unit].restored);
        base.restored
            .saturating_add(offset - base.masked)
            .min(limit)
    }
}
