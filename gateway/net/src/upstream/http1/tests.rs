//! Tests of the HTTP/1.1 client. Those of `upstream` cover early responses and cancellation.

use std::future::poll_fn;
use std::time::Duration;

use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::framing::Framing;
use super::*;
use crate::upstream::EgressRule;

const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n";
const SHORT: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";

/// Sends a request to a server that answers with `wire`. Returns the body, or `None` after an error.
async fn exchange(wire: &str, closes: bool) -> (Option<String>, Http1Client, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connector = TcpConnector {
        rule: EgressRule::AllowPrivate,
        timeout: Duration::from_secs(60),
    };
    let client = Http1Client::new(address.to_string().parse().unwrap(), connector);
    let serve = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        let expected =
            format!("POST /a?b HTTP/1.1\r\nhost: {address}\r\nx: y\r\ncontent-length: 2\r\n\r\nhi");
        let mut request = vec![0; expected.len()];
        socket.read_exact(&mut request).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&request), expected);
        // The client leaves at the first error.
        if socket.write_all(wire.as_bytes()).await.is_ok() && closes {
            socket.shutdown().await.unwrap();
        }
        socket
    };
    let ask = async {
        let request = Request::post(format!("http://{address}/a?b")).header("x", "y");
        let request = request
            .header("content-length", "99")
            .body("hi".into())
            .unwrap();
        let mut response = client.send(request, &SendProgress::default()).await.ok()?;
        let mut text = String::new();
        while let Some(data) = poll_fn(|context| response.body_mut().poll_data(context)).await {
            text += std::str::from_utf8(&data.ok()?).unwrap();
        }
        Some(text)
    };
    let (server, body) = tokio::join!(serve, ask);
    (body, client, server)
}

#[tokio::test]
#[rustfmt::skip]
async fn a_connection_is_kept_only_after_an_unambiguous_response() {
    let with = |header: &str, wire: &str| wire.replacen("\r\n", &format!("\r\n{header}\r\n"), 1);
    let chunks = |body: &str| format!("{CHUNKED}{body}");
    let long = format!("x: {}", "a".repeat(70_000));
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
        ("HTTP/1.1 101 Switching Protocols\r\n\r\n".to_owned(), None, false),
        ("SSH-2.0\r\n".to_owned(), None, false),
        (CHUNKED.replace("1.1", "1.0"), None, false),
        (chunks("\r\n\r\n"), None, false),
        (chunks("2\nok\r\n0\r\n\r\n"), None, false),
        (chunks("1\r\nok\r\n0\r\n\r\n"), None, false),
        (chunks("10000000000000000\r\n\r\n"), None, false),
        (chunks(&format!("0\r\n{long}")), None, false),
    ] {
        let (body, client, _server) = exchange(&wire, false).await;
        let found = (body.as_deref(), client.idle.take().is_some());
        assert_eq!(found, (expected, is_kept), "{wire:.200}");
    }
}

#[tokio::test]
async fn only_a_body_without_framing_ends_with_its_connection() {
    let (body, ..) = exchange("HTTP/1.1 200 OK\r\n\r\nok", true).await;
    assert_eq!(body.as_deref(), Some("ok"));
    for wire in [SHORT, &format!("{CHUNKED}2\r\nok\r\n0\r\n\r\n")] {
        for cut in 0..wire.len() {
            assert_eq!(exchange(&wire[..cut], true).await.0, None, "{cut}");
        }
    }
}

#[tokio::test]
async fn an_idle_connection_that_the_server_has_touched_is_not_used() {
    for closes in [false, true] {
        let (_, client, mut server) = exchange(SHORT, false).await;
        let socket = client.idle.take().unwrap();
        match closes {
            true => server.shutdown().await.unwrap(),
            false => server.write_all(SHORT.as_bytes()).await.unwrap(),
        }
        socket.peek(&mut [0]).await.unwrap();
        client.idle.put(socket);
        assert!(client.idle.take().is_none(), "{closes}");
    }
}

#[tokio::test]
async fn an_idle_connection_expires() {
    let (_, _client, mut server) = exchange(SHORT, false).await;
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(61)).await;
    tokio::time::resume();
    let read = timeout(Duration::from_secs(30), server.read(&mut [0])).await;
    assert_eq!(read.unwrap().unwrap(), 0);
}

#[test]
fn a_connection_outlives_its_runtime() {
    let runtime = || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap()
    };
    let (_, client, _server) = runtime().block_on(exchange(SHORT, false));
    runtime().block_on(async { client.idle.take().unwrap().write_all(b"x").await.unwrap() });
}

/// Returns the data, and whether the body is complete; `None` for that after an error.
fn decode(wire: &[u8], piece: usize) -> (Vec<u8>, Option<bool>) {
    let (mut framing, mut all) = (Framing::chunked(), Vec::new());
    for piece in wire.chunks(piece) {
        let (data, error) = framing.decode(&mut Bytes::copy_from_slice(piece));
        all.extend(data);
        if error.is_some() {
            return (all, None);
        }
    }
    (all, Some(framing.is_complete()))
}

proptest! {
    #[test]
    fn chunks_are_decoded_however_they_are_cut(
        chunks in prop::collection::vec("[0a\r\n]{1,40}", 0..6),
        piece in 1_usize..60,
        (place, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let encoded = chunks.iter().map(|data| format!("{:x}\r\n{data}\r\n", data.len()));
        let mut wire = (encoded.collect::<String>() + "0\r\n\r\n").into_bytes();
        prop_assert_eq!(decode(&wire, piece), (chunks.concat().into_bytes(), Some(true)));
        *place.get_mut(&mut wire) = byte;
        prop_assert_eq!(decode(&wire, piece), decode(&wire, usize::MAX));
    }
}
