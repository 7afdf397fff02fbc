//! Binds the cluster's sockets, and connects to peers from the configured address.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::{TcpSocket, TcpStream};

/// Most connections in the accept queue.
const BACKLOG: i32 = 128;

/// The two gossip sockets, which share a port number, and the listener for links. They are not
/// registered with a runtime yet.
#[derive(Debug)]
pub struct Sockets {
    pub datagrams: UdpSocket,
    pub exchanges: TcpListener,
    pub links: TcpListener,
}

impl Sockets {
    /// Binds all three sockets or none. Port 0 selects any free port.
    pub fn bind(gossip: SocketAddr, links: SocketAddr) -> io::Result<Self> {
        let (datagrams, exchanges) = both(gossip)?;
        let links = tcp(links)?;
        Ok(Self {
            datagrams,
            exchanges,
            links,
        })
    }
}

/// Binds the same port for TCP and UDP. With port 0 it tries several ports, because one that is
/// free for TCP may be in use for UDP.
fn both(gossip: SocketAddr) -> io::Result<(UdpSocket, TcpListener)> {
    const TRIES: usize = 16;
    let mut last = io::ErrorKind::AddrInUse.into();
    for _ in 0..TRIES {
        let exchanges = tcp(gossip)?;
        match udp(exchanges.local_addr()?) {
            Ok(datagrams) => return Ok((datagrams, exchanges)),
            Err(error) if gossip.port() == 0 => last = error,
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

fn udp(address: SocketAddr) -> io::Result<UdpSocket> {
    // No SO_REUSEADDR: with UDP it would let a second process receive the datagrams.
    let socket = Socket::new(
        Domain::for_address(address),
        Type::DGRAM,
        Some(Protocol::UDP),
    )?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    Ok(socket.into())
}

fn tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    // Connections of the previous process may still be in TIME_WAIT.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Connects to `to`, from `local` unless that is unspecified or of another address family.
pub async fn connect(local: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = match to {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    if !local.is_unspecified() && local.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    let stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
