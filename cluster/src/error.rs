//! Errors of this crate, one enum per boundary.
//!
//! Messages never contain secrets.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use cluster_net::transport::keys::KeyError;
use cluster_net::transport::tls::TlsError;
use cluster_store::{BackupError, StoreError};

/// The node did not start. No usage is lost: the usage files stay in `data_dir`.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A folder or file cannot be used. The node needs a folder that it can write.
    #[error("cannot {action} {}: {source}", path.display())]
    DataDir {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// Another process uses this folder.
    #[error("{} is in use by another node: each node needs its own data_dir", path.display())]
    Locked { path: PathBuf },
    /// The node of this folder runs elsewhere. `owner_file` is set if the folder stays marked as a copy.
    #[error(
        "the node of {} runs elsewhere, so one of the two data directories is a copy: empty the copy to make it a new node{}",
        path.display(),
        owner_file.as_ref().map_or(String::new(), |file| format!("; if it replaces the original, stop that and delete {}", file.display()))
    )]
    Copied {
        path: PathBuf,
        owner_file: Option<PathBuf>,
    },
    /// Another process is starting on this folder or taking it over.
    #[error("an upgrade is already running in {}", path.display())]
    Upgrading { path: PathBuf },
    /// A small file that the node wrote itself is invalid. The operator restores it, or removes it,
    /// which makes this a new node.
    #[error("{} is damaged: {reason}", path.display())]
    Damaged { path: PathBuf, reason: &'static str },
    /// The store is unreachable, and this node has no local copy from an earlier run.
    #[error(
        "cannot reach the store ({reason}), and {} has no data of an earlier run to start from",
        path.display()
    )]
    NoLocalCopy { path: PathBuf, reason: String },
    /// The store cannot be opened or migrated.
    #[error("cannot open the store: {0}")]
    Store(StoreError),
    /// The usage records of the last run cannot be written to the store, and there is no local
    /// copy of the counters. The node would grant budgets twice, so it does not start. The files
    /// stay for the next attempt.
    #[error("cannot replay the usage files of the last run: {0}")]
    Replay(#[source] FlushError),
    /// The node cannot join its cluster with the configuration under `cluster`.
    #[error("cannot join the cluster: {0}")]
    Cluster(#[from] ClusterError),
    /// The store is a SQLite file, which nodes cannot share.
    #[error("a cluster needs `store.type: postgres`: all nodes must share one database")]
    ClusterNeedsPostgres,
    /// A site replaces the entities in its store with those of its hub.
    #[error(
        "the store has entities of the admin API, which a site would delete: give the site a new `store.path`"
    )]
    SiteNeedsEmptyStore,
    /// The operating system refused to start a thread.
    #[error("cannot start thread {name}: {source}")]
    Thread {
        name: &'static str,
        #[source]
        source: io::Error,
    },
}

/// Returns the conversion of an error of `action` on this folder or file.
pub(crate) fn file_error(
    action: &'static str,
    path: &Path,
) -> impl Fn(io::Error) -> StartError + Copy {
    move |source| StartError::DataDir {
        action,
        path: path.to_owned(),
        source,
    }
}

/// A backup was not restored. The database keeps its content.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("a node is running on {}: stop it first", .0.display())]
    NodeRunning(PathBuf),
    #[error(transparent)]
    DataDir(#[from] StartError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Backup(#[from] BackupError),
}

/// A flush did not complete. The records are safe in the usage file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FlushError {
    /// The store failed. The node retries by itself.
    #[error("usage records are not in the store yet: {reason}")]
    NotStored { reason: String },
    /// The node has stopped. The next start stores what is in its files.
    #[error("the node has stopped")]
    Stopped,
}

/// The reason why a node cannot join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// A configured secret is invalid.
    #[error(transparent)]
    Secrets(#[from] KeyError),
    /// A configured certificate or key is invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An address is in use or not available on this machine.
    #[error("cannot bind {gossip} (gossip) and {links} (gRPC): {source}")]
    Bind {
        gossip: SocketAddr,
        links: SocketAddr,
        #[source]
        source: io::Error,
    },
}
