//! Text files as editors save them.

/// Why a file cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// Neither UTF-8 nor UTF-16.
    #[error("line {line}: not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The first line with other bytes, from 1.
        line: usize,
    },
    /// It begins as UTF-16, which it is not.
    #[error("damaged UTF-16: save the file as UTF-8")]
    NotUtf16,
}

/// Reads UTF-8 and UTF-16, with or without a byte order mark, and removes the mark. Other encodings
/// are not guessed, because a wrong guess would change names and keys.
pub fn decode(mut bytes: Vec<u8>) -> Result<String, EncodingError> {
    match &bytes[..] {
        [0xFF, 0xFE, rest @ ..] => return utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => return utf16(rest, u16::from_be_bytes),
        // These files start with an ASCII character, so one of the first two bytes is zero.
        [1..=0x7F, 0, ..] => return utf16(&bytes, u16::from_le_bytes),
        [0, 1..=0x7F, ..] => return utf16(&bytes, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, ..] => drop(bytes.drain(..3)),
        _ => {}
    }
    String::from_utf8(bytes).map_err(|error| {
        let before = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = 1 + memchr::memchr_iter(b'\n', before).count();
        EncodingError::NotUtf8 { line }
    })
}

/// Describes a syntax error in `line`. Text copied from a web page often has no-break spaces, which
/// look right and make the parser fail in the same line or the next.
pub fn yaml_error(text: &str, line: usize, cause: &str) -> String {
    let mut near = (1..=line).zip(text.lines()).skip(line.saturating_sub(2));
    match near.find(|(_, content)| content.contains('\u{a0}')) {
        Some((number, _)) => {
            format!("not valid YAML: {cause}; line {number} has a no-break space (U+00A0)")
        }
        None => format!("not valid YAML: {cause}"),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units: Vec<u16> = pairs.iter().map(|pair| unit(*pair)).collect();
    let text = String::from_utf16(&units).ok().filter(|_| rest.is_empty());
    text.ok_or(EncodingError::NotUtf16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_no_break_space_near_an_error_is_named() {
        for (line, is_named) in [(1, false), (2, true), (3, true), (4, false)] {
            let message = yaml_error("a: 1\nb:\u{a0}2\nc: 3\nd: 4", line, "wrong");
            assert_eq!(
                message.contains("line 2 has a no-break"),
                is_named,
                "{line}"
            );
        }
    }

    #[test]
    fn encodings() {
        let text = "a: \"ü\"\r\nb: 1\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for (name, bytes) in [
            ("UTF-8", text.as_bytes().to_vec()),
            (
                "UTF-8 with a mark",
                [b"\xEF\xBB\xBF", text.as_bytes()].concat(),
            ),
            ("UTF-16LE", little.clone()),
            (
                "UTF-16LE with a mark",
                [b"\xFF\xFE", little.as_slice()].concat(),
            ),
            ("UTF-16BE", big.clone()),
            (
                "UTF-16BE with a mark",
                [b"\xFE\xFF", big.as_slice()].concat(),
            ),
        ] {
            assert_eq!(decode(bytes).expect(name), text, "{name}");
        }
        assert_eq!(decode(Vec::new()).expect("it is empty"), "");
        for (bytes, message) in [
            (&b"a: 1\nb: \xFC\n"[..], "line 2: not UTF-8"),
            (&b"\xFF\xFEa"[..], "damaged UTF-16"),
        ] {
            let error = decode(bytes.to_vec()).expect_err(message).to_string();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
