//! The files in `data_dir`. The first line of an input names the file, and each other line is a JSON
//! value, which gets a valid checksum.

use std::fs;

use crate::fixtures::{DIRECTORY, LIMITS, NOW};

pub fn check(bytes: &[u8]) {
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
    let check_log = match lines[0] {
        b"usage" => cluster::fuzzing::usage_journal,
        b"cells" => cluster::fuzzing::counter_log,
        b"cluster" => cluster::fuzzing::cell_log,
        b"handover" => cluster::fuzzing::handover_log,
        b"entities" => cluster::fuzzing::last_good,
        b"site" => return cluster::site::fuzzing::saved_state(&lines[1..], &LIMITS, NOW),
        _ => return,
    };
    let data_dir = DIRECTORY.join("data");
    fs::create_dir_all(&data_dir).expect("the temporary directory is writable");
    check_log(&data_dir, &lines[1..]);
    fs::remove_dir_all(&data_dir).expect("the temporary directory is writable");
}
