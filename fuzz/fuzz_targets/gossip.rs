//! Gossip packets and exchanges of member lists; see `private/gossip.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| cluster_core::fuzzing::gossip(bytes));
