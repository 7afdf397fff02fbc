//! Keeps an estimated record of each long request on disk while it runs.
//!
//! A process appends to `running-<boot>.log`. Each line has the id of a request and the records that a
//! crash would leave of it, and replaces earlier lines with that id. A line without records follows once
//! the final record is durable. The next process turns what is left into a usage file of the crashed one,
//! so these records reach the store and the counters like all others.
//!
//! For example, a stream writes checkpoints with 100 and later 400 output tokens, and the process
//! crashes. The next start records 400 tokens, as an estimate. If the final record with 450 tokens
//! had reached a usage file, only that record counts.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use cluster_store::UsageRecord;
use durable_file::replace_file;
use serde::{Deserialize, Serialize};

use super::line;
use super::segment::{SegmentDir, SegmentId};
use crate::frame;

/// The checkpoint file is rewritten once it exceeds twice the size of its current lines by this many bytes.
const SLACK_BYTES: usize = 1024 * 1024;

/// The number of the usage file into which the checkpoints of a crashed process are recovered.
/// Regular usage files are numbered from 1.
const RECOVERED: u64 = 0;

/// One line of the checkpoint file: the estimated usage of a running request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub(super) id: String,
    /// The records to store if the process crashes. Empty once the request is settled.
    pub(super) records: Vec<UsageRecord>,
}

/// The checkpoint file of this process. Only the thread `tyr-journal` uses it.
#[derive(Debug)]
pub(super) struct CheckpointFile {
    path: PathBuf,
    /// The open file. `None` before the first line and after a failed write, so that the next write
    /// replaces it.
    file: Option<File>,
    len: usize,
    /// The latest line of each running request.
    lines: HashMap<String, Vec<u8>>,
}

impl CheckpointFile {
    pub(super) fn new(segment_dir: &SegmentDir) -> Self {
        Self {
            path: path_of(segment_dir.path(), segment_dir.boot()),
            file: None,
            len: 0,
            lines: HashMap::new(),
        }
    }

    /// Writes the checkpoints. After a failure, the next call writes the whole file again.
    pub(super) fn write(&mut self, checkpoints: Vec<Checkpoint>) -> io::Result<()> {
        let mut added = Vec::new();
        let mut has_records = false;
        for checkpoint in checkpoints {
            let start = added.len();
            frame::encode(&checkpoint, &mut added);
            if checkpoint.records.is_empty() {
                self.lines.remove(&checkpoint.id);
            } else {
                self.lines.insert(checkpoint.id, added[start..].to_vec());
                has_records = true;
            }
        }
        let current: usize = self.lines.values().map(Vec::len).sum();
        self.len += added.len();
        let file = match self.file.take() {
            Some(mut file) if self.len <= 2 * current + SLACK_BYTES => {
                file.write_all(&added)?;
                // Lines that only end a checkpoint need no sync. If one is lost, the request still
                // counts only once.
                if has_records {
                    file.sync_data()?;
                }
                file
            }
            _ => {
                self.len = current;
                let all = |file: &mut dyn Write| {
                    self.lines.values().try_for_each(|it| file.write_all(it))
                };
                replace_file(&self.path, &self.path.with_file_name("running.new"), all)?
            }
        };
        self.file = Some(file);
        Ok(())
    }

