//! Discovery by multicast DNS (RFC 6762) and DNS-SD (RFC 6763), for a single network segment.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use mdns_sd::{IfKind, ResolvedService, ServiceDaemon, ServiceEvent, ServiceInfo};
use tokio::time::timeout;

use super::{Candidates, DiscoveryError, Registration};

/// The TXT property with the name of the cluster.
const CLUSTER: &str = "cluster";

/// After this time without an answer, there is no other node yet.
const FIRST: Duration = Duration::from_secs(3);

/// Stops the thread of the library when discovery ends.
struct Daemon(ServiceDaemon);

impl Drop for Daemon {
    fn drop(&mut self) {
        // Fails only if the thread has ended.
        let _ = self.0.shutdown();
    }
}

pub(super) async fn look(
    service: &str,
    own: &Registration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let service = format!("{service}.local.");
    let Daemon(daemon) = &Daemon(ServiceDaemon::new()?);
    let ip = own.gossip.ip();
    // Only the network of the cluster.
    daemon.disable_interface(IfKind::All)?;
    daemon.enable_interface(IfKind::Addr(ip))?;
    let host = format!("{}.local.", own.id);
    let cluster = [(CLUSTER, own.cluster.as_str())];
    let info = ServiceInfo::new(
        &service,
        &own.id,
        &host,
        ip,
        own.gossip.port(),
        &cluster[..],
    )?;
    daemon.register(info)?;
    let events = daemon.browse(&service)?;
    let mut nodes: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    loop {
        match timeout(FIRST, events.recv_async()).await {
            Ok(Ok(ServiceEvent::ServiceResolved(found))) if is_of(&found, &own.cluster) => {
                nodes.insert(found.fullname.clone(), addresses(&found));
            }
            Ok(Ok(ServiceEvent::ServiceRemoved(_, name))) => drop(nodes.remove(&name)),
            Ok(Ok(_)) => continue,
            Ok(Err(_)) => return Err(DiscoveryError::Reply("multicast DNS has stopped")),
            Err(_) => {}
        }
        candidates.publish(nodes.values().flatten().copied());
    }
}

fn is_of(service: &ResolvedService, cluster: &str) -> bool {
    service.txt_properties.get_property_val_str(CLUSTER) == Some(cluster)
}

fn addresses(service: &ResolvedService) -> Vec<SocketAddr> {
    let addresses = service.addresses.iter();
    addresses
        .map(|address| SocketAddr::new(address.to_ip_addr(), service.port))
        .collect()
}
