//! Conditions of routing rules; see `private/rule.rs`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| policy::fuzzing::rule(bytes));
