//! Messages between a hub and its sites; see `src/site.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tyr_fuzz::site::check(bytes));
