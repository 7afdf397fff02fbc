//! `cluster_config`. Tyr has the same field names; the result is disabled.

use super::BifrostImport;
use crate::source::SourceNode;
use crate::yaml::{Block, YamlValue, plain, present, text};

impl<'a> BifrostImport<'a> {
    pub(super) fn cluster(&mut self, node: &'a SourceNode) {
        let mut block = Block::default();
        block.put("enabled", plain(false));
        if node.flag("enabled") == Some(true)
            && let Some(enabled) = node.field("enabled")
        {
            let why = "imported as disabled, so each node enforces limits on its own; to enable \
                       it, use Postgres in `store` and set `cluster.secret`, `cluster.gossip.bind` \
                       and `cluster.enabled`";
            self.notes.at(&enabled.at, why);
            block.beside("in the source: true");
        }
        if let Some(kind) = node.text("type").filter(|kind| *kind != "mesh") {
            let why = "32 or more characters, which encrypt what the broker carries";
            let secret = self.notes.missing_secret(node, &["cluster_secret"], why);
            block.put("type", text(kind)).put("secret", text(secret));
            if let Some(broker) = node.field("broker") {
                block.put_block("broker", &self.broker(broker));
            }
        }
        for name in ["node_id", "region"] {
            block.put_some(name, node.text(name).map(text));
        }
        let mut peers = Vec::new();
        for peer in node.items("peers") {
            peers.extend(self.notes.address(peer, &["cluster", "peer"]));
        }
        block.put_line("peers", &peers);
        if let Some(gossip) = node.field("gossip") {
            let mut ours = Block::default();
            ours.put_some("port", gossip.whole("port").map(plain));
            if let Some(config) = gossip.field("config") {
                let fields = ["timeout_seconds", "failure_threshold"];
                ours.put_pairs("config", numbers(config, fields));
            }
            block.put("gossip", YamlValue::Block(ours));
        }
        if let Some(grpc) = node.field("grpc") {
            let pairs = numbers(grpc, ["port", "dial_timeout_seconds"]);
            block.put("grpc", YamlValue::Pairs(pairs));
        }
        if let Some(discovery) = node.field("discovery") {
            block.put("discovery", YamlValue::Block(imported_discovery(discovery)));
        }
        self.plan.cluster = Some(block);
    }

    fn broker(&mut self, node: &SourceNode) -> Block {
        self.notes.at(
            &node.at,
            "run `tyr broker` at this address: Tyr cannot use Bifrost's broker",
        );
        let address = node
            .field("address")
            .and_then(|it| self.notes.address(it, &["broker"]));
        let token = match node.field("auth_token") {
            Some(token) => self.notes.secret(token, &["broker_token"]),
            None => {
                let why = "Tyr's broker needs a token";
                self.notes.missing_secret(node, &["broker_token"], why)
            }
        };
        let mut ours = Block::default();
        ours.put_some("address", address.map(text))
            .put_some("tls", node.flag("tls").map(plain))
            .put("auth_token", text(token))
            .put_some("listen_port", node.whole("listen_port").map(plain));
        ours
    }
}

/// Copies the fields that are whole numbers.
fn numbers(node: &SourceNode, names: [&'static str; 2]) -> Vec<(&'static str, YamlValue)> {
    present(names.map(|name| (name, node.whole(name).map(plain))))
}

/// Copies the common fields, and those of the method.
fn imported_discovery(node: &SourceNode) -> Block {
    let mut ours = Block::default();
    ours.put_some("enabled", node.flag("enabled").map(plain));
    let method = node.text("type");
    ours.put_some("type", method.map(plain));
    for name in ["service_name", "dial_timeout"] {
        ours.put_some(name, node.text(name).map(text));
    }
    ours.put_some("bind_port", node.whole("bind_port").map(plain));
    let (texts, lists): (&[&str], &[&str]) = match method {
        Some("kubernetes") => (&["k8s_namespace", "k8s_label_selector"], &[]),
        Some("dns") => (&[], &["dns_names"]),
        Some("consul") => (&["consul_address"], &[]),
        Some("etcd") => (&[], &["etcd_endpoints"]),
        Some("mdns") => (&["mdns_service"], &[]),
        _ => (&[], &[]),
    };
    for name in texts {
        ours.put_some(name, node.text(name).map(text));
    }
    for name in lists.iter().chain(&["allowed_address_space"]) {
        ours.put_line(name, &node.texts(name).unwrap_or_default());
    }
    if method == Some("udp") {
        let port = node.whole("udp_broadcast_port");
        ours.put_some("udp_broadcast_port", port.map(plain));
    }
    ours
}
