//! The files in `data_dir`; see `src/local_logs.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tyr_fuzz::local_logs::check(bytes));
