//! An edge site: a node with SQLite that gets its configuration and its leases from a hub.
//!
//! It serves from its own store, so it works the same with and without the hub. `link` keeps that
//! store in step with the hub, `reporter` sends its usage records, and `lease_driver` does the I/O of
//! the leases. `usage_queries` fetches the fleet's usage of eventual limits before requests use them. All of
//! them reach the hub through `hub_calls`.
//!
//! The site leases parts of its budgets in advance, and admits requests within these leases. This lets
//! it enforce the budgets of the whole fleet while it is offline. `cluster_core::site` has the rules.
//! Usage records wait in the store until the hub has acknowledged them.
//!
//! After a reconnect, the site applies the hub's updates before it claims leases or sends records, so
//! that revocations and erasures take effect first. It takes its time from the hub (`clock`), because a
//! wrong clock would select the lease of another period.

mod bundle;
mod client;
mod clock;
mod connector;
mod entities;
mod erasures;
mod fleet_usage;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../../fuzz/private/site.rs"]
pub mod fuzzing;
mod hub_calls;
mod lease_driver;
mod link;
mod link_state;
mod overview;
mod report_size;
mod reporter;
mod saved_state;
mod state_writer;
mod token;
mod updates;
mod usage_queries;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
pub use cluster_core::site::{ALLOWANCE_LIMIT, SiteLimits, allowance_id};
use cluster_store::ContentStore;
use cluster_store::site::{SiteRow, SiteStore};
use cluster_store::site_contact::SiteStatus;
use policy::{Clock, CounterTable, KeyHash, Timestamp};
pub use proto::site as wire;
use tokio::sync::mpsc;

pub use self::bundle::{BUNDLE_PROTOCOL, BundleStatus, BundleUpdate, RevisionMismatch, SiteConfig};
pub use self::client::{BearerToken, HubAccess, HubClient, StallTimeout};
use self::clock::SiteClock;
pub(crate) use self::entities::compress_entities;
pub use self::entities::{BundleEntity, BundlePart, SiteEntities, decompress_entities};
use self::fleet_usage::FleetUsage;
use self::hub_calls::HubCalls;
use self::lease_driver::LeaseDriver;
use self::link::Link;
use self::saved_state::SavedState;
use self::state_writer::StateWriter;
use self::usage_queries::{UsageQueries, UsageWaiter};
use crate::{LeaseClient, Node, Recorder, StartError, Worker};

/// How often each side sends a heartbeat.
pub(crate) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// Most usage records and bytes of one call.
pub(crate) const RECORDS_MAX: usize = 500;
pub(crate) const REQUEST_BYTES: usize = 4 << 20;
/// The most counters whose usage one call may ask for.
pub(crate) const QUERIED_COUNTERS_MAX: usize = 512;
/// Distinguishes the hub's own refusal from that of a proxy on the way.
pub(crate) const UNKNOWN_TOKEN: &str = "the hub has no site with this token";
/// How long a request waits for a lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(3);
/// A clock that is further behind the last contact cannot tell how long the site has been offline.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(3_600);
/// A smaller correction of the clock is only drift.
pub const CLOCK_STEP_MS: u64 = 5_000;

/// What a site serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SiteMode {
    Everything,
    /// `offline_for` has passed. It serves the free models of its own file.
    LocalModels,
    /// `offline_for` has passed. It serves nothing.
    Expired,
    /// It has never reached its hub, or the hub has refused its token.
    Unregistered,
}

#[derive(Clone, Debug, Default)]
struct Contact {
    /// The default while the site is not registered.
    terms: wire::Terms,
    at: Timestamp,
    /// True while updates arrive, even if other calls fail.
    is_connected: bool,
}

/// The state of the site, for requests and reports. Nothing blocks.
#[derive(Debug)]
pub struct Site {
    installation: u64,
    contact: ArcSwap<Contact>,
    clock: Arc<SiteClock>,
    health: ArcSwap<wire::Health>,
    allowance_left: AtomicU64,
    unsent_records: AtomicU64,
    leases: LeaseClient,
    usage_waiters: mpsc::Sender<UsageWaiter>,
    hub: HubCalls,
}

/// What the tasks of the thread `tyr-site` share.
#[derive(Debug)]
struct Context {
    site: Arc<Site>,
    config: Arc<dyn SiteConfig>,
    store: SiteStore,
    content: ContentStore,
    recorder: Recorder,
    clock: Arc<dyn Clock>,
    installation: u64,
}

impl Context {
    fn set_time(&self, hub_time: Timestamp, round_trip: Duration) {
        let step_ms = self.site.clock.synchronize(hub_time, round_trip);
        if step_ms.unsigned_abs() >= CLOCK_STEP_MS {
            tracing::warn!(
                step_ms,
                "the clock of this machine is wrong: the site uses the time of its hub"
            );
            self.site.clock.measure_offset();
            self.site.contact.rcu(|contact| Contact {
                at: hub_time,
                ..Contact::clone(contact)
            });
            self.save_contact();
        }
    }

    fn save_contact(&self) {
        let contact = self.site.contact.load();
        let row = SiteRow::Contact {
            at_ms: contact.at.0,
            terms: contact.terms.clone(),
            clock_offset_ms: self.site.clock.offset_ms(),
        };
        if let Err(error) = self.store.save(&[row]) {
            tracing::warn!(%error, "cannot save the state of the site");
        }
    }
}

