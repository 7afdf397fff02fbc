//! Edge sites: what the hub allows a site, and the leases that let it work offline.
//!
//! A site is no member of the cluster, and the hub does not trust it. Its leases are ordinary claims in
//! the store, which need no renewal and include the periods that begin while it may be offline.

mod lease;
mod leases;
mod scope;

use policy::{CounterId, Period, ScopeKind, Unit, WindowKind};

pub use self::lease::{LeaseKey, SavedLease};
pub use self::leases::{CLAIMS_MAX, SiteLeases, SiteLimits, Step};
pub use self::scope::{SiteScope, Sites};

/// The boot number of every site. Its usage is one total over all its processes.
pub const SITE_BOOT: u64 = 2;

/// The amount of the budget [`allowance_id`], in nano-dollars. Only its lease restricts requests.
pub const ALLOWANCE_LIMIT: u64 = 1_000_000_000_000_000_000;

/// The strict budget that counts all spending of a site. Each contact with the hub renews its lease
/// to the offline allowance.
#[must_use]
pub fn allowance_id() -> CounterId {
    CounterId {
        scope: ScopeKind::Global,
        entity: "site".into(),
        unit: Unit::Usd,
        period: Some(Period::Never),
        window: WindowKind::Fixed,
        name: Some("offline-allowance".into()),
        generation: 0,
    }
}
