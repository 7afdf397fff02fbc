//! The nodes and sites whose traffic a watch needs.
//!
//! A node that cannot reach the store keeps its counts in memory, and the store then looks as if that node
//! had no traffic. So after a watch ends, each node confirms that it has stored its traffic, by removing
//! its name from the watch's list. A site reports every second, so it only has to be connected. A watch
//! never passes while a name is missing.
//!
//! For example, the list is `n1, n2, n3`, and `n3` has lost the store. After `n1` and `n2` confirm, the
//! watch waits 30 s for `n3`, and then ends as `unknown`.

use std::collections::BTreeSet;
use std::ops::Range;

use cluster::view::MemberState;
use policy::Timestamp;
use serde::{Deserialize, Serialize};

use crate::AdminState;

/// The nodes and edge sites whose traffic must be in the store before a watch can declare an apply harmless.
/// Field names are part of the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reporters {
    /// The nodes that were up when the watch began, and have not yet confirmed that their traffic is
    /// stored.
    pub(super) nodes: BTreeSet<String>,
    /// The sites that were connected when the watch began.
    sites: BTreeSet<String>,
}

impl Reporters {
    pub(super) fn at_start(state: &AdminState) -> Self {
        let mut nodes = BTreeSet::from([state.node.to_string()]);
        if let Some(cluster) = &state.cluster {
            let view = cluster.view();
            let able = view
                .members
                .iter()
                .filter(|member| !matches!(member.state, MemberState::Down | MemberState::Left));
            nodes.extend(able.map(|member| member.node.clone()));
        }
        Self {
            nodes,
            sites: connected_sites(state),
        }
    }

    /// Returns the other nodes and the sites whose traffic may be missing.
    pub(super) fn missing(&self, state: &AdminState) -> Vec<String> {
        let mut nodes = self.nodes.clone();
        nodes.remove(&*state.node);
        if let Some(cluster) = &state.cluster {
            // A node stores its records before it leaves.
            for member in cluster
                .view()
                .members
                .iter()
                .filter(|it| it.state == MemberState::Left)
            {
                nodes.remove(&member.node);
            }
        }
        let sites = &self.sites - &connected_sites(state);
        let nodes = nodes.iter().map(|name| format!("node {name}"));
        nodes
            .chain(sites.iter().map(|name| format!("site {name}")))
            .collect()
    }
}

/// Returns true if the store has this node's traffic of a period. Blocks on the store.
pub(super) fn has_stored(state: &AdminState, period: &Range<Timestamp>) -> bool {
    state.services.as_ref().is_none_or(|services| {
        services.refusals.has_stored(period) && services.recorder.flush().is_ok()
    })
}

fn connected_sites(state: &AdminState) -> BTreeSet<String> {
    let sites = state.hub.iter().flat_map(|hub| hub.overview());
    let connected = sites.filter_map(|site| {
        let status = &site.installations.first()?.status;
        status.is_connected.then(|| status.name.to_string())
    });
    connected.collect()
}
