//! `server`: listen addresses, and limits on connections and request sizes.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::text::{AddressText, ByteSize, DurationText, SecretText};

/// Listen addresses, and limits on connections and request sizes.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Server {
    /// Address for clients: `IP:port`, or a list. `[::]` also serves IPv4, unless the list has an IPv4
    /// address with the same port. If a reference such as `env.PORT` holds only a port, Tyr listens on
    /// all IPv4 addresses. Read at startup only.
    pub listen: Listen,
    /// Address for health, metrics and the admin API. Read at startup only.
    pub admin_listen: AddressText,
    /// Address that serves only health and metrics, for load balancers and
    /// monitoring on other machines; default: `admin_listen` alone serves them.
    /// Read at startup only.
    pub health_listen: Option<AddressText>,
    /// Maximum size of a decoded request body; default: `32MiB`, or a sixteenth of `max_memory` if
    /// that is less.
    pub max_body: Option<ByteSize>,
    /// How long requests in flight may continue during a shutdown; default: `60s`, or `7s` in broker
    /// mode on Cloud Run. Read at startup only.
    pub drain_grace: Option<DurationText>,
    /// How long a node still accepts requests after a shutdown begins. `/readyz` fails meanwhile, so
    /// that load balancers notice. Default: `10s`, or `0s` in broker mode on Cloud Run. Read at startup
    /// only.
    pub shutdown_delay: Option<DurationText>,
    /// Certificate of `listen`; without it, clients connect unencrypted. Read at
    /// startup only.
    pub tls: Option<ServerTls>,
    /// Certificate of `admin_listen`; without it, clients connect unencrypted. Read
    /// at startup only.
    pub admin_tls: Option<ServerTls>,
    /// Load balancers in front of `listen`, as addresses or networks such as
    /// `10.0.0.0/8`. Tyr trusts the client address that they send in
    /// `x-forwarded-for`. Read at startup only.
    pub trusted_proxies: Vec<String>,
    /// If true, connections from `trusted_proxies` begin with a header of the
    /// PROXY protocol, version 1 or 2. Read at startup only.
    pub proxy_protocol: bool,
    /// Restricts `allow_private_addresses` of providers and MCP servers to these addresses and
    /// networks. `tyr check` warns of other IP addresses, but does not resolve names. Default: all
    /// private networks.
    pub private_networks: Option<Vec<String>>,
    /// The HTTP proxy for outbound calls. Read at startup only.
    pub outbound_proxy: Option<OutboundProxy>,
    /// Directory of the write-ahead log of usage records and of the node's lock,
    /// relative to the working directory. Read at startup only.
    pub data_dir: AddressText,
    /// Unix socket over which a new process takes over the listeners; default:
    /// `upgrade.sock` in `data_dir`. Read at startup only.
    pub upgrade_socket: Option<AddressText>,
    /// Threads that serve requests; default: one per core. Read at startup only.
    #[schemars(range(min = 1, max = 1024))]
    pub threads: Option<u16>,
    /// Maximum time to receive all headers of a request. Read at startup only.
    pub header_timeout: DurationText,
    /// A keep-alive connection without a request is closed after this time. Read at
    /// startup only.
    pub idle_timeout: DurationText,
    /// Maximum number of concurrent connections. Read at startup only.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_connections: u32,
    /// Maximum number of concurrent connections from one IP address; default:
    /// `max_connections`, since all may come from one load balancer. Read at startup
    /// only.
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_connections_per_address: Option<u32>,
    /// Maximum total size of the request bodies in memory, at least `max_body`. A body is held
    /// until its response begins. Beyond this size, new requests get 503 (Anthropic: 529).
    /// Default: an eighth of `max_memory`, at most `1GiB`, and at least twice `max_body`.
    pub max_held_bodies: Option<ByteSize>,
    /// Maximum total size of the cached responses; default: an eighth of `max_memory`, at most
    /// `256MiB`. Read at startup only.
    pub cache_size: Option<ByteSize>,
    /// Maximum number of concurrent requests. Further ones get 503 (Anthropic: 529).
    #[schemars(range(min = 1, max = 10_000_000))]
    pub max_requests: u32,
    /// A thread sheds load when new requests have waited this long for it throughout one second.
    pub max_thread_delay: DurationText,
    /// The node's memory limit. Above it, new requests get 503 (Anthropic: 529). It also sizes bodies,
    /// queues and caches. Default: 90 % of the container's limit, or no limit.
    pub max_memory: Option<ByteSize>,
    /// Minimum upload rate of a request body, per second.
    pub body_min_rate: ByteSize,
    /// Maximum nesting depth of a JSON body.
    #[schemars(range(min = 1, max = 10_000))]
    pub max_json_depth: u32,
    /// Maximum number of values in a JSON body that is translated or gets MCP tools. A larger request
    /// that needs translation goes to its next choice or gets 400. One that needs MCP tools gets 413.
    #[schemars(range(min = 1, max = 100_000_000))]
    pub max_json_values: u32,
    /// A client that reads nothing for this long is disconnected.
    pub write_stall: DurationText,
    /// Tyr sends a keep-alive comment on a stream that is silent for this long.
    pub keep_alive: DurationText,
    /// Web pages that may call the data port from a browser; default: none.
    pub cors: Option<Cors>,
}

