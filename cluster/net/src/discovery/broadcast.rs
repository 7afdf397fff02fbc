//! Discovery by UDP broadcast: each node announces itself to its network segment.
//!
//! Announcements are sealed with the cluster secret, so only nodes of this cluster count. The port
//! may be shared with other processes of this machine.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use if_addrs::{IfAddr, get_if_addrs};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{MissedTickBehavior, interval};

use super::{Candidates, DiscoveryError, Registration};
use crate::transport::keys::Purpose;
use crate::transport::seal::{Sealer, open};

/// How often a node announces itself, and after which silence it is no longer proposed.
const ANNOUNCE: Duration = Duration::from_secs(2);
const SILENCE: Duration = Duration::from_secs(30);

/// Binds a sealed message to this use.
const BOUND: &[u8] = b"discovery by broadcast";

/// Longest announcement in bytes.
const LONGEST: usize = 512;

/// Most nodes that are remembered.
const NODES: usize = 1_000;

pub(super) async fn look(
    port: u16,
    own: &Registration,
    sealer: &Sealer,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let socket = socket(port)?;
    let to = SocketAddr::new(broadcast_address(own.gossip.ip())?.into(), port);
    let mut heard: BTreeMap<SocketAddr, Instant> = BTreeMap::new();
    let mut ticks = interval(ANNOUNCE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut buffer = [0; LONGEST];
    let mut rounds = 0_u64;
    loop {
        tokio::select! {
            _ = ticks.tick() => {
                let content = own.gossip.to_string();
                let (bytes, _) = sealer.seal(Purpose::Exchange, BOUND, content.as_bytes());
                socket.send_to(&bytes, to).await?;
                heard.retain(|_, at| at.elapsed() < SILENCE);
                rounds += 1;
                // The others have had the time to announce themselves.
                if rounds > 2 {
                    candidates.publish(heard.keys().copied());
                }
            }
            received = socket.recv_from(&mut buffer) => {
                let (length, _) = received?;
                let Some(node) = node_of(sealer, &buffer[..length]) else {
                    continue;
                };
                let room = heard.len() < NODES || heard.contains_key(&node);
                if room && heard.insert(node, Instant::now()).is_none() {
                    candidates.publish(heard.keys().copied());
                }
            }
        }
    }
}

/// Returns the announced gossip address. `None` for a message of another cluster or program.
fn node_of(sealer: &Sealer, bytes: &[u8]) -> Option<SocketAddr> {
    let opened = open(sealer.keys(), Purpose::Exchange, BOUND, bytes).ok()?;
    std::str::from_utf8(&opened.content).ok()?.parse().ok()
}

fn socket(port: u16) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_broadcast(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)).into())?;
    UdpSocket::from_std(socket.into())
}

/// The broadcast address of the network that `own` belongs to.
fn broadcast_address(own: IpAddr) -> io::Result<Ipv4Addr> {
    let mut interfaces = get_if_addrs()?.into_iter().map(|interface| interface.addr);
    let found = interfaces.find_map(|address| match address {
        // Computed, because an interface need not have it configured.
        IfAddr::V4(address) if own == address.ip => Some(address.ip | !address.netmask),
        _ => None,
    });
    found.ok_or_else(|| {
        io::Error::other(format!(
            "no network interface has the IPv4 address {own}: set cluster.gossip.advertise"
        ))
    })
}
