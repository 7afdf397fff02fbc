//! `cluster`: how the node joins other nodes.
//!
//! If the cluster is disabled, only the form of the section is checked. Its
//! references are not read, because their targets need not exist.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ::cluster::{BrokerAccess, DiscoveryConfig, LeaseConfig};

use super::Checks;
use super::broker::access;
use super::discovery::discovery;
use super::server::{LEAST_KEY, named_file};
use super::url::literal_address;
use crate::file::{Cluster, ClusterTls, Partition, SecretText, StoreType, StrictFallback};
use crate::load::Document;
use crate::problem::FieldPath;
use crate::reference::References;

/// The valid range of `sync_interval`. Shorter intervals cost too much traffic, and longer ones let
/// limits be exceeded too far.
const SYNC_INTERVALS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_secs(10);

/// The valid range of `lease_timeout`. A shorter timeout would refuse requests in a healthy cluster.
const LEASE_TIMEOUTS: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(100)..=Duration::from_secs(30);

/// Minimum of `forget_after`, so that a restarting node is not declared dead.
const LEAST_FORGET: Duration = Duration::from_secs(10);

/// How this node takes part in its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The cluster's name. Nodes with another cluster name cannot join.
    pub name: String,
    pub region: String,
    /// The availability zone within the region.
    pub zone: Option<String>,
    /// The listen address of gossip, UDP and TCP.
    pub gossip: SocketAddr,
    /// The IP address that other nodes connect to, if it differs from the listen address of gossip.
    pub advertise: Option<IpAddr>,
    /// The listen address for connections of other nodes.
    pub grpc: SocketAddr,
    /// Timeout of connecting to another node.
    pub dial_timeout: Duration,
    /// How long a node is suspected before it counts as down.
    pub suspicion: Duration,
    /// Number of failed probes after which a node is suspected.
    pub failure_threshold: u32,
    /// How often counters are exchanged.
    pub sync_interval: Duration,
    /// How much `eventual` limits allow during a network partition.
    pub partition: Partition,
    /// The settings for leases, which are the portions of a strict limit that a node gets before it admits
    /// requests.
    pub leases: LeaseConfig,
    /// An unreachable node is declared dead after this time.
    pub forget_after: Duration,
    /// The operator's certificates. If `None`, certificates are derived from the cluster secret.
    pub tls: Option<ClusterTlsFiles>,
    /// Gossip addresses (`host:port`) of other nodes.
    pub peers: Vec<String>,
    /// How further nodes are found, if discovery is enabled.
    pub discovery: Option<DiscoveryConfig>,
    /// In broker mode, the brokers through which nodes connect instead of dialling each other.
    pub brokers: Option<BrokerAccess>,
    /// The cluster secrets: the first encrypts, and all decrypt. The list may be empty only if every
    /// address is a loopback address. A reload may change it.
    pub secrets: Vec<SecretText>,
}

/// Certificates between nodes as PEM files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterTlsFiles {
    /// The CA that signs node certificates.
    pub ca: PathBuf,
    /// This node's certificate.
    pub cert: PathBuf,
    /// The private key of this node's certificate.
    pub key: PathBuf,
}

impl ClusterSettings {
    /// Returns true if `other` differs at most in the secrets, the only setting that changes without a
    /// restart.
    pub(super) fn is_fixed_as(&self, other: &Self) -> bool {
        let secrets = other.secrets.clone();
        let mine = ClusterSettings {
            secrets,
            ..self.clone()
        };
        mine == *other
    }
}

/// Resolves the `cluster` section. Returns `None` if the cluster is disabled.
pub(super) fn cluster(
    checks: &mut Checks<'_>,
    document: &Document,
    node_id: &str,
) -> Option<ClusterSettings> {
    let cluster = &document.file.cluster;
    let at = FieldPath::root().key("cluster");
    let threshold = at.key("gossip").key("config").key("success_threshold");
    if document.has(&threshold) {
        checks.warning(&threshold, "`success_threshold` has no effect");
    }
    let references = checks.references;
    if !cluster.enabled {
        checks.references = References::Skip;
    }
    let discovery = discovery(checks, &at.key("discovery"), document, cluster.gossip.port);
    let brokers = access(checks, &at, cluster);
    let settings = ClusterSettings {
        discovery,
        brokers,
        ..settings(checks, &at, cluster)
    };
    checks.references = references;
    if !cluster.enabled {
        if !cluster.peers.is_empty() && !document.has(&at.key("enabled")) {
            let message = "needs `cluster.enabled: true`: otherwise each node grants the whole of every limit";
            checks.problem(&at.key("peers"), message);
        }
        return None;
    }
    if document.file.store.kind == StoreType::Sqlite {
        let message = "needs `store.type: postgres`: all nodes must share one database";
        checks.problem(&at.key("enabled"), message);
    }
    names(checks, &at, cluster, node_id);
    protected(checks, &at, &settings);
    Some(settings)
}

