//! How the old process of a handover sends its cells to the new one, after it has left the cluster.
//!
//! It appends them to `handover-BOOT.log` in `data_dir`. Unlike a socket, the file also reaches a
//! later process if the new one is killed. It is not synced: after a power cut the usage files and
//! the cell log have what it lacks.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_core::message::{BATCH_CELLS, HandoverBatch, WireCell};
use cluster_core::origin::Origin;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use crate::frame;

const PREFIX: &str = "handover-";

/// The logs in one `data_dir`, for one process. Calls block on the disk.
#[derive(Clone, Debug)]
pub(crate) struct HandoverLog {
    folder: PathBuf,
    me: Origin,
    /// How many bytes of each log were read.
    offsets: BTreeMap<PathBuf, u64>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    boot: u64,
    version: u64,
    /// Name, epoch, version, `used`, `held` and expiry in milliseconds.
    cells: Vec<(Arc<str>, i64, u64, u64, u64, u64)>,
}

impl HandoverLog {
    pub(crate) fn new(folder: &Path, me: Origin) -> Self {
        Self {
            folder: folder.to_owned(),
            me,
            offsets: BTreeMap::new(),
        }
    }

    /// Appends to the log of this process. After an error, the next batch must have these cells too.
    pub(crate) fn append(&self, batch: &HandoverBatch) -> io::Result<()> {
        // Ends the torn line of a write that failed.
        let mut lines = vec![b'\n'];
        let mut parts = batch.cells.chunks(BATCH_CELLS).peekable();
        while let Some(part) = parts.next() {
            let version = parts.peek().map_or(batch.version, |_| 0);
            let line = Line::new(batch.origin.boot, part, version);
            frame::encode(&line, &mut lines);
        }
        let path = self.folder.join(format!("{PREFIX}{}.log", self.me.boot));
        let mut options = OpenOptions::new();
        let options = options.create(true).append(true).mode(0o600);
        options.open(path)?.write_all(&lines)
    }

    /// Returns what earlier processes have appended since the last successful call.
    pub(crate) fn read(&mut self) -> io::Result<Vec<HandoverBatch>> {
        let (mut batches, mut offsets) = (Vec::new(), self.offsets.clone());
        for entry in std::fs::read_dir(&self.folder)? {
            let entry = entry?;
            if !entry.file_name().to_string_lossy().starts_with(PREFIX) {
                continue;
            }
            let offset = offsets.entry(entry.path()).or_default();
            let mut file = BufReader::new(File::open(entry.path())?);
            file.seek(SeekFrom::Start(*offset))?;
            let mut line = Vec::new();
            // A line without its end is still being written.
            while file.read_until(b'\n', &mut line)? > 0
                && let Some(text) = line.strip_suffix(b"\n")
            {
                let read = frame::decode::<Line>(text);
                batches.extend(read.map(|read| read.into_batch(self.me)));
                *offset += line.len() as u64;
                line.clear();
            }
        }
        self.offsets = offsets;
        Ok(batches)
    }

    /// Removes the logs that were read. Their processes must have exited.
    pub(crate) fn remove_read(&mut self) {
        for path in std::mem::take(&mut self.offsets).into_keys() {
            // A file that stays is read again at the next start, which changes nothing.
            let _ = std::fs::remove_file(path);
        }
    }
}

impl Line {
    fn new(boot: u64, cells: &[WireCell], version: u64) -> Self {
        let fields = |cell: &WireCell| {
            let (name, expires_at) = (Arc::clone(&cell.counter), cell.expires_at.0);
            (name, cell.epoch, cell.ver, cell.used, cell.held, expires_at)
        };
        Self {
            boot,
            version,
            cells: cells.iter().map(fields).collect(),
        }
    }

    fn into_batch(self, me: Origin) -> HandoverBatch {
        let cell = |(counter, epoch, ver, used, held, expires_at)| WireCell {
            counter,
            epoch,
            ver,
            used,
            held,
            expires_at: Timestamp(expires_at),
        };
        HandoverBatch {
            origin: Origin {
                node: me.node,
                boot: self.boot,
            },
            cells: self.cells.into_iter().map(cell).collect(),
            version: self.version,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_store::testing::origin;

    fn batch(versions: std::ops::RangeInclusive<u64>) -> HandoverBatch {
        let cell = |ver| WireCell {
            counter: "a".into(),
            epoch: -7,
            ver,
            used: ver * 2,
            held: ver * 3,
            expires_at: Timestamp::NEVER,
        };
        HandoverBatch {
            origin: origin(1, 1),
            version: *versions.end(),
            cells: versions.map(cell).collect(),
        }
    }

    fn logs(folder: &Path) -> [HandoverLog; 2] {
        [1, 2].map(|boot| HandoverLog::new(folder, origin(1, boot)))
    }

    #[test]
    fn each_batch_is_read_once_and_only_when_it_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let [old, mut new] = logs(dir.path());
        assert_eq!(new.read().unwrap(), []);
        old.append(&batch(1..=2)).unwrap();
        assert_eq!(new.read().unwrap(), [batch(1..=2)]);

        old.append(&batch(3..=3)).unwrap();
        let path = dir.path().join("handover-1.log");
        let whole = std::fs::read(&path).unwrap();
        let torn = &whole[..whole.len() - 5];
        std::fs::write(&path, torn).unwrap();
        assert_eq!(new.read().unwrap(), []);
        std::fs::write(&path, &whole).unwrap();
        assert_eq!(new.read().unwrap(), [batch(3..=3)]);

        std::fs::write(&path, [&whole[..], b"0000"].concat()).unwrap();
        old.append(&batch(4..=5)).unwrap();
        assert_eq!(new.read().unwrap(), [batch(4..=5)], "after a failed write");
        new.remove_read();
        assert!(!path.exists());
    }

    #[test]
    fn only_the_last_part_of_a_large_batch_has_its_version() {
        let dir = tempfile::tempdir().unwrap();
        let [old, mut new] = logs(dir.path());
        let last = BATCH_CELLS as u64 + 1;
        old.append(&batch(1..=last)).unwrap();
        let read = new.read().unwrap();
        let parts: Vec<_> = read.iter().map(|it| (it.cells.len(), it.version)).collect();
        assert_eq!(parts, [(BATCH_CELLS, 0), (1, last)]);
    }
}
