//! Node discovery: finds the addresses of other nodes in a registry or on the local network.
//!
//! A method only proposes addresses to join through. An empty or failed reply removes no member,
//! and a registry that is down never keeps a node from serving: it is asked again until it answers.

mod broadcast;
mod consul;
mod dns;
mod etcd;
mod http;
mod kubernetes;
mod mdns;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cluster_core::config::{
    ConsulConfig, DiscoveryConfig, DiscoveryMethod, EtcdConfig, KubernetesConfig,
    KubernetesResource,
};
use ipnet::IpNet;
use policy::Backoff;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use self::http::HttpError;
use crate::transport::network::Found;
use crate::transport::seal::Sealer;
use crate::transport::traffic::TrafficCounters;

/// Most addresses of one reply; further ones are ignored.
const MOST_ADDRESSES: usize = 1_000;

/// Discovery works again after this time without a failure. A shorter one can mean that only a part
/// of the requests is allowed.
const RECOVERED: Duration = Duration::from_secs(60);

/// The pause after a failure. It doubles with each further one.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 15_000);

/// How long a stopping node waits for its registry.
const DEREGISTRATION_TIMEOUT: Duration = Duration::from_secs(2);

/// How this node registers itself.
#[derive(Clone, Debug)]
pub struct Registration {
    /// Unique among all nodes.
    pub id: String,
    pub cluster: String,
    pub gossip: SocketAddr,
}

/// Why a method failed. It is tried again.
#[derive(Debug, thiserror::Error)]
enum DiscoveryError {
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error("cannot read {}: {source}", path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("DNS: {0}")]
    Dns(#[from] hickory_resolver::net::NetError),
    #[error("multicast DNS: {0}")]
    Mdns(#[from] mdns_sd::Error),
    #[error("broadcast: {0}")]
    Socket(#[from] std::io::Error),
    #[error("{0}")]
    Reply(&'static str),
}

/// Passes the addresses that a method finds to the driver.
struct Candidates<'a> {
    allowed: Vec<IpNet>,
    found: &'a watch::Sender<Found>,
    traffic: TrafficCounters,
    /// The last failure. `None` while discovery works.
    failed_at: Option<Instant>,
    /// True if it was logged that addresses were ignored.
    logged_ignored: bool,
    pause: Duration,
}

/// Discovery in the background. Dropping it keeps the registration, for a process that takes over.
#[derive(Debug)]
pub struct Discovery {
    config: DiscoveryConfig,
    own: Registration,
    task: JoinHandle<()>,
}

impl Discovery {
    pub fn start(
        config: DiscoveryConfig,
        own: Registration,
        sealer: Sealer,
        traffic: TrafficCounters,
        found: watch::Sender<Found>,
    ) -> Self {
        let task = tokio::spawn(run(config.clone(), own.clone(), sealer, traffic, found));
        Self { config, own, task }
    }

    /// Removes this node from its registry, where a planned stop would otherwise look like a crash.
    pub async fn deregister(self) {
        self.task.abort();
        let (own, timeout) = (&self.own, self.config.timeout);
        let removal = async {
            match &self.config.method {
                DiscoveryMethod::Consul(agent) => consul::deregister(agent, own, timeout).await,
                DiscoveryMethod::Etcd(etcd) => etcd::deregister(etcd, own, timeout).await,
                _ => Ok(()),
            }
        };
        let result = tokio::time::timeout(DEREGISTRATION_TIMEOUT, removal).await;
        if let Err(error) = result.unwrap_or(Err(DiscoveryError::Reply("timed out"))) {
            tracing::warn!(%error, "cannot deregister this node; its registration will expire");
        }
    }
}

impl Drop for Discovery {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Looks for nodes for ever.
async fn run(
    config: DiscoveryConfig,
    own: Registration,
    sealer: Sealer,
    traffic: TrafficCounters,
    found: watch::Sender<Found>,
) {
    let mut candidates = Candidates {
        allowed: config.allowed.clone(),
        found: &found,
        traffic,
        failed_at: None,
        logged_ignored: false,
        pause: BACKOFF.min,
    };
    loop {
        let Err(error) = look(&config, &own, &sealer, &mut candidates).await;
        candidates.failed(&error);
        tokio::time::sleep(candidates.next_pause()).await;
    }
}

/// Runs the method until it fails.
async fn look(
    config: &DiscoveryConfig,
    own: &Registration,
    sealer: &Sealer,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let (port, timeout) = (config.port, config.timeout);
    match &config.method {
        DiscoveryMethod::Kubernetes(api) => kubernetes::look(api, port, timeout, candidates).await,
        DiscoveryMethod::Dns { names } => dns::look(names, port, timeout, candidates).await,
        DiscoveryMethod::Consul(agent) => consul::look(agent, own, timeout, candidates).await,
        DiscoveryMethod::Etcd(etcd) => etcd::look(etcd, own, timeout, candidates).await,
        DiscoveryMethod::Udp { port } => broadcast::look(*port, own, sealer, candidates).await,
        DiscoveryMethod::Mdns { service } => mdns::look(service, own, candidates).await,
    }
}

impl Candidates<'_> {
    /// Replaces the addresses to join through.
    fn publish(&mut self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let mut kept = BTreeSet::new();
        let mut ignored = 0;
        for address in addresses {
            let ip = address.ip().to_canonical();
            let allowed =
                self.allowed.is_empty() || self.allowed.iter().any(|net| net.contains(&ip));
            if allowed && kept.len() < MOST_ADDRESSES {
                kept.insert(address);
            } else {
                ignored += 1;
            }
        }
        if ignored > 0 {
            self.traffic.discovery_ignored(ignored);
            if !std::mem::replace(&mut self.logged_ignored, true) {
                tracing::warn!(
                    ignored,
                    "discovery found addresses outside of allowed_address_space, \
                     or more than {MOST_ADDRESSES}: they are ignored"
                );
            }
        }
        if self.failed_at.is_some_and(|at| at.elapsed() >= RECOVERED) {
            tracing::info!(nodes = kept.len(), "discovery works again");
            self.failed_at = None;
            self.pause = BACKOFF.min;
        }
        let kept: Vec<_> = kept.into_iter().collect();
        self.found.send_if_modified(|found| {
            let changed = found.as_ref() != Some(&kept);
            *found = Some(kept);
            changed
        });
    }

    fn failed(&mut self, error: &DiscoveryError) {
        self.traffic.discovery_failed();
        match self.failed_at.replace(Instant::now()) {
            Some(_) => tracing::debug!(%error, "discovery failed again"),
            None => {
                tracing::warn!(%error, "discovery failed and is retried; known nodes stay members");
            }
        }
    }

    /// Returns how long to wait after a failure, with jitter so that nodes do not ask together.
    fn next_pause(&mut self) -> Duration {
        let pause = self.pause;
        self.pause = BACKOFF.next(pause);
        pause.mul_f64(rand::random_range(0.5..1.0))
    }
}

#[cfg(test)]
mod tests;
