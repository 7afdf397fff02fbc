//! Frames between two nodes; see `private/link.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| cluster_core::fuzzing::link(bytes));
