//! Keeps space on the disk of `data_dir` for the time when another program has filled it.
//!
//! The file `reserve` occupies that space. The node shrinks it by what it is about to write, so that the
//! other program has no time to take it: for records that cost money, for the last flush, and for the next
//! start. The disk counts as full until the reserve is whole again.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

const FILE: &str = "reserve";
/// Holds all the records that wait in memory while the disk is full. Small disks get less.
const RESERVE_MAX: u64 = 16 << 20;
/// Usage records leave this part of the reserve to later starts.
const KEPT_DIVISOR: u64 = 8;
/// What a start writes: small files, and SQLite's index of its WAL.
const START_BYTES: u64 = 256 << 10;
/// With less, a transaction of SQLite may fail.
const FULL_BELOW: u64 = 512 << 10;
/// Space is low below a tenth of the disk, or below this if that is less.
const LOW_MAX: u64 = 1 << 30;
/// At least the block size of common file systems.
const BLOCK: u64 = 64 << 10;

/// How much room the disk of `data_dir` has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskSpace {
    #[default]
    Ample,
    /// It will soon be low. A site removes the records that its hub has.
    Tight,
    Low,
    Full,
}

/// What the reserve is released for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// Leaves half of the reserve to the last flush.
    Records,
    LastFlush,
}

#[derive(Debug)]
pub(crate) struct DiskReserve(File);

/// Sizes in bytes.
#[derive(Clone, Copy, Debug)]
struct Usage {
    total: u64,
    available: u64,
    reserved: u64,
}

impl Usage {
    fn whole_reserve(self) -> u64 {
        RESERVE_MAX.min(self.total / 16) / BLOCK * BLOCK
    }

    fn low_below(self) -> u64 {
        LOW_MAX.min(self.total / 10)
    }

    fn space(self) -> DiskSpace {
        let low_below = self.low_below();
        match self.available {
            _ if self.reserved < self.whole_reserve() => DiskSpace::Full,
            ..FULL_BELOW => DiskSpace::Full,
            bytes if bytes < low_below => DiskSpace::Low,
            bytes if bytes < 2 * low_below => DiskSpace::Tight,
            _ => DiskSpace::Ample,
        }
    }
}

impl DiskReserve {
    /// Opens the reserve, and releases room for a start if the disk has none.
    pub(crate) fn open(dir: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).write(true).mode(0o600);
        let reserve = Self(options.open(dir.join(FILE))?);
        if let Some(usage) = reserve.usage()
            && usage.available < START_BYTES
        {
            reserve
                .0
                .set_len(usage.reserved.saturating_sub(START_BYTES))?;
        }
        Ok(reserve)
    }

    /// Returns `None` if the file system does not report its size.
    fn usage(&self) -> Option<Usage> {
        let disk = fstatvfs(&self.0).ok().filter(|disk| disk.f_blocks > 0)?;
        Some(Usage {
            total: disk.f_blocks.saturating_mul(disk.f_frsize),
            available: disk.f_bavail.saturating_mul(disk.f_frsize),
            reserved: self.0.metadata().ok()?.len(),
        })
    }

    /// Returns true if the disk has too little room for the usual writes. Changes nothing.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.usage().is_some_and(|it| it.available < FULL_BELOW)
    }

    /// Takes back as much of the reserve as the disk has, and returns what is left then.
    pub(crate) fn refill(&self) -> DiskSpace {
        let Some(usage) = self.usage() else {
            return DiskSpace::Ample;
        };
        let missing = usage.whole_reserve().saturating_sub(usage.reserved);
        let more = missing.min(usage.available / BLOCK * BLOCK);
        if more == 0 {
            return usage.space();
        }
        if let Err(error) = self.grow(usage.reserved, more) {
            tracing::debug!(%error, "cannot reserve disk space");
        }
        self.usage().unwrap_or(usage).space()
    }

    fn grow(&self, from: u64, bytes: u64) -> io::Result<()> {
        match fallocate(&self.0, FallocateFlags::empty(), from, bytes) {
            Err(rustix::io::Errno::OPNOTSUPP) => {
                // Zeros would take no room on a file system that compresses.
                let block: Vec<u8> = (0..BLOCK).map(|_| rand::random()).collect();
                (0..bytes / BLOCK).try_for_each(|it| self.0.write_all_at(&block, from + it * BLOCK))
            }
            result => Ok(result?),
        }
    }

    /// Makes room for a write of `bytes`. Returns false if the purpose has used up its part.
    pub(crate) fn release(&self, bytes: u64, purpose: Purpose) -> bool {
        let Some(usage) = self.usage() else {
            return false;
        };
        let kept = match purpose {
            Purpose::Records => usage.whole_reserve() / 2,
            Purpose::LastFlush => usage.whole_reserve() / KEPT_DIVISOR,
        };
        let left = usage.reserved.checked_sub(bytes.next_multiple_of(BLOCK));
        // Some file systems free blocks only with their next commit.
        left.filter(|left| *left >= kept)
            .is_some_and(|left| self.0.set_len(left).and(self.0.sync_all()).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_thresholds_follow_the_size_of_the_disk() {
        use DiskSpace::{Ample, Full, Low, Tight};
        // In MiB.
        for (total, available, reserved, space) in [
            (64, 13, 4, Ample),
            (64, 12, 4, Tight),
            (64, 6, 4, Low),
            (64, 0, 4, Full),
            (64, 50, 3, Full),
            (1_000_000, 2_048, 16, Ample),
            (1_000_000, 1_023, 16, Low),
        ] {
            let usage = Usage {
                total: total << 20,
                available: available << 20,
                reserved: reserved << 20,
            };
            assert_eq!(usage.space(), space, "{usage:?}");
        }
    }

    #[test]
    fn records_leave_room_for_the_last_flush_and_that_for_a_start() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = DiskReserve::open(dir.path()).unwrap();
        reserve.refill();
        let whole = reserve.usage().unwrap().reserved;
        for (purpose, left) in [
            (Purpose::Records, whole / 2),
            (Purpose::LastFlush, whole / 8),
        ] {
            while reserve.release(whole / 8, purpose) {}
            assert_eq!(reserve.usage().unwrap().reserved, left);
        }
        reserve.refill();
        assert_eq!(reserve.usage().unwrap().reserved, whole);
    }
}
