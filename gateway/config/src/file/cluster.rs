//! `cluster`: nodes that share their limits.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::server::Listen;
use super::text::{ASCII_NAME, AddressText, DurationText, SecretText};

/// A cluster of nodes that share their limits. Read at startup only, except for the secrets and the
/// effect of `region` on routing.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// If true, this node joins a cluster. Requires `store.type: postgres`.
    pub enabled: bool,
    /// How nodes connect to each other.
    #[serde(rename = "type")]
    pub kind: ClusterType,
    /// The cluster's name. Nodes with another cluster name cannot join.
    #[schemars(regex(pattern = ASCII_NAME))]
    pub name: String,
    /// This node's name, unique in the cluster; default: the host name. In broker mode,
    /// `localhost` gets a random suffix.
    #[schemars(regex(pattern = ASCII_NAME))]
    pub node_id: Option<String>,
    /// The region that this node runs in.
    #[schemars(regex(pattern = ASCII_NAME))]
    pub region: String,
    /// The availability zone within the region.
    #[schemars(regex(pattern = ASCII_NAME))]
    pub zone: Option<String>,
    /// A secret that all nodes share: 32 or more characters. It encrypts gossip,
    /// and the certificates between nodes are derived from it. Optional if every
    /// address is a loopback address.
    pub secret: Option<SecretText>,
    /// Up to three more secrets that only decrypt, for rotation.
    #[schemars(length(max = 3))]
    pub additional_secrets: Vec<SecretText>,
    /// Gossip addresses (`host:port`) of nodes to join through. The node's own address is ignored.
    /// Names are looked up every 10 s.
    pub peers: Vec<AddressText>,
    /// Membership and failure detection.
    pub gossip: Gossip,
    /// Node-to-node connections for counters and configuration.
    pub grpc: Grpc,
    /// How often counters are exchanged, from `10ms` to `10s`.
    pub sync_interval: DurationText,
    /// How much `eventual` limits allow while nodes are unreachable.
    pub partition: Partition,
    /// How long a request may wait for the leases of its `strict` limits, from `100ms` to `30s`.
    pub lease_timeout: DurationText,
    /// What `strict` limits do when a node cannot get leases.
    pub strict_fallback: StrictFallback,
    /// After being unreachable for this long, a node is declared dead, and other nodes take over its
    /// quota. This happens sooner if the store shows that it has stopped. At least `10s`.
    pub forget_after: DurationText,
    /// Certificates for connections between nodes; default: derived from `secret`.
    pub tls: Option<ClusterTls>,
    /// Finds further nodes in a registry or on the local network.
    pub discovery: Discovery,
    /// The brokers for `type: broker`.
    pub broker: Option<Broker>,
}

impl Default for Cluster {
    fn default() -> Self {
        Cluster {
            enabled: false,
            kind: ClusterType::Mesh,
            name: "tyr".to_owned(),
            node_id: None,
            region: "unknown".to_owned(),
            zone: None,
            secret: None,
            additional_secrets: Vec::new(),
            peers: Vec::new(),
            gossip: Gossip::default(),
            grpc: Grpc::default(),
            sync_interval: DurationText::millis(100),
            partition: Partition::Available,
            lease_timeout: DurationText::seconds(1),
            strict_fallback: StrictFallback::Refuse,
            forget_after: DurationText::seconds(600),
            tls: None,
            discovery: Discovery::default(),
            broker: None,
        }
    }
}

/// How nodes connect to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum ClusterType {
    /// Every node connects to every other node.
    Mesh,
    /// Nodes connect to brokers, which connect them to each other.
    Broker,
}

/// How much `eventual` limits allow while nodes are unreachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum Partition {
    /// Each node may use only its share of the remaining limit.
    Share,
    /// Each side of the partition may use the whole remaining limit.
    Available,
}

/// What `strict` limits do on a node that cannot get leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum StrictFallback {
    /// Requests get 503 once the node has used its open leases.
    Refuse,
    /// The limits work like `eventual` ones, and can be exceeded.
    Eventual,
}

/// Membership and failure detection.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Gossip {
    /// The address to listen on.
    pub bind: AddressText,
    /// The IP address that other nodes connect to; default: `bind`, or the address
    /// of the default route if `bind` is unspecified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advertise: Option<AddressText>,
    /// UDP and TCP port.
    #[schemars(range(min = 1, max = 65_535))]
    pub port: u16,
    /// Timeouts and thresholds.
    pub config: GossipTiming,
}

impl Default for Gossip {
    fn default() -> Self {
        Gossip {
            bind: AddressText("127.0.0.1".to_owned()),
            advertise: None,
            port: 10_101,
            config: GossipTiming::default(),
        }
    }
}

/// Timeouts and thresholds of failure detection.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct GossipTiming {
    /// How long a node is suspected before it counts as down, in seconds.
    #[schemars(range(min = 1, max = 3_600))]
    pub timeout_seconds: u32,
    /// Has no effect; accepted for compatibility.
    #[schemars(range(min = 1, max = 100))]
    pub success_threshold: u32,
    /// Failed probes before a node is suspected. Tyr always sends three probes within a second; each
    /// further one adds a second.
    #[schemars(range(min = 1, max = 100))]
    pub failure_threshold: u32,
}

impl Default for GossipTiming {
    fn default() -> Self {
        GossipTiming {
            timeout_seconds: 10,
            success_threshold: 3,
            failure_threshold: 3,
        }
    }
}

