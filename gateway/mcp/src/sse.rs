//! HTTP with server-sent events, the transport that the protocol had until 2024-11-05.
//!
//! All messages of the server arrive on one stream, whose first event names the URL for those of
//! the client.

use bytes::Bytes;
use futures_util::StreamExt;
use http::uri::PathAndQuery;
use http::{HeaderValue, Method, StatusCode, Uri, header};
use rmcp::RoleClient;
use rmcp::model::{ClientJsonRpcMessage, ServerJsonRpcMessage};
use rmcp::transport::Transport;
use thiserror::Error;

use crate::events::{EventStream, events};
use crate::http::{HttpClient, HttpError};

/// One connection to a server.
pub(crate) struct SseTransport {
    http: HttpClient,
    /// `None` once it is closed.
    events: Option<EventStream>,
    /// Where the client's messages go.
    messages: Uri,
}

/// Why a message was not sent, or the connection not opened.
#[derive(Debug, Error)]
pub(crate) enum SseError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("it refused the credentials")]
    Unauthorized,
    #[error("its event stream announced no valid message URL")]
    NoEndpoint,
    #[error("it announced a message URL on another origin, which Tyr does not follow")]
    OtherOrigin,
}

impl SseTransport {
    /// Opens the stream. The caller limits the time.
    pub(crate) async fn open(http: HttpClient, max_event: usize) -> Result<Self, SseError> {
        let accept = [(
            header::ACCEPT,
            HeaderValue::from_static("text/event-stream"),
        )];
        let response = http
            .send(Method::GET, http.url(), &accept, Bytes::new())
            .await?;
        check(response.status())?;
        let mut events = events(response.into_body(), max_event);
        let mut first = events.next().await;
        // A block such as `retry: 3000` is no event.
        while matches!(&first, Some(Ok(block)) if block.data.is_none()) {
            first = events.next().await;
        }
        let first = first
            .and_then(Result::ok)
            .filter(|it| it.event.as_deref() == Some("endpoint"));
        let named = first
            .and_then(|event| event.data)
            .ok_or(SseError::NoEndpoint)?;
        let messages = resolve(http.url(), named.trim())?;
        Ok(SseTransport {
            http,
            events: Some(events),
            messages,
        })
    }
}

impl Transport<RoleClient> for SseTransport {
    type Error = SseError;

    fn send(
        &mut self,
        message: ClientJsonRpcMessage,
    ) -> impl Future<Output = Result<(), SseError>> + Send + 'static {
        let (http, url) = (self.http.clone(), self.messages.clone());
        async move {
            let body = serde_json::to_vec(&message).map_err(|_| HttpError::Invalid)?;
            let json = [(
                header::CONTENT_TYPE,
                HeaderValue::from_static("application/json"),
            )];
            let response = http.send(Method::POST, &url, &json, body.into()).await?;
            check(response.status())
        }
    }

    async fn receive(&mut self) -> Option<ServerJsonRpcMessage> {
        let events = self.events.as_mut()?;
        while let Some(Ok(event)) = events.next().await {
            let is_message = matches!(event.event.as_deref(), None | Some("" | "message"));
            let data = event.data.filter(|_| is_message);
            // What is not a message of this protocol is for other clients.
            let message = data.and_then(|data| serde_json::from_str(&data).ok());
            if message.is_some() {
                return message;
            }
        }
        self.events = None;
        None
    }

    async fn close(&mut self) -> Result<(), SseError> {
        self.events = None;
        Ok(())
    }
}

fn check(status: StatusCode) -> Result<(), SseError> {
    match status {
        StatusCode::UNAUTHORIZED => Err(SseError::Unauthorized),
        status if status.is_success() => Ok(()),
        status => Err(HttpError::Status(status).into()),
    }
}

/// Returns the URL that `named` means on a page at `base`.
fn resolve(base: &Uri, named: &str) -> Result<Uri, SseError> {
    let path = match named.parse::<Uri>() {
        Ok(uri) if uri.authority().is_some() => {
            if uri.scheme() != base.scheme() || uri.authority() != base.authority() {
                return Err(SseError::OtherOrigin);
            }
            return Ok(uri);
        }
        _ if named.starts_with('/') => named.to_owned(),
        // The Kotlin SDK sends only a query.
        _ if named.starts_with('?') => format!("{}{named}", base.path()),
        _ => {
            let directory = base
                .path()
                .rsplit_once('/')
                .map_or("", |(directory, _)| directory);
            format!("{directory}/{named}")
        }
    };
    let mut parts = base.clone().into_parts();
    let path = PathAndQuery::try_from(path).map_err(|_| SseError::NoEndpoint)?;
    parts.path_and_query = Some(path);
    Uri::from_parts(parts).map_err(|_| SseError::NoEndpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_go_to_the_same_server() {
        let base = Uri::from_static("http://mcp.example/v1/sse");
        for (named, url) in [
            ("/messages?id=1", Some("http://mcp.example/messages?id=1")),
            ("messages?id=1", Some("http://mcp.example/v1/messages?id=1")),
            ("http://mcp.example/m", Some("http://mcp.example/m")),
            ("?id=1", Some("http://mcp.example/v1/sse?id=1")),
            ("http://evil.example/m", None),
            ("https://mcp.example/m", None),
            (
                "//evil.example/m",
                Some("http://mcp.example//evil.example/m"),
            ),
            ("", Some("http://mcp.example/v1/")),
        ] {
            let resolved = resolve(&base, named).ok().map(|it| it.to_string());
            assert_eq!(resolved.as_deref(), url, "{named}");
        }
    }
}
