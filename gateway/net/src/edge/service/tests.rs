//! The end of the data service loses no connection that it has accepted.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::edge::EdgeBounds;
use crate::edge::tests::Echo;

/// Pingora chooses at random between the connection and the shutdown.
const ROUNDS: usize = 20;

#[tokio::test]
async fn a_connection_that_is_delayed_as_the_shutdown_begins_is_served() {
    for _ in 0..ROUNDS {
        let bounds = EdgeBounds::default();
        let app = EdgeApp::new(Echo::new(&bounds), bounds, Arc::new(()));
        let liveness = app.liveness();
        let (leave, leaving) = watch::channel(false);
        let mut service = DataService::new(app, leaving.clone());

        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let fds = ListenFds::new(pingora_core::server::Fds::new().into());
        let descriptor = std::os::fd::IntoRawFd::into_raw_fd(listener);
        fds.lock().add(address.to_string(), descriptor);
        service.add_listener(ListenerConfig::tcp(address.to_string()));

        let delays = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&delays);
        service.throttle_accepts(move || {
            counted.fetch_add(1, Ordering::SeqCst);
            leave.send_replace(true);
            true
        });
        let mut client = TcpStream::connect(address).await.unwrap();
        let request =
            b"POST /a HTTP/1.1\r\nhost: x\r\ncontent-length: 2\r\nconnection: close\r\n\r\n";
        client.write_all(request).await.unwrap();
        service.start_service(Some(fds), leaving, 1).await;
        assert_eq!(delays.load(Ordering::SeqCst), 1);
        assert!(!liveness.has_ended(), "a request waits for its body");

        client.write_all(b"hi").await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("POST /a hi"), "{answer}");
        let ended = async {
            while !liveness.has_ended() {
                tokio::task::yield_now().await;
            }
        };
        let deadline = std::time::Duration::from_secs(60);
        tokio::time::timeout(deadline, ended).await.unwrap();
    }
}
