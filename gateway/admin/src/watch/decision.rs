//! Decides from the traffic of two periods whether an apply did harm. No I/O and no clock.
//!
//! Each key is compared with its own past, so a small key is not lost among large ones. The keys that
//! were healthy are also compared as one group, which finds harm to many keys with few requests each.
//!
//! The share of failed requests must rise by a relevant amount, and by more than chance explains. The
//! latter is a likelihood-ratio test (G-test) with a Bonferroni correction for the number of keys.

use std::collections::{BTreeMap, BTreeSet};

use cluster_store::{Traffic, TrafficResult, TrafficRow};

use super::reach::{ChangeReach, Effect};

const FAILURES_MIN: u64 = 5;
/// The smallest rise of the share of failures that is harm.
const RISE_MIN: f64 = 0.05;
/// The log-likelihood ratio that one comparison needs. Chance reaches it about once in 100,000
/// comparisons, which leaves room for repeating them throughout a watch.
const EVIDENCE_MIN: f64 = 9.0;
/// A key that failed more often stays out of the group, where more of its traffic would look like harm.
const HEALTHY_SHARE_MAX: f64 = 0.2;
/// With fewer served requests in either period, even a total failure might not stand out.
const SERVED_MIN: u64 = 10;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// With the evidence, for people.
    Harm(String),
    NoHarm {
        requests: u64,
        /// The keys that had too few requests to be judged alone.
        quiet_keys: u64,
        /// The failures that were announced, or that the change cannot have caused.
        left_out: u64,
    },
    TooLittleTraffic,
}

/// The requests of one period.
#[derive(Default)]
struct Tally {
    requests: u64,
    served: u64,
    /// Only those that the change may have caused, by cause.
    failures: BTreeMap<String, u64>,
}

impl Tally {
    fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    fn share(&self) -> f64 {
        self.failed() as f64 / self.requests.max(1) as f64
    }

    fn add(&mut self, other: &Tally) {
        self.requests += other.requests;
        self.served += other.served;
        for (cause, count) in &other.failures {
            *self.failures.entry(cause.clone()).or_default() += count;
        }
    }
}

#[derive(Default)]
struct Comparison {
    before: Tally,
    after: Tally,
}

impl Comparison {
    fn add(&mut self, other: &Comparison) {
        self.before.add(&other.before);
        self.after.add(&other.after);
    }

    fn is_quiet(&self) -> bool {
        self.before.served.min(self.after.served) < SERVED_MIN
    }

    fn harm(&self, subject: &str, evidence_min: f64) -> Option<Verdict> {
        let Self { before, after } = self;
        let evidence = log_likelihood(before.failed(), before.requests)
            + log_likelihood(after.failed(), after.requests)
            - log_likelihood(
                before.failed() + after.failed(),
                before.requests + after.requests,
            );
        if after.failed() < FAILURES_MIN
            || after.share() - before.share() < RISE_MIN
            || evidence < evidence_min
        {
            return None;
        }
        let (cause, _) = after.failures.iter().max_by_key(|(_, count)| **count)?;
        Some(Verdict::Harm(format!(
            "{} of {} requests of {subject} failed ({cause}), against {} of {} before",
            after.failed(),
            after.requests,
            before.failed(),
            before.requests
        )))
    }
}

/// Of the binomial distribution that fits these counts best.
fn log_likelihood(failed: u64, requests: u64) -> f64 {
    let counts = [failed, requests - failed]
        .into_iter()
        .filter(|count| *count > 0);
    counts
        .map(|count| count as f64 * (count as f64 / requests as f64).ln())
        .sum()
}

/// Where the requests for a model went.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Route<'a> {
    requested: &'a str,
    provider: &'a str,
    model: &'a str,
}

impl<'a> Route<'a> {
    fn of(row: &'a TrafficRow) -> Self {
        Self {
            requested: &row.model,
            provider: &row.provider,
            model: &row.served_model,
        }
    }
}

/// The traffic of one key, and what the change means for it.
struct KeyTraffic<'a> {
    name: &'a str,
    before: Vec<&'a TrafficRow>,
    after: Vec<&'a TrafficRow>,
    effects: BTreeSet<Effect>,
    announced: BTreeSet<&'a String>,
}

