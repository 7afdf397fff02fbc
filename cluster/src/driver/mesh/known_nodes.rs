//! The file `known-nodes.json` in `data_dir`, with which a node finds and trusts its peers while the
//! database is down. Calls block on the disk.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use cluster_core::heartbeat::KnownNodes;
use cluster_core::origin::NodeKey;

const FILE: &str = "known-nodes.json";

/// The gossip address of each known node, by its node key in hexadecimal digits.
type Contents = BTreeMap<String, Option<SocketAddr>>;

/// Returns no nodes if the file is missing or damaged.
pub(super) fn load(data_dir: &Path) -> KnownNodes {
    let read =
        std::fs::read(data_dir.join(FILE)).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    let contents: Contents = read.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, file = FILE, "cannot read the known nodes");
        }
        Contents::new()
    });
    let node = |(key, address): (String, _)| {
        Some((NodeKey(u128::from_str_radix(&key, 16).ok()?), address))
    };
    contents.into_iter().filter_map(node).collect()
}

pub(super) fn save(data_dir: &Path, known: &KnownNodes) {
    let contents: Contents = known
        .iter()
        .map(|(key, address)| (key.to_string(), *address))
        .collect();
    let bytes = serde_json::to_vec(&contents).map_err(io::Error::from);
    if let Err(error) =
        bytes.and_then(|bytes| durable_file::replace_shared_file(&data_dir.join(FILE), &bytes))
    {
        tracing::warn!(%error, file = FILE, "cannot save the known nodes");
    }
}
