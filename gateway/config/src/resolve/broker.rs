//! `cluster.broker`: how a node reaches the brokers, and what a broker needs.

use std::net::{IpAddr, SocketAddr};

use ::cluster::{BrokerAccess, BrokerConfig};

use super::cluster::{ip, split};
use super::server::{LEAST_KEY, named_file};
use super::{CheckSubject, Checks};
use crate::encryption::KeyRing;
use crate::file::{Broker, Cluster, ClusterType};
use crate::load::Document;
use crate::problem::{FieldPath, Problem};
use crate::reference::{Environment, References};

/// Resolves how this node reaches the brokers; `None` without broker mode.
pub(super) fn access(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    cluster: &Cluster,
) -> Option<BrokerAccess> {
    if cluster.kind != ClusterType::Broker {
        return None;
    }
    for (field, is_set) in [
        ("peers", !cluster.peers.is_empty()),
        ("discovery", cluster.discovery.enabled),
    ] {
        if is_set {
            let message = "has no effect with `type: broker`: remove it";
            checks.problem(&at.key(field), message);
        }
    }
    if cluster.secret.is_none() {
        let message = "is required with `type: broker`: it encrypts what the brokers carry";
        checks.problem(&at.key("secret"), message);
    }
    let at = at.key("broker");
    let section = Broker::default();
    let broker = cluster.broker.as_ref().unwrap_or(&section);
    if broker.address.0.is_empty() {
        checks.problem(&at.key("address"), "is required with `type: broker`");
    }
    let mut addresses = Vec::new();
    for (index, address) in broker.address.0.iter().enumerate() {
        let at = match broker.address.0.len() {
            1 => at.key("address"),
            _ => at.key("address").index(index),
        };
        match checks.read(&at, &address.0) {
            Some(address) if split(&address).is_none() => {
                checks.problem(&at, "expected `host:port`");
            }
            address => addresses.extend(address),
        }
    }
    let ca = broker.ca.as_ref();
    Some(BrokerAccess {
        addresses,
        tls: broker.tls,
        ca_pem: ca.and_then(|ca| checks.read(&at.key("ca"), &ca.0)),
        token: token(checks, &at, broker),
    })
}

fn token(checks: &mut Checks<'_>, at: &FieldPath, broker: &Broker) -> String {
    let at = at.key("auth_token");
    match &broker.auth_token {
        Some(token) => checks.secret(&at, &token.0, LEAST_KEY).expose().to_owned(),
        None => {
            checks.problem(&at, "is required: anyone who has it can use the broker");
            String::new()
        }
    }
}

/// Resolves only what `tyr broker` needs.
pub fn broker(
    document: &Document,
    environment: &Environment,
) -> Result<BrokerConfig, Vec<Problem>> {
    let nothing = KeyRing::default();
    let references = References::Resolve(environment);
    let mut checks = Checks::new(CheckSubject::Document(document), references, &nothing);
    checks.problems.clone_from(&document.pending);
    let at = FieldPath::root().key("cluster").key("broker");
    let section = Broker::default();
    let broker = document.file.cluster.broker.as_ref().unwrap_or(&section);
    let bind = ip(&mut checks, &at.key("bind"), &broker.bind.0);
    let tls = match (&broker.cert, &broker.key) {
        (Some(cert), Some(key)) => Some((
            named_file(&mut checks, &at.key("cert"), cert),
            named_file(&mut checks, &at.key("key"), key),
        )),
        (None, None) => None,
        _ => {
            checks.problem(&at.key("cert"), "set both `cert` and `key`, or neither");
            None
        }
    };
    let token = token(&mut checks, &at, broker);
    let unspecified = IpAddr::from([0, 0, 0, 0]);
    checks.finish().map(|_| BrokerConfig {
        listen: SocketAddr::new(bind.unwrap_or(unspecified), broker.listen_port),
        token,
        tls,
    })
}
