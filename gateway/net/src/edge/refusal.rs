//! The response to an invalid request head.
//!
//! The client receives a complete response in the format of its API, then the
//! connection is closed. A client that keeps sending or never reads cannot hold
//! the connection for longer than `LINGER`.

use std::time::Duration;

use gateway_protocol::{ClientProtocol, ErrorBody};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use uuid::Uuid;

use super::head::{HeadError, client_protocol};
use super::stream::GuardedStream;

/// Maximum time for a client to read the response.
const LINGER: Duration = Duration::from_secs(2);
/// Maximum number of bytes to discard. Closing a connection with unread bytes
/// resets it, and the client may lose the response.
const DRAIN: usize = 1024 * 1024;

/// Sends the response, then discards input until the client closes.
pub(super) async fn refuse(stream: &mut GuardedStream, fault: HeadError) {
    let id = Uuid::now_v7().to_string();
    tracing::info!(
        target: "tyr::access",
        request_id = id,
        record_id = id,
        client = super::address(&*stream).map(tracing::field::display),
        status = fault.status(),
        reason = fault.label(),
        "refused"
    );
    let answer = render(fault, client_protocol(stream.ahead()), &id);
    let work = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.flush().await?;
        AsyncWriteExt::shutdown(stream).await?;
        let mut sink = [0; 4096];
        let mut left = DRAIN;
        while left > 0 {
            match stream.read(&mut sink).await? {
                0 => break,
                n => left = left.saturating_sub(n),
            }
        }
        std::io::Result::Ok(())
    };
    // The connection ends in any case; the client may have closed it already.
    let _ = timeout(LINGER, work).await;
}

fn render(fault: HeadError, protocol: ClientProtocol, id: &str) -> String {
    let (message, code) = (fault.message(), fault.label());
    let body = protocol
        .error_body(&ErrorBody {
            status: fault.status(),
            message,
            kind: protocol
                .error(gateway_protocol::ErrorReason::InvalidRequest)
                .1,
            param: None,
            code: Some(code),
            request_id: id,
        })
        .to_string();
    let status = fault.status();
    let reason = http::StatusCode::from_u16(status)
        .ok()
        .and_then(|status| status.canonical_reason())
        .unwrap_or_default();
    // RFC 9110: 405 names what is allowed, 426 what could be changed to.
    let allow = match status {
        405 => "allow: GET, HEAD, OPTIONS, POST\r\n",
        426 => "upgrade: h2c\r\n",
        _ => "",
    };
    // A timeout may be due to a slow network.
    let retry = status == 408;
    let length = body.len();
    format!(
        "HTTP/1.1 {status} {reason}\r\n{allow}content-type: application/json\r\n\
         content-length: {length}\r\nx-request-id: {id}\r\nrequest-id: {id}\r\n\
         x-should-retry: {retry}\r\nconnection: close\r\n\r\n{body}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_whole_and_in_the_callers_shape() {
        for protocol in [ClientProtocol::OpenAi, ClientProtocol::Anthropic] {
            let text = render(HeadError::TooLarge, protocol, "id-1");
            let (head, body) = text.split_once("\r\n\r\n").unwrap();
            assert!(head.starts_with("HTTP/1.1 431 Request Header Fields Too Large\r\n"));
            assert!(head.contains(&format!("content-length: {}\r\n", body.len())));
            assert!(head.contains("connection: close"));
            let body: serde_json::Value = serde_json::from_str(body).unwrap();
            assert_eq!(body["error"]["type"], "invalid_request_error");
            if protocol == ClientProtocol::OpenAi {
                assert_eq!(body["error"]["code"], "head_too_large");
            } else {
                assert_eq!(body["type"], "error");
                assert_eq!(body["request_id"], "id-1");
            }
        }
    }

    #[test]
    fn connect_names_what_is_allowed() {
        let text = render(HeadError::Connect, ClientProtocol::OpenAi, "id-1");
        assert!(text.starts_with("HTTP/1.1 405 Method Not Allowed\r\nallow: GET"));
    }
}
