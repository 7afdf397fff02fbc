//! Binary fields: signatures and media.
//!
//! In JSON they are base64. Google's SDKs decode them, and encode them in the URL-safe alphabet
//! when they send them back.

use crate::conversation::{FOREIGN_SIGNATURE, Signature, SignatureOrigin};
use crate::text_file::{self, encode};

/// Returns base64 in the standard alphabet, which other providers require.
pub(super) fn standard_base64(data: String) -> String {
    let is_standard = data.len().is_multiple_of(4) && !data.contains(['-', '_']);
    if is_standard {
        return data;
    }
    let mut standard = data.replace('-', "+").replace('_', "/");
    let missing = standard.len().next_multiple_of(4) - standard.len();
    standard.extend(std::iter::repeat_n('=', missing));
    standard
}

fn decode(data: &str) -> Option<Vec<u8>> {
    text_file::bytes_of(data, usize::MAX)
}

/// The `thoughtSignature` for a signature. One from another protocol is marked text in base64.
pub(super) fn to_field(signature: &Signature) -> String {
    match signature.origin {
        SignatureOrigin::Gemini => signature.data.clone(),
        _ => encode(&signature.to_text(SignatureOrigin::Gemini)),
    }
}

/// Returns true if base64 begins with the mark of a signature from another protocol.
pub(crate) fn is_marked(data: &[u8]) -> bool {
    // Long enough for every mark.
    let head = data.iter().take(32).take_while(|byte| **byte != b'"');
    let head: String = head.map(|byte| char::from(*byte)).collect();
    decode(&head).is_some_and(|text| Signature::is_marked(&text))
}

/// Reads a `thoughtSignature`.
pub(super) fn from_field(field: String) -> Signature {
    let marked = decode(&field).filter(|bytes| bytes.starts_with(FOREIGN_SIGNATURE.as_bytes()));
    let text = marked.and_then(|bytes| String::from_utf8(bytes).ok());
    Signature::from_text(text.as_deref().unwrap_or(&field), SignatureOrigin::Gemini)
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    #[test]
    fn signatures_survive_clients_that_decode_them() {
        for (origin, data) in [
            (
                SignatureOrigin::Gemini,
                "AY89a19YsnFp7FOSIejJ+V9XuMU996D/ZaDJiD6L",
            ),
            (SignatureOrigin::Gemini, "skip_thought_signature_validator"),
            (SignatureOrigin::Thinking, "EqQB+a/b?~~>>=="),
            (SignatureOrigin::Responses, "rs_1:gAAAA-_="),
        ] {
            let data = data.to_owned();
            let signature = Signature { origin, data };
            let field = to_field(&signature);
            assert_eq!(from_field(field.clone()), signature);
            if origin != SignatureOrigin::Gemini {
                assert_eq!(STANDARD.encode(STANDARD.decode(&field).unwrap()), field);
                let returned = field.replace('+', "-").replace('/', "_");
                assert_eq!(from_field(returned), signature);
            }
        }
    }

    #[test]
    fn data_gets_the_standard_alphabet() {
        for (data, standard) in [
            ("-_-_-w==", "+/+/+w=="),
            ("-_-_-w", "+/+/+w=="),
            ("AAAA", "AAAA"),
            ("AAA", "AAA="),
            ("", ""),
        ] {
            assert_eq!(standard_base64(data.to_owned()), standard);
            assert_eq!(decode(data), STANDARD.decode(standard).ok());
        }
    }
}
