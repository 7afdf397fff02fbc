//! What the node communicates through: its own sockets, or the brokers.

use std::io;
use std::net::SocketAddr;

use cluster_core::config::ClusterConfig;
use cluster_core::origin::Origin;
use cluster_net::discovery::{Discovery, Registration};
use cluster_net::transport::broker_network::{
    BrokerInputs, BrokerNetwork, BrokerPorts, broker_address,
};
use cluster_net::transport::network::{DatagramSocket, Found, Listener, Network};
use cluster_net::transport::seal::Sealer;
use cluster_net::transport::socket::Sockets;
use cluster_net::transport::traffic::TrafficCounters;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::{mpsc, watch};

/// Most datagrams, and most connections, that the brokers have delivered and that wait.
const DATAGRAMS: usize = 1_024;
const CONNECTIONS: usize = 64;

/// The ways in and out of this node.
#[derive(Debug)]
pub(super) struct Endpoints {
    pub(super) datagrams: DatagramSocket,
    pub(super) exchanges: Listener,
    pub(super) links: Listener,
    pub(super) network: Network,
    /// The address of `datagrams` and `exchanges` for other nodes.
    pub(super) advertised: SocketAddr,
    /// The port of `links` at that address.
    pub(super) grpc_port: u16,
    /// The nodes that discovery finds, or that are attached to the brokers.
    pub(super) discovered: watch::Receiver<Found>,
    pub(super) discovery: Option<Discovery>,
}

impl Endpoints {
    /// Uses the node's sockets, and starts discovery if it is configured.
    pub(super) fn direct(
        config: &ClusterConfig,
        sockets: Sockets,
        me: Origin,
        sealer: &Sealer,
        traffic: &TrafficCounters,
    ) -> io::Result<Self> {
        let advertised = reachable(config.gossip_advertise, sockets.datagrams.local_addr()?);
        let grpc_port = match config.grpc_port {
            0 => sockets.links.local_addr()?.port(),
            port => port,
        };
        let (publisher, discovered) = watch::channel(None);
        let discovery = config.discovery.clone().map(|discovery| {
            let own = Registration {
                id: me.node.to_string(),
                cluster: config.name.clone(),
                gossip: advertised,
            };
            Discovery::start(discovery, own, sealer.clone(), traffic.clone(), publisher)
        });
        Ok(Self {
            datagrams: DatagramSocket::Direct(UdpSocket::from_std(sockets.datagrams)?),
            exchanges: Listener::Direct(TcpListener::from_std(sockets.exchanges)?),
            links: Listener::Direct(TcpListener::from_std(sockets.links)?),
            network: Network::Direct(config.gossip_bind.ip()),
            advertised,
            grpc_port,
            discovered,
            discovery,
        })
    }

    /// Attaches this node to the brokers. That ends with the receiver of the attached nodes.
    pub(super) fn through_brokers(config: &ClusterConfig, me: Origin) -> io::Result<Option<Self>> {
        let Some(access) = config.brokers.clone() else {
            return Ok(None);
        };
        let ports = BrokerPorts {
            gossip: config.gossip_bind.port(),
            links: config.grpc_port,
        };
        let (datagrams, received) = mpsc::channel(DATAGRAMS);
        let (exchanges, exchange_connections) = mpsc::channel(CONNECTIONS);
        let (links, link_connections) = mpsc::channel(CONNECTIONS);
        let (nodes, discovered) = watch::channel(None);
        let inputs = BrokerInputs {
            datagrams,
            exchanges,
            links,
            nodes: nodes.clone(),
        };
        let network = BrokerNetwork::new(access, &config.name, me, ports, inputs)?;
        for broker in 0..network.brokers() {
            let (network, nodes) = (network.clone(), nodes.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = nodes.closed() => {}
                    () = network.keep_attached(broker) => {}
                }
            });
        }
        Ok(Some(Self {
            datagrams: DatagramSocket::Brokers {
                network: network.clone(),
                received,
            },
            exchanges: Listener::Brokers(exchange_connections),
            links: Listener::Brokers(link_connections),
            network: Network::Brokers(network),
            advertised: SocketAddr::new(broker_address(me.node).into(), ports.gossip),
            grpc_port: ports.links,
            discovered,
            discovery: None,
        }))
    }
}

/// Returns `advertised`, with the bound port if its own port is 0.
fn reachable(mut advertised: SocketAddr, bound: SocketAddr) -> SocketAddr {
    if advertised.port() == 0 {
        advertised.set_port(bound.port());
    }
    advertised
}
