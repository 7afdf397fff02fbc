//! Checks the URLs that the gateway connects to.

use std::net::IpAddr;
use std::sync::Arc;

use gateway_net::upstream::{EgressRule, Secret, is_loopback_host};
use http::Uri;
use http::uri::Scheme;
use ipnet::IpNet;

use super::Checks;
use crate::problem::FieldPath;

/// The private networks that providers and MCP servers may be in. `None` allows all of them.
pub(super) struct PrivateNetworks(pub(super) Option<Arc<[IpNet]>>);

impl PrivateNetworks {
    /// Returns the rule that decides which addresses a provider or MCP server may resolve to.
    pub(super) fn egress_rule(&self, allow_private_addresses: bool) -> EgressRule {
        match &self.0 {
            Some(listed) if allow_private_addresses => EgressRule::AllowNetworks(listed.clone()),
            _ => EgressRule::new(allow_private_addresses),
        }
    }

    /// Warns if the URL has a private IP address outside `server.private_networks`.
    pub(super) fn check(&self, checks: &mut Checks<'_>, at: &FieldPath, uri: &Uri) {
        let address = uri.host().and_then(literal_address);
        if let Some(address) = address.filter(|it| !self.egress_rule(true).allows(*it)) {
            let message = format!(
                "{address} is in none of `server.private_networks`: requests to it will fail"
            );
            checks.warning(at, message);
        }
    }
}

const UNENCRYPTED: &str = "would be used without encryption: write `https://`, or set `allow_private_addresses: true` if the server is in your own network";

impl Checks<'_> {
    /// Reports `http://` for a server on the internet, and returns the URL with `https://` instead.
    pub(super) fn require_tls(&mut self, at: &FieldPath, uri: Uri, allow_private: bool) -> Uri {
        if allow_private || uri.scheme() != Some(&Scheme::HTTP) {
            return uri;
        }
        self.unsafe_setting(at, UNENCRYPTED);
        let mut parts = uri.into_parts();
        parts.scheme = Some(Scheme::HTTPS);
        Uri::from_parts(parts).unwrap_or_default()
    }
}

/// Returns true if the URL's host is clearly not on the internet: a private IP address, a name without
/// dots, or a name in an internal domain such as `.svc`.
pub(super) fn is_private_host(uri: &Uri) -> bool {
    const DOMAINS: [&str; 6] = [
        ".consul",
        ".home.arpa",
        ".internal",
        ".local",
        ".localhost",
        ".svc",
    ];
    let host = uri
        .host()
        .unwrap_or_default()
        .trim_end_matches('.')
        .to_ascii_lowercase();
    match literal_address(&host) {
        Some(address) => !EgressRule::PublicOnly.allows(address),
        None => !host.contains('.') || DOMAINS.iter().any(|domain| host.ends_with(domain)),
    }
}

pub(super) fn literal_address(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[')
        .trim_end_matches(']')
        .parse()
        .ok()
}

/// Parses a base URL. Errors never contain the text, which may include a password.
pub(super) fn parse_url(text: &str, allow_private: bool) -> Result<Uri, &'static str> {
    let uri: Uri = text
        .parse()
        .map_err(|_| "is not a URL that begins with http:// or https://")?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("must begin with http:// or https://");
    }
    let authority = uri.authority().ok_or("names no host")?;
    if authority.as_str().contains('@') {
        return Err("must not carry a user or password");
    }
    let host = authority.host();
    if host.is_empty() {
        return Err("names no host");
    }
    if uri.query().is_some() || text.contains('#') {
        return Err("must not carry a query or fragment");
    }
    let rule = EgressRule::new(allow_private);
    let refused = match literal_address(host) {
        Some(address) => !rule.allows(address),
        None => !allow_private && is_loopback_host(host),
    };
    match (refused, allow_private) {
        (false, _) => Ok(uri),
        (true, false) => Err(
            "is a loopback or private address: to allow it, set `allow_private_addresses: true`",
        ),
        (true, true) => Err("is a cloud metadata address, which is always blocked"),
    }
}

/// Parses a URL that may have a query. The query is returned separately as a secret, so that no log
/// shows it.
pub(super) fn parse_url_with_query(
    text: &str,
    allow_private: bool,
) -> Result<(Uri, Option<Secret>), &'static str> {
    let Some((base, query)) = text.split_once('?') else {
        return Ok((parse_url(text, allow_private)?, None));
    };
    let uri = parse_url(base, allow_private)?;
    if query.contains('#') || text.parse::<Uri>().is_err() {
        return Err("has a query with characters that must be percent-encoded");
    }
    Ok((uri, Some(Secret::new(query.to_owned()))))
}
