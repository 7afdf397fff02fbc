//! Connections with HTTP/1.1.

use super::*;

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n";
const SHORT: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// A client, and the server's side of its first connection.
struct Exchange {
    /// `None` after an error.
    body: Option<String>,
    client: Endpoint,
    listener: TcpListener,
    socket: TcpStream,
}

/// Sends a request to a server that responds with `wire`.
async fn exchange(wire: &str, closes: bool) -> Exchange {
    let (listener, address) = listen().await;
    let client = upstream(config(&format!("http://{address}")));
    let serve = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        read_request(&mut socket).await.unwrap();
        // The client leaves at the first error.
        if socket.write_all(wire.as_bytes()).await.is_ok() && closes {
            socket.shutdown().await.unwrap();
        }
        socket
    };
    let ask = async {
        let mut request = post(&client, "hi");
        request.headers_mut().insert("content-length", 99.into());
        let (head, body) = client.send(request).await.ok()?.into_parts();
        assert!(
            !["content-length", "transfer-encoding"]
                .iter()
                .all(|it| head.headers.contains_key(*it))
        );
        String::from_utf8(body.collect().await.ok()?.to_bytes().into()).ok()
    };
    let (socket, body) = tokio::join!(serve, ask);
    Exchange {
        body,
        client,
        listener,
        socket,
    }
}

impl Exchange {
    /// Returns true if the next request arrives on the same connection.
    async fn is_reused(&mut self) -> bool {
        tokio::select! {
            Some(_) = read_request(&mut self.socket) => true,
            _ = self.listener.accept() => false,
            response = self.client.send(post(&self.client, "hi")) => panic!("{response:?}"),
        }
    }
}

#[tokio::test]
#[rustfmt::skip]
async fn a_connection_is_kept_only_after_an_unambiguous_response() {
    let with = |header: &str, wire: &str| wire.replacen("\r\n", &format!("\r\n{header}\r\n"), 1);
    let chunks = |body: &str| format!("{CHUNKED}{body}");
    let long = format!("x: {}", "a".repeat(200_000));
    for (wire, expected, is_kept) in [
        (SHORT.to_owned(), Some("ok"), true),
        (format!("HTTP/1.1 103 Early Hints\r\n\r\n{SHORT}"), Some("ok"), true),
        ("HTTP/1.1 204 No Content\r\n\r\n".to_owned(), Some(""), true),
        (with("content-length: 2, 2", SHORT), Some("ok"), true),
        (with("empty:", SHORT), Some("ok"), true),
        (with(&long[..50_000], SHORT), Some("ok"), true),
        (chunks("1;a=b\r\no\r\n01 \r\nk\r\n0\r\nx: y\r\n\r\n"), Some("ok"), true),
        (format!("{SHORT}{SHORT}"), Some("ok"), false),
        (chunks("0\r\n\r\nx"), Some(""), false),
        (with("Connection: x, Close", SHORT), Some("ok"), false),
        (SHORT.replace("1.1", "1.0"), Some("ok"), false),
        (with("content-length: 1", &chunks("2\r\nok\r\n0\r\n\r\n")), Some("ok"), false),
        (with("content-length: 1", SHORT), None, false),
        (SHORT.replace(": 2", ": +2"), None, false),
        (with(&long, SHORT), None, false),
        (with(&["x: y"; 100].join("\r\n"), SHORT), None, false),
        ("SSH-2.0\r\n".to_owned(), None, false),
        (CHUNKED.replace("1.1", "1.0"), None, false),
        (chunks("\r\n\r\n"), None, false),
        (chunks("2\nok\r\n0\r\n\r\n"), None, false),
        (chunks("1\r\nok\r\n0\r\n\r\n"), None, false),
        (chunks("10000000000000000\r\n\r\n"), None, false),
        (chunks(&format!("0\r\n{long}")), None, false),
    ] {
        let mut done = exchange(&wire, false).await;
        let is_reused = done.is_reused().await;
        let found = (done.body.as_deref(), is_reused);
        assert_eq!(found, (expected, is_kept), "{wire:.200}");
    }
}

#[tokio::test]
async fn only_a_body_without_framing_ends_with_its_connection() {
    let body = exchange("HTTP/1.1 200 OK\r\n\r\nok", true).await.body;
    assert_eq!(body.as_deref(), Some("ok"));
    for wire in [SHORT, &format!("{CHUNKED}2\r\nok\r\n0\r\n\r\n")] {
        for cut in 0..wire.len() {
            assert_eq!(exchange(&wire[..cut], true).await.body, None, "{cut}");
        }
    }
}

#[tokio::test]
async fn an_idle_connection_that_the_server_has_touched_is_not_used() {
    for closes in [false, true] {
        let mut done = exchange(SHORT, false).await;
        if closes {
            done.socket.shutdown().await.unwrap()
        } else {
            done.socket.write_all(SHORT.as_bytes()).await.unwrap()
        }
        skip_seconds(1).await;
        assert!(!done.is_reused().await, "{closes}");
    }
}

#[tokio::test]
async fn an_idle_connection_expires() {
    let mut done = exchange(SHORT, false).await;
    skip_seconds(61).await;
    let read = tokio::time::timeout(PATIENCE / 2, done.socket.read(&mut [0])).await;
    assert_eq!(read.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn many_small_chunks_arrive_whole() {
    let wire = format!("{CHUNKED}{}0\r\n\r\n", "1\r\nx\r\n".repeat(5_000));
    let mut done = exchange(&wire, false).await;
    assert_eq!(done.body, Some("x".repeat(5_000)));
    assert!(done.is_reused().await);
}
