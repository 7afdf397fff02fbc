//! What a hub and its store know about the contact with edge sites.

use std::sync::Arc;

use cluster_core::message::WireCell;
use cluster_core::site::SiteScope;
use policy::Timestamp;

use crate::Origin;

/// What a site reported at its last contact.
#[derive(Clone, Debug)]
pub struct SiteStatus {
    pub name: String,
    pub last_contact: Timestamp,
    pub is_connected: bool,
    /// In nano-dollars.
    pub allowance_left: u64,
    pub version: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Contact {
    pub(crate) site: Arc<SiteScope>,
    pub(crate) origin: Origin,
    /// Both are `None` if the call was no report.
    pub(crate) allowance_left: Option<u64>,
    pub(crate) version: Option<String>,
}

#[derive(Debug)]
pub(crate) struct SiteChanges {
    /// The time of the database.
    pub(crate) until: Timestamp,
    /// Changes whenever the store may have lost data.
    pub(crate) store_id: u64,
    pub(crate) cells: Vec<(Origin, WireCell)>,
    /// The holders and counters of recalled leases.
    pub(crate) recalls: Vec<(Origin, String)>,
}
