//! Reserves memory for request bodies, rollbacks and exports. An apply reserves memory for each of its
//! changes separately. `loadtest/benchmarks/memory` checks that the estimates suffice.

use gateway_config::{MemoryGrant, MemoryUse, NoMemory};
use gateway_entities::apply::{CHANGE_BYTES, applies};

use crate::AdminContext;

/// Parsed JSON takes up to this many times the memory of its text.
const PARSED_FACTOR: usize = 16;

/// The memory in bytes that is reserved for each entity in an export.
pub(super) const EXPORTED_BYTES: usize = 4 << 10;

/// Reserves the memory for parsing a body.
pub(crate) fn for_body(shared: &AdminContext, body: &[u8]) -> Result<MemoryGrant, NoMemory> {
    reserve(shared, body.len() * PARSED_FACTOR)
}

/// Reserves the memory for showing or undoing an entry of the history.
pub(super) fn for_history(shared: &AdminContext, id: u64) -> Result<MemoryGrant, NoMemory> {
    let record = applies(&shared.state.live.load())
        .into_iter()
        .find(|it| it.id == id);
    let changes = record.map_or(0, |it| it.created + it.updated + it.removed);
    reserve(shared, changes * CHANGE_BYTES)
}

fn reserve(shared: &AdminContext, bytes: usize) -> Result<MemoryGrant, NoMemory> {
    let mut grant = shared
        .state
        .live
        .load()
        .memory_grant(MemoryUse::Administration);
    grant.grow(bytes).map(|()| grant)
}
