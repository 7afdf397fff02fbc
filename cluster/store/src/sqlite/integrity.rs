//! Looks for corruption of the SQLite file, at the start and periodically.
//!
//! A node reads few pages of its database, so its own statements could miss damage for months. The
//! check reads all of them, on the thread `tyr-integrity` and without blocking writers.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rusqlite::{Connection, InterruptHandle};

use super::{BUSY_AGAIN, failed, open_existing, with_suffix};
use crate::damage;
use crate::error::StoreError;

/// The pause after a check, as a multiple of its duration.
const PAUSE_FACTOR: u32 = 1_000;
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3_600);

/// A running check is interrupted once the WAL exceeds this size, because SQLite cannot truncate
/// the WAL during a read.
const MAX_WAL_BYTES: u64 = 512 << 20;

/// Reads the whole database, and compares each index with its table. Looking up each row in each index
/// reads a large file dozens of times, so only backups and restores do this.
pub(super) fn verify(connection: &Connection) -> Result<(), StoreError> {
    check(connection, "PRAGMA integrity_check(1)")
}

/// Checks the structure of each page, which reads the file less than twice.
fn verify_pages(connection: &Connection) -> Result<(), StoreError> {
    check(connection, "PRAGMA quick_check(1)")
}

fn check(connection: &Connection, pragma: &str) -> Result<(), StoreError> {
    let finding: String = connection
        .query_row(pragma, [], |row| row.get(0))
        .map_err(failed("check the SQLite file"))?;
    if finding == "ok" {
        return Ok(());
    }
    // Only the last line has the finding. A line before it just names the database.
    Err(damage::report(finding.lines().last().unwrap_or_default()))
}

/// Checks one SQLite file for corruption from time to time, on a background thread.
#[derive(Debug)]
pub(super) struct IntegrityMonitor {
    path: PathBuf,
    inode: u64,
    due: Instant,
    running: Option<RunningCheck>,
}

struct RunningCheck {
    /// The thread that runs the check. Its result is the time that the check took.
    thread: JoinHandle<Duration>,
    interrupt: InterruptHandle,
}

impl IntegrityMonitor {
    pub(super) fn new(path: &Path) -> std::io::Result<Self> {
        Ok(Self {
            path: fs::canonicalize(path)?,
            inode: fs::metadata(path)?.ino(),
            due: Instant::now(),
            running: None,
        })
    }

    /// Starts a check if one is due. Does not wait for it.
    pub(super) fn poll(&mut self) {
        if let Some(check) = self.running.take_if(|check| check.thread.is_finished()) {
            let pause = check.thread.join().unwrap_or_default() * PAUSE_FACTOR;
            self.due = Instant::now() + pause.clamp(MIN_PAUSE, MAX_PAUSE);
        }
        if self.is_replaced() {
            damage::report("the file was removed or replaced while the node was running");
        } else if let Some(check) = &self.running {
            let wal = fs::metadata(with_suffix(&self.path, "-wal"));
            if wal.is_ok_and(|wal| wal.len() > MAX_WAL_BYTES) {
                check.interrupt.interrupt();
            }
        } else if Instant::now() >= self.due && !damage::is_damaged() {
            self.due = Instant::now() + MIN_PAUSE;
            self.running = RunningCheck::start(&self.path)
                .inspect_err(log_failure)
                .ok();
        }
    }

    /// Ends a running check, and waits until its connection is closed.
    pub(super) fn stop(&mut self) {
        // The interrupt is repeated, because it has no effect if the statement has not begun yet.
        while let Some(check) = &self.running
            && !check.thread.is_finished()
        {
            check.interrupt.interrupt();
            thread::sleep(BUSY_AGAIN);
        }
    }

    fn is_replaced(&self) -> bool {
        match fs::metadata(&self.path) {
            Ok(file) => file.ino() != self.inode,
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

impl RunningCheck {
    fn start(path: &Path) -> Result<Self, StoreError> {
        // The check uses a new connection, because the cached pages of an old one would hide damage
        // on the disk.
        let connection = open_existing(path)?;
        let interrupt = connection.get_interrupt_handle();
        let thread = thread::Builder::new()
            .name("tyr-integrity".to_owned())
            .spawn(move || {
                let began = Instant::now();
                if let Err(error) = verify_pages(&connection) {
                    log_failure(&error);
                }
                began.elapsed()
            });
        let thread = thread.map_err(|source| StoreError::failed("start a thread", source))?;
        Ok(Self { thread, interrupt })
    }
}

impl std::fmt::Debug for RunningCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RunningCheck").finish_non_exhaustive()
    }
}

fn log_failure(error: &StoreError) {
    if !matches!(error, StoreError::Damaged { .. }) {
        tracing::warn!(%error, "the integrity check of the database did not finish");
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    fn bytes_read_by_this_thread() -> u64 {
        let io = fs::read_to_string("/proc/thread-self/io").unwrap();
        io.split_whitespace().nth(1).unwrap().parse().unwrap()
    }

    #[test]
    fn the_check_of_a_running_node_reads_the_file_at_most_twice() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tyr.db");
        // The index is in another order than its table, and larger than the cache.
        let fill = "CREATE TABLE record (name); CREATE INDEX by_name ON record (name);
            WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 5000)
            INSERT INTO record SELECT randomblob(100) FROM n";
        Connection::open(&path)
            .unwrap()
            .execute_batch(fill)
            .unwrap();
        let connection = open_existing(&path).unwrap();
        connection.execute_batch("PRAGMA cache_size = 20").unwrap();
        let before = bytes_read_by_this_thread();
        verify_pages(&connection).unwrap();
        let read = bytes_read_by_this_thread() - before;
        assert!(read <= 2 * fs::metadata(&path).unwrap().len(), "{read}");
    }
}
