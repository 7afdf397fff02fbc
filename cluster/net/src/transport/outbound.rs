//! Connections to gRPC servers outside the cluster's own network: brokers and hubs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use outbound::{OutboundProxy, root_certificates};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};

use super::goaway::GoawayDetector;
use super::liveness::{MonitoredStream, PING_TIMEOUT, SilenceLimit};
use super::network::{Connection, SingleUseConnector};

const CONNECT_WITHIN: Duration = Duration::from_secs(10);
/// Pings also keep the entries of NAT devices alive.
const PING_EVERY: Duration = Duration::from_secs(5);

/// Opens a channel that has one connection, and fails after `silence` without a received byte.
///
/// The second value becomes true when the server or a proxy sends GOAWAY. Open calls then continue,
/// but new ones need a new channel.
pub async fn open_channel(
    endpoint: Endpoint,
    ca_pem: Option<&str>,
    silence: Duration,
) -> io::Result<(Channel, watch::Receiver<bool>)> {
    let endpoint = endpoint
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true);
    let limit = SilenceLimit {
        timeout: silence,
        // These servers send heartbeats or pings however much they have yet to read.
        buffered_bytes: 0,
    };
    let detector = GoawayDetector::default();
    let has_goaway = detector.subscribe();
    // Boxed, because the state of the handshakes would enlarge the future of every call.
    let connecting = Box::pin(async {
        let stream = connect(endpoint.uri(), ca_pem, CONNECT_WITHIN).await?;
        let stream = MonitoredStream::new(stream, limit, detector);
        endpoint
            .connect_with_connector(SingleUseConnector::new(stream))
            .await
            .map_err(io::Error::other)
    });
    Ok((timeout(CONNECT_WITHIN, connecting).await??, has_goaway))
}

/// Connects through the proxy of the process, if there is one. `ca_pem` replaces the public CAs.
async fn connect(
    uri: &Uri,
    ca_pem: Option<&str>,
    within: Duration,
) -> io::Result<Box<dyn Connection>> {
    let (host, has_tls) = (
        uri.host().unwrap_or_default(),
        uri.scheme_str() == Some("https"),
    );
    let address = format!(
        "{host}:{}",
        uri.port_u16().unwrap_or(if has_tls { 443 } else { 80 })
    );
    let stream = match OutboundProxy::default_for(uri) {
        None => connect_tcp(&address, within).await?,
        Some(proxy) => {
            let mut stream = connect_tcp(&proxy.address(), within).await?;
            proxy.tunnel(&mut stream, &address).await?;
            stream
        }
    };
    stream.set_nodelay(true)?;
    if !has_tls {
        return Ok(Box::new(stream));
    }
    let roots = root_certificates(ca_pem)
        .map_err(|error| io::Error::other(format!("the CA certificates are invalid: {error}")))?;
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(
        rustls::crypto::ring::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .map_err(io::Error::other)?
    .with_root_certificates(roots)
    .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let name =
        ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(io::Error::other)?;
    Ok(Box::new(
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await?,
    ))
}

/// Gives each address of the name a part of the time, so that a silent one does not hide the others.
async fn connect_tcp(name: &str, within: Duration) -> io::Result<TcpStream> {
    let addresses: Vec<_> = tokio::net::lookup_host(name).await?.collect();
    let mut failure = io::ErrorKind::NotFound.into();
    for address in &addresses {
        match timeout(
            within.div_f64(addresses.len() as f64),
            TcpStream::connect(address),
        )
        .await
        {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(elapsed) => failure = elapsed.into(),
        }
    }
    Err(failure)
}
