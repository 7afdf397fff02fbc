//! The local copy of the settled cells, for a start without the store.
//!
//! `cells.log` in `data_dir` begins with the cells as the store had them, per origin. Each batch of
//! usage that the store accepts is appended with its charges and with the offset up to which its
//! usage file was read. So the present cells are the sum of all lines and of the usage files from
//! these offsets on.
//!
//! A power cut may remove a line, and with it the offset, so the log is synced before a usage file
//! is removed. Usage that other nodes add to the store is missing until the log is rewritten: at a
//! start with the store, or when the store is reachable again.
//!
//! The thread `tyr-store` appends, and so does [`crate::Predecessor`]. A process whose log was
//! replaced by its successor stops writing; its last lines are ignored. If an append fails, the log
//! is removed, so that no start trusts it, and rewritten from the store later.
//!
//! For example, the log begins with 100 for a counter. A stored batch appends a charge of 5 and the
//! offset 700 of its usage file. Beyond that offset, the file has a record with a charge of 2. A
//! start without the store counts 100 + 5 + 2 = 107.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cluster_core::origin::{NodeKey, Origin};
use cluster_core::sums::SUMS;
use cluster_store::{ALL_ORIGINS, CellSums};
use durable_file::replace_file;
use parking_lot::Mutex;
use policy::{Cell, Charge, Timestamp};
use serde::{Deserialize, Serialize};

use crate::frame;

const FILE: &str = "cells.log";
const ASIDE: &str = "cells.log.new";

/// Longest valid line, in bytes. A batch of 4,096 records is far shorter.
const LINE_BYTES: u64 = 64 * 1024 * 1024;

/// The number of cells per line in the snapshot with which a rewritten log begins.
const CELLS_A_LINE: usize = 1_000;

/// Size below which the log is not compacted, in bytes.
const SMALL: u64 = 1024 * 1024;

/// The file in `data_dir` with a local copy of the settled usage, for a start without the store. It ignores
/// appended cells until `replace`, `load` or `reopen` has opened the file. Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct CounterLog {
    folder: PathBuf,
    /// The open file and its size. Every line is valid by itself, so a panic under this lock
    /// corrupts nothing.
    state: Mutex<CounterLogState>,
}

#[derive(Debug, Default)]
struct CounterLogState {
    file: Option<File>,
    bytes: u64,
    /// The size of the log after its last compaction, in bytes. The next one is due at twice this size.
    compacted_bytes: u64,
    unsynced: bool,
    /// True if the log is incomplete and must be rewritten from the store.
    broken: bool,
}

/// The offset up to which a usage file is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentOffset {
    pub(crate) boot: u64,
    pub(crate) number: u64,
    /// The number of bytes of the usage file whose records are stored.
    pub(crate) to: u64,
}

/// The counter log in memory: the sums of cells by origin, and how far each usage file is included.
#[derive(Debug, Default)]
pub(crate) struct CounterLogContents {
    sums: BTreeMap<Origin, CellSums>,
    /// The included bytes of each usage file, by the file's boot and number.
    offsets: BTreeMap<(u64, u64), u64>,
}

