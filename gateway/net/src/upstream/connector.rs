//! Opens TCP connections to providers under their egress rule.
//!
//! A name is resolved once, and only an address that the rule allows is dialled.
//! There is no second resolution between check and connection, so DNS rebinding
//! cannot bypass the rule. TCP and TLS together end within the connect timeout.
//! Failures are `ConnectError`s inside the client's error.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_util::rt::TokioIo;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tower_service::Service;

use super::egress::EgressRule;
use super::error::{BoxError, ConnectError};

type BoxFuture<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

/// Idle time before TCP keepalive probes. They detect during a long silence that
/// a firewall has dropped the connection.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(30);

/// Providers and their load balancers commonly close idle connections after 60 s.
/// Closing earlier avoids sending a request into a closing connection.
pub(super) const IDLE: Duration = Duration::from_secs(55);
/// Idle connections kept for one origin. On a busy node, thousands of responses can end before the
/// next requests begin.
pub(super) const MAX_IDLE: usize = 4_096;

/// Dials the host of a URL under an egress rule.
#[derive(Clone, Debug)]
pub(super) struct TcpConnector {
    pub(super) rule: EgressRule,
    pub(super) timeout: Duration,
}

impl Service<Uri> for TcpConnector {
    type Response = TokioIo<TcpStream>;
    type Error = ConnectError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let TcpConnector { rule, timeout } = self.clone();
        Box::pin(async move { connect(&target, &rule, timeout).await.map(TokioIo::new) })
    }
}

/// Connects to the first allowed address that answers.
pub(super) async fn connect(
    target: &Uri,
    rule: &EgressRule,
    limit: Duration,
) -> Result<TcpStream, ConnectError> {
    let deadline = Instant::now() + limit;
    let host = target.host().ok_or(ConnectError::NoHost)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let port = target.port_u16().unwrap_or_else(|| default_port(target));
    let addresses = resolve(host, port, rule).await?;

    let mut problem = None;
    let mut left = addresses.len() as u32;
    for address in addresses {
        // Each address gets its share of the time, so that a silent first one
        // leaves time for the next.
        let share = deadline.saturating_duration_since(Instant::now()) / left.max(1);
        left -= 1;
        match timeout(share, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return tune(stream, address),
            Ok(Err(source)) => problem = Some(ConnectError::Dial { address, source }),
            Err(_) => problem = Some(ConnectError::TimedOut { after: limit }),
        }
    }
    Err(problem.unwrap_or_else(|| ConnectError::NoAddress {
        host: host.to_owned(),
    }))
}

fn default_port(target: &Uri) -> u16 {
    match target.scheme_str() {
        Some("https") => 443,
        _ => 80,
    }
}

/// Returns the allowed addresses of a host, in the resolver's order.
async fn resolve(
    host: &str,
    port: u16,
    rule: &EgressRule,
) -> Result<Vec<SocketAddr>, ConnectError> {
    let found = tokio::net::lookup_host((host, port))
        .await
        .map_err(|source| {
            let host = host.to_owned();
            ConnectError::Unresolved { host, source }
        })?;
    let (allowed, denied): (Vec<_>, Vec<_>) = found.partition(|it| rule.allows(it.ip()));
    let refused = denied.first().map(SocketAddr::ip);
    match refused.and_then(|address| Some((address, rule.refusal(address)?))) {
        Some((address, why)) if allowed.is_empty() => Err(ConnectError::Denied { address, why }),
        _ => Ok(allowed),
    }
}

fn tune(stream: TcpStream, address: SocketAddr) -> Result<TcpStream, ConnectError> {
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_AFTER)
        .with_interval(KEEPALIVE_AFTER / 3);
    stream
        .set_nodelay(true)
        .and_then(|()| SockRef::from(&stream).set_tcp_keepalive(&keepalive))
        .map_err(|source| ConnectError::Dial { address, source })?;
    Ok(stream)
}

/// Applies the connect timeout to a connector, TLS included.
#[derive(Clone, Debug)]
pub(super) struct TimeoutConnector<C> {
    pub(super) inner: C,
    pub(super) timeout: Duration,
}

impl<C> Service<Uri> for TimeoutConnector<C>
where
    C: Service<Uri, Error = BoxError>,
    C::Future: Send + 'static,
{
    type Response = C::Response;
    type Error = BoxError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let work = self.inner.call(target);
        let after = self.timeout;
        Box::pin(async move {
            match timeout(after, work).await {
                Ok(outcome) => outcome,
                Err(_) => Err(ConnectError::TimedOut { after }.into()),
            }
        })
    }
}
