//! Why a request cannot be translated, and what was left out of one.

use std::collections::BTreeSet;

/// A request cannot be sent to a provider with another protocol. The texts are meant for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TranslationError {
    /// A field is wrong in the caller's own protocol.
    #[error("invalid '{field}': {reason}")]
    Invalid {
        /// Its path, such as `messages[0].role`.
        field: String,
        /// What is wrong.
        reason: String,
    },
    /// The provider's protocol or model cannot do what the field asks for. Another choice may.
    #[error("'{field}' is not supported by this model: {reason}")]
    Unsupported {
        /// Its path in the caller's protocol, as far as it is known.
        field: String,
        /// What is missing.
        reason: String,
    },
}

impl TranslationError {
    pub fn invalid(field: impl Into<String>, reason: impl Into<String>) -> Self {
        TranslationError::Invalid {
            field: field.into(),
            reason: shortened(reason.into()),
        }
    }

    pub fn unsupported(field: impl Into<String>, reason: impl Into<String>) -> Self {
        TranslationError::Unsupported {
            field: field.into(),
            reason: shortened(reason.into()),
        }
    }

    /// The field at fault.
    pub fn field(&self) -> &str {
        match self {
            TranslationError::Invalid { field, .. }
            | TranslationError::Unsupported { field, .. } => field,
        }
    }
}

/// Reasons may quote the request.
fn shortened(mut reason: String) -> String {
    if reason.len() > REASON_MAX {
        reason = format!("{}…", &reason[..reason.floor_char_boundary(REASON_MAX)]);
    }
    reason
}

/// The longest reason of an error, in bytes.
const REASON_MAX: usize = 512;

/// Most fields that are listed.
const IGNORED_MAX: usize = 32;

/// The longest path of a field that is listed, in bytes.
const FIELD_MAX: usize = 64;

/// The fields of a request that were left out, because the request still means the same without
/// them. Clients find them in the header `x-tyr-ignored`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notes {
    ignored: BTreeSet<String>,
}

impl Notes {
    /// Lists a field by its path, such as `seed` or `tools[].strict`.
    pub fn ignore(&mut self, field: &str) {
        let is_plain = field.bytes().all(|byte| byte.is_ascii_graphic());
        if is_plain && field.len() <= FIELD_MAX && self.ignored.len() < IGNORED_MAX {
            self.ignored.insert(field.to_owned());
        }
    }

    /// Removes a field from the list, because it is sent after all.
    pub(crate) fn unlist(&mut self, field: &str) {
        self.ignored.remove(field);
    }

    /// The value of the header; `None` if nothing was left out.
    pub fn header(&self) -> Option<String> {
        let all: Vec<&str> = self.ignored.iter().map(String::as_str).collect();
        (!all.is_empty()).then(|| all.join(", "))
    }
}
