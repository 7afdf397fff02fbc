//! The data directory of a node: its locks, its node key and its boot number.
//!
//! One process uses a directory, or two during a takeover. A node keeps its key for life, and each
//! start has a larger boot number than every earlier one. In a cluster the boot number is also
//! larger than every one that the store knows, even if clocks are wrong or the directory is new.
//! For example, if the last boot was 5000 and the clock shows 4000 ms, the new boot is 5001. Small
//! files are replaced atomically (written aside, synced, renamed).
//!
//! There are two locks. `lock` belongs to the running process and contains its boot number as text.
//! `lock.next` belongs to a starting process until it is the only one. Boot numbers are assigned
//! and `lock` is written under `lock.next`, so a process that finds `lock` taken can read there
//! which usage files it must not touch. Both locks end with their process.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_core::origin::{NodeKey, Origin};
use durable_file::replace_file;
use parking_lot::Mutex;
use policy::Timestamp;

use crate::disk_reserve::DiskReserve;
use crate::error::{StartError, file_error};

const LOCK: &str = "lock";
const LOCK_NEXT: &str = "lock.next";
const NODE_KEY: &str = "node-key";
const BOOT: &str = "boot";

/// What a starting node does if another process already uses its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockMode {
    /// The start fails if the directory is in use.
    Exclusive,
    /// The other process is about to exit, and this one takes over.
    TakeOver,
}

/// A locked data directory. The locks end when this value is dropped or the process exits.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    node_key: NodeKey,
    boot: u64,
    predecessor: Option<u64>,
    /// The file locks that this process holds. Each update is one assignment, so a panic leaves them valid.
    locks: Mutex<Locks>,
    pub(crate) reserve: Arc<DiskReserve>,
}

/// The file locks of this process. A starting process holds `next`, and `lock` as soon as it is free. Once it
/// is the only process in the directory, it keeps only `lock`.
#[derive(Debug)]
pub(crate) struct Locks {
    lock: Option<FileLock>,
    next: Option<FileLock>,
}

/// An exclusive lock on a file, which is released on drop.
#[derive(Debug)]
struct FileLock(File);

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file may not release the lock, because a child process shares it between fork and exec.
        let _ = self.0.unlock();
    }
}

impl DataDir {
    /// Creates the directory if needed (mode 0700), locks it, and assigns the boot number of this start.
    pub(crate) fn open(
        path: &Path,
        now: Timestamp,
        lock_mode: LockMode,
    ) -> Result<Self, StartError> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(file_error("create", path))?;
        let (mut locks, predecessor) = enter(path, lock_mode)?;
        let reserve = DiskReserve::open(path).map_err(file_error("reserve space in", path))?;
        let node_key = node_key(path)?;
        let boot = next_boot(path, now)?;
        if let Some(lock) = &locks.lock {
            sign(lock, boot).map_err(file_error("write", &path.join(LOCK)))?;
            locks.next = None;
        }
        Ok(Self {
            path: path.to_owned(),
            node_key,
            boot,
            predecessor,
            locks: Mutex::new(locks),
            reserve: Arc::new(reserve),
        })
    }

    /// Raises the boot number above `boot`, the number of an earlier run. That run may have had a
    /// wrong clock or another directory.
    pub(crate) fn start_after(&mut self, boot: u64) -> Result<(), StartError> {
        if boot < self.boot {
            return Ok(());
        }
        self.boot = boot.saturating_add(1);
        replace(&self.path.join(BOOT), &self.boot.to_string())?;
        if let Some(lock) = &self.locks.lock().lock {
            sign(lock, self.boot).map_err(file_error("write", &self.path.join(LOCK)))?;
        }
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn node_key(&self) -> NodeKey {
        self.node_key
    }

    /// Returns the boot number: the time of this start in Unix milliseconds, raised if needed above
    /// every earlier boot that the directory or the store knows.
    pub(crate) fn boot(&self) -> u64 {
        self.boot
    }

    /// Returns the node key and the boot number, which together identify this process.
    pub(crate) fn origin(&self) -> Origin {
        Origin {
            node: self.node_key,
            boot: self.boot,
        }
    }

    /// Returns the boot number of the process that was using the directory when this one started.
    pub(crate) fn predecessor(&self) -> Option<u64> {
        self.predecessor
    }

    /// Tries to take the main lock, which succeeds once the predecessor has exited. Returns true if
    /// this process holds it.
    pub(crate) fn try_acquire_lock(&self) -> Result<bool, StartError> {
        let mut locks = self.locks.lock();
        if locks.lock.is_some() {
            return Ok(true);
        }
        let Some(lock) = lock(&self.path.join(LOCK))? else {
            return Ok(false);
        };
        sign(&lock, self.boot).map_err(file_error("write", &self.path.join(LOCK)))?;
        locks.lock = Some(lock);
        Ok(true)
    }

    /// Permits the next takeover. Call it once all usage of the predecessor is stored.
    pub(crate) fn allow_next_takeover(&self) {
        self.locks.lock().next = None;
    }
}

