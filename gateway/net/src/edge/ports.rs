//! The listening ports of a starting node.
//!
//! A port that is in use fails the start with an error that names the address.
//! A reserved port is bound but does not listen yet: the kernel refuses clients,
//! so that a load balancer tries the next node. In a hot upgrade, the new
//! process receives the listening sockets of the old one.

use std::io;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::{IntoRawFd, RawFd};
use std::path::Path;
use std::time::Duration;

use pingora_core::server::Fds;
use socket2::{Domain, Protocol, Socket, Type};

use crate::clock;

/// Backlog of pending connections; the kernel may apply a lower limit.
const BACKLOG: i32 = 65_535;

/// A port cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}")]
pub struct PortError {
    /// The address to listen on.
    pub address: SocketAddr,
    /// The error of the kernel.
    #[source]
    pub source: io::Error,
}

/// No process handed over its listening sockets in time.
#[derive(Debug, thiserror::Error)]
#[error(
    "no process handed over its listening sockets at {path} within {} s: check that the old \
     process uses the same `server.upgrade_socket` or `data_dir` and that it received SIGQUIT",
    patience.as_secs()
)]
pub struct TakeOverError {
    path: String,
    patience: Duration,
}

/// The ports of the data plane, before the node accepts connections.
#[derive(Debug, Default)]
pub struct DataPorts {
    /// Bound, but not listening.
    reserved: Vec<(SocketAddr, Socket)>,
    /// Listening sockets of the old process, by address.
    inherited: Vec<(String, RawFd)>,
}

impl DataPorts {
    /// Binds every address, without listening.
    ///
    /// # Errors
    /// The first address that is in use, not local, or not permitted.
    pub fn reserve(addresses: &[SocketAddr]) -> Result<Self, PortError> {
        Self::default().reserve_missing(addresses)
    }

    /// The same for the addresses that the old process did not listen on.
    ///
    /// # Errors
    /// The first address that is in use, not local, or not permitted.
    pub fn reserve_missing(mut self, addresses: &[SocketAddr]) -> Result<Self, PortError> {
        for &address in addresses {
            if self
                .inherited
                .iter()
                .any(|(it, _)| *it == address.to_string())
            {
                continue;
            }
            let bind = || {
                let socket = new_socket(address)?;
                // `[::]` serves IPv4 too, unless IPv4 has a listener of its own.
                let serves_ipv4 =
                    |other: &SocketAddr| other.is_ipv4() && other.port() == address.port();
                if address.ip() == Ipv6Addr::UNSPECIFIED && addresses.iter().any(serves_ipv4) {
                    socket.set_only_v6(true)?;
                }
                socket.bind(&address.into()).map(|()| socket)
            };
            let socket = bind().map_err(|source| PortError { address, source })?;
            self.reserved.push((address, socket));
        }
        Ok(self)
    }

    /// Waits at `path` for the listening sockets of the old process. Blocks.
    ///
    /// # Errors
    /// None arrived within `patience`.
    pub fn take_over(path: &Path, patience: Duration) -> Result<Self, TakeOverError> {
        let (start, path) = (clock::monotonic(), path.display().to_string());
        let mut table = Fds::new();
        // Each call waits for some seconds.
        while table.get_from_sock(path.as_str()).is_err() {
            if start.elapsed() >= patience {
                return Err(TakeOverError { path, patience });
            }
        }
        let (addresses, descriptors) = table.serialize();
        Ok(Self {
            reserved: Vec::new(),
            inherited: addresses.into_iter().zip(descriptors).collect(),
        })
    }

    /// Starts to listen. The caller must close the returned descriptors.
    pub(super) fn open(self) -> Result<Vec<(String, RawFd)>, PortError> {
        let opened = self.reserved.into_iter().map(|(address, socket)| {
            let listening = socket.listen(BACKLOG);
            listening.map_err(|source| PortError { address, source })?;
            Ok((address.to_string(), socket.into_raw_fd()))
        });
        let inherited = self.inherited.into_iter().map(Ok);
        inherited.chain(opened).collect()
    }
}

/// Binds a port that the old and the new process share during a hot upgrade.
/// `shared` allows the old process to listen on it already.
///
/// # Errors
/// The address is in use, not local, or not permitted.
pub fn bind_shareable(address: SocketAddr, shared: bool) -> Result<TcpListener, PortError> {
    let bind = || {
        if !shared {
            // The kernel lets two sockets share a port if both allow it. Only a
            // socket that does not allow it fails if the port is in use. It must
            // not listen: a client that it accepted would be reset.
            bound(address, false)?;
        }
        bound(address, true).map(TcpListener::from)
    };
    bind().map_err(|source| PortError { address, source })
}

fn bound(address: SocketAddr, shareable: bool) -> io::Result<Socket> {
    let socket = new_socket(address)?;
    socket.set_reuse_port(shareable)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let domain = Domain::for_address(address);
    let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
    // Ignores connections of an earlier process that are still closing.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn a_port_that_somebody_listens_on_is_refused_with_its_address() {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = other.local_addr().unwrap();
        let refused = DataPorts::reserve(&[address]).unwrap_err();
        assert_eq!(refused.to_string(), format!("cannot listen on {address}"));
        assert_eq!(refused.source.kind(), io::ErrorKind::AddrInUse);
        assert!(bind_shareable(address, false).is_err());
        drop(other);
        let reserved = DataPorts::reserve(&[address]).unwrap();
        assert!(TcpStream::connect(address).is_err(), "it is closed");
        let opened = reserved.open().unwrap();
        assert_eq!(opened[0].0, address.to_string());
        TcpStream::connect(address).expect("it is open");
    }

    #[test]
    fn only_a_process_that_takes_over_shares_a_port() {
        let old = bind_shareable("127.0.0.1:0".parse().unwrap(), false).unwrap();
        let address = old.local_addr().unwrap();
        socket2::SockRef::from(&old).listen(1).unwrap();
        assert!(bind_shareable(address, false).is_err());
        bind_shareable(address, true).expect("a successor");
    }
}
