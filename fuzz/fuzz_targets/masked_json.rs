//! Masked JSON stays JSON; see `src/rewriting.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tyr_fuzz::rewriting::check(bytes));
