//! Responses that are translated to another protocol.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| gateway_protocol::fuzzing::translated_response(bytes));