impl Site {
    /// Starts the thread `tyr-site`. `counters` must have the usage of the store. Stop the thread after
    /// the last request, and before the node.
    pub fn start(
        node: &Node,
        access: HubAccess,
        config: Arc<dyn SiteConfig>,
        counters: Arc<CounterTable>,
        machine_clock: Arc<dyn Clock>,
    ) -> Result<(Arc<Self>, Worker), StartError> {
        let store = SiteStore(Arc::clone(&node.store));
        let rows = store.load().map_err(StartError::Store)?;
        if rows.is_empty() && node.entities().revision() > 0 {
            return Err(StartError::SiteNeedsEmptyStore);
        }
        // Without a need to write, a site starts on a full disk too.
        let is_new = rows.is_empty();
        let mut state = SavedState::from_rows(rows);
        let writer = StateWriter::open(&node.data_dir, store.clone(), &mut state);
        let writer = writer.map_err(StartError::Store)?;
        let SavedState {
            installation,
            contact,
            clock_offset_ms,
            leases: saved,
            usage,
        } = state;
        let offline_until = contact
            .at
            .plus(Duration::from_millis(contact.terms.offline_for_ms));
        let clock = Arc::new(SiteClock::new(
            machine_clock,
            clock_offset_ms,
            contact.at..=offline_until,
        ));
        if is_new {
            let row = SiteRow::Installation(installation);
            store.save(&[row]).map_err(StartError::Store)?;
        }
        let mut fleet_usage = FleetUsage::new(Arc::clone(&counters), store.clone());
        fleet_usage.raise(usage, clock.now(), None);
        let (inputs, requests) = mpsc::channel(lease_driver::REQUEST_QUEUE);
        let leases = LeaseClient {
            inputs,
            last_id: Arc::default(),
            timeout: LEASE_TIMEOUT,
            store: Arc::downgrade(&node.store),
            clock: clock.clone(),
        };
        let (usage_waiters, waiting) = mpsc::channel(usage_queries::QUEUE);
        let site = Arc::new(Self {
            installation,
            contact: ArcSwap::from_pointee(contact),
            clock: Arc::clone(&clock),
            health: ArcSwap::default(),
            allowance_left: AtomicU64::new(0),
            unsent_records: AtomicU64::new(0),
            leases,
            usage_waiters,
            hub: HubCalls::new(access),
        });
        let context = Arc::new(Context {
            site: Arc::clone(&site),
            config,
            store,
            content: ContentStore::new(node.usage_log()),
            recorder: node.recorder(),
            clock,
            installation,
        });
        let (events, received) = mpsc::channel(64);
        let queries = UsageQueries::new(Arc::clone(&context), Arc::clone(&counters), waiting);
        let mut driver =
            LeaseDriver::new(Arc::clone(&context), counters, saved, fleet_usage, writer);
        let link = Link {
            context,
            report_now: Default::default(),
            events,
            erasures: Default::default(),
            sent_early: Default::default(),
        };
        let worker = Worker::start("tyr-site", async move |stopped| {
            tokio::select! {
                _ = stopped => {}
                () = link.run() => {}
                () = Arc::clone(&link.context).follow_config() => {}
                () = driver.run(requests, received, queries) => {}
            }
            link.context.save_contact();
            driver.close();
        })?;
        Ok((site, worker))
    }

    #[must_use]
    pub fn mode(&self, now: Timestamp) -> SiteMode {
        let Contact {
            terms,
            at,
            is_connected,
        } = &**self.contact.load();
        let is_recent = || {
            let latest = now.max(self.clock.earliest_machine_time());
            latest.since(*at) < Duration::from_millis(terms.offline_for_ms)
                && at.since(now) < CLOCK_TOLERANCE
        };
        match terms.keeps_local_models {
            _ if terms.name.is_empty() => SiteMode::Unregistered,
            _ if *is_connected || is_recent() => SiteMode::Everything,
            true => SiteMode::LocalModels,
            false => SiteMode::Expired,
        }
    }

    #[must_use]
    pub fn status(&self) -> SiteStatus {
        let contact = self.contact.load();
        SiteStatus {
            name: contact.terms.name.clone(),
            last_contact: contact.at,
            is_connected: self.hub.state().is_connected(),
            allowance_left: self.allowance_left.load(Ordering::Relaxed),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        }
    }

    /// What the site reports to its hub.
    #[must_use]
    pub fn health(&self) -> wire::Health {
        wire::Health {
            unsent_records: self.unsent_records(),
            clock_offset_ms: self.clock.offset_ms(),
            ..wire::Health::clone(&self.health.load())
        }
    }

    /// `change` runs again if another thread was faster.
    pub fn update_health(&self, change: impl Fn(&mut wire::Health)) {
        self.health.rcu(|before| {
            let mut health = wire::Health::clone(before);
            change(&mut health);
            health
        });
    }

    /// The number of usage records that the hub has not confirmed.
    #[must_use]
    pub fn unsent_records(&self) -> u64 {
        self.unsent_records.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn leases(&self) -> LeaseClient {
        self.leases.clone()
    }

    /// The time of the hub.
    #[must_use]
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.clock.clone()
    }

    /// Turns a UUID into the id that its record will have at the hub.
    pub fn mark_record_id(&self, id: &mut String) {
        mark_record_id(id, &self.contact.load().terms.name);
    }
}

/// Ends the UUID in a record's id with a hash of the site's name. Otherwise a site could store the id of
/// another node's request first, which would then not count. Returns false if there is no UUID.
pub(crate) fn mark_record_id(id: &mut String, site: &str) -> bool {
    let is_uuid = id
        .get(..36)
        .is_some_and(|uuid| uuid.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-'));
    if is_uuid {
        id.replace_range(28..36, &hex::encode(&KeyHash::new(site.as_bytes()).0[..4]));
    }
    is_uuid
}
