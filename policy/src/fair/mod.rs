//! Fair shares: divides a shared limit among its tenants by weighted max-min fairness.
//!
//! A tenant that asks for less than its share gets all of it. The others are *paced*: they divide
//! the rest by weight, and leave some *headroom* free for the first group. The limit itself is
//! enforced as always. A share only refuses earlier, so it cannot cause overshoot.
//!
//! Requests only pass the `gate`, which finds the tenant's account and compares a few atomics.
//! Everything that loops over tenants runs in the background, in the rounds of the `balancer`. A
//! round measures the demand on this node, adds the reports of other nodes, computes the shares
//! (`allocation`), and gives each account its credit (`rates` or `slots`). The shares of a
//! provider's limit shrink when its account runs low (`provider_quota`).
//!
//! Nothing is stored. Reports expire, and the gate opens if the rounds stop.
//!
//! For example, three tenants of equal weight want 10, 80 and 200 of a limit of 100. Ignoring the headroom,
//! the first gets its 10, and the other two are paced to 45 each.

mod allocation;
mod balancer;
mod gate;
mod provider_quota;
mod rates;
mod round;
mod slots;
mod tenant;

pub use balancer::{DemandReport, FairBalancer, TenantDemand};
pub(crate) use gate::{FairGate, FairRegistry, ShareClaim, ShareReservation};
pub use gate::{MAX_TENANTS, UnmetDemand};
pub use provider_quota::{QuotaLevel, QuotaLevels, QuotaSource};
pub(crate) use tenant::Caller;
pub use tenant::{Tenant, TenantShare};

#[cfg(test)]
mod tests;
