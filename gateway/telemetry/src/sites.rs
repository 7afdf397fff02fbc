//! Metrics of edge sites. A site reports itself, and each node of a hub reports all its sites.

use cluster::hub::SiteStatus;
use prometheus::GaugeVec;

use crate::factory::MetricFactory;

#[derive(Debug)]
pub struct SiteMetrics {
    last_contact: GaugeVec,
    allowance_left: GaugeVec,
    unsent: GaugeVec,
}

impl SiteMetrics {
    #[rustfmt::skip] // one metric a line: this is the table of names
    pub(crate) fn new(make: &MetricFactory) -> Self {
        SiteMetrics {
            last_contact: make.real_gauges("tyr_site_last_contact_timestamp_seconds", "Unix time of the last contact between an edge site and its hub; reported by both.", &["site"]),
            allowance_left: make.real_gauges("tyr_site_allowance_left_usd", "What a site can still spend offline.", &["site"]),
            unsent: make.real_gauges("tyr_site_unsent_records", "Usage records that this site has yet to send to its hub.", &["site"]),
        }
    }

    /// Replaces all series. `unsent` is known only at the site itself.
    pub fn observe(&self, sites: &[SiteStatus], unsent: Option<u64>) {
        for gauges in [&self.last_contact, &self.allowance_left, &self.unsent] {
            gauges.reset();
        }
        for site in sites {
            let set = |gauges: &GaugeVec, value| gauges.with_label_values(&[&site.name]).set(value);
            set(&self.last_contact, site.last_contact.0 as f64 / 1e3);
            set(&self.allowance_left, site.allowance_left as f64 / 1e9);
            if let Some(unsent) = unsent {
                set(&self.unsent, unsent as f64);
            }
        }
    }
}
