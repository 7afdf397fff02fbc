//! Decides from the traffic of two periods whether an apply did harm. No I/O and no clock.
//!
//! Each key is compared with its own past, so a small key is not lost among large ones. The keys that
//! were healthy are also compared as one group, which finds harm to many keys with few requests each.
//! Requests without a valid key are one more series.
//!
//! The comparison runs twice: over the failures that the change can have caused, and over all of them.
//! Both leave out what the plan has announced, and what a key's own unchanged limits refuse.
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
    /// Failures rose, but not in a way that the change is known to cause.
    Rise(String),
    NoHarm {
        requests: u64,
        /// The keys that had too few requests to be judged alone.
        quiet_keys: u64,
        /// The failures that were announced, or that keys' own unchanged limits caused.
        left_out: u64,
    },
    TooLittleTraffic,
}

/// The requests of one period.
#[derive(Default)]
struct Tally {
    requests: u64,
    served: u64,
    /// Those that count in this comparison, by cause.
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

    /// Describes the rise of failures, if there is one.
    fn rise(&self, subject: &str, evidence_min: f64) -> Option<String> {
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
        Some(format!(
            "{} of {} requests of {subject} failed ({cause}), against {} of {} before",
            after.failed(),
            after.requests,
            before.failed(),
            before.requests
        ))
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
    announced: BTreeSet<&'a str>,
    has_tighter_rate_limits: bool,
    has_tighter_budgets: bool,
}

/// The failures that a comparison counts.
#[derive(Clone, Copy, PartialEq)]
enum Counted {
    WithinReach,
    All,
}

impl KeyTraffic<'_> {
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

    /// Returns the cause of a failure, unless it was to be expected.
    fn failure(&self, row: &TrafficRow) -> Option<String> {
        match &row.result {
            TrafficResult::Served => None,
            TrafficResult::Refused(cause) => {
                let own = cause.strip_prefix("own_");
                let is_unchanged = match own {
                    None => false,
                    Some("rate_limit") => !self.has_tighter_rate_limits,
                    Some("budget") => !self.has_tighter_budgets,
                    Some(_) => !self.has_tighter_rate_limits && !self.has_tighter_budgets,
                };
                let cause = own.unwrap_or(cause);
                (!is_unchanged && !self.announced.contains(cause)).then(|| cause.to_owned())
            }
            TrafficResult::Failed(status) if row.provider.is_empty() => {
                Some(format!("status {status}"))
            }
            TrafficResult::Failed(status) => Some(format!("status {status} at {}", row.provider)),
        }
    }

    fn is_within_reach(&self, row: &TrafficRow, suspects: &BTreeSet<Route<'_>>) -> bool {
        match &row.result {
            TrafficResult::Served => false,
            TrafficResult::Refused(cause) => match cause.as_str() {
                "not_ready" | "node_quota" | "request_timeout" => false,
                "rate_limit" | "budget" | "larger_than_limit" => {
                    self.effects.contains(&Effect::Limits)
                }
                "overloaded" | "upstream_failed" | "upstream_rate_limited" | "upstream_timeout" => {
                    !suspects.is_empty()
                }
                _ => cause.starts_with("own_") || self.effects.contains(&Effect::Acceptance),
            },
            // All choices were cooling down.
            TrafficResult::Failed(_) if row.provider.is_empty() => {
                suspects.iter().any(|route| route.requested == row.model)
            }
            TrafficResult::Failed(status) => {
                matches!(status, 400 | 404 | 413 | 422)
                    && self.effects.contains(&Effect::Acceptance)
                    || suspects.contains(&Route::of(row))
            }
        }
    }

