//! Encodes the cells of a link. A counter's name is sent once per link, and afterwards its number.
//!
//! Each side of a link has a table of names. When it is full, the sender clears it on both sides.
//! The receiver enforces the bounds.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;

use policy::Timestamp;
use proto::v1 as wire;

use super::FrameError;
use super::values::{origin_from, origin_to};
use crate::message::{BATCH_CELLS, CellBatch, WireCell};
use crate::origin::Origin;

/// The most counter names in the name table of one link.
pub(super) const MAX_COUNTER_NAMES: usize = 65_536;

/// The number of names beyond which the sender clears the table. Each link has a table in each direction, so
/// with [`MAX_COUNTER_NAMES`] these would take 250 MB on each of 30 nodes.
pub(super) const MAX_SENT_NAMES: usize = 4_096;

/// The total size of the counter names, in bytes, beyond which the sender clears the link's name table.
pub(super) const TEXT_BYTES: usize = 8 << 20;

/// The most bytes of counter names that the receiver keeps. It exceeds `TEXT_BYTES`, because one batch can
/// overshoot that limit.
const READ_BYTES: usize = 4 * TEXT_BYTES;

/// Longest name of a counter in bytes. It may contain user names from request headers.
pub(super) const LONGEST_TEXT: usize = 16 << 10;

/// Size in bytes after which a batch is split, so that its parts stay well below the frame limit.
const PART_BYTES: usize = 1 << 20;

/// Most bytes that a cell's numbers take on the wire.
const CELL_BYTES: usize = 64;

/// The sender's table of the counter names that it has already sent on a link, each with the number that
/// stands for it in later cells.
#[derive(Debug, Default)]
pub(super) struct CounterTextEncoder {
    numbers: HashMap<Arc<str>, u32>,
    bytes: usize,
    /// True if the next batch has to make the receiver clear its table.
    begin_anew: bool,
}

/// The receiver's table of the counter names that have arrived on a link, indexed by their numbers.
#[derive(Debug, Default)]
pub(super) struct CounterTextDecoder {
    texts: Vec<Option<Arc<str>>>,
    bytes: usize,
}

impl CounterTextEncoder {
    /// Splits the batch into parts of a bounded size. Cells are ordered by version, so each part covers the
    /// versions up to its last cell, but never more versions than the whole batch.
    pub(super) fn encode(&mut self, mut batch: CellBatch) -> Vec<wire::CellBatch> {
        batch.cells.retain(|cell| is_sendable(&cell.counter));
        let more: usize = batch.cells.iter().map(|cell| cell.counter.len()).sum();
        let full = self.numbers.len() + batch.cells.len() > MAX_SENT_NAMES
            || self.bytes + more > TEXT_BYTES;
        if full && !self.numbers.is_empty() {
            *self = Self {
                begin_anew: true,
                ..Self::default()
            };
        }
        let mut parts = Vec::new();
        let (mut part, mut bytes) = (self.begin(batch.origin, batch.from_ver, batch.head), 0);
        for cell in batch.cells {
            // Only the last part may reach `to_ver`, because a later cell may replace an earlier version.
            let has = cell
                .ver
                .min(batch.to_ver.saturating_sub(1))
                .max(part.to_ver);
            if bytes >= PART_BYTES {
                let next = self.begin(batch.origin, part.to_ver, batch.head);
                parts.push(std::mem::replace(&mut part, next));
                bytes = 0;
            }
            bytes += CELL_BYTES + self.add(&mut part, cell);
            part.to_ver = has;
        }
        part.to_ver = batch.to_ver;
        parts.push(part);
        parts
    }

    fn begin(&mut self, origin: Origin, from_ver: u64, head: u64) -> wire::CellBatch {
        wire::CellBatch {
            origin: Some(origin_to(origin)),
            from_ver,
            to_ver: from_ver,
            head,
            texts: Vec::new(),
            cells: Vec::new(),
            texts_begin_anew: take(&mut self.begin_anew),
        }
    }

    /// Adds a cell to `part`. Returns the length of its counter's name if the name had to be added too, or
    /// else 0.
    fn add(&mut self, part: &mut wire::CellBatch, cell: WireCell) -> usize {
        let known = self.numbers.get(&cell.counter).copied();
        let (counter, took) = match known {
            Some(number) => (number, 0),
            None => {
                let (number, length) = (self.numbers.len() as u32, cell.counter.len());
                part.texts.push(wire::CounterText {
                    number,
                    text: cell.counter.to_string(),
                });
                self.numbers.insert(cell.counter, number);
                self.bytes += length;
                (number, length)
            }
        };
        part.cells.push(wire::Cell {
            counter,
            epoch: cell.epoch,
            ver: cell.ver,
            used: cell.used,
            held: cell.held,
            expires_at: cell.expires_at.0,
        });
        took
    }
}

/// Returns false if the name is too long. The receiver would reject it and close the link.
fn is_sendable(counter: &str) -> bool {
    let fits = counter.len() <= LONGEST_TEXT;
    if !fits {
        tracing::error!(
            bytes = counter.len(),
            "counter not replicated: its name is too long, so other nodes do not count its usage"
        );
    }
    fits
}

impl CounterTextDecoder {
    pub(super) fn decode(&mut self, batch: wire::CellBatch) -> Result<CellBatch, FrameError> {
        let origin = origin_from(batch.origin)?;
        if batch.cells.len() > BATCH_CELLS {
            return Err(FrameError::Many("cells"));
        }
        if batch.texts_begin_anew {
            *self = Self::default();
        }
        for text in batch.texts {
            self.learn(text)?;
        }
        let cell = |cell: wire::Cell| {
            let text = self.texts.get(cell.counter as usize);
            Ok(WireCell {
                counter: text.cloned().flatten().ok_or(FrameError::UnknownText)?,
                epoch: cell.epoch,
                ver: cell.ver,
                used: cell.used,
                held: cell.held,
                expires_at: Timestamp(cell.expires_at),
            })
        };
        Ok(CellBatch {
            origin,
            from_ver: batch.from_ver,
            to_ver: batch.to_ver,
            head: batch.head,
            cells: batch
                .cells
                .into_iter()
                .map(cell)
                .collect::<Result<_, _>>()?,
        })
    }

    fn learn(&mut self, text: wire::CounterText) -> Result<(), FrameError> {
        let number = text.number as usize;
        if number >= MAX_COUNTER_NAMES {
            return Err(FrameError::Range("number of a counter"));
        }
        if text.text.len() > LONGEST_TEXT {
            return Err(FrameError::Length("text of a counter"));
        }
        if self.texts.len() <= number {
            self.texts.resize(number + 1, None);
        }
        let old = self.texts[number].as_ref().map_or(0, |old| old.len());
        self.bytes = self.bytes - old + text.text.len();
        if self.bytes > READ_BYTES {
            return Err(FrameError::Many("texts of counters"));
        }
        self.texts[number] = Some(text.text.into());
        Ok(())
    }
}
