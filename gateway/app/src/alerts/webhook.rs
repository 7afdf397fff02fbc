//! Sends messages to webhooks.
//!
//! Signatures are those of the Standard Webhooks specification.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::future::join_all;
use gateway_admin::AdminState;
use gateway_admin::conditions::{Condition, WebhookFailure};
use gateway_config::file::AlertFormat;
use gateway_config::live::AlertChannel;
use gateway_net::upstream::{ClientPool, Secret, SendError, UpstreamError};
use http::{HeaderValue, Method, Request, header};
use http_body_util::Full;
use policy::Timestamp;
use ring::hmac;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest, Sha256};

/// How long a webhook may take to accept one message.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The wait after a 429 without `Retry-After`.
const DEFAULT_WAIT: Duration = Duration::from_secs(30);
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);

/// An alert that tells one webhook that a condition is firing or resolved.
pub(super) struct Message<'a> {
    pub(super) channel: &'a AlertChannel,
    pub(super) condition: &'a Condition,
    pub(super) status: AlertStatus,
    pub(super) text: String,
    /// `webhook-id` is a hash of this key, which is equal for a retry and for the same message from another
    /// node.
    pub(super) deduplication_key: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum AlertStatus {
    Firing,
    Resolved,
}

/// Why an alert was not delivered.
#[derive(Debug, thiserror::Error)]
enum WebhookError {
    #[error("the URL of the webhook cannot be used")]
    Url(#[from] UpstreamError),
    #[error("the webhook cannot be reached")]
    Send(#[from] SendError),
    #[error("the webhook did not respond within {TIMEOUT:?}")]
    TimedOut,
    /// The duration is how long the webhook asks Tyr to wait.
    #[error("the webhook returned 429")]
    Throttled(Duration),
    #[error("the webhook returned {0}")]
    Status(u16),
}

/// Returns true if a webhook subscribes to the type and the team of a condition.
pub(super) fn receives(channel: &AlertChannel, condition: &Condition) -> bool {
    let is_of_team = |teams: &Vec<String>| {
        condition
            .team
            .as_ref()
            .is_some_and(|team| teams.contains(team))
    };
    channel.on.contains(&condition.kind) && channel.teams.as_ref().is_none_or(is_of_team)
}

/// Sends messages to all webhooks concurrently, and returns the accepted messages.
pub(super) async fn deliver<'a>(
    channels: &[AlertChannel],
    messages: &'a [Message<'a>],
    state: &AdminState,
    now: Timestamp,
) -> Vec<&'a Message<'a>> {
    let mut deliveries = Vec::new();
    for channel in channels {
        deliveries.push(deliver_to(&channel.name, messages, state, now));
    }
    join_all(deliveries).await.concat()
}

async fn deliver_to<'a>(
    channel: &str,
    messages: &'a [Message<'a>],
    state: &AdminState,
    now: Timestamp,
) -> Vec<&'a Message<'a>> {
    let mut delivered = Vec::new();
    let failing = &state.conditions.failing_webhooks;
    if failing
        .lock()
        .get(channel)
        .is_some_and(|it| now < it.retry_at)
    {
        return delivered;
    }
    for message in messages {
        if *message.channel.name != *channel {
            continue;
        }
        let alert = message.condition.id.as_str();
        match send(message, &state.node, now).await {
            Ok(()) => {
                let resolved = message.status == AlertStatus::Resolved;
                tracing::info!(%channel, alert, resolved, "alert sent");
                failing.lock().remove(channel);
                delivered.push(message);
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%channel, alert, %error, cause, "cannot send an alert; it is sent again soon");
                let retry_at = match error {
                    WebhookError::Throttled(wait) => state.clock.now().plus(wait),
                    _ => now,
                };
                failing.lock().insert(
                    channel.to_owned(),
                    WebhookFailure {
                        error: error.to_string(),
                        retry_at,
                    },
                );
                // Skip the remaining alerts for a webhook that is unreachable or throttles. Each could wait
                // for the timeout again.
                if !matches!(error, WebhookError::Status(_)) {
                    break;
                }
            }
        }
    }
    delivered
}

async fn send(message: &Message<'_>, node: &str, now: Timestamp) -> Result<(), WebhookError> {
    let channel = message.channel;
    let clients = ClientPool::new();
    let endpoint = clients.documents(&channel.url, channel.allow_private, TIMEOUT)?;
    let mut request = request(message, node, now);
    *request.uri_mut() = channel.url.clone();
    let sent = tokio::time::timeout(TIMEOUT, endpoint.send(request)).await;
    let response = sent.map_err(|_| WebhookError::TimedOut)??;
    match response.status().as_u16() {
        200..300 => Ok(()),
        429 => {
            let seconds = response
                .headers()
                .get(header::RETRY_AFTER)
                .and_then(|it| it.to_str().ok()?.trim().parse().ok());
            Err(WebhookError::Throttled(
                seconds
                    .map_or(DEFAULT_WAIT, Duration::from_secs)
                    .min(LONGEST_WAIT),
            ))
        }
        status => Err(WebhookError::Status(status)),
    }
}

fn body(message: &Message<'_>, node: &str, now: Timestamp) -> serde_json::Value {
    let condition = message.condition;
    // Team leads choose the names of keys, and chat apps read `<…>` as a mention or a link, so replace the
    // brackets.
    let text = message.text.replace('<', "‹").replace('>', "›");
    match message.channel.format {
        AlertFormat::Text => json!({"text": without_markup(&text)}),
        // Unlike a `TextBlock`, a `TextRun` has no Markdown.
        AlertFormat::Card => json!({"type": "message", "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": [{"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": text}]}],
            },
        }]}),
        AlertFormat::Json => json!({
            "text": text,
            "type": condition.kind.as_str(),
            "id": condition.id,
            "status": message.status,
            "reason": condition.reason,
            "subject": condition.subject,
            "team": condition.team,
            "since": condition.since,
            "error": condition.error,
            "part": condition.part,
            "region": condition.named_region(),
            "nodes": condition.nodes,
            "sites": condition.sites,
            "at": now.to_rfc3339(),
            "node": node,
        }),
    }
}

/// Inserts an invisible word joiner into `@all` and `[…](…)`, which Mattermost reads as a mention and a
/// link. Email addresses stay unchanged, because readers copy them into commands.
fn without_markup(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for character in text.replace("](", "]\u{2060}(").chars() {
        let is_mention =
            character == '@' && !plain.ends_with(|last: char| last.is_ascii_alphanumeric());
        plain.push(character);
        plain.extend(is_mention.then_some('\u{2060}'));
    }
    plain
}

fn request(message: &Message<'_>, node: &str, now: Timestamp) -> Request<Full<Bytes>> {
    let (channel, body) = (message.channel, body(message, node, now).to_string());
    let id = format!(
        "msg_{}",
        hex::encode(&Sha256::digest(&message.deduplication_key)[..12])
    );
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

/// Signs a message. Standard Webhooks writes a key as `whsec_` plus base64, while existing receivers may
/// use the text itself as the key. A secret in that form therefore gives two signatures.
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
    fn names_neither_mention_nor_link() {
        let plain = without_markup("key/@all [a](b) ann@example.com");
        assert_eq!(plain, "key/@\u{2060}all [a]\u{2060}(b) ann@example.com");
    }

    #[test]
    fn a_secret_in_the_form_of_the_specification_is_decoded() {
        let both = signatures("whsec_YS1zZWNyZXQ=", "message");
        let (_, second) = both.split_once(' ').expect("two signatures");
        assert_eq!(second, signatures("a-secret", "message"));
    }
}
