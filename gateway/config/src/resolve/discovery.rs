//! `cluster.discovery`: how a node finds the other nodes.

use std::path::PathBuf;
use std::time::Duration;

use ::cluster::{
    ConsulConfig, DiscoveryConfig, DiscoveryMethod, EtcdConfig, KubernetesConfig,
    KubernetesResource,
};
use http::Uri;
use ipnet::IpNet;

use super::Checks;
use super::cluster::{NAME_EXPECTED, is_plain_name};
use super::url::is_private_host;
use crate::file::{Discovery, DiscoveryType};
use crate::load::Document;
use crate::problem::FieldPath;
use crate::reference::References;

/// The service account that Kubernetes mounts into each pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The address of the Kubernetes API if `KUBERNETES_SERVICE_HOST` is not set.
const API: &str = "kubernetes.default.svc:443";

const SERVICE: &str = "tyr";

/// The longest name of a service in multicast DNS (RFC 6763, section 7.2).
const MDNS_NAME_MAX: usize = 15;

/// The fields that belong to specific discovery methods, with those methods.
const FIELDS: [(&str, &[DiscoveryType]); 11] = [
    ("k8s_namespace", &[DiscoveryType::Kubernetes]),
    ("k8s_label_selector", &[DiscoveryType::Kubernetes]),
    ("dns_names", &[DiscoveryType::Dns]),
    ("consul_address", &[DiscoveryType::Consul]),
    ("consul_token", &[DiscoveryType::Consul]),
    ("etcd_endpoints", &[DiscoveryType::Etcd]),
    ("etcd_username", &[DiscoveryType::Etcd]),
    ("etcd_password", &[DiscoveryType::Etcd]),
    ("ca", &[DiscoveryType::Consul, DiscoveryType::Etcd]),
    ("udp_broadcast_port", &[DiscoveryType::Udp]),
    ("mdns_service", &[DiscoveryType::Mdns]),
];

/// Resolves `cluster.discovery`. Returns `None` if discovery is disabled. `port` is this node's gossip port.
pub(super) fn discovery(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    document: &Document,
    port: u16,
) -> Option<DiscoveryConfig> {
    let discovery = &document.file.cluster.discovery;
    if !discovery.enabled {
        return None;
    }
    let Some(kind) = discovery.kind else {
        checks.problem(&at.key("type"), "is required with `enabled: true`");
        return None;
    };
    for (field, kinds) in FIELDS {
        if !kinds.contains(&kind) && document.has(&at.key(field)) {
            let kind = serde_json::json!(kind);
            let kind = kind.as_str().unwrap_or_default();
            let message = format!("has no effect with `type: {kind}`: remove it");
            checks.problem(&at.key(field), message);
        }
    }
    // These two names become parts of URLs, so they must need no escaping.
    for (field, text) in [
        ("service_name", &discovery.service_name),
        ("k8s_namespace", &discovery.k8s_namespace),
    ] {
        if text.as_ref().is_some_and(|text| !is_plain_name(text)) {
            checks.problem(&at.key(field), NAME_EXPECTED);
        }
    }
    let timeout = discovery.dial_timeout.as_ref();
    let timeout = timeout.map(|length| checks.positive(&at.key("dial_timeout"), length));
    Some(DiscoveryConfig {
        method: method(checks, at, discovery, kind)?,
        port: discovery.bind_port.unwrap_or(port),
        timeout: timeout.unwrap_or(Duration::from_secs(10)),
        allowed: allowed(checks, &at.key("allowed_address_space"), discovery),
    })
}

fn method(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    discovery: &Discovery,
    kind: DiscoveryType,
) -> Option<DiscoveryMethod> {
    let service = discovery.service_name.as_deref().unwrap_or(SERVICE);
    Some(match kind {
        DiscoveryType::Kubernetes => {
            DiscoveryMethod::Kubernetes(kubernetes(checks, discovery, service))
        }
        DiscoveryType::Dns => {
            let names = discovery.dns_names.iter().enumerate();
            let at = at.key("dns_names");
            let names: Vec<String> = names
                .filter_map(|(index, name)| checks.read(&at.index(index), &name.0))
                .collect();
            if discovery.dns_names.is_empty() {
                checks.problem(&at, "needs a name");
            }
            DiscoveryMethod::Dns { names }
        }
        DiscoveryType::Consul => {
            let address = discovery.consul_address.as_ref();
            let address = address.map_or("localhost:8500", |address| &address.0);
            let token = discovery.consul_token.as_ref();
            let token = token.map(|token| secret(checks, &at.key("consul_token"), &token.0));
            DiscoveryMethod::Consul(ConsulConfig {
                address: url(checks, discovery, &at.key("consul_address"), address)?,
                service: service.to_owned(),
                token,
                ca_pem: ca(checks, at, discovery),
            })
        }
        DiscoveryType::Etcd => DiscoveryMethod::Etcd(etcd(checks, at, discovery, service)),
        DiscoveryType::Udp => {
            let at = at.key("udp_broadcast_port");
            let Some(port) = discovery.udp_broadcast_port else {
                checks.problem(&at, "is required with `type: udp`");
                return None;
            };
            DiscoveryMethod::Udp { port }
        }
        DiscoveryType::Mdns => mdns(checks, at, discovery, service),
    })
}

