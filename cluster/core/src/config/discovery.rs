//! How nodes find and reach each other, besides `peers`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;

/// How a node finds the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscoveryConfig {
    pub method: DiscoveryMethod,
    /// The gossip port of nodes that are found without a port.
    pub port: u16,
    /// Timeout of a request.
    pub timeout: Duration,
    /// Addresses outside of these networks are ignored. If empty, all are used.
    pub allowed: Vec<IpNet>,
}

/// Where to look for nodes.
#[derive(Clone, PartialEq, Eq)]
pub enum DiscoveryMethod {
    Kubernetes(KubernetesConfig),
    /// A, AAAA and, for names that begin with `_`, SRV records.
    Dns {
        names: Vec<String>,
    },
    Consul(ConsulConfig),
    Etcd(EtcdConfig),
    /// Sealed broadcasts to this port.
    Udp {
        port: u16,
    },
    /// Multicast DNS with this service type, such as `_tyr._tcp`.
    Mdns {
        service: String,
    },
}

/// The Kubernetes API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesConfig {
    /// Such as `https://10.96.0.1:443`.
    pub api: String,
    /// The folder of the service account, with `token` and `ca.crt`.
    pub account: PathBuf,
    pub namespace: String,
    pub resource: KubernetesResource,
}

/// What to list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KubernetesResource {
    Pods {
        label_selector: String,
    },
    /// The EndpointSlices of a service.
    Endpoints {
        service: String,
    },
}

/// A Consul agent.
#[derive(Clone, PartialEq, Eq)]
pub struct ConsulConfig {
    /// Such as `http://127.0.0.1:8500`.
    pub address: String,
    pub service: String,
    pub token: Option<String>,
    /// The authorities for `https`; `None`: the public ones.
    pub ca_pem: Option<String>,
}

/// An etcd cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct EtcdConfig {
    pub endpoints: Vec<String>,
    pub service: String,
    /// User name and password.
    pub user: Option<(String, String)>,
    /// The authorities for `https`; `None`: the public ones.
    pub ca_pem: Option<String>,
}

/// How to reach the brokers.
#[derive(Clone, PartialEq, Eq)]
pub struct BrokerAccess {
    /// Each as `host:port`.
    pub addresses: Vec<String>,
    pub tls: bool,
    /// The authorities for TLS; `None`: the public ones.
    pub ca_pem: Option<String>,
    pub token: String,
}

impl DiscoveryMethod {
    /// The name in the configuration.
    pub fn name(&self) -> &'static str {
        match self {
            DiscoveryMethod::Kubernetes(_) => "kubernetes",
            DiscoveryMethod::Dns { .. } => "dns",
            DiscoveryMethod::Consul(_) => "consul",
            DiscoveryMethod::Etcd(_) => "etcd",
            DiscoveryMethod::Udp { .. } => "udp",
            DiscoveryMethod::Mdns { .. } => "mdns",
        }
    }
}

/// Omits the credentials.
impl fmt::Debug for DiscoveryMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Debug for ConsulConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "consul {}", self.address)
    }
}

impl fmt::Debug for EtcdConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "etcd {:?}", self.endpoints)
    }
}

/// Omits the token.
impl fmt::Debug for BrokerAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BrokerAccess")
            .field("addresses", &self.addresses)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
