//! `cluster`: what is refused, what is taken over, what a reload may change.

use std::sync::Arc;
use std::time::Duration;

use policy::CounterTable;

use super::bad::{BASE, below};
use super::resolved;
use crate::{ClusterSettings, StartupConfig};

const POSTGRES: &str = "store: {type: postgres, url: 'postgres://u@h/d'}\n";

/// `BASE` on Postgres with this cluster on line 13 gives exactly `expected`.
#[track_caller]
fn cluster(fields: &str, expected: &str) {
    below(
        &format!("{POSTGRES}cluster: {{enabled: true, node_id: n1, {fields}}}\n"),
        expected,
    );
}

#[track_caller]
fn startup(fields: &str) -> StartupConfig {
    let text = format!("{BASE}{POSTGRES}cluster: {{enabled: true, node_id: n1, {fields}}}\n");
    resolved(&text, &Arc::new(CounterTable::new())).startup
}

fn settings(fields: &str) -> ClusterSettings {
    startup(fields).cluster.expect("it is enabled")
}

const SECRET: &str = "0123456789abcdef0123456789abcdef";

const REFUSED: &[[&str; 2]] = &[
    [
        "sync_interval: 1ms",
        "t.yaml:13: cluster.sync_interval: must be between 10ms and 10s",
    ],
    [
        "lease_timeout: 5ms",
        "t.yaml:13: cluster.lease_timeout: must be between 100ms and 30s",
    ],
    [
        "forget_after: 1s",
        "t.yaml:13: cluster.forget_after: must be 10s or more, so that a restarting node is not declared dead",
    ],
    [
        "gossip: {port: 10102}",
        "t.yaml:13: cluster.grpc.port: is already used by `gossip.port`",
    ],
    [
        "gossip: {bind: localhost}",
        "t.yaml:13: cluster.gossip.bind: expected an IP address such as `10.0.0.7`, found `localhost`",
    ],
    [
        "gossip: {advertise: 0.0.0.0}, secret: 0123456789abcdef0123456789abcdef",
        "t.yaml:13: cluster.gossip.advertise: must be an address that other nodes can reach",
    ],
    [
        "gossip: {bind: 0.0.0.0}",
        "t.yaml:13: cluster.secret: is required, as 0.0.0.0 is not a loopback address",
    ],
    [
        "grpc: {bind: 10.0.0.1}",
        "t.yaml:13: cluster.secret: is required, as 10.0.0.1 is not a loopback address",
    ],
    [
        "gossip: {advertise: 10.0.0.1}",
        "t.yaml:13: cluster.secret: is required, as 10.0.0.1 is not a loopback address",
    ],
    [
        "peers: ['127.0.0.2:10101', 'tyr-1.tyr:10101']",
        "t.yaml:13: cluster.secret: is required, as tyr-1.tyr:10101 is not a loopback address",
    ],
    [
        "additional_secrets: [0123456789abcdef0123456789abcdef]",
        "t.yaml:13: cluster.additional_secrets: needs `secret`: additional secrets only decrypt",
    ],
    [
        "secret: 0123456789abcdef0123456789abcdef, additional_secrets: [short]",
        "t.yaml:13: cluster.additional_secrets[0]: the value must have 32 or more characters",
    ],
    [
        "region: 'a b'",
        "t.yaml:13: cluster.region: expected 1 to 63 letters, digits, `.`, `_` and `-`",
    ],
    [
        "peers: ['127.0.0.2:0']",
        "t.yaml:13: cluster.peers[0]: expected `host:port`",
    ],
    [
        "discovery: {enabled: true}",
        "t.yaml:13: cluster.discovery.type: is required with `enabled: true`",
    ],
    [
        "discovery: {enabled: true, type: dns}",
        "t.yaml:13: cluster.discovery.dns_names: needs a name",
    ],
    [
        "discovery: {enabled: true, type: dns, dns_names: [a.test], udp_broadcast_port: 9}",
        "t.yaml:13: cluster.discovery.udp_broadcast_port: has no effect with `type: dns`: remove it",
    ],
    [
        "discovery: {enabled: true, type: mdns, allowed_address_space: [nowhere]}",
        "t.yaml:13: cluster.discovery.allowed_address_space[0]: expected a network such as `10.0.0.0/8`, found `nowhere`",
    ],
    [
        "discovery: {enabled: true, type: mdns, mdns_service: tyr}",
        "t.yaml:13: cluster.discovery.mdns_service: expected a service type such as `_tyr._tcp`",
    ],
    [
        "discovery: {enabled: true, type: consul, service_name: a/b}",
        "t.yaml:13: cluster.discovery.service_name: expected 1 to 63 letters, digits, `.`, `_` and `-`",
    ],
    [
        "discovery: {enabled: false, service_name: a/b, k8s_namespace: ''}",
        "",
    ],
    [
        "discovery: {enabled: true, type: udp}",
        "t.yaml:13: cluster.discovery.udp_broadcast_port: is required with `type: udp`",
    ],
    [
        "discovery: {enabled: true, type: consul, consul_address: 'ftp://a/b'}",
        "t.yaml:13: cluster.discovery.consul_address: expected `host:port` or an http or https URL, found `ftp://a/b`",
    ],
    [
        "discovery: {enabled: true, type: etcd, etcd_endpoints: ['a:1'], etcd_username: a}",
        "t.yaml:13: cluster.discovery.etcd_username: set both `etcd_username` and `etcd_password`, or neither",
    ],
    [
        "type: broker",
        "t.yaml:13: cluster.broker.address: is required with `type: broker`\n\
         t.yaml:13: cluster.broker.auth_token: is required: anyone who has it can use the broker\n\
         t.yaml:13: cluster.secret: is required with `type: broker`: it encrypts what the brokers carry",
    ],
    [
        "type: broker, secret: 0123456789abcdef0123456789abcdef, peers: ['127.0.0.1:1'], \
         broker: {address: [a, 'b:1'], auth_token: short}",
        "t.yaml:13: cluster.broker.address[0]: expected `host:port`\n\
         t.yaml:13: cluster.broker.auth_token: the value must have 32 or more characters\n\
         t.yaml:13: cluster.peers: has no effect with `type: broker`: remove it",
    ],
];