fn mdns(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    discovery: &Discovery,
    service: &str,
) -> DiscoveryMethod {
    let default = format!("_{service}._tcp");
    let service = discovery.mdns_service.as_ref().unwrap_or(&default);
    let service = service.trim_end_matches('.').trim_end_matches(".local");
    let at = at.key("mdns_service");
    match service
        .strip_prefix('_')
        .and_then(|it| it.strip_suffix("._tcp"))
    {
        None => checks.problem(&at, "expected a service type such as `_tyr._tcp`"),
        // This is only a warning, because `cluster.peers` may be enough to join.
        Some(name) if name.len() > MDNS_NAME_MAX => {
            let message = format!("finds no nodes: shorten `{name}` to {MDNS_NAME_MAX} characters");
            checks.warning(&at, message);
        }
        Some(_) => {}
    }
    DiscoveryMethod::Mdns {
        service: service.to_owned(),
    }
}

fn kubernetes(checks: &Checks<'_>, discovery: &Discovery, service: &str) -> KubernetesConfig {
    let variable = |name: &str| match checks.references {
        References::Resolve(environment) => environment.secret(&format!("env.{name}")).ok(),
        References::Skip => None,
    };
    let api = match variable("KUBERNETES_SERVICE_HOST") {
        Some(host) => {
            let port = variable("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned());
            if host.contains(':') {
                format!("[{host}]:{port}")
            } else {
                format!("{host}:{port}")
            }
        }
        None => API.to_owned(),
    };
    let namespace = discovery.k8s_namespace.as_deref().unwrap_or("default");
    KubernetesConfig {
        api: format!("https://{api}"),
        account: PathBuf::from(ACCOUNT),
        namespace: namespace.to_owned(),
        resource: match &discovery.k8s_label_selector {
            Some(selector) => KubernetesResource::Pods {
                label_selector: selector.clone(),
            },
            None => KubernetesResource::Endpoints {
                service: service.to_owned(),
            },
        },
    }
}

fn etcd(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    discovery: &Discovery,
    service: &str,
) -> EtcdConfig {
    let at_endpoints = at.key("etcd_endpoints");
    if discovery.etcd_endpoints.is_empty() {
        checks.problem(&at_endpoints, "needs an address");
    }
    let endpoints = discovery.etcd_endpoints.iter().enumerate();
    let endpoints = endpoints
        .filter_map(|(index, address)| {
            url(checks, discovery, &at_endpoints.index(index), &address.0)
        })
        .collect();
    let user = match (&discovery.etcd_username, &discovery.etcd_password) {
        (Some(name), Some(password)) => {
            let password = secret(checks, &at.key("etcd_password"), &password.0);
            Some((name.clone(), password))
        }
        (None, None) => None,
        _ => {
            let message = "set both `etcd_username` and `etcd_password`, or neither";
            checks.problem(&at.key("etcd_username"), message);
            None
        }
    };
    EtcdConfig {
        endpoints,
        service: service.to_owned(),
        user,
        ca_pem: ca(checks, at, discovery),
    }
}

fn secret(checks: &mut Checks<'_>, at: &FieldPath, text: &str) -> String {
    checks.secret(at, text, 1).expose().to_owned()
}

fn ca(checks: &mut Checks<'_>, at: &FieldPath, discovery: &Discovery) -> Option<String> {
    let ca = discovery.ca.as_ref()?;
    checks.read(&at.key("ca"), &ca.0)
}

/// Returns the URL of `host:port` or of an `http` or `https` URL, without a path.
fn url(
    checks: &mut Checks<'_>,
    discovery: &Discovery,
    at: &FieldPath,
    text: &str,
) -> Option<String> {
    let address = checks.read(at, text)?;
    let address = address.trim_end_matches('/');
    let url = if address.contains("://") {
        address.to_owned()
    } else {
        format!("http://{address}")
    };
    let valid = url.parse::<Uri>().is_ok_and(|uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
            && matches!(uri.path(), "" | "/")
            && !url.contains(['@', '?'])
    });
    if !valid {
        let shown = address.escape_debug();
        let message = format!("expected `host:port` or an http or https URL, found `{shown}`");
        checks.problem(at, message);
    }
    if discovery.ca.is_some() && url.starts_with("http://") {
        checks.warning(
            at,
            "is used without TLS although `ca` is set: write `https://HOST:PORT`",
        );
    }
    if let Ok(uri) = url.parse::<Uri>()
        && (discovery.consul_token.is_some() || discovery.etcd_password.is_some())
    {
        let is_private = discovery.allow_private_addresses || is_private_host(&uri);
        checks.require_tls(at, uri, is_private);
    }
    valid.then_some(url)
}

fn allowed(checks: &mut Checks<'_>, at: &FieldPath, discovery: &Discovery) -> Vec<IpNet> {
    let mut allowed = Vec::new();
    for (index, text) in discovery.allowed_address_space.iter().enumerate() {
        match text.trim().parse() {
            Ok(network) => allowed.push(network),
            Err(_) => {
                let shown = text.escape_debug();
                let message = format!("expected a network such as `10.0.0.0/8`, found `{shown}`");
                checks.problem(&at.index(index), message);
            }
        }
    }
    allowed
}
