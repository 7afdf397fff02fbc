//! Discovery by Consul: registers this node with a TTL check, and waits for changes of the service
//! by blocking queries.
//!
//! Nodes whose check fails are included, because the agent may be the one that is wrong. Consul
//! removes a node whose check has failed for [`FORGOTTEN`].

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};

use super::http::{JsonClient, query};
use super::{Candidates, ConsulConfig, DiscoveryError, Registration};

/// The TTL of the check, and how often it is renewed.
const TTL: &str = "15s";
const RENEW: Duration = Duration::from_secs(5);

/// After this time Consul removes a node that no longer renews its check.
const FORGOTTEN: &str = "10m";

/// How long the agent may hold a query without a change.
const BLOCK: Duration = Duration::from_secs(60);

/// Consul adds up to a sixteenth to the time of a blocking query.
const BLOCK_JITTER: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    node: Host,
    service: Service,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Host {
    address: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    /// Empty if it is that of the host.
    #[serde(default)]
    address: String,
    port: u16,
}

pub(super) async fn look(
    agent: &ConsulConfig,
    own: &Registration,
    timeout: Duration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let client = client(agent, timeout)?;
    tokio::try_join!(
        register(&client, agent, own),
        follow(&client, agent, candidates),
    )
    .map(|(never, _)| never)
}

pub(super) async fn deregister(
    agent: &ConsulConfig,
    own: &Registration,
    timeout: Duration,
) -> Result<(), DiscoveryError> {
    let id = service_id(agent, own);
    let uri = format!("{}/v1/agent/service/deregister/{id}", agent.address);
    Ok(client(agent, timeout)?.put(&uri, &Value::Null).await?)
}

fn client(agent: &ConsulConfig, timeout: Duration) -> Result<JsonClient, DiscoveryError> {
    let mut client = JsonClient::new(agent.ca_pem.as_deref(), timeout)?;
    if let Some(token) = &agent.token {
        client = client.with_credential("x-consul-token", token)?;
    }
    Ok(client)
}

fn service_id(agent: &ConsulConfig, own: &Registration) -> String {
    format!("{}-{}", agent.service, own.id)
}

/// Registers this node and renews its check. Fails if the agent no longer knows the check.
async fn register(
    client: &JsonClient,
    agent: &ConsulConfig,
    own: &Registration,
) -> Result<Infallible, DiscoveryError> {
    let id = service_id(agent, own);
    let service = json!({
        "ID": id,
        "Name": agent.service,
        "Address": own.gossip.ip().to_string(),
        "Port": own.gossip.port(),
        "Check": {
            "CheckID": id,
            "TTL": TTL,
            "Status": "passing",
            "DeregisterCriticalServiceAfter": FORGOTTEN,
        },
    });
    let address = &agent.address;
    let registration = format!("{address}/v1/agent/service/register?replace-existing-checks=true");
    client.put(&registration, &service).await?;
    loop {
        tokio::time::sleep(RENEW).await;
        let renewal = format!("{address}/v1/agent/check/pass/{id}");
        client.put(&renewal, &Value::Null).await?;
    }
}

async fn follow(
    client: &JsonClient,
    agent: &ConsulConfig,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let mut index = 0_u64;
    loop {
        let wait = format!("{}s", BLOCK.as_secs());
        let parameters = query(&[("index", &index.to_string()), ("wait", &wait)]);
        let service = &agent.service;
        let uri = format!("{}/v1/health/service/{service}?{parameters}", agent.address);
        let (headers, entries): (_, Vec<Entry>) =
            client.long_poll(&uri, BLOCK + BLOCK_JITTER).await?;
        candidates.publish(entries.iter().filter_map(Entry::gossip));
        let next = headers
            .get("x-consul-index")
            .and_then(|index| index.to_str().ok()?.parse::<u64>().ok())
            .ok_or(DiscoveryError::Reply("the reply of Consul has no index"))?;
        // An index that went back, as after a restart of Consul, begins again.
        index = if next < index { 0 } else { next.max(1) };
    }
}

impl Entry {
    fn gossip(&self) -> Option<SocketAddr> {
        let address = match self.service.address.as_str() {
            "" => &self.node.address,
            address => address,
        };
        let ip: IpAddr = address.parse().ok()?;
        Some(SocketAddr::new(ip, self.service.port))
    }
}
