//! The metric of failed provider credentials.
//!
//! At most [`MAX_CREDENTIALS`] credentials get a series over the life of the
//! process; further ones are counted as `other`. Only a failed attempt takes the
//! lock.

use std::collections::HashSet;

use parking_lot::Mutex;
use prometheus::IntCounterVec;

use crate::factory::MetricFactory;
use crate::metrics::OTHER;

/// Maximum number of credentials with a series.
const MAX_CREDENTIALS: usize = 1_000;

/// Counts the attempts that failed because of the credential.
#[derive(Debug)]
pub struct CredentialMetrics {
    failures: IntCounterVec,
    known: Mutex<HashSet<(String, String)>>,
}

impl CredentialMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let labels = ["provider", "credential", "outcome"];
        let help = "Attempts for which the provider refused (`credential_refused`) or \
                    rate-limited (`rate_limited`) the credential.";
        CredentialMetrics {
            failures: make.counters("tyr_upstream_credential_failures_total", help, &labels),
            known: Mutex::default(),
        }
    }

    /// Counts one failed attempt.
    pub fn failed(&self, provider: &str, credential: &str, outcome: &'static str) {
        let (provider, credential) = if self.has_series(provider, credential) {
            (provider, credential)
        } else {
            (OTHER, OTHER)
        };
        let labels = [provider, credential, outcome];
        self.failures.with_label_values(&labels).inc();
    }

    fn has_series(&self, provider: &str, credential: &str) -> bool {
        let pair = (provider.to_owned(), credential.to_owned());
        let mut known = self.known.lock();
        if known.contains(&pair) {
            return true;
        }
        known.len() < MAX_CREDENTIALS && known.insert(pair)
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;

    #[test]
    fn names_of_credentials_stay_bounded() {
        let credentials = CredentialMetrics::new(&MetricFactory::new(Registry::new()));
        for n in 0..MAX_CREDENTIALS + 5 {
            credentials.failed("p", &format!("k{n}"), "rate_limited");
        }
        credentials.failed("p", "k0", "rate_limited");
        let counted = |provider, credential| {
            let labels = [provider, credential, "rate_limited"];
            credentials.failures.with_label_values(&labels).get()
        };
        assert_eq!((counted("p", "k0"), counted(OTHER, OTHER)), (2, 5));
    }
}