    /// Removes the checkpoint file, unless a request is still unsettled.
    pub(super) fn close(&mut self) {
        if self.lines.is_empty() {
            // If the removal fails, the next start removes the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn path_of(dir: &Path, boot: u64) -> PathBuf {
    dir.join(format!("running-{boot}.log"))
}

/// Turns the checkpoints of the selected processes, which must have ended, into usage files. A failure
/// is only logged, because a full disk must not prevent a start. The next start tries again.
pub(super) fn recover(segment_dir: &SegmentDir, has_ended: impl Fn(u64) -> bool) {
    let entries = fs::read_dir(segment_dir.path())
        .into_iter()
        .flatten()
        .flatten();
    let boots = entries.filter_map(|entry| {
        let name = entry.file_name();
        let boot = name.to_str()?.strip_prefix("running-")?;
        boot.strip_suffix(".log")?.parse().ok()
    });
    for boot in boots.filter(|boot| has_ended(*boot)) {
        match recover_process(segment_dir, boot) {
            Ok(0) => {}
            Ok(requests) => tracing::warn!(
                requests,
                "an earlier process ended while requests ran; they are charged an estimate"
            ),
            Err(error) => {
                tracing::error!(boot, %error, "cannot charge the requests that were running at a crash; the next start tries again")
            }
        }
    }
}

/// Turns the checkpoint file of one ended process into a usage file. Returns the number of
/// unsettled requests.
fn recover_process(segment_dir: &SegmentDir, boot: u64) -> io::Result<usize> {
    let path = path_of(segment_dir.path(), boot);
    let mut running = BTreeMap::new();
    for text in BufReader::new(File::open(&path)?).split(b'\n') {
        match frame::decode::<Checkpoint>(&text?) {
            Some(Checkpoint { id, records }) if records.is_empty() => running.remove(&id),
            Some(Checkpoint { id, records }) => running.insert(id, records),
            // An unreadable line was torn by the crash, and is skipped.
            None => None,
        };
    }
    // Skip requests that have a final record: the process may have ended before it wrote the line
    // that ends their checkpoint.
    for (id, len) in segment_dir.segments()? {
        let mut from = 0;
        while id.boot == boot && id.number != RECOVERED && from < len && !running.is_empty() {
            let chunk = segment_dir.read(id, from, len)?;
            for record in &chunk.records {
                running.remove(&record.request_id);
            }
            from = chunk.next;
        }
    }
    if !running.is_empty() {
        let mut lines = Vec::new();
        for record in running.values().flatten() {
            line::encode(record, &mut lines);
        }
        let number = RECOVERED;
        let segment = segment_dir.file(SegmentId { boot, number });
        replace_file(&segment, &path.with_extension("new"), |file| {
            file.write_all(&lines)
        })?;
    }
    fs::remove_file(path)?;
    Ok(running.len())
}

#[cfg(test)]
mod tests {
    use cluster_store::testing::record;

    use super::*;

    fn checkpoint(id: u64, costs: &[u64]) -> Checkpoint {
        let with_cost = |cost: &u64| UsageRecord {
            cost: policy::NanoUsd(*cost),
            ..record(id)
        };
        Checkpoint {
            id: record(id).request_id,
            records: costs.iter().map(with_cost).collect(),
        }
    }

    #[test]
    fn only_the_latest_checkpoints_of_unsettled_requests_become_records() {
        let dir = tempfile::tempdir().unwrap();
        let crashed = SegmentDir::new(dir.path(), 7);
        let mut file = CheckpointFile::new(&crashed);
        file.write(Vec::from_iter((1..=3).map(|id| checkpoint(id, &[id]))))
            .unwrap();
        for id in 10..4_000 {
            file.write(vec![checkpoint(id, &[1]), checkpoint(id, &[])])
                .unwrap();
        }
        file.write(vec![checkpoint(1, &[50]), checkpoint(2, &[])])
            .unwrap();
        assert!(fs::metadata(&file.path).unwrap().len() < SLACK_BYTES as u64 + 9_000);
        file.file.as_mut().unwrap().write_all(b"0123").unwrap();
        let mut settled = Vec::new();
        line::encode(&record(3), &mut settled);
        crashed
            .create()
            .unwrap()
            .append(&crashed, &settled)
            .unwrap();

        let next = SegmentDir::new(dir.path(), 8);
        recover(&next, |boot| boot != 7);
        assert_eq!(
            next.segments().unwrap().len(),
            1,
            "a living process keeps its file"
        );
        recover(&next, |_| true);
        let (id, len) = next.segments().unwrap()[0];
        assert_eq!(
            next.read(id, 0, len).unwrap().records,
            checkpoint(1, &[50]).records
        );
        assert!(id.boot == 7 && !file.path.exists());
    }
}
