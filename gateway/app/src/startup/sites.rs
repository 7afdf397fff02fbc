//! Starts the node's part in edge deployments: as a site, or as a node of their hub.

use std::net::TcpListener;
use std::sync::Arc;

use anyhow::Context;
use cluster::hub::{Hub, HubPort};
use cluster::site::Site;
use cluster::{LeaseClient, Node, Worker};
use gateway_config::StartupConfig;
use gateway_entities::EntityService;
use gateway_entities::SiteExporter;
use gateway_net::clock::NodeClock;
use gateway_net::edge::TrustedProxies;
use gateway_net::upstream::EgressRule;
use policy::CounterTable;

use super::certificates::Certificates;

#[derive(Default)]
pub(super) struct SiteRole {
    pub(super) site: Option<Arc<Site>>,
    pub(super) hub: Option<Arc<Hub>>,
    worker: Option<Worker>,
}

pub(super) fn start(
    node: &Node,
    startup: &StartupConfig,
    entities: &Arc<EntityService>,
    tls: &Certificates,
    listener: Option<TcpListener>,
    counters: &Arc<CounterTable>,
    clock: &NodeClock,
) -> anyhow::Result<SiteRole> {
    if let Some(access) = startup.site.clone() {
        let (site, worker) = Site::start(
            node,
            access,
            entities.clone(),
            counters.clone(),
            clock.wall(),
        )
        .context("site")?;
        clock.follow_hub(site.clock());
        return Ok(SiteRole {
            site: Some(site),
            hub: None,
            worker: Some(worker),
        });
    }
    let Some(cluster) = node.cluster() else {
        return Ok(SiteRole::default());
    };
    let tls = tls
        .hub
        .as_ref()
        .map(|it| it.server_config())
        .transpose()
        .context("hub.tls")?;
    let proxies = TrustedProxies::new(&startup.trusted_proxies);
    let is_private =
        Box::new(move |peer| !EgressRule::PublicOnly.allows(peer) || proxies.contains(peer));
    let port = listener.map(|listener| HubPort {
        listener,
        tls,
        is_private,
    });
    let (hub, worker) =
        Hub::start(node, cluster, Box::new(SiteExporter::new(entities)), port).context("hub")?;
    Ok(SiteRole {
        site: None,
        hub: Some(hub),
        worker: Some(worker),
    })
}

impl SiteRole {
    pub(super) fn leases(&self, node: &Node) -> Option<LeaseClient> {
        self.site
            .as_deref()
            .map(Site::leases)
            .or_else(|| Some(node.cluster()?.leases()))
    }

    pub(super) fn stop(self) {
        self.worker.into_iter().for_each(Worker::stop);
    }
}
