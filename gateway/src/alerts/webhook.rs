//! Sends one alert to one webhook.
//!
//! The body suits Slack and compatible chats, which show `text`. Signatures are those of the Standard
//! Webhooks specification.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use gateway_config::live::AlertChannel;
use gateway_net::upstream::{ClientPool, Secret, SendError, UpstreamError};
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use policy::Timestamp;
use ring::hmac;
use serde_json::json;
use sha2::{Digest, Sha256};

use super::Alert;

/// Maximum time for one message.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why an alert was not delivered.
#[derive(Debug, thiserror::Error)]
pub(super) enum WebhookError {
    /// The URL cannot be used.
    #[error("the URL of the webhook cannot be used")]
    Url(#[from] UpstreamError),
    /// No response.
    #[error("the webhook cannot be reached")]
    Send(#[from] SendError),
    /// The response took too long.
    #[error("the webhook did not respond within {TIMEOUT:?}")]
    TimedOut,
    /// Another status than success.
    #[error("the webhook returned {0}")]
    Status(u16),
}

pub(super) async fn send(
    channel: &AlertChannel,
    alert: &Alert,
    node: &str,
    now: Timestamp,
) -> Result<(), WebhookError> {
    let clients = ClientPool::new();
    let endpoint = clients.documents(&channel.url, channel.allow_private, TIMEOUT)?;
    let mut request = request(channel, alert, node, now);
    *request.uri_mut() = channel.url.clone();
    let sent = tokio::time::timeout(TIMEOUT, endpoint.send(request)).await;
    let status = sent.map_err(|_| WebhookError::TimedOut)??.status();
    match status.is_success() {
        true => Ok(()),
        false => Err(WebhookError::Status(status.as_u16())),
    }
}

fn request(
    channel: &AlertChannel,
    alert: &Alert,
    node: &str,
    now: Timestamp,
) -> Request<Full<Bytes>> {
    let body = json!({
        "text": alert.text,
        "type": alert.kind.as_str(),
        "id": alert.id,
        "at": now.to_rfc3339(),
        "node": node,
    });
    let body = body.to_string();
    let id = format!("msg_{}", hex::encode(&Sha256::digest(&alert.id)[..12]));
    let seconds = (now.0 / 1_000).to_string();
    let sign = |secret: &Secret| signatures(secret.expose(), &format!("{id}.{seconds}.{body}"));
    let signature = channel.secret.as_ref().map(sign);
    let mut request = Request::new(Full::new(Bytes::from(body)));
    *request.method_mut() = Method::POST;
    let headers = request.headers_mut();
    let json = HeaderValue::from_static("application/json");
    headers.insert(header::CONTENT_TYPE, json);
    let texts = [
        ("webhook-id", Some(id)),
        ("webhook-timestamp", Some(seconds)),
        ("webhook-signature", signature),
    ];
    for (name, text) in texts {
        if let Some(value) = text.and_then(|text| HeaderValue::from_str(&text).ok()) {
            headers.insert(name, value);
        }
    }
    request
}

/// The specification writes a key as `whsec_` and its base64. Receivers that were set up for earlier
/// versions use the text itself, so such a secret gives two signatures.
fn signatures(secret: &str, message: &str) -> String {
    let decoded = secret
        .strip_prefix("whsec_")
        .and_then(|it| STANDARD.decode(it).ok());
    let keys = std::iter::once(secret.as_bytes()).chain(decoded.as_deref());
    let sign = |key| {
        let signed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message.as_bytes());
        format!("v1,{}", STANDARD.encode(signed))
    };
    keys.map(sign).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_the_form_of_the_specification_is_decoded() {
        let both = signatures("whsec_YS1zZWNyZXQ=", "message");
        let (_, second) = both.split_once(' ').expect("two signatures");
        assert_eq!(second, signatures("a-secret", "message"));
    }
}
