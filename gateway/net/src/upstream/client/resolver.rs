//! Name lookups under an egress rule.
//!
//! Only addresses from here are dialled, so DNS rebinding cannot bypass the rule.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use super::ClientKey;
use super::addresses::Resolve;
use crate::upstream::EgressRule;
use crate::upstream::error::ConnectError;

/// Networks that require a proxy often drop queries for outside names.
const PROXIED_LOOKUP_TIME: Duration = Duration::from_millis(200);

/// Finds the addresses of a server, or of its proxy, with the resolver of the system.
pub(super) struct SystemResolver(pub(super) ClientKey);

#[async_trait]
impl Resolve for SystemResolver {
    async fn resolve(&self) -> Result<Vec<SocketAddr>, ConnectError> {
        let server = allowed_addresses(self.0.address(), &self.0.rule);
        let Some((proxy, proxy_rule)) = self.0.selected_proxy() else {
            return server.await;
        };
        // The proxy resolves the name itself. The rule applies as far as this node can tell.
        match tokio::time::timeout(PROXIED_LOOKUP_TIME, server).await {
            Ok(denied @ Err(ConnectError::Denied { .. })) => denied,
            _ => allowed_addresses(proxy.address(), &proxy_rule).await,
        }
    }
}

/// Looks up `host:port`.
async fn allowed_addresses(
    name: String,
    rule: &EgressRule,
) -> Result<Vec<SocketAddr>, ConnectError> {
    let found = tokio::net::lookup_host(&name).await.map_err(|source| {
        let (host, _) = name.rsplit_once(':').unwrap_or_default();
        ConnectError::Unresolved {
            host: host.to_owned(),
            source: Arc::new(source),
        }
    })?;
    let (allowed, denied): (Vec<_>, Vec<_>) = found.partition(|it| rule.allows(it.ip()));
    if !allowed.is_empty() {
        return Ok(allowed);
    }
    let address = denied.first().ok_or(ConnectError::NoAddress)?.ip();
    let why = rule.refusal(address).unwrap_or_default();
    Err(ConnectError::Denied { address, why })
}
