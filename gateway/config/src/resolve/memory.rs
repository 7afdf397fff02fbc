//! Derives the size limits of bodies, queues and caches from `server.max_memory`.
//!
//! That setting defaults to 90 % of the container's limit. Each consumer gets a fixed fraction of it,
//! at least 1 MiB and at most its own cap. For example, with 256 MiB, held bodies and the response
//! cache get 32 MiB each, one body may have 16 MiB, and the content log's queue gets 16 MiB.

use std::path::Path;

use crate::file::{ByteSize, Server};

const MIB: u64 = 1 << 20;
/// The default of `max_memory`, in percent of the container's limit. The rest is left for the program's
/// code, and for socket and file buffers.
const CONTAINER_PERCENT: u64 = 90;
/// The memory of one end user's counter on a cluster node. Its cells, one for each node, are extra.
const COUNTER_BYTES: u64 = 1_536;
/// Version 1 of cgroups reports no limit as a number near 2^63.
const NO_LIMIT_FROM: u64 = 1 << 60;

/// The memory that a node may use, from which the sizes of its queues and caches follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// The total in bytes, or `u64::MAX` if there is no limit.
    pub total: u64,
}

impl MemoryBudget {
    pub(super) fn of(server: &Server) -> Self {
        let of_container = || {
            let groups = std::fs::read_to_string("/proc/self/cgroup").ok()?;
            let limit = container_limit(&groups, Path::new("/sys/fs/cgroup"))?;
            Some(limit / 100 * CONTAINER_PERCENT)
        };
        let total = server.max_memory.as_ref().map(ByteSize::bytes);
        Self {
            total: total.or_else(of_container).unwrap_or(u64::MAX),
        }
    }

    fn part(self, divisor: u64, most_mib: u64) -> u64 {
        (self.total / divisor).clamp(MIB, most_mib * MIB)
    }

    /// Returns `server.max_body` and `server.max_held_bodies` in bytes. A value that is not set is derived
    /// from the other one, or from the memory budget.
    pub(super) fn bodies(self, server: &Server) -> (u64, u64) {
        // Bodies get only an eighth: parsing and masking make uncounted copies, and the allocator frees
        // late.
        let derived = self.part(8, 1_024);
        let [body, held] = [&server.max_body, &server.max_held_bodies];
        match [body, held].map(|size| size.as_ref().map(ByteSize::bytes)) {
            // One body may use half of the total, because a translated request holds its body twice.
            [None, None] => ((derived / 2).min(32 * MIB), derived),
            [Some(body), None] => (body, derived.max(body.saturating_mul(2))),
            [body, Some(held)] => (body.unwrap_or(held.min(32 * MIB)), held),
        }
    }

    pub(super) fn cache(self, server: &Server) -> u64 {
        let size = server.cache_size.as_ref();
        size.map_or(self.part(8, 256), ByteSize::bytes)
    }

    /// Returns how many counters all end users may have together.
    pub(super) fn user_counters(self) -> usize {
        usize::try_from(self.total / 3 / COUNTER_BYTES).unwrap_or(usize::MAX)
    }

    /// Returns the size in bytes of the table that has each cluster node's part of each counter.
    pub fn counter_cells(self) -> u64 {
        self.part(4, 1_024)
    }

    /// Returns the size in bytes of the queue of prompts and responses for the content log.
    pub fn content_queue(self) -> u64 {
        self.part(16, 64)
    }

    /// Returns the size in bytes of the queue of prompts and responses for the trace export.
    pub fn trace_queue(self) -> u64 {
        self.part(32, 32)
    }

    /// Returns the size in bytes of the cache for verdicts of guardrail services.
    pub fn verdicts(self) -> u64 {
        self.part(32, 64)
    }
}

/// Returns the lowest memory limit of the process's cgroup and its ancestors. The root is included,
/// because a container often sees its own cgroup there, whatever path `groups` names.
fn container_limit(groups: &str, mount: &Path) -> Option<u64> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors();
        let texts = groups.flat_map(|group| std::fs::read_to_string(root.join(group).join(file)));
        texts.flat_map(|text| text.trim().parse::<u64>()).min()
    });
    limits.min().filter(|limit| *limit < NO_LIMIT_FROM)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_its_parents_applies() {
        let mount = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("memory.max", "max"),
            ("pods/memory.max", "500"),
            ("pods/a/memory.max", "700"),
            ("pods/b/memory.max", "300"),
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/old/memory.limit_in_bytes", "900"),
        ] {
            let path = mount.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("{text}\n")).unwrap();
        }
        for (groups, limit) in [
            ("0::/", None),
            ("0::/pods/a", Some(500)),
            ("0::/pods/b", Some(300)),
            ("5:cpu:/old\n4:memory:/\n0::/", None),
            ("4:memory:/old/hidden\n0::/", Some(900)),
        ] {
            assert_eq!(container_limit(groups, mount.path()), limit, "{groups}");
        }
    }

    #[test]
    fn bounds_follow_the_memory_unless_they_are_set() {
        let size = |mib: Option<u32>| mib.map(|mib| format!("\"{mib}MiB\""));
        // In MiB.
        for (total, body, held, expected) in [
            (1 << 20, None, None, [32, 1_024, 256]),
            (240, None, None, [15, 30, 30]),
            (240, Some(50), None, [50, 100, 30]),
            (240, None, Some(100), [32, 100, 30]),
            (240, None, Some(8), [8, 8, 30]),
        ] {
            let [max_body, max_held_bodies] =
                [body, held].map(|mib| size(mib).map(|text| serde_json::from_str(&text).unwrap()));
            let server = Server {
                max_body,
                max_held_bodies,
                ..Server::default()
            };
            let memory = MemoryBudget { total: total * MIB };
            let (body, held) = memory.bodies(&server);
            assert_eq!(
                [body, held, memory.cache(&server)].map(|it| it / MIB),
                expected
            );
        }
    }
}