/// One line: charges, their origin, and the offset up to which a usage file was read for them.
#[derive(Debug, Serialize, Deserialize)]
struct CounterLogLine<'a> {
    #[serde(skip_serializing_if = "Option::is_none", default)]
    read: Option<(u64, u64, u64)>,
    /// The origin of the cells: the node key in hexadecimal digits, and the boot. Absent in older logs.
    #[serde(skip_serializing_if = "Option::is_none", default, borrow)]
    of: Option<(Cow<'a, str>, u64)>,
    #[serde(borrow)]
    cells: Vec<CellEntry<'a>>,
    /// The cells of the origin `SUMS`. They have their own field, which version 0.6 ignores, because it would
    /// count them beside the cells that they include.
    #[serde(skip_serializing_if = "Vec::is_empty", default, borrow)]
    sums: Vec<CellEntry<'a>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct CellEntry<'a> {
    #[serde(borrow)]
    counter: Cow<'a, str>,
    epoch: i64,
    amount: u64,
    expires_at_ms: u64,
}

impl CounterLog {
    pub(crate) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            state: Mutex::default(),
        }
    }

    /// Returns true if there is a log of an earlier run.
    pub(crate) fn exists(&self) -> bool {
        self.folder.join(FILE).exists()
    }

    /// Opens the existing log, if any, for appending until it is replaced.
    pub(crate) fn reopen(&self) {
        if self.exists() {
            let mut state = self.state.lock();
            let opened = self.append_to(0).map(|opened| *state = opened);
            self.abandon_on_error(&mut state, opened);
        }
    }

    /// Reads the log and opens it for appending. Damaged lines are skipped.
    pub(crate) fn load(&self) -> io::Result<CounterLogContents> {
        let mut state = self.state.lock();
        let (contents, bytes, damaged) = read(&self.folder.join(FILE))?;
        if damaged > 0 {
            tracing::warn!(
                damaged,
                file = FILE,
                "skipped damaged lines of the counter log: some usage may not count"
            );
        }
        *state = self.append_to(bytes)?;
        Ok(contents)
    }

    /// Reads the log without opening it for appending.
    pub(crate) fn read(&self) -> io::Result<CounterLogContents> {
        let _state = self.state.lock();
        Ok(read(&self.folder.join(FILE))?.0)
    }

    fn append_to(&self, bytes: u64) -> io::Result<CounterLogState> {
        let path = self.folder.join(FILE);
        let mut file = OpenOptions::new().append(true).open(path)?;
        // A torn line at the end must not absorb the next one.
        file.write_all(b"\n")?;
        Ok(CounterLogState {
            file: Some(file),
            bytes: bytes + 1,
            compacted_bytes: bytes,
            unsynced: true,
            broken: false,
        })
    }

    /// Rewrites the log with the cells of the store. `read` gives, for each remaining usage file,
    /// the offset up to which these cells include it.
    pub(crate) fn replace(&self, cells: &[(Origin, Cell)], read: &[SegmentOffset]) {
        let mut state = self.state.lock();
        let written = self.write_anew(&mut state, cells, read);
        self.abandon_on_error(&mut state, written);
    }

    /// Appends the charges of `origin` that the store has just accepted.
    pub(crate) fn append<'a>(
        &self,
        origin: Origin,
        read: Option<SegmentOffset>,
        charges: impl IntoIterator<Item = &'a [Charge]>,
    ) {
        let mut state = self.state.lock();
        if state.file.is_none() {
            return;
        }
        let mut sums = CellSums::default();
        for charges in charges {
            sums.add_charges(charges);
        }
        let appended = append(&mut state, origin, read, &sums.cells());
        self.abandon_on_error(&mut state, appended);
    }

    /// Adds cells that another process has added to the store.
    pub(crate) fn append_cells(&self, origin: Origin, cells: &[Cell]) {
        let mut state = self.state.lock();
        if state.file.is_none() || cells.is_empty() {
            return;
        }
        let appended = append(&mut state, origin, None, cells);
        self.abandon_on_error(&mut state, appended);
    }

    /// Syncs the log to disk. Call it before removing a usage file whose charges are in the log.
    pub(crate) fn sync(&self) {
        let mut state = self.state.lock();
        if let Some(file) = state.file.as_ref().filter(|_| state.unsynced) {
            let synced = file.sync_data();
            state.unsynced = false;
            self.abandon_on_error(&mut state, synced);
        }
    }

    /// Drops expired cells and sums up the rest, if the log has doubled in size. Keeps the offset
    /// of each usage file for which `is_on_disk` returns true.
    pub(crate) fn compact(&self, now: Timestamp, is_on_disk: impl Fn(u64, u64) -> bool) {
        let mut state = self.state.lock();
        let large = state.bytes >= SMALL && state.bytes / 2 >= state.compacted_bytes;
        if state.file.is_none() || !large {
            return;
        }
        if self.was_replaced(&state) {
            *state = CounterLogState::default();
            return;
        }
        let compacted = read(&self.folder.join(FILE)).and_then(|(mut contents, _, _)| {
            contents
                .offsets
                .retain(|(boot, number), _| is_on_disk(*boot, *number));
            let offsets: Vec<_> = contents.offsets().collect();
            let cells = contents.by_origin(now);
            self.write_anew(&mut state, &cells, &offsets)
        });
        self.abandon_on_error(&mut state, compacted);
    }

    /// Marks the log as incomplete, so that it is rewritten from the store.
    pub(crate) fn renew(&self) {
        self.state.lock().broken = true;
    }

    /// Returns true if the log must be rewritten from the store.
    pub(crate) fn is_broken(&self) -> bool {
        self.state.lock().broken
    }

    fn write_anew(
        &self,
        state: &mut CounterLogState,
        cells: &[(Origin, Cell)],
        offsets: &[SegmentOffset],
    ) -> io::Result<()> {
        let (path, mut bytes) = (self.folder.join(FILE), 0);
        replace_file(&path, &self.folder.join(ASIDE), |file| {
            snapshot(cells, offsets).iter().try_for_each(|line| {
                let text = encode(line);
                bytes += text.len() as u64;
                file.write_all(&text)
            })
        })?;
        *state = CounterLogState {
            file: Some(OpenOptions::new().append(true).open(&path)?),
            bytes,
            compacted_bytes: bytes,
            unsynced: false,
            broken: false,
        };
        Ok(())
    }

    /// Returns true if another process has replaced the log.
    fn was_replaced(&self, state: &CounterLogState) -> bool {
        let Some(file) = &state.file else {
            return false;
        };
        match (file.metadata(), std::fs::metadata(self.folder.join(FILE))) {
            (Ok(own), Ok(there)) => (own.dev(), own.ino()) != (there.dev(), there.ino()),
            _ => false,
        }
    }

    /// Removes the log if `outcome` is an error.
    fn abandon_on_error(&self, state: &mut CounterLogState, outcome: io::Result<()>) {
        let Err(error) = outcome else { return };
        if self.was_replaced(state) {
            *state = CounterLogState::default();
            return;
        }
        tracing::error!(
            %error,
            file = FILE,
            "cannot write the local copy of the counters"
        );
        *state = CounterLogState {
            broken: true,
            ..CounterLogState::default()
        };
        let removed = std::fs::remove_file(self.folder.join(FILE));
        if let Err(error) = removed
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::error!(%error, file = FILE, "cannot remove the incomplete copy of the counters");
        }
    }
}

