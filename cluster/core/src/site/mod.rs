//! Edge sites: what the hub allows a site, and the leases that let it work offline.
//!
//! A site is no member of the cluster, and the hub does not trust it. The hub owns the *ledger*: the
//! leases and the settled usage in its store. A site's leases are ordinary claims there, which need no
//! renewal and include the periods that begin while it may be offline. Their holder is an
//! *installation*, one disk of the site. `scope` and `allocation` are the hub's rules.
//!
//! The other modules run at the site. `schedule` decides which periods it leases, `rounds` claims them,
//! and `waiters` holds the requests that need more. A site lowers a lease on its disk before it calls the
//! hub, and raises it only after the hub's response, so the ledger never has less than it may spend.
//!
//! The site's own clock proves nothing. It keeps what it has spent in a period until the hub's time has
//! passed that period, and continues from there if its clock returns.

mod allocation;
mod lease;
mod leases;
mod rounds;
mod schedule;
mod scope;
mod waiters;

use std::time::Duration;

use policy::{CounterId, Period, ScopeKind, Unit, WindowKind};

pub use self::allocation::{
    IDLE_SITE_AFTER, LedgerEntry, PermittedClaim, Recall, SiteRequest, USE_HALF_LIFE,
};
pub use self::lease::{LeaseKey, SavedLease};
pub use self::leases::{SiteLeases, Step};
pub use self::rounds::{CLAIMS_MAX, CLAIMS_PER_ROUND};
pub use self::schedule::SiteLimits;
pub use self::scope::{SiteScope, Sites};

/// The boot number of every site. Its usage is one total over all its processes.
pub const SITE_BOOT: u64 = 2;

/// A connected site renews its allowance at least this often.
const REFRESH_MAX: Duration = Duration::from_secs(3_600);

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
