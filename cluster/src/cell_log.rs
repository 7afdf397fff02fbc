//! The cell log: what a node needs to enforce limits if it restarts during a network partition. It
//! holds the usage of other nodes, and how much this node has used of its quotas.
//!
//! Each process appends changed cells to `cluster-BOOT.log` in `data_dir`. Its first write also
//! copies the cells of earlier processes, and then removes their files. A reader keeps the highest
//! version of each cell, so the order of lines and files does not matter. For example, lines with
//! (version 3, used 40) and (version 5, used 70) for one cell load as 70, in either order.
//!
//! The whole file is replaced when it has grown long, after a failed write, and by a fold, which must remove
//! cells and add their totals atomically. The set of folded processes is a separate kind of line. Version 0.5
//! drops that line, because it would not keep it consistent with the totals.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_core::cell::is_expired;
use cluster_core::fold::{Folded, is_marker};
use cluster_core::message::WireCell;
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::sums::SUMS;
use durable_file::replace_file;
use policy::{Cell, Timestamp};
use serde::{Deserialize, Serialize};

use crate::frame;

const PREFIX: &str = "cluster-";

/// The prefix under which version 0.2 named its cell logs. Their format is the current one.
const FORMER_PREFIX: &str = "rights-";

/// Number of lines below which the log is not compacted.
const SHORT: usize = 10_000;

/// A new file is written in pieces of this size, so that it is never in memory as a whole.
const WRITE_BYTES: usize = 64 << 10;

/// The file in which one process saves its own and its peers' usage, so that limits still hold after a
/// restart during a partition. Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct CellLog {
    folder: PathBuf,
    me: Origin,
    /// The newest state of each cell, by origin, name and epoch.
    cells: BTreeMap<(Origin, Arc<str>, i64), WireCell>,
    /// The ended processes whose cells were replaced by totals; `None` until that first happens.
    folded: Option<Folded>,
    /// The loaded logs of earlier processes, which are removed after this process has written its own.
    earlier: Vec<PathBuf>,
    /// The file that is open for appending. `None` if the next write must replace the whole file.
    file: Option<File>,
    /// How many lines may be appended before the log is compacted.
    room: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct CellLogLine {
    /// The node key in hexadecimal digits.
    node: String,
    boot: u64,
    name: Arc<str>,
    epoch: i64,
    version: u64,
    used: u64,
    held: u64,
    expires_at_ms: u64,
}

/// A cell of the origin `SUMS`. Version 0.6 drops this kind of line, and would otherwise count it beside the
/// cells that it includes.
#[derive(Debug, Serialize, Deserialize)]
struct SumLine {
    sum_of: Arc<str>,
    epoch: i64,
    used: u64,
    expires_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct FoldedLine {
    /// For each node: its key in hexadecimal digits, and the boot number of its last process whose usage is
    /// folded into the totals.
    folded: Vec<(String, u64)>,
}

impl CellLog {
    pub(crate) fn new(folder: &Path, me: Origin) -> Self {
        Self {
            folder: folder.to_owned(),
            me,
            cells: BTreeMap::new(),
            folded: None,
            earlier: Vec::new(),
            file: None,
            room: 0,
        }
    }

    /// Reads the logs of earlier processes and returns their cells. Damaged lines are skipped: a
    /// line takes effect only after it was synced.
    pub(crate) fn load(&mut self) -> io::Result<Vec<(Origin, WireCell)>> {
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let boot = name
                .strip_prefix(PREFIX)
                .or(name.strip_prefix(FORMER_PREFIX));
            let boot = boot.and_then(|rest| rest.split_once(".log"));
            if boot.is_none_or(|(boot, _)| boot.parse::<u64>().is_err()) {
                continue;
            }
            for line in BufReader::new(File::open(entry.path())?).split(b'\n') {
                let line = line?;
                if let Some((origin, cell)) = decode(&line).or_else(|| decode_sum(&line)) {
                    self.keep(origin, cell);
                } else if let Some(folded) = decode_folded(&line) {
                    self.fold(&folded);
                }
            }
            self.earlier.push(entry.path());
        }
        let cells = self
            .cells
            .iter()
            .map(|((origin, ..), cell)| (*origin, cell.clone()));
        Ok(cells
            .chain(self.folded.iter().flat_map(Folded::markers))
            .collect())
    }

    /// Appends cells, and returns once they are on disk. After an error, the next call writes them again.
    pub(crate) fn append(
        &mut self,
        cells: &[(Origin, WireCell)],
        now: Timestamp,
    ) -> io::Result<()> {
        let mut lines = Vec::new();
        if let Some(folded) = Folded::of(cells) {
            self.fold(&folded);
            self.file = None;
        }
        for (origin, cell) in cells.iter().filter(|(_, cell)| !is_marker(cell)) {
            encode(&mut lines, *origin, cell);
            self.keep(*origin, cell.clone());
        }
        let Some(mut file) = self.file.take().filter(|_| cells.len() <= self.room) else {
            return self.replace(now);
        };
        file.write_all(&lines)?;
        file.sync_data()?;
        self.file = Some(file);
        self.room -= cells.len();
        Ok(())
    }

