//! How this node reaches the others: by their addresses, or through brokers.

use std::fmt::Debug;
use std::future::{Ready, ready};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::mpsc;
use tonic::transport::server::Connected;
use tower_service::Service;

use super::broker_network::BrokerNetwork;
use super::socket::connect;

/// The gossip addresses of the nodes that discovery or the brokers know. `None` until the first
/// reply.
pub type Found = Option<Vec<SocketAddr>>;

/// A connection to another node.
pub trait Connection: AsyncRead + AsyncWrite + Debug + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Debug + Send + Unpin> Connection for T {}

/// Opens connections.
#[derive(Clone, Debug)]
pub enum Network {
    /// From this local address.
    Direct(IpAddr),
    Brokers(BrokerNetwork),
}

/// Accepts connections to one port.
#[derive(Debug)]
pub enum Listener {
    Direct(TcpListener),
    Brokers(mpsc::Receiver<(Box<dyn Connection>, SocketAddr)>),
}

/// Sends and receives datagrams.
#[derive(Debug)]
pub enum DatagramSocket {
    Direct(UdpSocket),
    Brokers {
        network: BrokerNetwork,
        received: mpsc::Receiver<(Bytes, SocketAddr)>,
    },
}

/// A connection for a gRPC server, with what is known about the peer.
#[derive(Debug)]
pub struct ServedConnection<I> {
    pub stream: Box<dyn Connection>,
    pub peer: I,
}

/// Hands out an established connection once, so that tonic cannot reconnect by itself.
#[derive(Debug)]
pub struct SingleUseConnector(Option<TokioIo<Box<dyn Connection>>>);

impl Network {
    pub async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Connection>> {
        Ok(match self {
            Network::Direct(local) => Box::new(connect(*local, to).await?),
            Network::Brokers(brokers) => brokers.connect(to).await?,
        })
    }
}

impl Listener {
    /// Waits for the next connection. Cancel safe.
    pub async fn accept(&mut self) -> io::Result<(Box<dyn Connection>, SocketAddr)> {
        match self {
            Listener::Direct(listener) => {
                let (stream, from) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok((Box::new(stream), from))
            }
            Listener::Brokers(connections) => match connections.recv().await {
                Some(connection) => Ok(connection),
                // This node is about to leave.
                None => std::future::pending().await,
            },
        }
    }
}

impl DatagramSocket {
    /// Sends a datagram, or returns an error if that would have to wait.
    pub fn try_send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<usize> {
        match self {
            DatagramSocket::Direct(socket) => socket.try_send_to(bytes, as_seen_by(socket, to)),
            DatagramSocket::Brokers { network, .. } => network.try_send(to, bytes),
        }
    }

    /// Waits for a datagram. Cancel safe.
    pub async fn receive(&mut self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        match self {
            DatagramSocket::Direct(socket) => socket.recv_from(buffer).await,
            DatagramSocket::Brokers { received, .. } => match received.recv().await {
                Some((bytes, from)) => {
                    let length = bytes.len().min(buffer.len());
                    buffer[..length].copy_from_slice(&bytes[..length]);
                    Ok((length, from))
                }
                None => std::future::pending().await,
            },
        }
    }
}

/// Converts an IPv4 address to its IPv4-mapped form if the socket is an IPv6 socket, which reaches
/// IPv4 peers only that way.
fn as_seen_by(socket: &UdpSocket, to: SocketAddr) -> SocketAddr {
    match (to.ip(), socket.local_addr()) {
        (IpAddr::V4(ip), Ok(SocketAddr::V6(_))) => {
            SocketAddr::new(ip.to_ipv6_mapped().into(), to.port())
        }
        _ => to,
    }
}

impl SingleUseConnector {
    pub fn new(stream: impl Connection + 'static) -> Self {
        Self(Some(TokioIo::new(Box::new(stream))))
    }
}

impl Service<Uri> for SingleUseConnector {
    type Response = TokioIo<Box<dyn Connection>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let stream = self.0.take();
        ready(stream.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl<I: Clone + Send + Sync + 'static> Connected for ServedConnection<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.peer.clone()
    }
}

impl<I: Unpin> AsyncRead for ServedConnection<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<I: Unpin> AsyncWrite for ServedConnection<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