#[test]
fn refused() {
    for [fields, expected] in REFUSED {
        cluster(fields, expected);
    }
    below(
        "cluster: {enabled: true, node_id: a/b}\n",
        "t.yaml:12: cluster.enabled: needs `store.type: postgres`: all nodes must share one database\nt.yaml:12: cluster.node_id: expected 1 to 63 letters, digits, `.`, `_` and `-`, found `a/b`",
    );
}

#[test]
fn loopback_alone_needs_no_secret() {
    cluster(
        "peers: ['127.0.0.2:10101', '[::1]:10101', 'localhost:1']",
        "",
    );
    cluster("gossip: {bind: '::1'}", "");
    // References are not read here, so they may have any value.
    cluster(
        "gossip: {bind: env.POD_IP}, secret: env.S, peers: [env.P]",
        "",
    );
}

#[test]
fn everything_is_taken_over() {
    let settings = settings(&format!(
        "name: prod, region: eu, zone: a, secret: {SECRET}, additional_secrets: [{SECRET}x], \
         peers: ['b:1'], gossip: {{bind: 0.0.0.0, advertise: 10.0.0.9, port: 7, \
         config: {{timeout_seconds: 4, failure_threshold: 5}}}}, grpc: {{port: 8, \
         dial_timeout_seconds: 2}}, sync_interval: 50ms, partition: available, \
         forget_after: 1m"
    ));
    assert_eq!(settings.name, "prod");
    assert_eq!(
        (settings.region.as_str(), settings.zone.as_deref()),
        ("eu", Some("a"))
    );
    assert_eq!(settings.gossip, "0.0.0.0:7".parse().unwrap());
    assert_eq!(settings.grpc, "0.0.0.0:8".parse().unwrap());
    assert_eq!(settings.advertise, Some("10.0.0.9".parse().unwrap()));
    assert_eq!(settings.suspicion, Duration::from_secs(4));
    assert_eq!(settings.failure_threshold, 5);
    assert_eq!(settings.dial_timeout, Duration::from_secs(2));
    assert_eq!(settings.sync_interval, Duration::from_millis(50));
    assert_eq!(settings.forget_after, Duration::from_secs(60));
    let secrets = settings.secrets.iter().map(|secret| secret.0.as_str());
    assert_eq!(secrets.collect::<Vec<_>>(), [SECRET, &format!("{SECRET}x")]);
    assert_eq!(settings.peers, ["b:1"]);
    assert!(
        !format!("{settings:?}").contains(SECRET),
        "secrets are masked"
    );
}

