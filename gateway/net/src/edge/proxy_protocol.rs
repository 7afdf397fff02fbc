//! The PROXY protocol, versions 1 and 2: a load balancer sends the address of
//! its client before the client's first byte.
//!
//! The header is removed from the connection, and the connection then reports
//! the client's address. The header has a deadline and a size limit. It is
//! expected from trusted proxies only and never detected from the bytes, so a
//! client cannot forge its address.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use pingora_core::protocols::l4::socket;
use pingora_core::protocols::{GetSocketDigest, SocketDigest, Stream, UniqueID};
use pingora_core::server::ShutdownWatch;
use proxy_protocol_rs::{ParseError, parse};
use tokio::time::{sleep, timeout};

use super::SHUTDOWN_IDLE_TIMEOUT;
use super::stream::GuardedStream;

/// Maximum header size; the addresses need 232 bytes, the rest is for extensions.
const HEADER_MAX: usize = 16 * 1024;

/// Why a connection is not served.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The peer closed it without sending a byte, as health checks do.
    Gone,
    /// It does not begin with a complete header.
    NoHeader,
}

/// Reads the header that `stream` must begin with. Returns the address of the
/// client, or `None` if the load balancer itself opened the connection.
pub(super) async fn take_header(
    stream: Stream,
    patience: Duration,
    shutdown: &ShutdownWatch,
) -> Result<(Stream, Option<IpAddr>), Fault> {
    let mut stream = GuardedStream::new(stream);
    let mut shutdown = shutdown.clone();
    let leaving = async {
        let _ = shutdown.wait_for(|stop| *stop).await;
        sleep(SHUTDOWN_IDLE_TIMEOUT).await;
    };
    let client = tokio::select! {
        read = timeout(patience, read_header(&mut stream)) => read.unwrap_or(Err(Fault::NoHeader))?,
        () = leaving => return Err(Fault::Gone),
    };
    if let Some(client) = client {
        let digest = SocketDigest::from_raw_fd(stream.id());
        // A new cell is empty.
        let _ = digest.peer_addr.set(Some(socket::SocketAddr::Inet(client)));
        stream.set_socket_digest(digest);
    }
    Ok((Box::new(stream), client.map(|client| client.ip())))
}

async fn read_header(stream: &mut GuardedStream) -> Result<Option<SocketAddr>, Fault> {
    loop {
        match stream.read_ahead().await {
            Ok(0) | Err(_) if stream.ahead().is_empty() => return Err(Fault::Gone),
            Ok(0) | Err(_) => return Err(Fault::NoHeader),
            Ok(_) => {}
        }
        match parse(stream.ahead()) {
            Ok((header, length)) => {
                stream.skip(length);
                return Ok(header.source_inet());
            }
            Err(ParseError::Incomplete) if stream.ahead().len() < HEADER_MAX => {}
            Err(error) => {
                tracing::debug!(%error, "trusted proxy sent no valid PROXY header");
                return Err(Fault::NoHeader);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::watch;

    use super::*;

    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    /// Returns the client that `wire` names, and the bytes after the header.
    async fn taken(wire: &[u8]) -> Result<(Option<IpAddr>, Vec<u8>), Fault> {
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        let (_stop, running) = watch::channel(false);
        let sent = async move {
            // In pieces, as a network may bring it.
            for piece in wire.chunks(7) {
                // Refused before its end.
                if client.write_all(piece).await.is_err() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        };
        let read = take_header(Box::new(server), Duration::from_secs(9), &running);
        let (read, ()) = tokio::join!(read, sent);
        let (mut stream, client) = read?;
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).await.unwrap();
        Ok((client, rest))
    }

    fn v2(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        [V2, &[command, family], &length, payload, b"GET /"].concat()
    }

    #[tokio::test]
    async fn both_versions_say_who_the_client_is() {
        let of_v4 = v2(0x21, 0x11, &[192, 0, 2, 7, 10, 0, 0, 1, 1, 2, 3, 4]);
        let cases: &[(&[u8], Option<&str>)] = &[
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 5 80\r\nGET /",
                Some("192.0.2.7"),
            ),
            (
                b"PROXY TCP6 2001:db8::7 fd00::1 5 80\r\nGET /",
                Some("2001:db8::7"),
            ),
            (b"PROXY UNKNOWN\r\nGET /", None),
            (&of_v4, Some("192.0.2.7")),
            (&v2(0x20, 0, &[]), None),
        ];
        for (wire, client) in cases {
            let shown = String::from_utf8_lossy(wire).into_owned();
            let (found, rest) = taken(wire).await.expect(&shown);
            assert_eq!(
                found.map(|ip| ip.to_string()).as_deref(),
                *client,
                "{shown}"
            );
            assert_eq!(rest, b"GET /", "{shown}");
        }
    }

    #[tokio::test]
    async fn what_is_no_header_is_refused() {
        let endless = v2(0x21, 0x11, &[0; 60_000]);
        let cases: &[(&[u8], Fault)] = &[
            (b"", Fault::Gone),
            (b"GET / HTTP/1.1\r\n\r\n", Fault::NoHeader),
            (b"PROXY TCP4 192.0.2.7", Fault::NoHeader),
            (b"PROXY TCP4 here there 5 80\r\n", Fault::NoHeader),
            (&endless[..30_000], Fault::NoHeader),
        ];
        for (wire, fault) in cases {
            let shown = String::from_utf8_lossy(&wire[..wire.len().min(40)]).into_owned();
            assert_eq!(taken(wire).await.unwrap_err(), *fault, "{shown}");
        }
    }
}
