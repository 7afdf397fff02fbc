//! Connections with HTTP/2.

use super::*;
use crate::clock;

const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";

fn http2_client(address: SocketAddr) -> Endpoint {
    upstream(UpstreamConfig {
        http2: Http2::PriorKnowledge,
        ..config(&format!("http://{address}"))
    })
}

/// An HTTP/2 server without TLS that echoes bodies and allows `streams` at once
/// on a connection; returns how many connections it had.
async fn http2_server(
    streams: u32,
    respond_after: Arc<tokio::sync::Semaphore>,
) -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, address) = listen().await;
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&connections);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            stream.set_nodelay(true).unwrap();
            counted.fetch_add(1, Ordering::SeqCst);
            let gate = Arc::clone(&respond_after);
            let service = hyper::service::service_fn(move |request: Request<Incoming>| {
                let gate = Arc::clone(&gate);
                async move {
                    assert_eq!(request.version(), Version::HTTP_2);
                    let body = request.into_body().collect().await?.to_bytes();
                    gate.acquire().await.unwrap().forget();
                    Ok::<_, hyper::Error>(Response::new(Full::new(body)))
                }
            });
            let executor = hyper_util::rt::TokioExecutor::new();
            let connection = hyper::server::conn::http2::Builder::new(executor)
                .max_concurrent_streams(streams)
                .serve_connection(hyper_util::rt::TokioIo::new(stream), service);
            tokio::spawn(connection);
        }
    });
    (address, connections)
}

#[tokio::test]
async fn http2_is_spoken_with_prior_knowledge() {
    let open = Arc::new(tokio::sync::Semaphore::new(100));
    let (address, connections) = http2_server(100, open).await;
    let upstream = http2_client(address);
    // More than the windows, so that flow control works both ways.
    let body = Bytes::from(vec![b'x'; 1 << 20]);
    for _ in 0..3 {
        let response = upstream.send(post(&upstream, body.clone())).await.unwrap();
        assert_eq!(response.version(), Version::HTTP_2);
        assert_eq!(
            response.into_body().collect().await.unwrap().to_bytes(),
            body
        );
    }
    assert_eq!(connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_drain_replaces_the_connection_once_and_spares_requests_in_flight() {
    let gate = Arc::new(tokio::sync::Semaphore::new(100));
    let (address, connections) = http2_server(100, gate).await;
    let upstream = http2_client(address);
    // More than the window, so that it is still arriving.
    let body = Bytes::from(vec![b'x'; 1 << 20]);
    let in_flight = upstream.send(post(&upstream, body.clone())).await.unwrap();
    for _ in 0..3 {
        upstream.drain_connections();
        upstream.send(post(&upstream, "{}")).await.unwrap();
    }
    assert_eq!(connections.load(Ordering::SeqCst), 2);
    let received = in_flight.into_body().collect().await.unwrap();
    assert_eq!(received.to_bytes(), body);
}

#[tokio::test]
async fn a_providers_limit_of_streams_holds_nothing_up() {
    const REQUESTS: usize = 100;
    for (streams, is_known, expected) in [(100, true, 2), (10, true, 10), (10, false, 10)] {
        let gate = Arc::new(tokio::sync::Semaphore::new(usize::from(is_known)));
        let (address, connections) = http2_server(streams, Arc::clone(&gate)).await;
        let upstream = http2_client(address);
        let send = || async {
            let response = upstream.send(post(&upstream, "{}")).await.unwrap();
            assert_eq!(
                response.into_body().collect().await.unwrap().to_bytes(),
                "{}"
            );
        };
        if is_known {
            send().await;
        }
        // No request ends before there are connections for all.
        let respond = async {
            while connections.load(Ordering::SeqCst) < expected {
                tokio::task::yield_now().await;
            }
            gate.add_permits(REQUESTS);
        };
        let sends = futures_util::future::join_all((0..REQUESTS).map(|_| send()));
        let all = futures_util::future::join(sends, respond);
        let done = tokio::time::timeout(Duration::from_secs(60), all).await;
        assert!(done.is_ok(), "{streams} streams: requests wait");
        assert_eq!(connections.load(Ordering::SeqCst), expected);
    }
}

/// The server answers with `frames` on its first `times` connections.
#[tokio::test]
async fn only_a_request_that_was_not_processed_is_sent_again() {
    let go_away = |last: u8| [&b"\0\0\x08\x07\0\0\0\0\0\0\0\0"[..], &[last, 0, 0, 0, 0]].concat();
    let reset = |code: u8| [&b"\0\0\x04\x03\0\0\0\0\x01\0\0\0"[..], &[code]].concat();
    for (frames, times, connections, is_answered) in [
        (go_away(0), 2, 3, true),
        ([reset(7), go_away(1)].concat(), 1, 2, true),
        (go_away(0), 7, 7, false),
        (go_away(1), 1, 1, false),
        ([reset(2), go_away(1)].concat(), 1, 1, false),
    ] {
        let (listener, address) = listen().await;
        let accepted = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&accepted);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let frames = if counted.fetch_add(1, Ordering::SeqCst) < times {
                    frames.clone()
                } else {
                    // The status 200, and the end of the stream.
                    b"\0\0\x01\x01\x05\0\0\0\x01\x88".to_vec()
                };
                tokio::spawn(answer_with(stream, frames));
            }
        });
        let upstream = http2_client(address);
        let response = upstream.send(post(&upstream, "{}")).await;
        assert_eq!(response.is_ok(), is_answered, "{:?}", response.err());
        assert_eq!(accepted.load(Ordering::SeqCst), connections);
    }
}

