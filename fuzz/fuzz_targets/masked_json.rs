//! Masked JSON stays JSON. The first line of an input cuts the rest into events and spans.
#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Some((lengths, text)) = String::from_utf8_lossy(bytes).split_once('\n') {
        gateway_content::body::fuzzing::check_masking(text, lengths.as_bytes());
    }
});
