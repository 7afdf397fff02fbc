//! What must hold for the logs in `data_dir`: a damaged line loses only itself, and what was read is
//! the same after it was written again. This module is part of `cluster`, in fuzz builds only.

use std::fmt::Debug;
use std::fs;
use std::path::Path;

use cluster_core::cell::is_expired;
use cluster_core::origin::{NodeKey, Origin};
use policy::{Cell, Timestamp};

use crate::cell_log::CellLog;
use crate::counter_log::CounterLog;
use crate::entity_log::LastGoodFile;
use crate::frame;
use crate::handover_log::HandoverLog;
pub use crate::journal::fuzzing::usage_journal;

const NOW: Timestamp = Timestamp(1_800_000_000_000);
const ME: Origin = Origin {
    node: NodeKey(0x2a),
    boot: 1,
};
pub(crate) const DISK: &str = "the disk works";

/// Returns a file with these JSON values, each behind its checksum.
fn framed(lines: &[&[u8]]) -> Vec<u8> {
    let mut file = Vec::new();
    for line in lines {
        frame::append(&mut file, |json| json.extend_from_slice(line));
    }
    file
}

/// Damages the file in several ways. Leaves it with all lines and a torn tail, and returns what `read`
/// makes of that.
pub(crate) fn check_damage<T: Debug + PartialEq>(
    path: &Path,
    lines: &[&[u8]],
    read: impl Fn() -> T,
) -> T {
    let read_from = |parts: &[&[u8]]| {
        fs::write(path, parts.concat()).expect(DISK);
        read()
    };
    // Without checksums of its own, the input reaches the reader of frames.
    read_from(&[&lines.join(&b'\n')]);

    let middle = lines.len() / 2;
    let (before, after) = (framed(&lines[..middle]), framed(&lines[middle..]));
    let whole = read_from(&[&before, &after]);
    let mut line = framed(&[lines.first().copied().unwrap_or_default()]);
    line.pop();
    let offset = (before.len() + after.len()) % line.len();
    let torn = line[..offset].to_vec();
    line[offset] ^= 0x11;
    assert_eq!(read_from(&[&before, &line, b"\n", &after]), whole);
    assert_eq!(read_from(&[&before, &after, &torn]), whole);
    whole
}

pub fn counter_log(data_dir: &Path, lines: &[&[u8]]) {
    let log = CounterLog::new(data_dir);
    let read = || log.load().expect(DISK).by_origin(NOW);
    let mut cells = check_damage(&data_dir.join("cells.log"), lines, read);

    let newest = Origin {
        node: NodeKey(u128::MAX),
        boot: u64::MAX,
    };
    if cells.iter().all(|(origin, _)| *origin != newest) {
        let cell = Cell {
            counter: "after a torn line".to_owned(),
            epoch: i64::MAX,
            amount: 1,
            expires_at: Timestamp::NEVER,
        };
        log.append_cells(newest, std::slice::from_ref(&cell));
        cells.push((newest, cell));
        assert_eq!(read(), cells);
    }
    log.replace(&cells, &[]);
    assert_eq!(read(), cells);
}

pub fn cell_log(data_dir: &Path, lines: &[&[u8]]) {
    let read = || CellLog::new(data_dir, ME).load().expect(DISK);
    let mut cells = check_damage(&data_dir.join("cluster-0.log"), lines, read);

    let mut log = CellLog::new(data_dir, ME);
    log.load().expect(DISK);
    log.append(&[], NOW).expect(DISK);
    cells.retain(|(_, cell)| !is_expired(cell.expires_at, NOW));
    assert_eq!(read(), cells);
}

pub fn handover_log(data_dir: &Path, lines: &[&[u8]]) {
    let read = || HandoverLog::new(data_dir, ME).read().expect(DISK);
    let mut batches = check_damage(&data_dir.join("handover-1.log"), lines, read);

    let mut log = HandoverLog::new(data_dir, ME);
    assert_eq!(log.read().expect(DISK), batches);
    batches.retain(|batch| !batch.cells.is_empty());
    for batch in &batches {
        log.append(batch).expect(DISK);
    }
    assert_eq!(log.read().expect(DISK), batches);
}

pub fn last_good(data_dir: &Path, lines: &[&[u8]]) {
    let file = LastGoodFile::new(data_dir);
    let read = || {
        let contents = file.read().expect(DISK);
        let entities = Vec::from_iter(contents.entities.into_values());
        (entities, contents.seen, contents.pending)
    };
    let contents = check_damage(&LastGoodFile::file(data_dir), lines, read);

    let (entities, seen, pending) = &contents;
    assert_eq!(&file.pending().expect(DISK), pending);
    file.replace(entities, *seen).expect(DISK);
    assert_eq!(read(), contents);
    file.requeue_lost_revocations(entities).expect(DISK);
    assert_eq!(read(), contents);
}
