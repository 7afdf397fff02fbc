//! Names with several addresses, and names whose addresses change.

use std::sync::atomic::AtomicU16;

use parking_lot::Mutex;

use super::*;
use crate::upstream::client::{Client, ClientKey, Resolve};
use crate::upstream::error::ConnectError;

/// The addresses of a name. Without any, the lookup fails.
struct Dns(Mutex<Vec<SocketAddr>>);

#[async_trait::async_trait]
impl Resolve for Dns {
    async fn resolve(&self) -> Result<Vec<SocketAddr>, ConnectError> {
        let found = Some(self.0.lock().clone());
        found
            .filter(|it| !it.is_empty())
            .ok_or(ConnectError::NoAddress)
    }
}

fn named(url: &str, tls: ClientTls, addresses: &[SocketAddr]) -> (Endpoint, Arc<Dns>) {
    let dns = Arc::new(Dns(addresses.to_vec().into()));
    let config = EndpointConfig::only(url.parse().unwrap());
    let key = ClientKey::new(&config.base_url, EgressRule::AllowPrivate, PATIENCE).unwrap();
    let client = Client::with_resolver(ClientKey { tls, ..key }, dns.clone()).unwrap();
    (
        Endpoint::new(config, policy::Dialect::OpenAi, client, Arc::default()),
        dns,
    )
}

fn plain(addresses: &[SocketAddr]) -> (Endpoint, Arc<Dns>) {
    named("http://localhost", ClientTls::default(), addresses)
}

/// In place of a status: the server closes the connection.
const HANG_UP: u16 = 0;

struct Server {
    address: SocketAddr,
    status: AtomicU16,
    connections: AtomicUsize,
}

async fn server(status: u16) -> Arc<Server> {
    serve(listen().await.0, status)
}

fn serve(listener: TcpListener, status: u16) -> Arc<Server> {
    let address = listener.local_addr().unwrap();
    let server = Arc::new(Server {
        address,
        status: status.into(),
        connections: 0.into(),
    });
    let shared = Arc::clone(&server);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let server = Arc::clone(&shared);
            server.connections.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(async move {
                while read_request(&mut stream).await.is_some() {
                    let status = server.status.load(Ordering::SeqCst);
                    if status == HANG_UP {
                        return;
                    }
                    let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
                    stream.write_all(response.as_bytes()).await.unwrap();
                }
            });
        }
    });
    server
}

async fn attempt(endpoint: &Endpoint, progress: &SendProgress) -> u16 {
    let response = endpoint.send_to(post(endpoint, "{}"), Some(""), "/x", None, progress);
    response.await.unwrap().status().as_u16()
}

async fn status(endpoint: &Endpoint) -> u16 {
    attempt(endpoint, &SendProgress::default()).await
}

