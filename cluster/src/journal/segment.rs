//! The files of the usage journal, called segments: naming, appending, reading.
//!
//! A segment is a file `usage-<boot>-<number>.log`. It has one writer, which only appends. A failed
//! write is truncated, and readers verify the checksum of each line.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_store::UsageRecord;
use durable_file::sync_dir;

use super::line;

/// Maximum number of records read for one transaction.
pub(super) const CHUNK_RECORDS: usize = 4_096;

/// The maximum length of a valid line, in bytes. A record has a few KiB at most.
const LINE_BYTES: u64 = 1024 * 1024;

/// The size of the test write. It exceeds most batches, so that a nearly full disk does not count
/// as writable.
const PROBE_BYTES: usize = 64 * 1024;

/// The name of a segment. Names sort in the order of writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct SegmentId {
    pub(super) boot: u64,
    pub(super) number: u64,
}

impl SegmentId {
    fn parse(name: &str) -> Option<Self> {
        let (boot, number) = name
            .strip_prefix("usage-")?
            .strip_suffix(".log")?
            .split_once('-')?;
        Some(Self {
            boot: boot.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "usage-{}-{}.log", self.boot, self.number)
    }
}

/// The directory that holds the segments. It assigns the numbers of new segments.
#[derive(Debug)]
pub(super) struct SegmentDir {
    path: PathBuf,
    boot: u64,
    next: AtomicU64,
    /// Bytes left on the simulated disk.
    #[cfg(test)]
    pub(super) room: AtomicU64,
}

impl SegmentDir {
    pub(super) fn new(path: &Path, boot: u64) -> Self {
        Self {
            path: path.to_owned(),
            boot,
            next: AtomicU64::new(1),
            #[cfg(test)]
            room: AtomicU64::new(u64::MAX),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the boot number of this process, which is part of the name of each new segment.
    pub(super) fn boot(&self) -> u64 {
        self.boot
    }

    /// Every segment in the folder with its length in bytes, oldest first.
    pub(super) fn segments(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        let mut found = Vec::new();
        for entry in std::fs::read_dir(&self.path)? {
            let entry = entry?;
            if let Some(id) = entry.file_name().to_str().and_then(SegmentId::parse) {
                found.push((id, entry.metadata()?.len()));
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    /// Starts a new, empty segment. Its name is durable after [`SegmentDir::sync`].
    pub(super) fn create(&self) -> io::Result<SegmentWriter> {
        let id = SegmentId {
            boot: self.boot,
            number: self.next.fetch_add(1, Ordering::Relaxed),
        };
        let file = OpenOptions::new()
            .append(true)
            .create_new(true)
            .mode(0o600)
            .open(self.file(id))?;
        Ok(SegmentWriter {
            id,
            file,
            len: 0,
            spoilt: false,
        })
    }

    /// Checks that the disk accepts a new file with data.
    pub(super) fn probe(&self) -> io::Result<()> {
        let path = self.path.join("usage.probe");
        let file = File::create(&path)?;
        std::fs::remove_file(&path)?;
        self.write(&file, &vec![0; PROBE_BYTES])?;
        file.sync_data()
    }

    /// Makes the names of new segments durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        sync_dir(&self.path)
    }

    /// Removes a segment whose records are all in the store.
    pub(super) fn remove(&self, id: SegmentId) -> io::Result<()> {
        std::fs::remove_file(self.file(id))
    }

    /// Renames a segment with damaged or rejected lines, to keep it for the operator.
    pub(super) fn set_aside(&self, id: SegmentId) -> io::Result<PathBuf> {
        let aside = self.path.join(format!("{id}.damaged"));
        std::fs::rename(self.file(id), &aside)?;
        Ok(aside)
    }

    /// Reads up to [`CHUNK_RECORDS`] records between two offsets, both at the start of a line.
    pub(super) fn read(&self, id: SegmentId, from: u64, to: u64) -> io::Result<Chunk> {
        let mut file = File::open(self.file(id))?;
        file.seek(SeekFrom::Start(from))?;
        let mut reader = BufReader::with_capacity(64 * 1024, file.take(to.saturating_sub(from)));
        let mut chunk = Chunk {
            records: Vec::new(),
            damaged: 0,
            next: from,
        };
        let mut text = Vec::new();
        while chunk.records.len() < CHUNK_RECORDS {
            text.clear();
            let read = (&mut reader)
                .take(LINE_BYTES)
                .read_until(b'\n', &mut text)?;
            if read == 0 {
                // The file may be shorter than expected. Nothing will be added to it.
                chunk.next = to;
                break;
            }
            chunk.next += read as u64;
            let record = text.strip_suffix(b"\n").and_then(line::decode);
            match record {
                Some(record) => chunk.records.push(record),
                None => chunk.damaged += 1,
            }
        }
        Ok(chunk)
    }

    /// Returns true if the file of this segment is still on disk.
    pub(super) fn has(&self, id: SegmentId) -> bool {
        self.file(id).exists()
    }

    pub(super) fn file(&self, id: SegmentId) -> PathBuf {
        self.path.join(id.to_string())
    }

    /// Writes to a file, up to the room on the simulated disk.
    #[cfg(test)]
    fn write(&self, mut file: &File, bytes: &[u8]) -> io::Result<()> {
        let room = self.room.load(Ordering::SeqCst);
        if room < bytes.len() as u64 {
            file.write_all(&bytes[..room as usize])?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        if room != u64::MAX {
            self.room.store(room - bytes.len() as u64, Ordering::SeqCst);
        }
        file.write_all(bytes)
    }

    #[cfg(not(test))]
    fn write(&self, mut file: &File, bytes: &[u8]) -> io::Result<()> {
        file.write_all(bytes)
    }
}

/// The records that one read of a segment has returned.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) records: Vec<UsageRecord>,
    /// Lines that could not be parsed.
    pub(super) damaged: u64,
    /// The byte offset in the segment at which the next read begins.
    pub(super) next: u64,
}

/// Appends whole lines to one segment file.
#[derive(Debug)]
pub(super) struct SegmentWriter {
    id: SegmentId,
    file: File,
    len: u64,
    spoilt: bool,
}

impl SegmentWriter {
    pub(super) fn id(&self) -> SegmentId {
        self.id
    }

    /// Length of all complete lines, in bytes.
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    /// Appends all lines or none: a partial write is truncated.
    pub(super) fn append(&mut self, segment_dir: &SegmentDir, lines: &[u8]) -> io::Result<()> {
        if let Err(error) = segment_dir.write(&self.file, lines) {
            self.cut(self.len);
            return Err(error);
        }
        self.len += lines.len() as u64;
        Ok(())
    }

    /// Returns true if a partial write could not be truncated. Nothing may be appended any more,
    /// and readers stop at the last known offset.
    pub(super) fn is_spoilt(&self) -> bool {
        self.spoilt
    }

    /// Truncates the file to `len`, if the disk permits it.
    pub(super) fn cut(&mut self, len: u64) {
        if let Err(error) = self.file.set_len(len) {
            tracing::warn!(segment = %self.id, %error, "cannot truncate a half-written file");
            self.spoilt = true;
        }
        self.len = len;
    }

    /// Makes the appended lines durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_back_and_strangers_ignored() {
        let id = SegmentId {
            boot: 1_764_000_000_000,
            number: 12,
        };
        assert_eq!(SegmentId::parse(&id.to_string()), Some(id));
        for name in [
            "usage-1-2.log.damaged",
            "usage-1.log",
            "usage-a-1.log",
            "boot",
        ] {
            assert_eq!(SegmentId::parse(name), None, "{name}");
        }
    }

    #[test]
    fn a_failed_append_leaves_whole_lines() {
        let dir = tempfile::tempdir().unwrap();
        let segment_dir = SegmentDir::new(dir.path(), 1);
        let mut writer = segment_dir.create().unwrap();
        writer.append(&segment_dir, b"first\n").unwrap();
        segment_dir.room.store(3, Ordering::SeqCst);
        writer.append(&segment_dir, b"second\n").unwrap_err();
        segment_dir.room.store(u64::MAX, Ordering::SeqCst);
        writer.append(&segment_dir, b"third\n").unwrap();
        let content = std::fs::read(segment_dir.file(writer.id())).unwrap();
        assert_eq!(content, b"first\nthird\n");
        assert_eq!(writer.len(), content.len() as u64);
    }

    #[test]
    fn a_line_without_end_is_damage_and_not_endless_memory() {
        let dir = tempfile::tempdir().unwrap();
        let segment_dir = SegmentDir::new(dir.path(), 1);
        let mut writer = segment_dir.create().unwrap();
        let noise = vec![b'x'; LINE_BYTES as usize * 2 + 5];
        writer.append(&segment_dir, &noise).unwrap();
        let chunk = segment_dir.read(writer.id(), 0, writer.len()).unwrap();
        assert_eq!((chunk.records.len(), chunk.damaged), (0, 3));
        assert_eq!(chunk.next, writer.len());
    }
}