impl Default for Server {
    fn default() -> Self {
        Server {
            listen: Listen(vec![AddressText("127.0.0.1:8080".to_owned())]),
            admin_listen: AddressText("127.0.0.1:9090".to_owned()),
            health_listen: None,
            max_body: None,
            drain_grace: None,
            shutdown_delay: None,
            tls: None,
            admin_tls: None,
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            private_networks: None,
            outbound_proxy: None,
            data_dir: AddressText("data".to_owned()),
            upgrade_socket: None,
            threads: None,
            header_timeout: DurationText::seconds(10),
            idle_timeout: DurationText::seconds(60),
            max_connections: 10_000,
            max_connections_per_address: None,
            cache_size: None,
            max_held_bodies: None,
            max_requests: 10_000,
            max_thread_delay: DurationText::millis(500),
            max_memory: None,
            body_min_rate: ByteSize::kib(1),
            max_json_depth: 128,
            max_json_values: 250_000,
            write_stall: DurationText::seconds(60),
            keep_alive: DurationText::seconds(15),
            cors: None,
        }
    }
}

/// Cross-origin requests of browsers.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Cors {
    /// Origins of web pages, such as `https://app.example`. Wildcards and paths are not allowed.
    #[schemars(length(min = 1))]
    pub origins: Vec<String>,
}

/// One address, or a list of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen(pub Vec<AddressText>);

impl<'de> Deserialize<'de> for Listen {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = super::retry::Texts::deserialize(deserializer)?;
        Ok(Listen(texts.0.into_iter().map(AddressText).collect()))
    }
}

impl Serialize for Listen {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.as_slice() {
            [only] => only.serialize(serializer),
            all => all.serialize(serializer),
        }
    }
}

super::text::inline_schema!(Listen, {
    "type": ["string", "array"],
    "minLength": 1,
    "minItems": 1,
    "$comment": crate::reference::TAKES_REFERENCES,
    "items": {"type": "string", "minLength": 1},
});

/// A certificate and its key, PEM. Renewed files are used within seconds.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerTls {
    /// The certificate chain: `file.PATH` or a path.
    pub cert: AddressText,
    /// The certificate's private key: `file.PATH` or a path. RSA, P-256, P-384 and Ed25519 work,
    /// without a passphrase.
    pub key: AddressText,
    /// CAs for mutual TLS: `file.PATH` or a path. If set, clients need a certificate from one of them.
    /// Read at startup only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_ca: Option<AddressText>,
}

/// The HTTP proxy for outbound calls.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OutboundProxy {
    /// `http://[USER:PASSWORD@]HOST:PORT`, with percent-encoded credentials. SOCKS and TLS to the
    /// proxy are not supported.
    pub url: Option<SecretText>,
    /// Hosts that Tyr connects to directly: domains with their subdomains, addresses and networks,
    /// each with an optional port, or `*`. Loopback addresses are exempt only if they are listed.
    pub no_proxy: Vec<String>,
    /// If true, `HTTPS_PROXY`, `HTTP_PROXY` and `ALL_PROXY` apply unless `url` is set, and
    /// `NO_PROXY` extends `no_proxy`.
    pub from_environment: bool,
}
