//! Discovery by etcd: each node keeps a key with a lease, and watches the keys of the others.
//!
//! Uses the JSON form of etcd's gRPC API. The endpoints are tried in turn.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use ::http::Method;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Deserialize;
use serde_json::{Value, json};

use super::http::JsonClient;
use super::{Candidates, DiscoveryError, EtcdConfig, Registration};

/// After this time without a renewal, etcd removes the key of a node.
const LEASE: Duration = Duration::from_secs(30);
const RENEW: Duration = Duration::from_secs(10);

/// How long a watch may be silent before it is reopened, in case its connection is dead.
const SILENCE: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
struct Token {
    token: String,
}

#[derive(Debug, Deserialize)]
struct Lease {
    #[serde(rename = "ID")]
    id: String,
}

#[derive(Debug, Deserialize)]
struct Renewal {
    result: Remaining,
}

#[derive(Debug, Deserialize)]
struct Remaining {
    /// The remaining seconds of the lease. etcd omits the field if the lease has expired.
    #[serde(rename = "TTL")]
    ttl: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Range {
    header: Header,
    #[serde(default)]
    kvs: Vec<KeyValue>,
}

#[derive(Debug, Deserialize)]
struct Header {
    revision: String,
}

#[derive(Debug, Deserialize)]
struct KeyValue {
    #[serde(default)]
    value: String,
}

pub(super) async fn look(
    etcd: &EtcdConfig,
    own: &Registration,
    timeout: Duration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let mut last = DiscoveryError::Reply("no endpoint of etcd is configured");
    for endpoint in &etcd.endpoints {
        let Err(error) = use_endpoint(endpoint, etcd, own, timeout, candidates).await;
        last = error;
    }
    Err(last)
}

async fn use_endpoint(
    endpoint: &str,
    etcd: &EtcdConfig,
    own: &Registration,
    timeout: Duration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    let client = sign_in(endpoint, etcd, timeout).await?;
    let folder = prefix(etcd);
    tokio::try_join!(
        register(&client, endpoint, &folder, own),
        follow(&client, endpoint, &folder, candidates),
    )
    .map(|(never, _)| never)
}

pub(super) async fn deregister(
    etcd: &EtcdConfig,
    own: &Registration,
    timeout: Duration,
) -> Result<(), DiscoveryError> {
    let key = json!({"key": BASE64.encode(prefix(etcd) + &own.id)});
    let mut result = Ok(());
    for endpoint in &etcd.endpoints {
        let delete = async {
            let client = sign_in(endpoint, etcd, timeout).await?;
            let _: Value = client
                .post(&format!("{endpoint}/v3/kv/deleterange"), &key)
                .await?;
            Ok(())
        };
        result = delete.await;
        if result.is_ok() {
            break;
        }
    }
    result
}

fn prefix(etcd: &EtcdConfig) -> String {
    format!("/services/{}/", etcd.service)
}

async fn sign_in(
    endpoint: &str,
    etcd: &EtcdConfig,
    timeout: Duration,
) -> Result<JsonClient, DiscoveryError> {
    let mut client = JsonClient::new(etcd.ca_pem.as_deref(), timeout)?;
    if let Some((name, password)) = &etcd.user {
        let uri = format!("{endpoint}/v3/auth/authenticate");
        let user = json!({"name": name, "password": password});
        let Token { token } = client.post(&uri, &user).await?;
        client = client.with_token(&token)?;
    }
    Ok(client)
}

async fn register(
    client: &JsonClient,
    endpoint: &str,
    folder: &str,
    own: &Registration,
) -> Result<Infallible, DiscoveryError> {
    let grant = json!({"TTL": LEASE.as_secs()});
    let uri = format!("{endpoint}/v3/lease/grant");
    let Lease { id } = client.post(&uri, &grant).await?;
    let key = BASE64.encode(format!("{folder}{}", own.id));
    let value = BASE64.encode(own.gossip.to_string());
    let entry = json!({"key": key, "value": value, "lease": id});
    loop {
        // The key is written again at each renewal, because it can be deleted while its lease lives.
        let _: Value = client
            .post(&format!("{endpoint}/v3/kv/put"), &entry)
            .await?;
        tokio::time::sleep(RENEW).await;
        let uri = format!("{endpoint}/v3/lease/keepalive");
        let Renewal { result } = client.post(&uri, &json!({"ID": id})).await?;
        if result.ttl.is_none() {
            return Err(DiscoveryError::Reply(
                "the lease of this node in etcd expired",
            ));
        }
    }
}

async fn follow(
    client: &JsonClient,
    endpoint: &str,
    folder: &str,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    // `0` is the character after `/`, so the range has exactly the keys of the folder.
    let end = format!("{}0", folder.trim_end_matches('/'));
    let (key, end) = (BASE64.encode(folder), BASE64.encode(end));
    let all = json!({"key": key, "range_end": end});
    loop {
        let range: Range = client
            .post(&format!("{endpoint}/v3/kv/range"), &all)
            .await?;
        candidates.publish(range.kvs.iter().filter_map(KeyValue::gossip));
        let seen: i64 = range.header.revision.parse().unwrap_or(0);
        let watch = json!({"create_request": {
            "key": key, "range_end": end, "start_revision": (seen + 1).to_string(),
        }});
        let uri = format!("{endpoint}/v3/watch");
        let mut events = client
            .lines(Method::POST, &uri, watch.to_string().into())
            .await?;
        // The first message only confirms the watch. After the next event or a timeout, the loop
        // reads all keys again.
        let _: Option<Value> = events.next(SILENCE).await?;
        let _: Option<Value> = events.next(SILENCE).await?;
    }
}

impl KeyValue {
    fn gossip(&self) -> Option<SocketAddr> {
        let value = BASE64.decode(&self.value).ok()?;
        std::str::from_utf8(&value).ok()?.parse().ok()
    }
}
