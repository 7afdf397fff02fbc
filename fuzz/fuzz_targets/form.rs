//! Forms and audio files of requests.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| gateway_protocol::fuzzing::form(bytes));
