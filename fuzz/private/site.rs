//! What must hold for the leases of a site, whatever its hub sends and its disk has: it never claims
//! more than a call may carry, nor with an older version. This module is part of `cluster::site`, in
//! fuzz builds only.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_core::Now;
use cluster_core::site::{CLAIMS_MAX, SiteLeases};
use policy::{CounterTable, Timestamp};

use super::fleet_usage::FleetUsage;
use super::saved_state::SavedState;
use super::{SiteLimits, compress_entities, decompress_entities, wire};
use cluster_store::SqliteStore;
use cluster_store::site::{SiteRow, SiteStore};

/// Reads each line as a row of the table `site_state`, and continues from these rows.
pub fn saved_state(lines: &[&[u8]], limits: &SiteLimits, now: Timestamp) {
    let rows: Vec<SiteRow> = lines
        .iter()
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect();
    let written = serde_json::to_string(&rows).expect("rows are JSON");
    let again: Vec<SiteRow> = serde_json::from_str(&written).expect("written rows are valid");
    assert_eq!(format!("{again:?}"), format!("{rows:?}"));
    let response = wire::LeaseResponse::default();
    run_rounds(SavedState::from_rows(rows), &[], &response, limits, now);
}

/// Takes all of an update but its bundle.
pub fn update(update: wire::Update, directory: &Path, limits: &SiteLimits, now: Timestamp) {
    static STORE: OnceLock<SiteStore> = OnceLock::new();
    let store = STORE.get_or_init(|| {
        let store = SqliteStore::open(&directory.join("site.db"));
        SiteStore(Arc::new(store.expect("the disk works")))
    });
    let table = Arc::new(CounterTable::for_site());
    let mut usage = FleetUsage::new(table, store.clone());
    usage.raise(update.usage, now, None);
    usage.restore(now);
    usage.expire(Timestamp::NEVER);

    if let Some(terms) = update.terms {
        let mut state = SavedState::default();
        state.contact.terms = terms;
        let response = wire::LeaseResponse::default();
        run_rounds(state, &update.recalled, &response, limits, now);
    }
}

pub fn lease_response(response: &wire::LeaseResponse, limits: &SiteLimits, now: Timestamp) {
    let mut state = SavedState::default();
    state.contact.terms.allowance_nano_usd = 10_000_000_000;
    state.contact.terms.offline_for_ms = 86_400_000;
    run_rounds(state, &[], response, limits, now);
}

/// Entities are the same after they were compressed.
pub fn compression(entities: &[wire::Entity]) {
    let compressed = compress_entities(entities).expect("a vector has room");
    let read = decompress_entities(&compressed).expect("a hub has written them");
    assert_eq!(read, entities);
}

fn run_rounds(
    state: SavedState,
    recalled: &[String],
    response: &wire::LeaseResponse,
    limits: &SiteLimits,
    wall: Timestamp,
) {
    let mut now = Now {
        mono: Duration::ZERO,
        wall,
    };
    let table = Arc::new(CounterTable::for_site());
    let terms = state.contact.terms;
    let mut leases = SiteLeases::new(table, limits.clone(), terms, state.leases, now);
    for _ in 0..3 {
        if let Some(claims) = leases.step(true, now, |_| true).claims {
            assert!(claims.len() <= CLAIMS_MAX);
            assert!(claims.iter().all(|claim| claim.version >= now.wall.0));
            leases.finish_round(Some(response.clone()), now);
        }
        for counter in recalled {
            leases.recall(counter, now);
        }
        let _ = leases.allowance_left(now);
        now.mono += Duration::from_secs(2);
        now.wall = now.wall.plus(Duration::from_secs(2));
    }
    let _ = leases.close(now);
}
