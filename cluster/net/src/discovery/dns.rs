//! Discovery by DNS: resolves the names again whenever a record expires.
//!
//! A name that begins with `_` is looked up as SRV record, which also has the port. Any other name
//! stands for all of its addresses, as that of a headless service does.

use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hickory_resolver::TokioResolver;
use hickory_resolver::config::LookupIpStrategy;
use hickory_resolver::lookup_ip::LookupIp;
use hickory_resolver::proto::rr::RData;

use super::{Candidates, DiscoveryError};

/// Bounds of the interval between two lookups, whatever the records say.
const SHORTEST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(60);

/// The result of a lookup.
struct Resolved {
    addresses: Vec<SocketAddr>,
    expires: Instant,
}

impl Resolved {
    fn new(lookup: &LookupIp, port: u16) -> Self {
        Resolved {
            addresses: lookup.iter().map(|ip| SocketAddr::new(ip, port)).collect(),
            expires: lookup.valid_until(),
        }
    }
}

pub(super) async fn look(
    names: &[String],
    port: u16,
    timeout: Duration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let mut builder = TokioResolver::builder_tokio()?;
    let options = builder.options_mut();
    options.timeout = timeout;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    let resolver = builder.build()?;
    loop {
        let mut results = Vec::new();
        for name in names {
            results.push(if name.starts_with('_') {
                services(&resolver, name).await
            } else {
                addresses(&resolver, name, port).await
            });
        }
        let found = merge(results, Instant::now() + LONGEST)?;
        candidates.publish(found.addresses);
        let wait = found.expires.saturating_duration_since(Instant::now());
        tokio::time::sleep(wait.clamp(SHORTEST, LONGEST)).await;
    }
}

/// Resolves `name`, which may have a port.
async fn addresses(
    resolver: &TokioResolver,
    name: &str,
    port: u16,
) -> Result<Resolved, DiscoveryError> {
    let (host, port) = match name.rsplit_once(':') {
        Some((host, own)) => (host, own.parse().unwrap_or(port)),
        None => (name, port),
    };
    Ok(Resolved::new(&resolver.lookup_ip(host).await?, port))
}

async fn services(resolver: &TokioResolver, name: &str) -> Result<Resolved, DiscoveryError> {
    let lookup = resolver.srv_lookup(name).await?;
    let mut results = Vec::new();
    for record in lookup.answers() {
        if let RData::SRV(service) = &record.data {
            let found = resolver.lookup_ip(service.target.clone()).await;
            results.push(found.map(|it| Resolved::new(&it, service.port)));
        }
    }
    Ok(merge(results, lookup.valid_until())?)
}

/// Joins results. An error counts only if there is no address, because one is enough to join.
fn merge<E: Display>(
    results: Vec<Result<Resolved, E>>,
    mut expires: Instant,
) -> Result<Resolved, E> {
    let (mut addresses, mut failed) = (Vec::new(), None);
    for result in results {
        match result {
            Ok(found) => {
                addresses.extend(found.addresses);
                expires = expires.min(found.expires);
            }
            Err(error) => failed = Some(error),
        }
    }
    match failed {
        Some(error) if addresses.is_empty() => return Err(error),
        Some(error) => tracing::debug!(%error, "a name for discovery was not resolved"),
        None => {}
    }
    Ok(Resolved { addresses, expires })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_name_hides_no_other() {
        let (address, expires) = (SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
        let addresses = vec![address];
        let results = vec![Err("gone"), Ok(Resolved { addresses, expires })];
        let found = merge(results, expires + LONGEST).unwrap();
        assert_eq!((found.addresses, found.expires), (vec![address], expires));
        assert_eq!(merge(vec![Err("gone")], expires).err(), Some("gone"));
    }
}
