//! Keeps a copy of a data directory from starting while its original runs.
//!
//! A start takes the earlier processes of its node as ended: it stores their checkpoints as final records, and
//! replaces them in the cluster. The directory's lock proves that only for a process that locked the same file
//! on the same running kernel. So `owner.json` notes where the last process ran. After a copy, a move or a
//! reboot, the node first asks that process's address and the database whether it still runs.
//!
//! For example, a machine starts from a snapshot of a running node. It finds another kernel in `owner.json`,
//! sees the node's heartbeat being renewed, and exits before it has written anything to the database.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Instant;

use cluster_core::config::ClusterConfig;
use cluster_core::origin::{NodeKey, Origin};
use cluster_net::transport::grpc::is_node_at;
use cluster_net::transport::tls::TlsCredentials;
use cluster_store::{CLUSTER_SCOPE, Store, StoreError};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::liveness::{POLL_INTERVAL, SILENT_AFTER, is_any_running};
use super::startup::OpenedStore;
use crate::data_dir::DataDir;
use crate::driver::keys_of;
use crate::error::{ClusterError, StartError, file_error};

const FILE: &str = "owner.json";

/// Linux gives each start of a machine a random ID.
const KERNEL_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The process that last used a data directory, and where it ran.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Owner {
    /// A hash of the running kernel's ID, and of the directory's device and inode.
    place: u64,
    boot: u64,
    /// The node's name in its cluster.
    name: Option<String>,
    /// Where it accepted links; `None` without a cluster, and behind brokers.
    address: Option<SocketAddr>,
    /// True once a node of another name has found the original running. It must not take the original's
    /// place later either, for example while that restarts.
    is_copy: bool,
}

impl Owner {
    /// Fails if the node of this directory runs elsewhere. Otherwise returns this process as the next owner.
    pub(super) fn check(
        data_dir: &DataDir,
        opened: &OpenedStore,
        cluster: Option<&ClusterConfig>,
        is_new: bool,
    ) -> Result<Self, StartError> {
        let direct = cluster.filter(|config| config.brokers.is_none());
        let me = Self {
            place: place(data_dir)?,
            boot: data_dir.boot(),
            name: cluster.map(|config| config.node_id.clone()),
            address: direct
                .map(|config| SocketAddr::new(config.gossip_advertise.ip(), config.grpc_port)),
            is_copy: false,
        };
        if is_new || data_dir.predecessor().is_some() {
            return Ok(me);
        }
        // Without a readable file, the place of the last process is unknown, so the database decides.
        let bytes = std::fs::read(file(data_dir)).unwrap_or_default();
        let mut last: Self = serde_json::from_slice(&bytes).unwrap_or_default();
        let has_moved = last.place != me.place;
        let runs_elsewhere = last.is_copy
            || has_moved && last.address != me.address && last.responds(direct)?
            // A node must be able to start without its database, so an error counts as no evidence.
            || opened.outage.is_none()
                && me.finds_other_process(&last, data_dir.node_key(), &*opened.store).unwrap_or(false);
        if !runs_elsewhere {
            return Ok(me);
        }
        // Under the same name, this may be a volume that has moved before its last process has ended.
        if has_moved && last.name.is_some() && last.name != me.name {
            last.is_copy = true;
            last.write(data_dir);
        }
        Err(StartError::Copied {
            path: data_dir.path().to_owned(),
            owner_file: last.is_copy.then(|| file(data_dir)),
        })
    }

    /// Notes this process as the owner. Call it once the boot number is final.
    pub(super) fn save(mut self, data_dir: &DataDir) {
        self.boot = data_dir.boot();
        self.write(data_dir);
    }

    fn write(&self, data_dir: &DataDir) {
        let bytes = serde_json::to_vec(self).map_err(std::io::Error::from);
        let written =
            bytes.and_then(|bytes| durable_file::replace_shared_file(&file(data_dir), &bytes));
        if let Err(error) = written {
            tracing::warn!(%error, file = FILE, "cannot note the owner of data_dir");
        }
    }

    /// Returns true if a node with the owner's name and this cluster's secret listens at the owner's address.
    /// That works without the database, and with a copy of it.
    fn responds(&self, cluster: Option<&ClusterConfig>) -> Result<bool, StartError> {
        let (Some(config), Some(name), Some(address)) = (cluster, &self.name, self.address) else {
            return Ok(false);
        };
        let credentials =
            TlsCredentials::new(keys_of(config)?, &config.node_id, config.tls.clone());
        let credentials = credentials.map_err(ClusterError::from)?;
        let runtime = crate::control_plane_runtime().build();
        let runtime = runtime.map_err(|source| StartError::Thread {
            name: "tyr-cluster",
            source,
        })?;
        Ok(runtime.block_on(is_node_at(
            &credentials,
            config.gossip_bind.ip(),
            name,
            address,
        )))
    }

    /// Returns true if the database shows a running process of this node from another directory.
    fn finds_other_process(
        &self,
        last: &Self,
        node: NodeKey,
        store: &dyn Store,
    ) -> Result<bool, StoreError> {
        let has_ended = |process: Origin| last.place == self.place && process.boot <= last.boot;
        let may_run = |process: Origin| process.node == node && !has_ended(process);
        // Two copies may start together, before either has a heartbeat. A lease lets only one of them go ahead.
        let (task, deadline) = (format!("start/{node}"), Instant::now() + SILENT_AFTER);
        let holder = Origin {
            node: NodeKey(self.place.into()),
            boot: self.boot,
        };
        loop {
            if is_any_running(store, may_run, SILENT_AFTER)? {
                return Ok(true);
            }
            let is_late = Instant::now() > deadline;
            let lease = store.acquire_lease(CLUSTER_SCOPE, &task, holder, SILENT_AFTER)?;
            if lease.is_some() || is_late {
                return Ok(lease.is_none());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn file(data_dir: &DataDir) -> PathBuf {
    data_dir.path().join(FILE)
}

fn place(data_dir: &DataDir) -> Result<u64, StartError> {
    let directory = data_dir
        .path()
        .metadata()
        .map_err(file_error("read", data_dir.path()))?;
    let hash = Sha256::new()
        .chain_update(std::fs::read(KERNEL_BOOT_ID).unwrap_or_default())
        .chain_update(directory.dev().to_le_bytes())
        .chain_update(directory.ino().to_le_bytes())
        .finalize();
    Ok(u64::from_le_bytes(std::array::from_fn(|index| hash[index])))
}