#[test]
fn a_reload_changes_secrets_and_nothing_else() {
    let base = startup(&format!("secret: {SECRET}"));
    let other = startup(&format!(
        "secret: {SECRET}x, additional_secrets: [{SECRET}]"
    ));
    assert_eq!(base.changed(&other), Vec::<&str>::new());
    for fields in ["region: eu", "sync_interval: 50ms", "peers: ['b:1']"] {
        let other = startup(&format!("secret: {SECRET}, {fields}"));
        assert_eq!(base.changed(&other), ["cluster"], "{fields}");
    }
    let off = resolved(BASE, &Arc::new(CounterTable::new())).startup;
    assert!(off.cluster.is_none());
    assert!(base.changed(&off).contains(&"cluster"));
}

#[test]
fn discovery_and_brokers_are_taken_over() {
    use ::cluster::{DiscoveryMethod, KubernetesResource};

    let found = settings(
        "discovery: {enabled: true, type: kubernetes, service_name: llm, k8s_namespace: ai, \
         allowed_address_space: ['10.0.0.0/8', 'fd00::/8']}",
    );
    let discovery = found.discovery.expect("it is enabled");
    assert_eq!(
        (discovery.port, discovery.timeout),
        (10_101, Duration::from_secs(10))
    );
    assert_eq!(discovery.allowed.len(), 2);
    let DiscoveryMethod::Kubernetes(api) = discovery.method else {
        panic!("{discovery:?}");
    };
    assert_eq!(
        (api.api.as_str(), api.namespace.as_str()),
        ("https://kubernetes.default.svc:443", "ai")
    );
    let service = "llm".to_owned();
    assert_eq!(api.resource, KubernetesResource::Endpoints { service });

    let found = settings(&format!(
        "type: broker, secret: {SECRET}, broker: {{address: 'b.test:443', auth_token: {SECRET}}}"
    ));
    let brokers = found.brokers.expect("it is enabled");
    assert_eq!(
        (brokers.addresses, brokers.tls),
        (vec!["b.test:443".to_owned()], true)
    );
}

#[test]
fn an_authority_without_https_is_reported() {
    for (address, warns) in [("a:1", true), ("https://a:1", false)] {
        let discovery =
            format!("{{enabled: true, type: etcd, etcd_endpoints: ['{address}'], ca: pem}}");
        let text = format!("{BASE}{POSTGRES}cluster: {{enabled: true, discovery: {discovery}}}\n");
        let warnings = super::lines(&resolved(&text, &Arc::new(CounterTable::new())).warnings);
        assert_eq!(
            warnings.contains("although `ca` is set"),
            warns,
            "{warnings}"
        );
    }
}

#[test]
fn a_name_that_multicast_dns_refuses_is_reported() {
    for (length, warns) in [(15, false), (16, true)] {
        let name = "a".repeat(length);
        let discovery = format!("{{enabled: true, type: mdns, service_name: {name}}}");
        let text = format!("{BASE}{POSTGRES}cluster: {{enabled: true, discovery: {discovery}}}\n");
        let warnings = super::lines(&resolved(&text, &Arc::new(CounterTable::new())).warnings);
        assert_eq!(warnings.contains("finds no nodes"), warns, "{warnings}");
    }
}

#[test]
fn peers_do_not_enable_the_cluster_by_themselves() {
    below(
        &format!("{POSTGRES}cluster: {{peers: ['b:1']}}\n"),
        "t.yaml:13: cluster.peers: needs `cluster.enabled: true`: otherwise each node grants the whole of every limit",
    );
}
