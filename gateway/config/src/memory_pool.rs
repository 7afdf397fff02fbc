//! Grants the free part of `server.max_memory` to work that needs much of it at once.
//!
//! A node measures its memory four times a second, and refuses all requests while that is above the
//! limit. Large work must therefore ask first. It takes a [`MemoryGrant`], grows it before it allocates,
//! and is refused if the measured memory and all grants would come too near to the limit.
//!
//! For example, a node with 256 MiB that uses 80 has 144 MiB for a plan. While a plan holds 100 of them,
//! a response may still take 60, because requests can come nearer to the limit than administration.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const MIB: u64 = 1 << 20;

/// Tracks the memory that a node uses, and the memory that running work has reserved with a `MemoryGrant`.
/// All revisions of the configuration share one pool.
#[derive(Debug, Default)]
pub struct MemoryPool {
    measured: AtomicU64,
    granted: AtomicU64,
}

/// What memory is reserved for. This decides how much of the node's memory must stay free.
#[derive(Clone, Copy, Debug)]
pub enum MemoryUse {
    /// A response that Tyr buffers completely.
    Response,
    /// A reload, plan, apply or export.
    Administration,
}

/// Memory that is reserved for one piece of work until this is dropped. The default grant has no limit.
#[derive(Debug)]
pub struct MemoryGrant {
    pool: Arc<MemoryPool>,
    /// What all grants may hold together. It is fixed when the work begins, because later measurements
    /// include what this grant has allocated.
    room: u64,
    /// A grant of up to this many bytes is never refused.
    exempt: u64,
    bytes: u64,
    was_refused: bool,
}

/// The work was not started, or has stopped, because the node has too little memory.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "this needs at least {} MiB of memory, and the node can spare {} MiB; retry later, or raise server.max_memory",
    .needed.div_ceil(MIB), .free / MIB
)]
pub struct NoMemory {
    needed: u64,
    free: u64,
}

impl MemoryPool {
    /// Records the memory of the process, in bytes.
    pub fn set_measured(&self, bytes: u64) {
        self.measured.store(bytes, Relaxed);
    }

    pub fn measured(&self) -> u64 {
        self.measured.load(Relaxed)
    }

    /// Returns an empty reservation of memory on a node that may use `max_memory` bytes in total.
    pub fn grant(self: &Arc<Self>, usage: MemoryUse, max_memory: u64) -> MemoryGrant {
        let (kept_free, exempt) = match usage {
            MemoryUse::Response => (max_memory / 16, MIB),
            // An operator must be able to repair a node that is full, so small changes always pass.
            MemoryUse::Administration => (max_memory / 8, 4 * MIB),
        };
        MemoryGrant {
            pool: Arc::clone(self),
            room: (max_memory - kept_free).saturating_sub(self.measured()),
            exempt,
            bytes: 0,
            was_refused: false,
        }
    }
}

impl MemoryGrant {
    /// Adds `bytes` to the grant. If they are refused, the grant keeps its size.
    pub fn grow(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.grow_to(self.bytes.saturating_add(bytes as u64))
    }

    /// Grows the grant to at least `needed` bytes. If that is refused, the grant keeps its size.
    pub fn grow_to(&mut self, needed: u64) -> Result<(), NoMemory> {
        if needed <= self.bytes {
            return Ok(());
        }
        let more = needed - self.bytes;
        let taken = self.pool.granted.fetch_update(Relaxed, Relaxed, |granted| {
            let sum = granted.checked_add(more)?;
            (sum <= self.room || needed <= self.exempt).then_some(sum)
        });
        self.was_refused = taken.is_err();
        taken.map_err(|_| NoMemory {
            needed,
            free: self.free(),
        })?;
        self.bytes = needed;
        Ok(())
    }

    /// Returns the memory to the pool. The grant can grow again.
    pub fn release(&mut self) {
        self.pool
            .granted
            .fetch_sub(std::mem::take(&mut self.bytes), Relaxed);
    }

    /// Returns the largest size that the grant could have now.
    pub fn free(&self) -> u64 {
        let of_others = self.pool.granted.load(Relaxed) - self.bytes;
        self.room.saturating_sub(of_others)
    }

    /// Returns true if the latest attempt to grow has failed.
    pub fn was_refused(&self) -> bool {
        self.was_refused
    }
}

impl Default for MemoryGrant {
    fn default() -> Self {
        Arc::<MemoryPool>::default().grant(MemoryUse::Administration, u64::MAX)
    }
}

impl Drop for MemoryGrant {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn administration_is_refused_before_responses_and_small_work_never() {
        let pool = Arc::<MemoryPool>::default();
        let grant = |usage| pool.grant(usage, 256 * MIB);
        pool.set_measured(80 * MIB);
        let mut plan = grant(MemoryUse::Administration);
        let refusal = plan.grow_to(145 * MIB).unwrap_err().to_string();
        assert!(
            refusal.contains("145 MiB") && refusal.contains("spare 144 MiB"),
            "{refusal}"
        );
        plan.grow_to(100 * MIB).unwrap();
        assert!(grant(MemoryUse::Administration).grow_to(60 * MIB).is_err());
        assert!(grant(MemoryUse::Response).grow_to(61 * MIB).is_err());
        grant(MemoryUse::Response).grow_to(60 * MIB).unwrap();

        // What the plan has allocated does not count twice against it.
        pool.set_measured(300 * MIB);
        plan.grow_to(144 * MIB).unwrap();
        grant(MemoryUse::Administration).grow_to(4 * MIB).unwrap();
        assert!(grant(MemoryUse::Administration).grow_to(5 * MIB).is_err());

        drop(plan);
        pool.set_measured(80 * MIB);
        assert_eq!(grant(MemoryUse::Response).free(), 160 * MIB);
    }
}