fn settings(checks: &mut Checks<'_>, at: &FieldPath, cluster: &Cluster) -> ClusterSettings {
    let gossip = &cluster.gossip;
    let at_gossip = at.key("gossip");
    let bind = ip(checks, &at_gossip.key("bind"), &gossip.bind.0);
    let advertise = gossip
        .advertise
        .as_ref()
        .and_then(|text| ip(checks, &at_gossip.key("advertise"), &text.0));
    if advertise.is_some_and(|ip| ip.is_unspecified()) {
        let message = "must be an address that other nodes can reach";
        checks.problem(&at_gossip.key("advertise"), message);
    }
    let bind = bind.unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let at_grpc = at.key("grpc");
    let grpc_bind = match &cluster.grpc.bind {
        Some(text) => ip(checks, &at_grpc.key("bind"), &text.0).unwrap_or(bind),
        None => bind,
    };
    let grpc = SocketAddr::new(grpc_bind, cluster.grpc.port);
    if bind == grpc_bind && gossip.port == cluster.grpc.port {
        checks.problem(&at_grpc.key("port"), "is already used by `gossip.port`");
    }
    if !SYNC_INTERVALS.contains(&cluster.sync_interval.get()) {
        let message = "must be between 10ms and 10s";
        checks.problem(&at.key("sync_interval"), message);
    }
    if cluster.forget_after.get() < LEAST_FORGET {
        let message = "must be 10s or more, so that a restarting node is not declared dead";
        checks.problem(&at.key("forget_after"), message);
    }
    let tls = cluster.tls.as_ref();
    ClusterSettings {
        name: cluster.name.clone(),
        region: cluster.region.clone(),
        zone: cluster.zone.clone(),
        gossip: SocketAddr::new(bind, gossip.port),
        advertise,
        grpc,
        dial_timeout: Duration::from_secs(cluster.grpc.dial_timeout_seconds.into()),
        suspicion: Duration::from_secs(gossip.config.timeout_seconds.into()),
        failure_threshold: gossip.config.failure_threshold,
        sync_interval: cluster.sync_interval.get(),
        partition: cluster.partition,
        leases: leases(cluster, at, checks),
        forget_after: cluster.forget_after.get(),
        tls: tls.map(|tls| tls_files(checks, &at.key("tls"), tls)),
        peers: peers(checks, &at.key("peers"), cluster),
        discovery: None,
        brokers: None,
        secrets: secrets(checks, at, cluster),
    }
}

fn secrets(checks: &mut Checks<'_>, at: &FieldPath, cluster: &Cluster) -> Vec<SecretText> {
    let mut secrets = Vec::new();
    let mut secret = |checks: &mut Checks<'_>, at: &FieldPath, text: &SecretText| {
        let read = checks.secret(at, &text.0, LEAST_KEY);
        secrets.push(SecretText(read.expose().to_owned()));
    };
    if let Some(text) = &cluster.secret {
        secret(checks, &at.key("secret"), text);
    } else if !cluster.additional_secrets.is_empty() {
        let message = "needs `secret`: additional secrets only decrypt";
        checks.problem(&at.key("additional_secrets"), message);
    }
    for (index, text) in cluster.additional_secrets.iter().enumerate() {
        secret(checks, &at.key("additional_secrets").index(index), text);
    }
    secrets
}

fn peers(checks: &mut Checks<'_>, all: &FieldPath, cluster: &Cluster) -> Vec<String> {
    let mut peers = Vec::new();
    for (index, peer) in cluster.peers.iter().enumerate() {
        let at = all.index(index);
        let Some(peer) = checks.read(&at, &peer.0) else {
            continue;
        };
        match split(&peer) {
            Some(_) => peers.push(peer),
            None => checks.problem(&at, "expected `host:port`"),
        }
    }
    peers
}

