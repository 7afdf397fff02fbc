//! Creates the core from the configuration and from what earlier processes have left.

use std::net::SocketAddr;
use std::sync::Arc;

use cluster_core::config::ClusterConfig;
use cluster_core::message::{CAPABILITIES, WireCell};
use cluster_core::origin::Origin;
use cluster_core::{Core, CoreConfig};

use super::MeshParts;
use super::endpoints::Endpoints;

/// Creates the core and restores the saved state into it. `logged` has the cells from the cell log.
pub(super) fn new_core(
    parts: &MeshParts,
    endpoints: &Endpoints,
    logged: Vec<(Origin, WireCell)>,
) -> Core {
    let config = core_config(
        &parts.config,
        parts.me,
        endpoints.advertised,
        endpoints.grpc_port,
    );
    let counters = Arc::clone(&parts.counters);
    let mut core = Core::new(config, counters, rand::random(), parts.clock.read());
    core.restore_known_nodes(super::known_nodes::load(&parts.data_dir));
    core.restore_leases(parts.leases.load(), parts.clock.read());
    core.restore_cells(logged, parts.clock.read());
    core.expect_handover_log(parts.predecessor);
    core.compare_clock_with_store(parts.ahead_of_store);
    if let Some(offset_ms) = parts.least_offset_ms {
        core.start_no_earlier_than(offset_ms);
    }
    if parts.starts_empty {
        core.start_empty();
    }
    core
}

fn core_config(
    config: &ClusterConfig,
    me: Origin,
    gossip: SocketAddr,
    grpc_port: u16,
) -> CoreConfig {
    CoreConfig {
        me,
        name: config.node_id.clone(),
        cluster: config.name.clone(),
        region: config.region.clone(),
        zone: config.zone.clone(),
        gossip,
        grpc_port,
        build: config.build.clone(),
        caps: CAPABILITIES,
        suspicion: config.suspicion,
        failure_threshold: config.failure_threshold,
        sync_interval: config.sync_interval,
        partition: config.partition,
        forget_after: config.forget_after,
        max_cells: config.max_cells,
        tasks: config.tasks.clone(),
        seeds_expected: configured_nodes(config) > 1,
        are_nodes_ephemeral: config.brokers.is_some(),
        configured_nodes: configured_nodes(config),
        leases: config.leases,
    }
}

/// The number of nodes that the configuration names, including this one, before names are resolved.
fn configured_nodes(config: &ClusterConfig) -> u64 {
    let own = [config.gossip_bind, config.gossip_advertise];
    let is_other = |peer: &&String| {
        let address = peer.parse::<SocketAddr>();
        address.map_or(true, |address| !own.contains(&address))
    };
    let others = config.peers.iter().filter(is_other).count() as u64;
    // Discovery counts as one more node until its first reply shows how many there are.
    1 + others + u64::from(config.discovers())
}