impl KeyTraffic<'_> {
    fn may_be_locked_out(&self) -> bool {
        self.after.is_empty() && self.effects.contains(&Effect::Validity)
    }

    /// Returns the routes whose failures are no mere outage: those that the change has
    /// edited, and those to which it has moved requests that mostly fail there.
    fn suspect_routes(&self, reach: &ChangeReach) -> BTreeSet<Route<'_>> {
        let earlier = BTreeSet::from_iter(self.before.iter().copied().map(Route::of));
        let models = BTreeSet::from_iter(earlier.iter().map(|route| route.requested));
        let mut routes = BTreeMap::<Route<'_>, Tally>::new();
        let rows = self.before.iter().chain(&self.after);
        for row in rows.filter(|row| !row.provider.is_empty()) {
            let tally = routes.entry(Route::of(row)).or_default();
            tally.requests += row.requests;
            if row.result == TrafficResult::Served {
                tally.served += row.requests;
            }
        }
        let ruled = self
            .after
            .iter()
            .copied()
            .filter(|row| reach.new_rules.contains(&row.rule));
        let ruled = BTreeSet::from_iter(ruled.map(Route::of));
        routes.retain(|route, tally| {
            let is_edited = reach.upstreams.contains(route.provider)
                || reach
                    .upstreams
                    .contains(&format!("{}/{}", route.provider, route.model));
            let may_be_moved = self.effects.contains(&Effect::Routing)
                || ruled.contains(route)
                || reach.upstreams.contains(route.requested);
            let is_moved =
                may_be_moved && models.contains(route.requested) && !earlier.contains(route);
            is_edited || is_moved && tally.served * 2 < tally.requests
        });
        routes.into_keys().collect()
    }

    /// Returns the cause of a failure that counts against the change.
    fn blame(&self, row: &TrafficRow, suspects: &BTreeSet<Route<'_>>) -> Option<String> {
        match &row.result {
            TrafficResult::Served => None,
            TrafficResult::Refused(cause) => {
                let is_possible = match cause.as_str() {
                    "not_ready" | "node_quota" | "request_timeout" => false,
                    "rate_limit" | "budget" | "larger_than_limit" => {
                        self.effects.contains(&Effect::Limits)
                    }
                    "overloaded"
                    | "upstream_failed"
                    | "upstream_rate_limited"
                    | "upstream_timeout" => !suspects.is_empty(),
                    _ => self.effects.contains(&Effect::Acceptance),
                };
                (is_possible && !self.announced.contains(cause)).then(|| cause.clone())
            }
            // All choices were cooling down.
            TrafficResult::Failed(status) if row.provider.is_empty() => suspects
                .iter()
                .any(|route| route.requested == row.model)
                .then(|| format!("status {status}")),
            TrafficResult::Failed(status) => {
                let is_rejected = matches!(status, 400 | 404 | 413 | 422)
                    && self.effects.contains(&Effect::Acceptance);
                (is_rejected || suspects.contains(&Route::of(row)))
                    .then(|| format!("status {status} at {}", row.provider))
            }
        }
    }

    fn compare(&self, reach: &ChangeReach) -> Comparison {
        let suspects = self.suspect_routes(reach);
        let [before, after] = [&self.before, &self.after].map(|rows| {
            let mut tally = Tally::default();
            for row in rows {
                // Failures that are left out still count here, or an outage would raise the share of the rest.
                tally.requests += row.requests;
                if row.result == TrafficResult::Served {
                    tally.served += row.requests;
                } else if let Some(cause) = self.blame(row, &suspects) {
                    *tally.failures.entry(cause).or_default() += row.requests;
                }
            }
            tally
        });
        Comparison { before, after }
    }
}

fn by_key(traffic: &Traffic) -> BTreeMap<&str, Vec<&TrafficRow>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for row in &traffic.rows {
        keys.entry(row.key.as_str()).or_default().push(row);
    }
    keys
}

/// Returns the requests without a valid key that neither the time before nor an ended key explains.
fn unexplained_keyless_requests(reach: &ChangeReach, before: &Traffic, after: &Traffic) -> u64 {
    let [earlier, later] = [before, after].map(|traffic| {
        let rows = traffic
            .rows
            .iter()
            .filter(|row| row.key.is_empty() || reach.ended_keys.contains(&row.key));
        rows.map(|row| row.requests).sum::<u64>()
    });
    let length = |traffic: &Traffic| {
        traffic
            .period
            .end
            .0
            .saturating_sub(traffic.period.start.0)
            .max(1)
    };
    let expected = earlier.saturating_mul(length(after)) / length(before);
    // Four standard deviations of a Poisson count.
    later.saturating_sub(expected + 4 * expected.isqrt())
}

pub(super) fn judge(
    reach: &ChangeReach,
    before: &Traffic,
    after: &Traffic,
    owners_of: impl Fn(&str) -> Vec<String>,
) -> Verdict {
    let mut later = by_key(after);
    let mut keys = Vec::new();
    for (name, rows) in by_key(before) {
        let owners = owners_of(name);
        let key = KeyTraffic {
            name,
            before: rows,
            after: later.remove(name).unwrap_or_default(),
            effects: owners
                .iter()
                .filter_map(|owner| reach.effects.get(owner))
                .flatten()
                .copied()
                .collect(),
            announced: owners
                .iter()
                .filter_map(|owner| reach.announced.get(owner))
                .flatten()
                .collect(),
        };
        // The traffic of other keys says nothing about a change, unless it reaches no key at all.
        let is_relevant = !key.effects.is_empty() || reach.effects.is_empty();
        if is_relevant && !name.is_empty() && !reach.ended_keys.contains(name) {
            keys.push(key);
        }
    }
    // The refusal of an invalid key has no name, so it is shared among the keys that have gone silent.
    let silent_keys = keys.iter().filter(|key| key.may_be_locked_out()).count() as u64;
    let keyless = unexplained_keyless_requests(reach, before, after) / silent_keys.max(1);

    let evidence_min = EVIDENCE_MIN + (keys.len() as f64).ln();
    let mut healthy = Comparison::default();
    let mut total = Comparison::default();
    let mut quiet_keys = 0;
    for key in &keys {
        let mut comparison = key.compare(reach);
        if key.may_be_locked_out() {
            comparison.after.requests = keyless;
            comparison
                .after
                .failures
                .insert("unauthenticated".to_owned(), keyless);
        }
        if let Some(harm) = comparison.harm(&format!("key {}", key.name), evidence_min) {
            return harm;
        }
        if comparison.before.share() <= HEALTHY_SHARE_MAX {
            healthy.add(&comparison);
        }
        total.add(&comparison);
        quiet_keys += u64::from(comparison.is_quiet());
    }
    // Choosing keys by their past makes that past look too good, so all keys together must be worse too.
    if total.after.share() - total.before.share() >= RISE_MIN
        && let Some(harm) = healthy.harm("the affected keys", EVIDENCE_MIN)
    {
        return harm;
    }
    if total.is_quiet() {
        return Verdict::TooLittleTraffic;
    }
    Verdict::NoHarm {
        requests: total.after.requests,
        quiet_keys,
        left_out: total.after.requests - total.after.served - total.after.failed(),
    }
}
