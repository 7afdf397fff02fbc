//! Outbound proxies, and the TLS settings of providers and MCP servers.

use gateway_net::upstream::{ClientIdentity, ClientTls, ProxyChoice, Secret, UpstreamError};
use outbound::{OutboundProxy, ProxyRules};

use super::Checks;
use super::url::PrivateNetworks;
use crate::encryption::{SecretContext, is_sealed};
use crate::file;
use crate::problem::FieldPath;
use crate::reference::References;

/// Resolves `server.outbound_proxy`; `None` if the file does not mention it.
pub(super) fn proxy_rules(checks: &mut Checks<'_>, server: &file::Server) -> Option<ProxyRules> {
    let at = FieldPath::root().key("server").key("outbound_proxy");
    let settings = server.outbound_proxy.as_ref()?;
    let environment = match checks.references {
        References::Resolve(environment) if settings.from_environment => Some(environment),
        _ => None,
    };
    let variable = |name| environment?.proxy_variable(name);
    let mut proxy = |name| {
        let (field, subject, url) = match &settings.url {
            Some(url) => (
                "url",
                "the URL".to_owned(),
                checks.read(&at.key("url"), &url.0)?,
            ),
            None => {
                let (name, url) = variable(name).or_else(|| variable("ALL_PROXY"))?;
                ("from_environment", name, url)
            }
        };
        let parsed = OutboundProxy::parse(&url);
        parsed
            .map_err(|error| checks.problem(&at.key(field), format!("{subject} {error}")))
            .ok()
    };
    let https = proxy("HTTPS_PROXY");
    let http = if settings.url.is_some() {
        https.clone()
    } else {
        proxy("HTTP_PROXY")
    };
    let mut no_proxy = settings.no_proxy.clone();
    no_proxy.extend(variable("NO_PROXY").map(|(_, hosts)| hosts));
    Some(ProxyRules {
        http,
        https,
        no_proxy: no_proxy.join(","),
    })
}

pub(super) fn provider_proxy(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    provider: &file::Provider,
    private: &PrivateNetworks,
) -> Option<ProxyChoice> {
    let at = at.key("proxy");
    let context = SecretContext::new("provider", &provider.name, "proxy");
    let url = read_secret(checks, &at, provider.proxy.as_ref()?, &context)?;
    let proxy = checks.ok_or_report(&at, OutboundProxy::parse(url.expose()))?;
    Some(ProxyChoice::Own(proxy, private.egress_rule(true)))
}

/// Resolves `tls` of the entity at `at`, which has this kind and name in the store.
pub(super) fn client_tls(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    kind: &str,
    name: &str,
    tls: Option<&file::ProviderTls>,
) -> ClientTls {
    let Some(tls) = tls else {
        return ClientTls::default();
    };
    let at = at.key("tls");
    if tls.cert.is_some() != tls.key.is_some() {
        checks.problem(&at, "a client certificate needs both `cert` and `key`");
    } else if tls.cert.is_none() && tls.ca.is_none() {
        checks.problem(&at, "needs `ca`, or `cert` and `key`");
    }
    let [ca_pem, chain_pem] = [("ca", &tls.ca), ("cert", &tls.cert)].map(|(field, text)| {
        Some(
            checks
                .read(&at.key(field), &text.as_ref()?.0)?
                .into_bytes()
                .into(),
        )
    });
    let context = SecretContext::new(kind, name, "tls/key");
    let key = tls
        .key
        .as_ref()
        .and_then(|key| read_secret(checks, &at.key("key"), key, &context));
    let identity = chain_pem
        .zip(key)
        .map(|(chain_pem, key_pem)| ClientIdentity { chain_pem, key_pem });
    let resolved = ClientTls { ca_pem, identity };
    match resolved.build() {
        Ok(_) => {}
        Err(UpstreamError::Certificate(field)) => {
            checks.problem(&at.key(field), "contains no PEM certificate")
        }
        Err(error) => checks.problem(&at, error.to_string()),
    }
    resolved
}

/// Reads a secret that may have several lines; `None` if references are skipped.
fn read_secret(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    text: &file::SecretText,
    context: &SecretContext<'_>,
) -> Option<Secret> {
    if is_sealed(&text.0) {
        Some(checks.credential(at, &text.0, context))
    } else {
        checks.read(at, &text.0).map(Secret::new)
    }
}