fn append(
    state: &mut CounterLogState,
    origin: Origin,
    read: Option<SegmentOffset>,
    cells: &[Cell],
) -> io::Result<()> {
    let entries = cells.iter().map(CellEntry::of);
    let line = encode(&CounterLogLine::new(Some(origin), read, entries.collect()));
    if let Some(file) = &mut state.file {
        file.write_all(&line)?;
        state.bytes += line.len() as u64;
        state.unsynced = true;
    }
    Ok(())
}

/// Returns the lines of a log that has these cells and offsets.
fn snapshot<'a>(cells: &'a [(Origin, Cell)], offsets: &[SegmentOffset]) -> Vec<CounterLogLine<'a>> {
    let offset_line = |offset: &SegmentOffset| CounterLogLine::new(None, Some(*offset), Vec::new());
    let mut lines: Vec<_> = offsets.iter().map(offset_line).collect();
    let mut of: BTreeMap<Origin, Vec<CellEntry<'_>>> = BTreeMap::new();
    for (origin, cell) in cells {
        of.entry(*origin).or_default().push(CellEntry::of(cell));
    }
    for (origin, entries) in of {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            let some = entries.by_ref().take(CELLS_A_LINE).collect();
            lines.push(CounterLogLine::new(Some(origin), None, some));
        }
    }
    // A final line without cells distinguishes an empty log from a torn one.
    lines.push(CounterLogLine::new(None, None, Vec::new()));
    lines
}

fn encode(line: &CounterLogLine<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    frame::encode(line, &mut bytes);
    bytes
}

