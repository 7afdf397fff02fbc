//! Asks the operator's own model servers which models they have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use gateway_config::live::{DiscoveredModels, LiveConfig};
use gateway_entities::Reloader;
use gateway_net::upstream::{ResponseBody, SendError, SendProgress, Upstream};
use gateway_protocol::vendor::ModelServer;
use gateway_proxy::model_list::{self, MODELS_MAX};
use http::Response;
use serde_json::Value;

const EVERY: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until it is dropped. Must not run on a thread that serves requests.
pub(crate) async fn follow(live: Arc<ArcSwap<LiveConfig>>, reloader: Arc<Reloader>) {
    loop {
        let current = live.load_full();
        let servers = current
            .upstreams
            .iter()
            .filter(|it| it.config.discovers_models);
        let found = join_all(servers.map(async |upstream| {
            let name = &upstream.config.name;
            let before = current.discovered.get(name);
            // A server that is down keeps its models, so that its requests fail over.
            Some((
                Arc::clone(name),
                models_of(upstream, before)
                    .await
                    .or_else(|| before.cloned())?,
            ))
        }));
        let found: DiscoveredModels = found.await.into_iter().flatten().collect();
        if found != *current.discovered {
            match reloader.use_discovered(found) {
                Ok(_) => tracing::info!("the models of a server have changed"),
                Err(problems) => tracing::error!(
                    problem = problems.first().map(ToString::to_string),
                    "cannot apply the models of a server"
                ),
            }
        }
        drop(current);
        tokio::time::sleep(EVERY).await;
    }
}

/// Returns the models of all endpoints; `None` if none responds.
async fn models_of(
    upstream: &Upstream,
    before: Option<&BTreeMap<String, Option<u64>>>,
) -> Option<BTreeMap<String, Option<u64>>> {
    let server = upstream.config.server?;
    let lists = join_all(upstream.endpoints.iter().map(async |endpoint| {
        let progress = SendProgress::default();
        let fetch = |prefix, path| read_json(upstream.probe(endpoint, prefix, path, &progress));
        let listed = fetch(None, upstream.models_path())
            .await
            .filter(|it| it.get("data").is_some())?;
        let loaded = match &server.truncation {
            Some(truncation) => fetch(Some(""), truncation.path).await,
            None => None,
        };
        Some((listed, loaded.unwrap_or_default()))
    }));
    let lists: Vec<_> = lists.await.into_iter().flatten().collect();
    let loaded = lists
        .iter()
        .filter_map(|(_, loaded)| loaded["models"].as_array())
        .flatten();
    let mut models = BTreeMap::new();
    for name in lists
        .iter()
        .flat_map(|(listed, _)| model_names(server, listed))
    {
        let lengths = loaded
            .clone()
            .filter(|it| it["name"] == name)
            .filter_map(|it| it["context_length"].as_u64());
        let length = lengths.min().or_else(|| *before?.get(name)?);
        let short = server.default_tag.and_then(|tag| name.strip_suffix(tag));
        models.extend(
            short
                .into_iter()
                .chain([name])
                .map(|name| (name.to_owned(), length)),
        );
    }
    (!lists.is_empty()).then_some(models)
}

/// Returns the usable names in a response of `/v1/models`.
pub(crate) fn model_names<'a>(
    server: &'a ModelServer,
    listed: &'a Value,
) -> impl Iterator<Item = &'a str> {
    model_list::names(listed)
        .filter(|name| !server.is_remote(name))
        .take(MODELS_MAX)
}

/// Returns the body of a response; `None` unless it is successful, JSON and in time.
pub(crate) async fn read_json(
    sending: impl Future<Output = Result<Response<ResponseBody>, SendError>>,
) -> Option<Value> {
    let fetching = async {
        let response = sending
            .await
            .ok()
            .filter(|response| response.status().is_success())?;
        model_list::read_body(response.into_body()).await
    };
    tokio::time::timeout(TIMEOUT, fetching).await.ok()?
}