/// Connections that exchange counters and configuration between nodes.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Grpc {
    /// The address to listen on; default: `gossip.bind`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind: Option<AddressText>,
    /// TCP port.
    #[schemars(range(min = 1, max = 65_535))]
    pub port: u16,
    /// Connection timeout in seconds.
    #[schemars(range(min = 1, max = 3_600))]
    pub dial_timeout_seconds: u32,
}

impl Default for Grpc {
    fn default() -> Self {
        Grpc {
            bind: None,
            port: 10_102,
            dial_timeout_seconds: 5,
        }
    }
}

/// Certificates for connections between nodes, PEM. Renewed files are used within 10 s.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterTls {
    /// The CA that signs node certificates: `file.PATH` or a path.
    pub ca: AddressText,
    /// This node's certificate chain: `file.PATH` or a path. It needs the URI
    /// `spiffe://NAME/node/NODE_ID` in `subjectAltName`. An `extendedKeyUsage` must include both
    /// `serverAuth` and `clientAuth`, or nodes report `streams_blocked`.
    pub cert: AddressText,
    /// The certificate's private key: `file.PATH` or a path.
    pub key: AddressText,
}

/// Finds up to 1,000 node addresses in addition to `peers`. Discovery never removes a node from the
/// cluster.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Discovery {
    /// If true, nodes are discovered.
    pub enabled: bool,
    /// The discovery method.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<DiscoveryType>,
    /// The service's name in Kubernetes, Consul, etcd or multicast DNS; default: `tyr`.
    pub service_name: Option<String>,
    /// The gossip port of nodes that are found without a port; default:
    /// `gossip.port`.
    #[schemars(range(min = 1, max = 65_535))]
    pub bind_port: Option<u16>,
    /// Timeout of a discovery request; default: 10s.
    pub dial_timeout: Option<DurationText>,
    /// Networks that nodes may be in, in CIDR form; `[]`: any.
    pub allowed_address_space: Vec<String>,
    /// Consul and etcd: if true, credentials may be sent without TLS. Set it only for servers in your
    /// own network. Private addresses, names without dots and names such as `*.svc` do not need it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_private_addresses: bool,
    /// Kubernetes: the namespace; default: `default`.
    pub k8s_namespace: Option<String>,
    /// Kubernetes: the label selector of the pods. Without it, the EndpointSlices of
    /// `service_name` are used.
    pub k8s_label_selector: Option<String>,
    /// DNS: names with A or AAAA records, or with SRV records if they begin with `_`.
    pub dns_names: Vec<AddressText>,
    /// Consul: the agent's address. Write `https://HOST:PORT` for TLS; `HOST:PORT` is unencrypted.
    /// Default: `localhost:8500`.
    pub consul_address: Option<AddressText>,
    /// Consul: the ACL token. It needs `service:write` and `node:read`.
    pub consul_token: Option<SecretText>,
    /// etcd: the addresses, tried in turn. Write `https://HOST:PORT` for TLS; `HOST:PORT` is
    /// unencrypted.
    pub etcd_endpoints: Vec<AddressText>,
    /// etcd: the user name.
    pub etcd_username: Option<String>,
    /// etcd: the password.
    pub etcd_password: Option<SecretText>,
    /// Consul and etcd: the CA for `https` as PEM, `file.PATH`; default: public CAs.
    pub ca: Option<AddressText>,
    /// UDP: the broadcast port.
    #[schemars(range(min = 1, max = 65_535))]
    pub udp_broadcast_port: Option<u16>,
    /// Multicast DNS: the service type, with a name of at most 15 characters; default:
    /// `_<service_name>._tcp`.
    pub mdns_service: Option<String>,
}

/// A discovery method.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum DiscoveryType {
    /// Pods or EndpointSlices of Kubernetes.
    Kubernetes,
    /// A, AAAA and SRV records.
    Dns,
    /// A service in Consul.
    Consul,
    /// Keys in etcd.
    Etcd,
    /// Broadcasts on the local network.
    Udp,
    /// Multicast DNS on the local network.
    Mdns,
}

/// Brokers, which connect nodes that cannot be reached from outside. `tyr broker`
/// reads the same section.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Broker {
    /// The brokers as `host:port`, one or a list. A node connects to all of them.
    pub address: Listen,
    /// If true, nodes connect to the brokers with TLS.
    pub tls: bool,
    /// The CA of the brokers' certificates as PEM, `file.PATH`; default: public CAs.
    pub ca: Option<AddressText>,
    /// The token that nodes authenticate with: 32 or more characters.
    pub auth_token: Option<SecretText>,
    /// For `tyr broker`: the IP address to listen on.
    pub bind: AddressText,
    /// For `tyr broker`: the port to listen on.
    #[schemars(range(min = 1, max = 65_535))]
    pub listen_port: u16,
    /// For `tyr broker`: its certificate as PEM; default: no TLS, for platforms that terminate TLS.
    pub cert: Option<AddressText>,
    /// For `tyr broker`: the private key of `cert`.
    pub key: Option<AddressText>,
}

impl Default for Broker {
    fn default() -> Self {
        Broker {
            address: Listen(Vec::new()),
            tls: true,
            ca: None,
            auth_token: None,
            bind: AddressText("0.0.0.0".to_owned()),
            listen_port: 50_051,
            cert: None,
            key: None,
        }
    }
}