/// Returns the contents of the file, its length, and the number of damaged lines.
fn read(path: &Path) -> io::Result<(CounterLogContents, u64, u64)> {
    let mut reader = BufReader::with_capacity(64 * 1024, File::open(path)?);
    let (mut contents, mut bytes, mut damaged) = (CounterLogContents::default(), 0, 0);
    let mut text = Vec::new();
    loop {
        text.clear();
        let read = (&mut reader)
            .take(LINE_BYTES)
            .read_until(b'\n', &mut text)?;
        if read == 0 {
            return Ok((contents, bytes, damaged));
        }
        bytes += read as u64;
        // A line that lacks only its newline is valid: reopening the log adds one.
        match frame::decode(text.strip_suffix(b"\n").unwrap_or(&text)) {
            Some(line) => contents.take(line),
            // An empty line is not damage: reopening the log writes one, to end a line that may be torn.
            None => damaged += u64::from(text != b"\n"),
        }
    }
}

impl CounterLogContents {
    pub(crate) fn of(cells: Vec<(Origin, Cell)>) -> Self {
        let mut contents = Self::default();
        for (origin, cell) in cells {
            contents.sums.entry(origin).or_default().add(cell);
        }
        contents
    }

    /// Returns how many bytes of a usage file the log includes; 0 for an unknown file.
    pub(crate) fn offset(&self, boot: u64, number: u64) -> u64 {
        self.offsets.get(&(boot, number)).copied().unwrap_or(0)
    }

    /// Adds the charges of a record that lies beyond the included part of its usage file.
    pub(crate) fn add(&mut self, origin: Origin, charges: &[Charge]) {
        self.sums.entry(origin).or_default().add_charges(charges);
    }

    /// Returns true if some cells have no origin, because an earlier version of Tyr wrote them.
    pub(crate) fn is_mixed(&self) -> bool {
        self.sums.contains_key(&ALL_ORIGINS)
    }

    /// Returns the cells that have not expired at `now`, per origin.
    pub(crate) fn by_origin(self, now: Timestamp) -> Vec<(Origin, Cell)> {
        let mut cells = Vec::new();
        for (origin, sums) in self.sums {
            let live = sums
                .cells()
                .into_iter()
                .filter(|cell| cell.expires_at > now);
            cells.extend(live.map(|cell| (origin, cell)));
        }
        cells
    }

    fn offsets(&self) -> impl Iterator<Item = SegmentOffset> {
        let offsets = self.offsets.iter();
        offsets.map(|((boot, number), to)| SegmentOffset {
            boot: *boot,
            number: *number,
            to: *to,
        })
    }

    fn take(&mut self, line: CounterLogLine<'_>) {
        if let Some((boot, number, to)) = line.read {
            self.offsets.insert((boot, number), to);
        }
        if line.cells.is_empty() && line.sums.is_empty() {
            return;
        }
        let sums = self.sums.entry(
            line.of
                .and_then(|(node, boot)| origin_of(&node, boot))
                .unwrap_or(ALL_ORIGINS),
        );
        let sums = sums.or_default();
        for entry in line.cells.into_iter().chain(line.sums) {
            sums.add(Cell {
                counter: entry.counter.into_owned(),
                epoch: entry.epoch,
                amount: entry.amount,
                expires_at: Timestamp(entry.expires_at_ms),
            });
        }
    }
}

fn origin_of(node: &str, boot: u64) -> Option<Origin> {
    let node = u128::from_str_radix(node, 16).ok().map(NodeKey)?;
    Some(Origin { node, boot })
}

impl<'a> CounterLogLine<'a> {
    fn new(of: Option<Origin>, read: Option<SegmentOffset>, cells: Vec<CellEntry<'a>>) -> Self {
        let (cells, sums) = match of {
            Some(SUMS) => (Vec::new(), cells),
            _ => (cells, Vec::new()),
        };
        Self {
            read: read.map(|offset| (offset.boot, offset.number, offset.to)),
            of: of.map(|of| (of.node.to_string().into(), of.boot)),
            cells,
            sums,
        }
    }
}

impl<'a> CellEntry<'a> {
    fn of(cell: &'a Cell) -> Self {
        Self {
            counter: cell.counter.as_str().into(),
            epoch: cell.epoch,
            amount: cell.amount,
            expires_at_ms: cell.expires_at.0,
        }
    }
}

#[cfg(test)]
mod tests;
