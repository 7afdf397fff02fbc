//! Discovery by the Kubernetes API: lists pods or EndpointSlices, then watches for changes.
//!
//! Pods that are not ready are included, or the first nodes of a cluster would wait for each other.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use ::http::{Method, StatusCode};
use bytes::Bytes;
use serde::Deserialize;

use super::http::{HttpError, JsonClient, query};
use super::{Candidates, DiscoveryError, KubernetesConfig, KubernetesResource};

/// How long the API server keeps a watch open.
const WATCH: Duration = Duration::from_secs(240);

/// Shortest interval between two watches, in case they end at once.
const BETWEEN: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
struct List {
    metadata: Metadata,
    #[serde(default)]
    items: Vec<Object>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
    uid: String,
}

/// A pod or an EndpointSlice.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Object {
    metadata: Metadata,
    status: PodStatus,
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodStatus {
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    phase: String,
}

#[derive(Debug, Deserialize)]
struct Endpoint {
    #[serde(default)]
    addresses: Vec<String>,
}

/// An event of a watch.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", content = "object", rename_all = "UPPERCASE")]
enum Event {
    Added(Object),
    Modified(Object),
    Deleted(Object),
    Bookmark(Object),
    Error(Status),
}

#[derive(Debug, Deserialize)]
struct Status {
    #[serde(default)]
    code: u16,
}

/// Why a watch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ended {
    /// The next one continues after the last event.
    Timeout,
    /// The API server has forgotten that event (410 Gone), so the list is needed again.
    Expired,
}

/// The objects that the API server has sent.
#[derive(Debug, Default)]
struct Known {
    version: String,
    /// The addresses of each object, by its UID.
    objects: BTreeMap<String, Vec<IpAddr>>,
}

pub(super) async fn look(
    api: &KubernetesConfig,
    port: u16,
    timeout: Duration,
    candidates: &mut Candidates<'_>,
) -> Result<Infallible, DiscoveryError> {
    loop {
        let list: List = client(api, timeout).await?.get(&uri(api, &[])).await?;
        let mut known = Known::default();
        for object in list.items {
            known.insert(object);
        }
        // The version of the whole list, not of one object.
        known.version = list.metadata.resource_version;
        candidates.publish(known.nodes(port));
        while watch(api, port, timeout, &mut known, candidates).await? == Ended::Timeout {
            tokio::time::sleep(BETWEEN).await;
        }
    }
}

async fn watch(
    api: &KubernetesConfig,
    port: u16,
    timeout: Duration,
    known: &mut Known,
    candidates: &mut Candidates<'_>,
) -> Result<Ended, DiscoveryError> {
    let seconds = WATCH.as_secs().to_string();
    let parameters = [
        ("watch", "true"),
        ("allowWatchBookmarks", "true"),
        ("timeoutSeconds", &seconds),
        ("resourceVersion", &known.version),
    ];
    let client = client(api, timeout).await?;
    let opened = client
        .lines(Method::GET, &uri(api, &parameters), Bytes::new())
        .await;
    let mut events = match opened {
        Err(HttpError::Status { status, .. }) if status == StatusCode::GONE => {
            return Ok(Ended::Expired);
        }
        opened => opened?,
    };
    while let Some(event) = events.next(WATCH + timeout).await? {
        match event {
            Event::Added(object) | Event::Modified(object) => known.insert(object),
            Event::Deleted(object) => known.remove(object),
            Event::Bookmark(object) => known.version = object.metadata.resource_version,
            Event::Error(status) if status.code == StatusCode::GONE.as_u16() => {
                return Ok(Ended::Expired);
            }
            Event::Error(_) => return Err(DiscoveryError::Reply("Kubernetes ended the watch")),
        }
        candidates.publish(known.nodes(port));
    }
    Ok(Ended::Timeout)
}

/// Creates a client with the current token, which Kubernetes replaces every hour.
async fn client(api: &KubernetesConfig, timeout: Duration) -> Result<JsonClient, DiscoveryError> {
    let account = api.account.clone();
    let read = move || (text(&account.join("token")), text(&account.join("ca.crt")));
    let (token, ca) = tokio::task::spawn_blocking(read)
        .await
        .map_err(std::io::Error::other)?;
    let client = JsonClient::new(Some(&ca?), timeout)?;
    Ok(client.with_token(&format!("Bearer {}", token?.trim()))?)
}

fn text(path: &Path) -> Result<String, DiscoveryError> {
    std::fs::read_to_string(path).map_err(|source| DiscoveryError::File {
        path: path.to_owned(),
        source,
    })
}

fn uri(api: &KubernetesConfig, parameters: &[(&str, &str)]) -> String {
    let (group, resource, selector) = match &api.resource {
        KubernetesResource::Pods { label_selector } => ("api/v1", "pods", label_selector.clone()),
        KubernetesResource::Endpoints { service } => (
            "apis/discovery.k8s.io/v1",
            "endpointslices",
            format!("kubernetes.io/service-name={service}"),
        ),
    };
    let selected = query(&[&[("labelSelector", selector.as_str())], parameters].concat());
    let (server, namespace) = (&api.api, &api.namespace);
    format!("{server}/{group}/namespaces/{namespace}/{resource}?{selected}")
}

impl Known {
    fn insert(&mut self, object: Object) {
        self.version.clone_from(&object.metadata.resource_version);
        let addresses = object.addresses();
        self.objects.insert(object.metadata.uid, addresses);
    }

    fn remove(&mut self, object: Object) {
        self.version = object.metadata.resource_version;
        self.objects.remove(&object.metadata.uid);
    }

    fn nodes(&self, port: u16) -> impl Iterator<Item = SocketAddr> {
        let addresses = self.objects.values().flatten();
        addresses.map(move |ip| SocketAddr::new(*ip, port))
    }
}

impl Object {
    /// The addresses of the nodes. A pod that has ended has none.
    fn addresses(&self) -> Vec<IpAddr> {
        let ended = matches!(self.status.phase.as_str(), "Succeeded" | "Failed");
        let pod = self.status.pod_ip.iter().filter(|_| !ended);
        let endpoints = self.endpoints.iter().flatten();
        pod.chain(endpoints.flat_map(|endpoint| &endpoint.addresses))
            .filter_map(|address| address.parse().ok())
            .collect()
    }
}
