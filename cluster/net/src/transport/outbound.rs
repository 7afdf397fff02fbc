//! Connections to gRPC servers outside the cluster's own network: brokers and hubs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use outbound::{OutboundProxy, root_certificates};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::network::Connection;

/// Connects through the proxy of the process, if there is one. `ca_pem` replaces the public CAs.
pub async fn connect(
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