    fn fold(&mut self, more: &Folded) {
        let folded = self.folded.take().unwrap_or_default().union(more);
        self.cells
            .retain(|(origin, ..), _| !folded.contains(*origin));
        self.folded = Some(folded);
    }

    fn keep(&mut self, origin: Origin, cell: WireCell) {
        let key = (origin, Arc::clone(&cell.counter), cell.epoch);
        let is_newer = |kept: &WireCell| (kept.ver, kept.used) <= (cell.ver, cell.used);
        let is_folded = self.folded.as_ref().is_some_and(|it| it.contains(origin));
        if !is_folded && self.cells.get(&key).is_none_or(is_newer) {
            self.cells.insert(key, cell);
        }
    }

    /// Writes all cells that have not expired to a new file.
    fn replace(&mut self, now: Timestamp) -> io::Result<()> {
        self.cells
            .retain(|_, cell| !is_expired(cell.expires_at, now));
        let mut lines = Vec::new();
        if let Some(folded) = &self.folded {
            let folded = folded
                .entries()
                .map(|it| (it.node.to_string(), it.boot))
                .collect();
            frame::encode(&FoldedLine { folded }, &mut lines);
        }
        let path = self.folder.join(format!("{PREFIX}{}.log", self.me.boot));
        let write = |file: &mut dyn Write| {
            for ((origin, ..), cell) in &self.cells {
                encode(&mut lines, *origin, cell);
                if lines.len() >= WRITE_BYTES {
                    file.write_all(&lines)?;
                    lines.clear();
                }
            }
            file.write_all(&lines)
        };
        self.file = Some(replace_file(&path, &path.with_extension("log.new"), write)?);
        self.room = self.cells.len().max(SHORT);
        for earlier in self.earlier.drain(..).filter(|earlier| *earlier != path) {
            // A log that cannot be removed is harmless: the next start reads the same cells twice
            // and keeps one.
            let _ = std::fs::remove_file(earlier);
        }
        Ok(())
    }
}

fn encode(lines: &mut Vec<u8>, origin: Origin, cell: &WireCell) {
    if origin == SUMS {
        let line = SumLine {
            sum_of: Arc::clone(&cell.counter),
            epoch: cell.epoch,
            used: cell.used,
            expires_at_ms: cell.expires_at.0,
        };
        return frame::encode(&line, lines);
    }
    let line = CellLogLine {
        node: origin.node.to_string(),
        boot: origin.boot,
        name: Arc::clone(&cell.counter),
        epoch: cell.epoch,
        version: cell.ver,
        used: cell.used,
        held: cell.held,
        expires_at_ms: cell.expires_at.0,
    };
    frame::encode(&line, lines);
}

fn decode_sum(line: &[u8]) -> Option<(Origin, WireCell)> {
    let line: SumLine = frame::decode(line)?;
    let sum = WireCell {
        counter: line.sum_of,
        epoch: line.epoch,
        ver: 0,
        used: line.used,
        held: 0,
        expires_at: Timestamp(line.expires_at_ms),
    };
    Some((SUMS, sum))
}

fn decode_folded(line: &[u8]) -> Option<Folded> {
    let FoldedLine { folded } = frame::decode(line)?;
    let entries = folded.into_iter().map(|(node, boot)| {
        let node = NodeKey(u128::from_str_radix(&node, 16).ok()?);
        Some(Origin { node, boot })
    });
    entries
        .collect::<Option<Vec<_>>>()
        .map(Folded::from_entries)
}

fn decode(line: &[u8]) -> Option<(Origin, WireCell)> {
    let line: CellLogLine = frame::decode(line)?;
    let origin = Origin {
        node: NodeKey(u128::from_str_radix(&line.node, 16).ok()?),
        boot: line.boot,
    };
    let cell = WireCell {
        counter: line.name,
        epoch: line.epoch,
        ver: line.version,
        used: line.used,
        held: line.held,
        expires_at: Timestamp(line.expires_at_ms),
    };
    Some((origin, cell))
}

/// Converts the cells of a store, which have neither versions nor reservations.
pub(crate) fn wire(cells: Vec<(Origin, Cell)>) -> Vec<(Origin, WireCell)> {
    let wire = |cell: Cell| WireCell {
        counter: cell.counter.into(),
        epoch: cell.epoch,
        ver: 0,
        used: cell.amount,
        held: 0,
        expires_at: cell.expires_at,
    };
    cells
        .into_iter()
        .map(|(origin, cell)| (origin, wire(cell)))
        .collect()
}

#[cfg(test)]
mod tests;
