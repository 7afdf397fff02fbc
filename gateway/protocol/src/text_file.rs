//! Decides whether a file within a request is text.
//!
//! Translation and guardrails must reach the same decision, or a provider would read text that no guardrail
//! has checked. The content decides, because clients label any file as `application/octet-stream`.

use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{Engine as _, alphabet};
use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::Encoding;

const LENIENT: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);
/// The number of base64 characters that are checked first, so that most binary files are not decoded in full.
const HEAD_LENGTH: usize = 256;
const SAMPLE_BYTES: usize = 16 * 1024;

/// Decodes a base64 file in UTF-8, UTF-16 with a byte order mark, or a legacy encoding. Returns `None` if the
/// file is not text.
pub fn decode(base64: &str) -> Option<String> {
    if is_binary(&bytes_of(base64, HEAD_LENGTH)?) {
        return None;
    }
    let bytes = bytes_of(base64, usize::MAX)?;
    if is_binary(&bytes) {
        return None;
    }
    if let Some((encoding, _)) = Encoding::for_bom(&bytes) {
        return Some(encoding.decode(&bytes).0.into_owned());
    }
    String::from_utf8(bytes).map_or_else(|error| legacy_text(error.as_bytes()), Some)
}

/// Returns a text as UTF-8 in base64.
pub fn encode(text: &str) -> String {
    STANDARD.encode(text)
}

/// Decodes up to `length` characters of base64 in either alphabet, which may have line breaks.
pub(crate) fn bytes_of(base64: &str, length: usize) -> Option<Vec<u8>> {
    bytes_of_letters(
        base64.bytes().filter(|it| !it.is_ascii_whitespace()),
        length,
    )
}

/// Decodes up to `length` characters of base64 from a JSON string, in which slashes may be escaped.
pub(crate) fn bytes_in_json(base64: &[u8], length: usize) -> Option<Vec<u8>> {
    // Try plain base64 first, because removing escapes takes several times as long as decoding.
    let plain = LENIENT.decode(&base64[..base64.len().min(length)]).ok();
    plain.or_else(|| bytes_of_letters(base64.iter().copied().filter(|it| *it != b'\\'), length))
}

fn bytes_of_letters(letters: impl Iterator<Item = u8>, length: usize) -> Option<Vec<u8>> {
    let standard = letters.take(length).map(|byte| match byte {
        b'-' => b'+',
        b'_' => b'/',
        byte => byte,
    });
    LENIENT.decode(Vec::from_iter(standard)).ok()
}

pub(crate) fn is_binary(bytes: &[u8]) -> bool {
    let is_utf16 = matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    bytes.starts_with(b"%PDF") || !is_utf16 && bytes.contains(&0)
}

/// Decodes text in a legacy encoding, as spreadsheets export it. Any bytes are valid in some encoding, so
/// this returns `None` unless the bytes also look like text.
fn legacy_text(bytes: &[u8]) -> Option<String> {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    let has_layout = bytes.iter().any(|byte| b"\n ,;\t".contains(byte));
    let is_mostly_ascii = 2 * bytes.iter().filter(|byte| byte.is_ascii()).count() > bytes.len();
    if bytes.iter().any(is_control) || !(has_layout || is_mostly_ascii) {
        return None;
    }
    // The detector is slow, so it reads only a sample that begins near the first legacy character.
    let start = Encoding::ascii_valid_up_to(bytes).saturating_sub(64);
    let end = bytes.len().min(start + SAMPLE_BYTES);
    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&bytes[start..end], end == bytes.len());
    let encoding = detector.guess(None, Utf8Detection::Deny);
    Some(encoding.decode(bytes).0.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_content_of_a_file_decides() {
        let long = "a,b\r\n".repeat(100);
        let late_zero = format!("{long}\0");
        for (bytes, expected) in [
            ("Zoë?>".as_bytes(), Some("Zoë?>")),
            (b"Zo\xeb,1", Some("Zoë,1")),
            (b"\x93Pro\x94 \x96 120 \x80", Some("“Pro” – 120 €")),
            (
                b"\xf6\xe5\xed\xe0 \xf2\xee\xe2\xe0\xf0\xe0",
                Some("цена товара"),
            ),
            (b"\xef\xbb\xbfid", Some("id")),
            (b"\xff\xfeZ\0\xeb\0", Some("Zë")),
            (b"\xfe\xff\0Z\0\xeb", Some("Zë")),
            (long.as_bytes(), Some(&*long)),
            (late_zero.as_bytes(), None),
            (b"%PDF-1.7", None),
            (b"\x89PNG\r\n\x1a\n", None),
            (b"\xff\xd8\xff", None),
        ] {
            let standard = STANDARD.encode(bytes);
            let url_safe = standard.replace('+', "-").replace('/', "_");
            let (first, rest) = standard.split_at(2);
            let broken = format!("{first}\r\n{rest}");
            for spelling in [&standard, url_safe.trim_end_matches('='), &broken] {
                assert_eq!(decode(spelling).as_deref(), expected, "{spelling}");
            }
        }
        assert_eq!(decode("https://example.com/a.txt"), None);
    }
}
