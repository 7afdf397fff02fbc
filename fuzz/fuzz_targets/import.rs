//! Configurations of LiteLLM and Bifrost; see `src/import.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tyr_fuzz::import::check(bytes));
