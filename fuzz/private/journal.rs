//! What must hold for usage files. Their reader is private to `cluster::journal`, so this module is
//! part of it, in fuzz builds only.

use std::fs;
use std::path::Path;

use super::line;
use super::segment::{SegmentDir, SegmentId};
use crate::fuzzing::{DISK, check_damage};

pub fn usage_journal(data_dir: &Path, lines: &[&[u8]]) {
    let segments = SegmentDir::new(data_dir, 1);
    let id = SegmentId { boot: 1, number: 1 };
    let path = segments.file(id);
    let read = || {
        let length = fs::metadata(&path).expect(DISK).len();
        let chunk = segments.read(id, 0, length).expect(DISK);
        assert_eq!(chunk.next, length);
        chunk.records
    };
    let records = check_damage(&path, lines, read);

    let mut file = Vec::new();
    for record in &records {
        line::encode(record, &mut file);
    }
    fs::write(&path, file).expect(DISK);
    assert_eq!(read(), records);
}
