//! The driver of a cluster: passes events to the core and executes its effects.
//!
//! All events are handled in turn on the thread `tyr-cluster`, which never waits for the disk, the
//! store or another node. Whatever has to wait runs in a task or thread of its own; their number is
//! bounded. The core owns the state of the cluster. The driver owns the sockets, the links and the
//! pending requests.
//!
//! A link that cannot accept a frame is closed and reconnected. If an address is in use, the start
//! fails, except when this process replaces another one: then it retries until the address is free.

mod cell_log_writer;
mod core_setup;
mod endpoints;
mod event_loop;
mod handover;
mod known_nodes;
mod links;
mod seeds;
mod sources;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::StoreReply;
use cluster_core::config::ClusterConfig;
use cluster_core::origin::Origin;
use cluster_net::transport::keys::ClusterKeys;
use cluster_net::transport::seal::Sealer;
use cluster_net::transport::socket::Sockets;
use cluster_net::transport::tls::TlsCredentials;
use policy::CounterTable;
use tokio::sync::{mpsc, oneshot};

use super::{ClusterClock, ClusterEventQueue, LeaseClient, LeaseDriver};
use crate::driver::ClaimDriver;
use crate::driver::StoreWorker;
use crate::driver::{ClusterHandle, DriverRequest, ViewPublisher};
use crate::entity_log::EntityLog;
use crate::error::ClusterError;
use crate::status::NodeStatus;

/// How often the driver retries to bind addresses that the previous process still uses.
const BIND_EVERY: Duration = Duration::from_millis(100);

/// Everything that the cluster driver needs from the rest of the node.
#[derive(Debug)]
pub(crate) struct MeshParts {
    pub(crate) config: ClusterConfig,
    pub(crate) me: Origin,
    pub(crate) keys: ClusterKeys,
    pub(crate) counters: Arc<CounterTable>,
    /// The machine's clock, corrected by the offset that the cluster agrees on.
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) entities: EntityLog,
    pub(crate) data_dir: PathBuf,
    pub(crate) store_worker: StoreWorker,
    pub(crate) leases: LeaseDriver,
    pub(crate) lease_client: LeaseClient,
    pub(crate) replies: mpsc::Receiver<StoreReply>,
    pub(crate) status: Arc<NodeStatus>,
    /// The process that this one replaces. It may still use the addresses.
    pub(crate) predecessor: Option<Origin>,
    /// True if the node has no state and must not serve before another node has sent its own.
    pub(crate) starts_empty: bool,
    /// How far the machine's clock is ahead of the store's clock.
    pub(crate) ahead_of_store: std::time::Duration,
    /// The least offset to add to the machine's clock so that it is not behind the store's time.
    /// `None` if the store's time is unknown.
    pub(crate) least_offset_ms: Option<i64>,
}

/// A cluster driver that is set up, but does not communicate until `run` is called.
#[derive(Debug)]
pub(crate) struct Mesh {
    parts: MeshParts,
    requests: mpsc::Receiver<DriverRequest>,
    claims: ClaimDriver,
    sealer: Sealer,
    credentials: TlsCredentials,
    sockets: Option<Sockets>,
    outputs: DriverOutputs,
}

/// The view and the events that the driver provides to the rest of the process. Dropping this
/// closes both, however the driver ends.
#[derive(Debug)]
struct DriverOutputs {
    view_publisher: Arc<ViewPublisher>,
    event_queue: Arc<ClusterEventQueue>,
}

/// Derives the keys from the configured secrets.
pub(crate) fn keys_of(config: &ClusterConfig) -> Result<ClusterKeys, ClusterError> {
    let addresses = [
        config.gossip_bind,
        config.gossip_advertise,
        config.grpc_bind,
    ];
    // Traffic through a broker leaves this machine, so a broker counts as a non-loopback address.
    let brokers = config.brokers.iter().map(|_| Ipv4Addr::UNSPECIFIED.into());
    let peers = config.peers.iter().map(|peer| address_of(peer));
    let addresses: Vec<_> = addresses
        .iter()
        .map(SocketAddr::ip)
        .chain(peers)
        .chain(brokers)
        .collect();
    let keys = ClusterKeys::new(&config.name, &config.secrets, &addresses)?;
    Ok(match config.brokers {
        Some(_) => keys.through_brokers(),
        None => keys,
    })
}