#[tokio::test]
async fn requests_follow_the_name_and_outlast_a_failed_lookup() {
    let (old, new) = (server(201).await, server(202).await);
    let (endpoint, dns) = plain(&[old.address]);
    assert_eq!(status(&endpoint).await, 201);
    *dns.0.lock() = vec![new.address];
    skip_seconds(6).await;
    assert_eq!(status(&endpoint).await, 202);

    dns.0.lock().clear();
    skip_seconds(60).await;
    assert_eq!(status(&endpoint).await, 202);
    assert_eq!(new.connections.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn each_retry_takes_another_address() {
    let servers = [server(500).await, server(502).await, server(503).await];
    let (endpoint, _) = plain(&servers.each_ref().map(|it| it.address));
    let (progress, mut seen) = (SendProgress::default(), Vec::new());
    for _ in 0..6 {
        seen.push(attempt(&endpoint, &progress).await);
    }
    seen.chunks_mut(3).for_each(<[u16]>::sort_unstable);
    assert_eq!(seen, [500, 502, 503, 500, 502, 503]);
    assert!(
        servers
            .iter()
            .all(|it| it.connections.load(Ordering::SeqCst) == 1)
    );
}

#[tokio::test]
async fn five_failures_eject_an_address_but_never_the_last_one() {
    let servers = [server(200).await, server(201).await];
    let (endpoint, _) = plain(&servers.each_ref().map(|it| it.address));
    let first = usize::from(status(&endpoint).await - 200);
    for (index, failure) in [(first, 500), (1 - first, 503)] {
        servers[index].status.store(failure, Ordering::SeqCst);
        for _ in 0..5 {
            assert_eq!(status(&endpoint).await, failure);
        }
    }
    servers
        .iter()
        .for_each(|it| it.status.store(200, Ordering::SeqCst));
    assert_eq!(status(&endpoint).await, 200);
}

#[tokio::test]
async fn a_silent_address_is_tried_once() {
    let (ca, config) = certificates();
    // It never responds to the TLS handshake. The other one closes each connection.
    let silent = server(200).await;
    let (endpoint, _) = named(
        "https://localhost",
        trusting(ca),
        &[silent.address, tls_server(config).await],
    );
    for _ in 0..6 {
        assert_eq!(status(&endpoint).await, 200);
    }
    assert_eq!(silent.connections.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_probe_brings_an_unreachable_address_back() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (endpoint, _) = plain(&[socket.local_addr().unwrap(), server(503).await.address]);
    let progress = SendProgress::default();
    for _ in 0..3 {
        assert_eq!(attempt(&endpoint, &progress).await, 503);
    }
    serve(socket.listen(8).unwrap(), 200);
    assert_eq!(attempt(&endpoint, &progress).await, 503);
    skip_seconds(6).await;
    let recovery = async { while status(&endpoint).await != 200 {} };
    tokio::time::timeout(PATIENCE, recovery).await.unwrap();
}

#[tokio::test]
async fn a_busy_connection_is_replaced_at_its_maximum_age() {
    let server = server(200).await;
    let (endpoint, _) = plain(&[server.address]);
    for connections in [1, 2] {
        for _ in 0..5 {
            status(&endpoint).await;
            skip_seconds(40).await;
        }
        assert_eq!(server.connections.load(Ordering::SeqCst), connections);
    }
}

#[tokio::test]
async fn health_checks_steer_requests_away_from_one_address() {
    for failing in 0..2 {
        let servers = [server(200).await, server(200).await];
        servers[failing].status.store(404, Ordering::SeqCst);
        let (endpoint, _) = plain(&servers.each_ref().map(|it| it.address));
        let config = HealthCheckConfig {
            is_implied: false,
            path: "/health".to_owned(),
            every: PATIENCE,
            timeout: PATIENCE,
        };
        let mut upstream = ClientPool::new()
            .upstream(super::config("http://localhost"))
            .unwrap();
        upstream.endpoints = [endpoint.clone()].into();
        let checks = HealthChecks::new(&upstream, &config);
        for _ in 0..2 {
            checks.run(Duration::ZERO).await;
        }
        let statuses = futures_util::future::join_all((0..8).map(|_| status(&endpoint)));
        assert_eq!(statuses.await, [200; 8]);
    }
}

#[tokio::test]
async fn a_model_ejects_an_address_only_for_itself() {
    let servers = [server(200).await, server(201).await];
    let (endpoint, _) = plain(&servers.each_ref().map(|server| server.address));
    let ask = async |model: &str| attempt(&endpoint, &SendProgress::for_model(model.into())).await;
    let healthy = ask("small").await;
    let status = &servers[usize::from(healthy - 200)].status;
    status.store(503, Ordering::SeqCst);
    for _ in 0..5 {
        assert_eq!(ask("large").await, 503);
    }
    status.store(healthy, Ordering::SeqCst);
    assert_eq!(ask("small").await, healthy);
    assert_ne!(ask("large").await, healthy);
}

#[tokio::test]
async fn a_failing_model_does_not_keep_draining_connections() {
    let server = server(200).await;
    let (endpoint, _) = plain(&[server.address]);
    // The first failure drains all four connections. Later ones cost only their own.
    for connections in [4, 8, 9, 10] {
        let began = tokio::time::Instant::now().into_std();
        server.status.store(200, Ordering::SeqCst);
        futures_util::future::join_all((0..4).map(|_| status(&endpoint))).await;
        assert_eq!(server.connections.load(Ordering::SeqCst), connections);
        endpoint.drain_silent_connections(began);
        server.status.store(HANG_UP, Ordering::SeqCst);
        let progress = SendProgress::for_model("large".into());
        endpoint
            .send_to(post(&endpoint, "{}"), Some(""), "/x", None, &progress)
            .await
            .unwrap_err();
        skip_seconds(6).await;
    }
}
