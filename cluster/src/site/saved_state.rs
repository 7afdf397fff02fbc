//! What a site starts from.

use cluster_core::site::{LeaseKey, SavedLease};
use cluster_store::site::SiteRow;
use policy::Timestamp;

use super::{Contact, wire};

#[derive(Debug, Default)]
pub(super) struct SavedState {
    pub(super) installation: u64,
    pub(super) contact: Contact,
    pub(super) clock_offset_ms: i64,
    pub(super) leases: Vec<(LeaseKey, SavedLease)>,
    pub(super) usage: Vec<wire::Usage>,
}

impl SavedState {
    /// An empty disk is a new installation.
    pub(super) fn from_rows(rows: Vec<SiteRow>) -> Self {
        let mut state = Self {
            installation: rand::random(),
            ..Self::default()
        };
        for row in rows {
            match row {
                SiteRow::Installation(number) => state.installation = number,
                SiteRow::Contact {
                    at_ms,
                    terms,
                    clock_offset_ms,
                } => {
                    state.contact.at = Timestamp(at_ms);
                    state.contact.terms = terms;
                    state.clock_offset_ms = clock_offset_ms;
                }
                SiteRow::Lease {
                    counter,
                    period,
                    lease,
                } => state.leases.push(((counter.into(), period), lease)),
                SiteRow::Erasure { .. } => {}
                SiteRow::Usage {
                    counter,
                    epoch,
                    amount,
                } => state.usage.push(wire::Usage {
                    counter,
                    epoch,
                    amount,
                    own: 0,
                }),
            }
        }
        state
    }
}
