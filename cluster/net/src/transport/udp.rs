//! Sealed gossip datagrams.
//!
//! Every datagram that [`GossipSocket::receive`] returns is authentic and new. Datagrams may be
//! lost in the network or when a socket buffer is full; gossip tolerates that.

use std::net::SocketAddr;
use std::time::Instant;

use bytes::Bytes;
use cluster_core::key_id::KeyId;
use cluster_core::origin::Origin;

use super::network::DatagramSocket;
use super::seal::{OpenError, Opener, Sealer};
use super::traffic::TrafficCounters;

/// Longest datagram in bytes: what fits into an Ethernet frame.
const LONGEST: usize = 1_472;

/// Longest content of a datagram in bytes, so that it fits after sealing.
pub const MOST_CONTENT: usize = LONGEST - super::seal::OVERHEAD;

/// The gossip socket, which seals what it sends and opens what it receives.
#[derive(Debug)]
pub struct GossipSocket {
    socket: DatagramSocket,
    sealer: Sealer,
    opener: Opener,
    traffic: TrafficCounters,
    started: Instant,
    buffer: Box<[u8]>,
}

impl GossipSocket {
    pub fn new(
        socket: DatagramSocket,
        sealer: Sealer,
        me: Origin,
        traffic: TrafficCounters,
    ) -> Self {
        Self {
            socket,
            opener: Opener::new(sealer.keys().clone(), me),
            sealer,
            traffic,
            started: Instant::now(),
            // One byte more, to detect a datagram that is too long.
            buffer: vec![0; LONGEST + 1].into(),
        }
    }

    /// Seals and sends `content`. Drops it if the socket buffer is full.
    pub fn send(&self, to: SocketAddr, content: &[u8]) {
        if content.len() > MOST_CONTENT {
            tracing::error!(bytes = content.len(), "datagram dropped: too long to send");
            return;
        }
        let bytes = self.sealer.datagram(content);
        match self.socket.try_send(to, &bytes) {
            Ok(sent) => self.traffic.gossip_sent(sent),
            Err(error) => tracing::debug!(%to, %error, "cannot send a datagram"),
        }
    }

    /// Waits for the next authentic datagram. Cancel safe.
    pub async fn receive(&mut self) -> Bytes {
        loop {
            let (length, from) = match self.socket.receive(&mut self.buffer).await {
                Ok(received) => received,
                Err(error) => {
                    // An ICMP error for a datagram that was sent. The next call waits.
                    tracing::debug!(%error, "cannot receive a datagram");
                    continue;
                }
            };
            self.traffic.gossip_received(length);
            match self.open(from, length) {
                Ok(content) => return content,
                Err(OpenError::Own) => {}
                Err(error) => {
                    self.traffic.gossip_refused();
                    tracing::debug!(%from, %error, "datagram rejected");
                }
            }
        }
    }

    fn open(&mut self, from: SocketAddr, length: usize) -> Result<Bytes, OpenError> {
        if length > LONGEST {
            return Err(OpenError::Malformed);
        }
        let now = self.started.elapsed();
        let source = from.ip().to_canonical();
        let opened = self.opener.open(source, &self.buffer[..length], now)?;
        Ok(opened.content.into())
    }

    /// Returns for each secret the number of nodes that encrypted with it within the last minute.
    pub fn keys_in_use(&self) -> Vec<(KeyId, usize)> {
        self.opener.keys_in_use(self.started.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;
    use crate::testing::origin;
    use crate::transport::keys::ClusterKeys;
    use crate::transport::socket::Sockets;

    fn bound_to(address: &str, node: u128) -> GossipSocket {
        let keys = ClusterKeys::new("tyr", &[vec![1; 32]], &[]).unwrap();
        let (me, any) = (origin(node, 1), address.parse().unwrap());
        let socket = Sockets::bind(any, any).unwrap().datagrams;
        let socket = DatagramSocket::Direct(UdpSocket::from_std(socket).unwrap());
        let traffic = TrafficCounters::default();
        GossipSocket::new(socket, Sealer::new(keys, me), me, traffic)
    }

    fn udp(gossip: &GossipSocket) -> &UdpSocket {
        match &gossip.socket {
            DatagramSocket::Direct(socket) => socket,
            DatagramSocket::Brokers { .. } => panic!("not of this test"),
        }
    }

    async fn pass(from: &GossipSocket, to: &mut GossipSocket, host: &str) {
        let port = udp(to).local_addr().unwrap().port();
        // Sending does not wait for the socket to be writable, so the test does.
        udp(from).writable().await.unwrap();
        from.send(SocketAddr::new(host.parse().unwrap(), port), b"hello");
        let patience = std::time::Duration::from_secs(30);
        let received = tokio::time::timeout(patience, to.receive()).await;
        assert_eq!(received.expect("a datagram"), b"hello"[..], "{host}");
    }

    #[tokio::test]
    async fn a_socket_of_both_families_reaches_both_and_is_reached() {
        let mut both = bound_to("[::]:0", 1);
        let (mut four, mut six) = (bound_to("127.0.0.1:0", 2), bound_to("[::1]:0", 3));
        pass(&both, &mut four, "127.0.0.1").await;
        pass(&four, &mut both, "127.0.0.1").await;
        pass(&both, &mut six, "::1").await;
        pass(&six, &mut both, "::1").await;
    }
}