/// Returns true if a node has ever started in this data directory.
pub fn has_had_node(dir: &Path) -> bool {
    dir.join(BOOT).exists()
}

/// Keeps nodes out of a data directory until the result is dropped. Creates no file in a directory
/// that no node has used, because the caller may run as another user.
pub(crate) fn exclude_nodes(dir: &Path) -> Result<Option<Locks>, StartError> {
    if !dir.join(LOCK).exists() {
        return Ok(None);
    }
    enter(dir, LockMode::Exclusive).map(|(locks, _)| Some(locks))
}

/// Acquires the locks for this mode. If another process holds the main lock, also returns its boot number.
fn enter(dir: &Path, lock_mode: LockMode) -> Result<(Locks, Option<u64>), StartError> {
    let locked = || StartError::Locked {
        path: dir.to_owned(),
    };
    let main = dir.join(LOCK);
    match lock_mode {
        LockMode::Exclusive => {
            let lock = Some(lock(&main)?.ok_or_else(locked)?);
            let next = Some(self::lock(&dir.join(LOCK_NEXT))?.ok_or_else(locked)?);
            Ok((Locks { lock, next }, None))
        }
        LockMode::TakeOver => {
            let next = lock(&dir.join(LOCK_NEXT))?;
            let next = Some(next.ok_or_else(|| StartError::Upgrading {
                path: dir.to_owned(),
            })?);
            let lock = lock(&main)?;
            let predecessor = match &lock {
                Some(_) => None,
                None => Some(signature(&main)?),
            };
            Ok((Locks { lock, next }, predecessor))
        }
    }
}

/// Acquires a lock. Returns `None` if another process has it.
fn lock(path: &Path) -> Result<Option<FileLock>, StartError> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(path)
        .map_err(file_error("open", path))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(FileLock(file))),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(source)) => Err(file_error("lock", path)(source)),
    }
}

/// Writes the boot number into a lock. Not synced, because it is meaningless after a power cut.
fn sign(lock: &FileLock, boot: u64) -> io::Result<()> {
    lock.0.set_len(0)?;
    lock.0.write_all_at(format!("{boot}\n").as_bytes(), 0)
}

fn signature(path: &Path) -> Result<u64, StartError> {
    let text = read(path)?.unwrap_or_default();
    // Earlier versions of Tyr leave NUL bytes at the start of the file when they raise the boot number.
    let text = text.trim_start_matches('\0');
    text.trim_end().parse().map_err(|_| StartError::Damaged {
        path: path.to_owned(),
        reason: "expected the boot number of the process that holds the lock",
    })
}

fn node_key(dir: &Path) -> Result<NodeKey, StartError> {
    let path = dir.join(NODE_KEY);
    let Some(text) = read(&path)? else {
        let key = NodeKey(rand::random());
        replace(&path, &key.to_string())?;
        return Ok(key);
    };
    match u128::from_str_radix(text.trim_end(), 16) {
        Ok(key) if text.trim_end().len() == 32 => Ok(NodeKey(key)),
        _ => Err(StartError::Damaged {
            path,
            reason: "expected 32 hexadecimal digits",
        }),
    }
}

fn next_boot(dir: &Path, now: Timestamp) -> Result<u64, StartError> {
    let path = dir.join(BOOT);
    let last = match read(&path)? {
        None => 0,
        Some(text) => text
            .trim_end()
            .parse::<u64>()
            .map_err(|_| StartError::Damaged {
                path: path.clone(),
                reason: "expected the number of the last boot",
            })?,
    };
    // The boot number must grow even if the clock was set back.
    let boot = now.0.max(last.saturating_add(1));
    replace(&path, &boot.to_string())?;
    Ok(boot)
}

fn read(path: &Path) -> Result<Option<String>, StartError> {
    match std::fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_error("read", path)(error)),
    }
}

fn replace(path: &Path, text: &str) -> Result<(), StartError> {
    let write = |file: &mut dyn Write| writeln!(file, "{text}");
    let replaced = replace_file(path, &path.with_extension("new"), write);
    replaced.map(drop).map_err(file_error("write", path))
}

#[cfg(test)]
mod tests;
