//! Errors of OAuth authorization servers (RFC 6749, section 5.2).

use serde::Deserialize;

/// The code of an error, such as `invalid_client`. The rest of the body is not shown, because it may
/// quote the request with its secrets.
pub(crate) fn oauth_error_code(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Refusal {
        error: String,
    }
    let Refusal { error } = serde_json::from_slice(body).ok()?;
    let is_code = error.len() <= 64 && error.bytes().all(|it| it.is_ascii_graphic());
    is_code.then_some(error)
}