/// Splits `host:port`. Returns `None` if the host or the port is invalid.
pub(super) fn split(peer: &str) -> Option<(&str, u16)> {
    let (host, port) = peer.rsplit_once(':')?;
    let port = port.parse().ok().filter(|port| *port > 0)?;
    let plain = |c: char| c.is_ascii_graphic() && c != '/' && c != '@';
    (!host.is_empty() && host.chars().all(plain)).then_some((host, port))
}

/// The error message for a name that [`is_plain_name`] refuses.
pub(super) const NAME_EXPECTED: &str = "expected 1 to 63 letters, digits, `.`, `_` and `-`";

pub(super) fn is_plain_name(name: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    (1..=63).contains(&name.len()) && name.chars().all(plain)
}

/// Checks the names of the cluster, region, zone and node, which become part of certificates.
fn names(checks: &mut Checks<'_>, at: &FieldPath, cluster: &Cluster, node_id: &str) {
    if !is_plain_name(&cluster.name) {
        checks.problem(&at.key("name"), NAME_EXPECTED);
    }
    if !is_plain_name(&cluster.region) {
        checks.problem(&at.key("region"), NAME_EXPECTED);
    }
    if cluster
        .zone
        .as_deref()
        .is_some_and(|zone| !is_plain_name(zone))
    {
        checks.problem(&at.key("zone"), NAME_EXPECTED);
    }
    if !is_plain_name(node_id) {
        let message = format!("{NAME_EXPECTED}, found `{}`", node_id.escape_debug());
        checks.problem(&at.key("node_id"), message);
    }
}

/// Requires a secret unless every address is a loopback address: without one,
/// anyone who reaches the ports could join.
fn protected(checks: &mut Checks<'_>, at: &FieldPath, settings: &ClusterSettings) {
    if !settings.secrets.is_empty() {
        return;
    }
    let bound = [settings.gossip.ip(), settings.grpc.ip()];
    let own = bound.into_iter().chain(settings.advertise);
    let open = own.filter(|ip| !ip.is_loopback()).map(|ip| ip.to_string());
    let peers = settings.peers.iter();
    let far = peers.filter(|peer| !is_loopback_peer(peer)).cloned();
    let Some(open) = open.chain(far).next() else {
        return;
    };
    let message = format!("is required, as {open} is not a loopback address");
    checks.problem(&at.key("secret"), message);
}

fn is_loopback_peer(peer: &str) -> bool {
    let Some((host, _)) = split(peer) else {
        return false;
    };
    literal_address(host).map_or(host.eq_ignore_ascii_case("localhost"), |ip| {
        ip.is_loopback()
    })
}

/// Parses an IP address. Returns `None` if it is invalid, or is an `env.` or `file.` reference that was not
/// read.
pub(super) fn ip(checks: &mut Checks<'_>, at: &FieldPath, text: &str) -> Option<IpAddr> {
    let text = checks.read(at, text)?;
    let ip = text.parse().ok();
    if ip.is_none() {
        let shown = text.escape_debug();
        let message = format!("expected an IP address such as `10.0.0.7`, found `{shown}`");
        checks.problem(at, message);
    }
    ip
}

fn tls_files(checks: &mut Checks<'_>, at: &FieldPath, tls: &ClusterTls) -> ClusterTlsFiles {
    ClusterTlsFiles {
        ca: named_file(checks, &at.key("ca"), &tls.ca),
        cert: named_file(checks, &at.key("cert"), &tls.cert),
        key: named_file(checks, &at.key("key"), &tls.key),
    }
}

fn leases(cluster: &Cluster, at: &FieldPath, checks: &mut Checks<'_>) -> LeaseConfig {
    let timeout = cluster.lease_timeout.get();
    if !LEASE_TIMEOUTS.contains(&timeout) {
        checks.problem(&at.key("lease_timeout"), "must be between 100ms and 30s");
    }
    let fallback = match cluster.strict_fallback {
        StrictFallback::Refuse => ::cluster::StrictFallback::Refuse,
        StrictFallback::Eventual => ::cluster::StrictFallback::Eventual,
    };
    LeaseConfig { timeout, fallback }
}
