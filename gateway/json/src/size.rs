//! Measures what a JSON document costs to parse, without parsing it.

use crate::view::string_end;

/// Levels of nesting that count as one in [`JsonSize::weighted_bytes`].
const LEVELS: usize = 8;

/// The size of a document. For text that is not JSON, the numbers are arbitrary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JsonSize {
    /// Its values, at any depth. An empty object or array counts twice.
    pub values: usize,
    /// Its deepest nesting.
    pub depth: usize,
    /// Its bytes, each once more for every `LEVELS` objects or arrays around it.
    pub weighted_bytes: usize,
}

impl JsonSize {
    pub fn of(document: &[u8]) -> Self {
        let mut size = JsonSize {
            values: 1,
            ..JsonSize::default()
        };
        let (mut at, mut depth) = (0, 0_usize);
        while let Some(byte) = document.get(at) {
            let mut length = 1;
            match byte {
                b'"' => length = string_end(&document[at..]).unwrap_or(document.len() - at),
                b',' => size.values += 1,
                b'{' | b'[' => {
                    size.values += 1;
                    depth += 1;
                    size.depth = size.depth.max(depth);
                }
                b'}' | b']' => depth = depth.saturating_sub(1),
                _ => {}
            }
            let weighted = length.saturating_mul(1 + depth / LEVELS);
            size.weighted_bytes = size.weighted_bytes.saturating_add(weighted);
            at += length;
        }
        size
    }
}

/// Returns true if a document has more than `limit` values. Most are too short to be read for that.
pub fn has_more_values(document: &[u8], limit: usize) -> bool {
    document.len() >= limit && JsonSize::of(document).values > limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_measured() {
        for (text, values, depth, weighted_bytes) in [
            ("0", 1, 0, 1),
            ("[]", 2, 1, 2),
            ("[1, 2, 3]", 4, 1, 9),
            (r#"{"a":{"b":[true]},"c":null}"#, 5, 3, 27),
            (r#"["[,{\",","\\"]"#, 3, 1, 15),
            (r#"["a,b"#, 2, 1, 5),
            (r#"[[[[[[[["abc"]]]]]]]]"#, 9, 8, 21 + 6),
        ] {
            let expected = JsonSize {
                values,
                depth,
                weighted_bytes,
            };
            assert_eq!(JsonSize::of(text.as_bytes()), expected, "{text}");
            assert!(has_more_values(text.as_bytes(), values - 1));
            assert!(!has_more_values(text.as_bytes(), values));
        }
    }
}
