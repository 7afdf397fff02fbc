//! How a fair limit is divided, as the admin API and `explain` show it.

use std::cmp::Reverse;

use policy::{Limit, Tenant, TenantShare};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The division of one fair limit.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LimitShares {
    /// The `id` of the limit in `GET /api/limits`.
    pub limit: String,
    /// The teams and keys with recent demand that the caller may see, the largest demand first.
    pub shares: Vec<ShareStanding>,
}

/// The part of one team or key. Amounts are recent averages of all nodes: requests or tokens per window
/// of the limit, or concurrent requests.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ShareStanding {
    /// `team` or `virtual_key`.
    pub scope: String,
    /// The name of the team or key.
    pub name: String,
    /// The team's `weight`; 1 for a key.
    pub weight: u32,
    /// What it has asked for, including refused requests.
    pub demand: u64,
    /// What it can get at the present demand of the others.
    pub share: u64,
    /// What was admitted.
    pub used: u64,
    /// True if it is held to its share.
    pub paced: bool,
}

impl LimitShares {
    /// Reads the shares of the tenants that `is_visible` accepts.
    pub fn new(limit: &Limit, is_visible: impl Fn(&Tenant) -> bool) -> Self {
        let mut shares = limit.shares();
        shares.retain(|share| is_visible(&share.tenant));
        shares.sort_by_key(|share| Reverse(share.demand));
        Self {
            limit: limit.id.without_generation().to_string(),
            shares: shares.iter().map(ShareStanding::from).collect(),
        }
    }
}

impl From<&TenantShare> for ShareStanding {
    fn from(share: &TenantShare) -> Self {
        Self {
            scope: share.tenant.kind.as_str().to_owned(),
            name: share.tenant.name.to_string(),
            weight: share.weight,
            demand: share.demand,
            share: share.share,
            used: share.used,
            paced: share.is_paced,
        }
    }
}
