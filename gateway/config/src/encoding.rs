//! Decodes text files in the encodings that editors commonly save.

use encoding_rs::UTF_8;

/// A file is neither UTF-8, nor UTF-16 with a byte order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: not {encoding}: save the file as UTF-8")]
pub struct EncodingError {
    /// The first line with invalid bytes, counted from 1.
    line: usize,
    encoding: &'static str,
}

/// Reads UTF-8, or the encoding that a byte order mark names. Other encodings are not guessed, because a
/// wrong guess would change names and keys.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // UTF-16 without a byte order mark passes as UTF-8, but contains zero bytes.
    match text.find(|it| it == '\0' || is_malformed && it == char::REPLACEMENT_CHARACTER) {
        Some(at) => Err(EncodingError {
            line: 1 + text[..at].matches('\n').count(),
            encoding: encoding.name(),
        }),
        None => Ok(text.into_owned()),
    }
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
            (
                "UTF-16LE with a mark",
                [b"\xFF\xFE", little.as_slice()].concat(),
            ),
            (
                "UTF-16BE with a mark",
                [b"\xFE\xFF", big.as_slice()].concat(),
            ),
        ] {
            assert_eq!(decode(&bytes).expect(name), text, "{name}");
        }
        assert_eq!(decode(&[]).expect("it is empty"), "");
        for (bytes, message) in [
            (&b"a: 1\nb: \xFC\n"[..], "line 2: not UTF-8"),
            (&b"\xFF\xFEa"[..], "line 1: not UTF-16LE"),
            (&little[..], "line 1: not UTF-8"),
        ] {
            let error = decode(bytes).expect_err(message).to_string();
            assert!(error.starts_with(message), "{error}");
        }
    }
}
