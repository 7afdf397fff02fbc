//! The cells that a node needs if it starts again while it is cut off: the usage of other nodes, and
//! what it has used of its quotas.
//!
//! Each process appends to `cluster-BOOT.log` in `data_dir`. The file also has what earlier
//! processes left, so theirs are removed once it is written.
//!
//! If a write fails, the next one replaces the file. So does a fold, which removes cells and adds their
//! totals at once. The folded processes have a line of their own kind, which version 0.5 drops: it would
//! not keep that line in step with the totals.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_core::cell::is_expired;
use cluster_core::fold::{Folded, is_marker};
use cluster_core::message::WireCell;
use cluster_core::origin::{NodeKey, Origin};
use durable_file::replace_file;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use crate::frame;

const PREFIX: &str = "cluster-";

/// Version 0.2 wrote the same format under this name.
const FORMER_PREFIX: &str = "rights-";

/// Number of lines below which the log is not compacted.
const SHORT: usize = 10_000;

/// The log of one process. Calls block on the disk.
#[derive(Debug)]
pub(crate) struct CellLog {
    folder: PathBuf,
    me: Origin,
    /// The newest state of each cell, by origin, name and epoch.
    cells: BTreeMap<(Origin, Arc<str>, i64), WireCell>,
    /// The processes whose usage is in the totals; `None` before the first fold.
    folded: Option<Folded>,
    /// Files of earlier processes that were read.
    earlier: Vec<PathBuf>,
    /// `None` if the next write has to replace the file.
    file: Option<File>,
    /// How many lines may be appended before the log is compacted.
    room: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct CellLogLine {
    /// In hexadecimal digits.
    node: String,
    boot: u64,
    name: Arc<str>,
    epoch: i64,
    version: u64,
    used: u64,
    held: u64,
    expires_at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct FoldedLine {
    /// The node in hexadecimal digits, and its last folded boot.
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
                if let Some((origin, cell)) = decode(&line) {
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

    /// Adds cells, and returns when they are on disk. After an error, the next call
    /// writes them too.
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
        for ((origin, ..), cell) in &self.cells {
            encode(&mut lines, *origin, cell);
        }
        let path = self.folder.join(format!("{PREFIX}{}.log", self.me.boot));
        let write = |file: &mut dyn Write| file.write_all(&lines);
        self.file = Some(replace_file(&path, &path.with_extension("log.new"), write)?);
        self.room = self.cells.len().max(SHORT);
        for earlier in self.earlier.drain(..).filter(|earlier| *earlier != path) {
            // A file that stays is read again at the next start, which changes nothing.
            let _ = std::fs::remove_file(earlier);
        }
        Ok(())
    }
}

fn encode(lines: &mut Vec<u8>, origin: Origin, cell: &WireCell) {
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

#[cfg(test)]
mod tests {
    use cluster_core::cell::GRACE_MS;

    use super::*;

    const NOW: Timestamp = Timestamp(1_800_000_000_000);

    fn run(boot: u64) -> Origin {
        let node = NodeKey(0x2a);
        Origin { node, boot }
    }

    fn cell(name: &str, ver: u64) -> WireCell {
        WireCell {
            counter: name.into(),
            epoch: 7,
            ver,
            used: 0,
            held: ver * 10,
            expires_at: Timestamp(NOW.0 + 1_000),
        }
    }

    fn start(folder: &Path, boot: u64) -> (CellLog, Vec<(Origin, WireCell)>) {
        let mut log = CellLog::new(folder, run(boot));
        let cells = log.load().unwrap();
        (log, cells)
    }

    fn append(log: &mut CellLog, cells: &[WireCell], now: Timestamp) -> io::Result<()> {
        let cells: Vec<_> = cells.iter().map(|cell| (log.me, cell.clone())).collect();
        log.append(&cells, now)
    }

    fn files(folder: &Path) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(folder).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    #[test]
    fn each_start_reads_the_newest_cells_of_all_earlier_ones() {
        let dir = tempfile::tempdir().unwrap();
        let (mut first, cells) = start(dir.path(), 1);
        assert_eq!(cells, []);
        append(&mut first, &[cell("a", 1), cell("b", 2)], NOW).unwrap();
        append(&mut first, &[cell("a", 4)], NOW).unwrap();
        append(&mut first, &[cell("a", 3)], NOW).unwrap();
        let (mut second, _) = start(dir.path(), 2);
        append(&mut second, &[cell("a", 1)], NOW).unwrap();
        assert_eq!(files(dir.path()), [dir.path().join("cluster-2.log")]);
        let expected = [
            (run(1), cell("a", 4)),
            (run(1), cell("b", 2)),
            (run(2), cell("a", 1)),
        ];
        assert_eq!(start(dir.path(), 3).1, expected);
    }

    #[test]
    fn a_torn_line_leaves_the_state_before_it() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = start(dir.path(), 1);
        append(&mut log, &[cell("a", 1)], NOW).unwrap();
        append(&mut log, &[cell("a", 2)], NOW).unwrap();
        let file = log.file.as_ref().unwrap();
        file.set_len(file.metadata().unwrap().len() - 5).unwrap();
        assert_eq!(start(dir.path(), 2).1, [(run(1), cell("a", 1))]);
    }

    #[test]
    fn cells_of_a_failed_write_are_written_with_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("missing");
        let mut log = CellLog::new(&folder, run(1));
        assert!(append(&mut log, &[cell("a", 1)], NOW).is_err());
        std::fs::create_dir(&folder).unwrap();
        log.append(&[], NOW).unwrap();
        assert_eq!(start(&folder, 2).1, [(run(1), cell("a", 1))]);
    }

    #[test]
    fn a_long_log_is_compacted_to_the_cells_that_have_not_expired() {
        let dir = tempfile::tempdir().unwrap();
        let (mut log, _) = start(dir.path(), 1);
        append(&mut log, &[cell("expired", 1)], NOW).unwrap();
        let later = Timestamp(NOW.0 + 1_000 + GRACE_MS);
        let lasting = |ver| WireCell {
            expires_at: Timestamp::NEVER,
            ..cell("a", ver)
        };
        let many: Vec<WireCell> = (2..).take(SHORT + 1).map(lasting).collect();
        append(&mut log, &many, later).unwrap();
        let text = std::fs::read_to_string(&files(dir.path())[0]).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        let newest = many.last().cloned().unwrap();
        assert_eq!(start(dir.path(), 2).1, [(run(1), newest)]);
    }

    #[test]
    fn a_fold_replaces_cells_by_their_total_in_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let used = |used| WireCell {
            used,
            ..cell("a", 0)
        };
        let mut log = CellLog::new(dir.path(), run(30));
        log.append(&[(run(10), used(3)), (run(20), used(4))], NOW)
            .unwrap();
        let mut expected = vec![(cluster_core::fold::TOTALS, used(3))];
        expected.extend(Folded::from_entries([run(10)]).markers());
        log.append(&expected, NOW).unwrap();
        expected.insert(1, (run(20), used(4)));
        assert_eq!(CellLog::new(dir.path(), run(40)).load().unwrap(), expected);
    }
}
