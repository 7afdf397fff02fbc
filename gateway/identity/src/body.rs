//! The end user that a request body names.

use std::sync::Arc;

use gateway_protocol::json_view;
use sha2::{Digest, Sha256};

use super::{UserNameError, parse_user_name};

/// The paths of the fields, in LiteLLM's order of precedence.
const FIELDS: [&[&str]; 4] = [
    &["user"],
    &["litellm_metadata", "user"],
    &["metadata", "user_id"],
    &["safety_identifier"],
];

/// Characters that are kept of a name that is too long.
const KEPT: usize = 64;

/// Returns the text or number in the first field that has one.
pub fn user_in_json(body: &[u8]) -> Option<String> {
    FIELDS.iter().find_map(|path| {
        let value = path
            .iter()
            .try_fold(body, |value, name| json_view::field(value, name.as_bytes()))?;
        match value.first()? {
            b'-' | b'0'..=b'9' => String::from_utf8(value.to_vec()).ok(),
            _ => json_view::owned_text(value).filter(|text| !text.trim().is_empty()),
        }
    })
}

/// Validates a name. Providers accept longer ones than Tyr, and Claude Code sends them, so a hash
/// replaces the end of such a name.
pub(crate) fn name(text: &str) -> Result<Arc<str>, UserNameError> {
    match parse_user_name(text) {
        Err(UserNameError::TooLong) => {
            let start: String = text.trim().chars().take(KEPT).collect();
            let hash = hex::encode(&Sha256::digest(text.trim())[..16]);
            Ok(format!("{start}~{hash}").into())
        }
        parsed => parsed,
    }
}
