//! The limit of open files, which bounds the connections of the process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The minimum for a busy node.
const ENOUGH: u64 = 16_384;

/// Raises the soft limit to the hard one: systems start processes with a soft
/// limit far below what a node needs, for programs that use `select`.
pub(super) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, wanted)
    {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
    let now = getrlimit(Resource::Nofile).current;
    if let Some(now) = now.filter(|now| *now < ENOUGH) {
        tracing::warn!(
            limit = now,
            "the limit of open files is low: connections are refused beyond it"
        );
    }
}