async fn answer_with(mut stream: TcpStream, frames: Vec<u8>) -> std::io::Result<()> {
    stream.write_all(SETTINGS).await?;
    let mut received = Vec::new();
    while !received.windows(2).any(|bytes| bytes == b"{}") {
        assert_ne!(stream.read_buf(&mut received).await?, 0);
    }
    stream.write_all(&frames).await?;
    stream.shutdown().await?;
    stream.read_to_end(&mut received).await.map(drop)
}

#[tokio::test]
async fn only_end_stream_completes_a_response() {
    let head = b"\0\0\x01\x01\x04\0\0\0\x01\x88";
    let reset = b"\0\0\x04\x03\0\0\0\0\x01\0\0\0\0";
    let go_away = b"\0\0\x08\x07\0\0\0\0\0\0\0\0\x01\0\0\0\0";
    for end in [&reset[..], go_away, b""] {
        for is_complete in [false, true] {
            let data = [0, 0, 1, 0, u8::from(is_complete), 0, 0, 0, 1, b'x'];
            let frames = [&head[..], &data, end].concat();
            let (listener, address) = listen().await;
            tokio::spawn(async move { answer_with(listener.accept().await?.0, frames).await });
            let client = http2_client(address);
            let body = client.send(post(&client, "{}")).await.unwrap().into_body();
            assert_eq!(body.collect().await.is_ok(), is_complete, "{end:?}");
        }
    }
}

#[tokio::test]
async fn cancellations_and_large_requests_move_to_other_connections() {
    let (address, connections) =
        http2_server(100, Arc::new(tokio::sync::Semaphore::new(1_000))).await;
    let client = http2_client(address);
    // More than the window, so that it is still arriving.
    let body = Bytes::from(vec![b'x'; 1 << 20]);
    let bystander = client.send(post(&client, body.clone())).await.unwrap();
    for _ in 0..250 {
        drop(client.send(post(&client, "{}")).await.unwrap());
    }
    assert_eq!(connections.load(Ordering::SeqCst), 3);
    let large = client
        .send(post(&client, vec![b'x'; 3 << 20]))
        .await
        .unwrap();
    assert_eq!(connections.load(Ordering::SeqCst), 4);
    assert_eq!(
        large.into_body().collect().await.unwrap().to_bytes().len(),
        3 << 20
    );
    assert_eq!(
        bystander.into_body().collect().await.unwrap().to_bytes(),
        body
    );
}

#[tokio::test]
async fn a_server_that_ignores_pings_fails_its_requests() {
    let (listener, address) = listen().await;
    let client = http2_client(address);
    let frozen = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        socket.write_all(SETTINGS).await.unwrap();
        while socket.read_u8().await.unwrap() != b'{' {}
        skip_seconds(33).await;
        socket
    };
    let sending = tokio::time::timeout(PATIENCE, client.send(post(&client, "{}")));
    let (_socket, response) = tokio::join!(frozen, sending);
    assert!(
        matches!(response, Ok(Err(SendError::Closed(_)))),
        "{response:?}"
    );
}

#[tokio::test]
async fn any_number_of_empty_frames_leaves_a_response_whole() {
    let head = b"\0\0\x01\x01\x04\0\0\0\x01\x88";
    let end = b"\0\0\x01\0\x01\0\0\0\x01x";
    for empty in [&b"\0\0\0\0\0\0\0\0\x01"[..], b"\0\0\x01\0\x08\0\0\0\x01\0"] {
        let frames = [&head[..], &empty.repeat(5_000), end].concat();
        let (listener, address) = listen().await;
        tokio::spawn(async move { answer_with(listener.accept().await?.0, frames).await });
        let client = http2_client(address);
        let body = client.send(post(&client, "{}")).await.unwrap().into_body();
        assert_eq!(body.collect().await.unwrap().to_bytes(), "x");
    }
}

#[tokio::test]
async fn a_timeout_drains_a_shared_connection_only_if_it_was_silent() {
    let (address, connections) = http2_server(100, Arc::new(tokio::sync::Semaphore::new(4))).await;
    let client = http2_client(address);
    client.send(post(&client, "{}")).await.unwrap();
    let began = clock::monotonic();
    client.send(post(&client, "{}")).await.unwrap();
    client.drain_silent_connections(began);
    client.send(post(&client, "{}")).await.unwrap();
    assert_eq!(connections.load(Ordering::SeqCst), 1);
    client.drain_silent_connections(clock::monotonic());
    client.send(post(&client, "{}")).await.unwrap();
    assert_eq!(connections.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_reset_stream_keeps_its_connection() {
    let (listener, address) = listen().await;
    // It accepts only one connection.
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await.unwrap();
        drop(listener);
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((_request, mut response))) = connection.accept().await {
            response.send_reset(h2::Reason::INTERNAL_ERROR);
        }
    });
    let client = http2_client(address);
    for _ in 0..3 {
        let error = client.send(post(&client, "{}")).await.unwrap_err();
        assert!(matches!(error, SendError::Closed(_)), "{error}");
    }
}
