//! Checks the URLs that the gateway connects to.

use std::net::IpAddr;

use http::Uri;

use crate::upstream::{EgressRule, Secret, is_loopback_host};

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
    let rule = match allow_private {
        true => EgressRule::AllowPrivate,
        false => EgressRule::PublicOnly,
    };
    let literal = host.trim_start_matches('[').trim_end_matches(']');
    let refused = match literal.parse::<IpAddr>() {
        Ok(address) => !rule.allows(address),
        Err(_) => !allow_private && is_loopback_host(host),
    };
    match (refused, allow_private) {
        (false, _) => Ok(uri),
        (true, false) => Err(
            "is a loopback or private address: to allow it, set `allow_private_addresses: true`",
        ),
        (true, true) => Err("is a cloud metadata address, which is always blocked"),
    }
}

/// Parses a URL that may have a query. The query is returned apart, so that no log shows it.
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
