//! The binary streams of Bedrock.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| gateway_protocol::fuzzing::event_stream(bytes));