/// Binds the gossip and gRPC addresses. Returns `None` if the previous process still uses them.
fn bind(parts: &MeshParts) -> Result<Option<Sockets>, ClusterError> {
    let config = &parts.config;
    match Sockets::bind(config.gossip_bind, config.grpc_bind) {
        Ok(sockets) => Ok(Some(sockets)),
        Err(error) if parts.predecessor.is_some() && error.kind() == io::ErrorKind::AddrInUse => {
            Ok(None)
        }
        Err(source) => Err(ClusterError::Bind {
            gossip: config.gossip_bind,
            links: config.grpc_bind,
            source,
        }),
    }
}

impl Mesh {
    /// Loads or derives certificates and binds the addresses. Sends nothing yet.
    pub(crate) fn open(parts: MeshParts) -> Result<(Self, ClusterHandle), ClusterError> {
        let (config, keys) = (&parts.config, parts.keys.clone());
        let credentials = TlsCredentials::new(keys.clone(), &config.node_id, config.tls.clone())?;
        let sockets = match config.brokers {
            Some(_) => None,
            None => bind(&parts)?,
        };
        let outputs = DriverOutputs {
            view_publisher: Arc::default(),
            event_queue: Arc::default(),
        };
        let (claims, claim_client) = ClaimDriver::new();
        let (handle, requests) = ClusterHandle::new(
            Arc::clone(&outputs.view_publisher),
            Arc::clone(&outputs.event_queue),
            Arc::clone(&parts.clock),
            keys.clone(),
            credentials.clone(),
            parts.lease_client.clone(),
            claim_client,
        );
        let mesh = Self {
            sealer: Sealer::new(keys, parts.me),
            parts,
            requests,
            claims,
            credentials,
            sockets,
            outputs,
        };
        Ok((mesh, handle))
    }

    /// Takes part in the cluster until a handover or `stopped`, then leaves it. After `stopped`,
    /// returns the store worker, which the caller stops because that blocks. Returns an error if the
    /// sockets fail.
    pub(crate) async fn run(
        mut self,
        mut stopped: oneshot::Receiver<()>,
    ) -> io::Result<StoreWorker> {
        let sockets = match self.parts.config.brokers {
            Some(_) => None,
            None => tokio::select! {
                sockets = self.bind() => Some(sockets),
                _ = &mut stopped => return Ok(self.parts.store_worker),
            },
        };
        let (event_loop, sources) = event_loop::begin(self, sockets).await?;
        Box::pin(event_loop.run(sources, stopped)).await
    }

    /// Returns the function that ends the process if the cluster driver stops without leaving the cluster.
    pub(super) fn fatal(&self) -> fn(&str) {
        self.parts.config.fatal
    }

    /// This node's gossip address, if it is bound.
    #[cfg(test)]
    pub(crate) fn gossip_address(&self) -> Option<SocketAddr> {
        self.sockets.as_ref()?.datagrams.local_addr().ok()
    }

    /// Returns the sockets. Retries until the addresses are free.
    async fn bind(&mut self) -> Sockets {
        let mut tries = tokio::time::interval(BIND_EVERY);
        loop {
            if let Some(sockets) = self.sockets.take() {
                return sockets;
            }
            tries.tick().await;
            let config = &self.parts.config;
            match Sockets::bind(config.gossip_bind, config.grpc_bind) {
                Ok(sockets) => self.sockets = Some(sockets),
                Err(error) => tracing::debug!(%error, "cannot bind the cluster addresses yet"),
            }
        }
    }
}

/// Returns the IP address of a `host:port`. A name other than `localhost` may be any machine, so it
/// gives the unspecified address.
fn address_of(peer: &str) -> IpAddr {
    if let Ok(address) = peer.parse::<SocketAddr>() {
        return address.ip();
    }
    let host = peer.rsplit_once(':').map_or(peer, |(host, _)| host);
    if host.eq_ignore_ascii_case("localhost") {
        return Ipv4Addr::LOCALHOST.into();
    }
    // An IPv6 address may be written without brackets.
    host.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into())
}

impl Drop for DriverOutputs {
    fn drop(&mut self) {
        self.view_publisher.close();
        self.event_queue.close();
    }
}

#[cfg(test)]
pub(super) mod tests;
