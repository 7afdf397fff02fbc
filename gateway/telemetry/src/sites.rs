//! Metrics of edge sites. A site reports itself, and each node of a hub reports all its sites.
//!
//! A value that an installation has not reported has no series.

use cluster_store::site_overview::{Installation, SiteHealth, SiteOverview, SiteStatus};
use prometheus::GaugeVec;

use crate::factory::MetricFactory;

const INSTALLATION: &[&str] = &["site", "installation"];

#[derive(Debug)]
pub struct SiteMetrics {
    last_contact: GaugeVec,
    allowance_left: GaugeVec,
    unsent: GaugeVec,
    sites: GaugeVec,
    info: GaugeVec,
    problem: GaugeVec,
    expiry: GaugeVec,
    backlog: GaugeVec,
    clock_offset: GaugeVec,
    leases: GaugeVec,
    leased: GaugeVec,
}

impl SiteMetrics {
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub(crate) fn new(make: &MetricFactory) -> Self {
        SiteMetrics {
            last_contact: make.real_gauges("tyr_site_last_contact_timestamp_seconds", "Unix time of the last contact between an edge site and its hub; reported by both.", &["site"]),
            allowance_left: make.real_gauges("tyr_site_allowance_left_usd", "What a site can still spend offline.", &["site"]),
            unsent: make.real_gauges("tyr_site_unsent_records", "Usage records that this site has yet to send to its hub.", &["site"]),
            sites: make.real_gauges("tyr_sites", "Edge sites by the worst health of their installations.", &["health"]),
            info: make.real_gauges("tyr_site_installation_info", "Always 1. The labels describe one installation of a site, and the bundle that it has applied.", &["site", "installation", "state", "health", "version", "revision"]),
            problem: make.real_gauges("tyr_site_installation_problem", "1 while an installation has this problem, such as `bundle_rejected`.", &["site", "installation", "reason"]),
            expiry: make.real_gauges("tyr_site_installation_expiry_timestamp_seconds", "Unix time at which the `offline_for` of an installation ends without another contact.", INSTALLATION),
            backlog: make.real_gauges("tyr_site_installation_unsent_records", "Usage records that an installation had yet to send at its last contact.", INSTALLATION),
            clock_offset: make.real_gauges("tyr_site_installation_clock_offset_seconds", "How far the clock of an installation is ahead of the hub's.", INSTALLATION),
            leases: make.real_gauges("tyr_site_installation_leases", "Open leases of an installation: one for each strict budget and period.", INSTALLATION),
            leased: make.real_gauges("tyr_site_installation_leased_usd", "The unspent amounts of an installation's leases, summed over budgets and periods.", INSTALLATION),
        }
    }

    /// Replaces all series.
    pub fn observe(&self, sites: &[SiteOverview]) {
        for gauges in [
            &self.last_contact,
            &self.allowance_left,
            &self.unsent,
            &self.sites,
            &self.info,
            &self.problem,
            &self.expiry,
            &self.backlog,
            &self.clock_offset,
            &self.leases,
            &self.leased,
        ] {
            gauges.reset();
        }
        if !sites.is_empty() {
            for health in SiteHealth::ALL {
                self.sites.with_label_values(&[health.as_str()]).set(0.0);
            }
        }
        for site in sites {
            self.sites
                .with_label_values(&[site.health().as_str()])
                .inc();
            if let Some(latest) = site.installations.first() {
                self.observe_status(&latest.status);
            }
            for installation in &site.installations {
                self.observe_installation(site, installation);
            }
        }
    }

    /// Adds the series that a site has of itself, even before its first contact.
    pub fn observe_own_site(&self, status: &SiteStatus, unsent_records: u64) {
        self.observe_status(status);
        self.unsent
            .with_label_values(&[&status.name])
            .set(unsent_records as f64);
    }

    fn observe_status(&self, status: &SiteStatus) {
        let set = |gauges: &GaugeVec, value| gauges.with_label_values(&[&status.name]).set(value);
        set(&self.last_contact, status.last_contact.0 as f64 / 1e3);
        set(&self.allowance_left, status.allowance_left as f64 / 1e9);
    }

    fn observe_installation(&self, site: &SiteOverview, installation: &Installation) {
        let id = installation.id_text();
        let set = |gauges: &GaugeVec, more_labels: &[&str], value| {
            let labels = [&[site.terms.name.as_str(), id.as_str()], more_labels].concat();
            gauges.with_label_values(&labels).set(value);
        };
        let revision = installation.applied_revision();
        let description = [
            site.state_of(installation),
            site.health_of(installation).as_str(),
            &installation.status.version,
            revision.as_deref().unwrap_or("unknown"),
        ];
        set(&self.info, &description, 1.0);
        set(
            &self.expiry,
            &[],
            site.expiry_of(installation).0 as f64 / 1e3,
        );
        for problem in site.problems_of(installation) {
            set(&self.problem, &[problem.reason()], 1.0);
        }
        if let Some(health) = &installation.health {
            if !health.findings.degraded.is_empty() {
                set(&self.problem, &["site_degraded"], 1.0);
            }
            set(&self.backlog, &[], health.unsent_records as f64);
            set(&self.clock_offset, &[], health.clock_offset_ms as f64 / 1e3);
        }
        if let Some(leases) = installation.leases {
            set(&self.leases, &[], leases.count as f64);
            set(&self.leased, &[], leases.amount as f64 / 1e9);
        }
    }
}
