//! Requests to the token endpoints of OAuth, and their errors (RFC 6749, sections 2.3.1 and 5.2).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use form_urlencoded::Serializer;
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use serde::Deserialize;

use super::Secret;

/// Returns a request with `form` that authenticates the client: in a header if the server `takes_basic`.
pub fn oauth_token_request(
    mut form: Serializer<'_, String>,
    client_id: &str,
    client_secret: Option<&Secret>,
    takes_basic: bool,
) -> Request<Full<Bytes>> {
    let mut basic = None;
    match client_secret {
        Some(secret) if takes_basic => {
            let encoded =
                |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            let pair = format!("{}:{}", encoded(client_id), encoded(secret.expose()));
            basic = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(pair))).ok();
        }
        secret => {
            form.append_pair("client_id", client_id);
            if let Some(secret) = secret {
                form.append_pair("client_secret", secret.expose());
            }
        }
    }
    let mut request = Request::new(Full::new(Bytes::from(form.finish())));
    *request.method_mut() = Method::POST;
    let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
    request.headers_mut().insert(header::CONTENT_TYPE, kind);
    if let Some(mut basic) = basic {
        basic.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, basic);
    }
    request
}

/// The code of an error, such as `invalid_client`. The rest of the body is not shown, because it may
/// quote the request with its secrets.
pub fn oauth_error_code(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Refusal {
        error: String,
    }
    let Refusal { error } = serde_json::from_slice(body).ok()?;
    let is_code = error.len() <= 64 && error.bytes().all(|it| it.is_ascii_graphic());
    is_code.then_some(error)
}