    fn compare(&self, reach: &ChangeReach, counted: Counted) -> Comparison {
        let suspects = (counted == Counted::WithinReach).then(|| self.suspect_routes(reach));
        let [before, after] = [&self.before, &self.after].map(|rows| {
            let mut tally = Tally::default();
            for row in rows {
                // Failures that are left out still count here, or an outage would raise the share of the rest.
                tally.requests += row.requests;
                if row.result == TrafficResult::Served {
                    tally.served += row.requests;
                } else if let Some(cause) = self.failure(row)
                    && suspects
                        .as_ref()
                        .is_none_or(|it| self.is_within_reach(row, it))
                {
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

/// Describes a rise of the requests without a valid key. Those of ended keys count as such in both periods.
fn unauthenticated_rise(reach: &ChangeReach, periods: [&Traffic; 2]) -> Option<String> {
    let sum = |traffic: &Traffic, is_keyless: bool| -> u64 {
        let rows = traffic.rows.iter();
        rows.filter(|row| (row.key.is_empty() || reach.ended_keys.contains(&row.key)) == is_keyless)
            .map(|row| row.requests)
            .sum()
    };
    let counts @ [before, after] = periods.map(|traffic| sum(traffic, true));
    // Whether two Poisson counts have the same rate, given what each was exposed to.
    let has_doubled = |exposures: [u64; 2]| {
        let [earlier, later] = exposures.map(|exposure| exposure.max(1) as f64);
        let fit = |count: u64, exposure: f64| count as f64 * (count.max(1) as f64 / exposure).ln();
        let evidence =
            fit(before, earlier) + fit(after, later) - fit(counts.iter().sum(), earlier + later);
        after as f64 / later >= 2.0 * before as f64 / earlier && evidence >= EVIDENCE_MIN
    };
    // Time alone misleads if the fleet has just started, and other traffic alone if a job has ended.
    let has_risen = after >= FAILURES_MIN
        && has_doubled(periods.map(|it| it.period.end.0.saturating_sub(it.period.start.0)))
        && has_doubled(periods.map(|traffic| sum(traffic, false)));
    has_risen.then(|| format!("{after} requests had no valid key, against {before} before"))
}

/// Describes a rise of failures of one key, or of all together.
fn rise_of_keys(keys: &[&KeyTraffic<'_>], reach: &ChangeReach, counted: Counted) -> Option<String> {
    let evidence_min = EVIDENCE_MIN + (keys.len() as f64).ln();
    let mut healthy = Comparison::default();
    let mut total = Comparison::default();
    for key in keys {
        let comparison = key.compare(reach, counted);
        if let Some(rise) = comparison.rise(&format!("key {}", key.name), evidence_min) {
            return Some(rise);
        }
        if comparison.before.share() <= HEALTHY_SHARE_MAX {
            healthy.add(&comparison);
        }
        total.add(&comparison);
    }
    let subject = if counted == Counted::All {
        "all keys"
    } else {
        "the affected keys"
    };
    // Choosing keys by their past makes that past look too good, so all keys together must be worse too.
    healthy
        .rise(subject, EVIDENCE_MIN)
        .filter(|_| total.after.share() - total.before.share() >= RISE_MIN)
}

fn keys_of<'a>(
    reach: &'a ChangeReach,
    [before, after]: [&'a Traffic; 2],
    owners_of: impl Fn(&str) -> Vec<String>,
) -> Vec<KeyTraffic<'a>> {
    let mut later = by_key(after);
    let mut earlier = by_key(before);
    earlier.retain(|name, _| !name.is_empty() && !reach.ended_keys.contains(*name));
    let keys = earlier.into_iter().map(|(name, rows)| {
        let owners = owners_of(name);
        let effects = owners.iter().filter_map(|owner| reach.effects.get(owner));
        let announced = owners.iter().filter_map(|owner| reach.announced.get(owner));
        KeyTraffic {
            name,
            before: rows,
            after: later.remove(name).unwrap_or_default(),
            effects: effects.flatten().copied().collect(),
            announced: announced.flatten().map(String::as_str).collect(),
            has_tighter_rate_limits: owners.iter().any(|it| reach.own_rate_limits.contains(it)),
            has_tighter_budgets: owners.iter().any(|it| reach.own_budgets.contains(it)),
        }
    });
    keys.collect()
}

pub(super) fn judge(
    reach: &ChangeReach,
    before: &Traffic,
    after: &Traffic,
    owners_of: impl Fn(&str) -> Vec<String>,
) -> Verdict {
    let keys = keys_of(reach, [before, after], owners_of);
    let all = Vec::from_iter(&keys);
    // The traffic of other keys does not show that a change is harmless, unless it reaches no key at all.
    let affected = Vec::from_iter(
        keys.iter()
            .filter(|key| !key.effects.is_empty() || reach.effects.is_empty()),
    );
    if let Some(rise) = rise_of_keys(&affected, reach, Counted::WithinReach) {
        return Verdict::Harm(rise);
    }
    // The clients of an ended key get their refusals quickly, and may retry at any rate.
    let is_announced = before
        .rows
        .iter()
        .any(|row| reach.ended_keys.contains(&row.key));
    let unauthenticated = unauthenticated_rise(reach, [before, after]);
    let mut suspects = keys
        .iter()
        .filter(|key| key.effects.contains(&Effect::Validity));
    let suspect = suspects.clone().find(|key| key.after.is_empty());
    let suspect = suspect.or_else(|| suspects.next().filter(|_| !is_announced));
    if let (Some(rise), Some(key)) = (&unauthenticated, suspect) {
        return Verdict::Harm(format!(
            "{rise}, and the validity of key {} has changed",
            key.name
        ));
    }
    if let Some(rise) =
        rise_of_keys(&all, reach, Counted::All).or(unauthenticated.filter(|_| !is_announced))
    {
        return Verdict::Rise(rise);
    }
    let sum = |keys: &[&KeyTraffic<'_>]| {
        let mut total = Comparison::default();
        keys.iter()
            .for_each(|key| total.add(&key.compare(reach, Counted::All)));
        total
    };
    if sum(&affected).is_quiet() {
        return Verdict::TooLittleTraffic;
    }
    let total = sum(&all).after;
    Verdict::NoHarm {
        requests: total.requests,
        quiet_keys: all.iter().filter(|key| sum(&[key]).is_quiet()).count() as u64,
        left_out: total.requests - total.served - total.failed(),
    }
}
