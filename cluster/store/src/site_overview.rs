//! Judges the installations of edge sites, for the admin API, metrics and alerts.
//!
//! An installation is one database of a site, so two machines with one token are two. Everything here
//! follows from its last report. What it has not reported is unknown, and never counts as healthy.
//!
//! The hub cannot see what an offline installation spends. It knows the allowance that was left at the
//! last contact and the rate of spending before it, and estimates the rest from these.
//!
//! For example, an installation had $10 of a $20 allowance left and spent $1 per hour. After 6 hours offline,
//! the estimate is $4. That is 20 % of the allowance, so the hub reports `allowance_low`.

use std::fmt;
use std::time::Duration;

use policy::{NanoUsd, Timestamp};
use proto::site as wire;

pub use crate::site_contact::{Findings, Rejection, ReportedHealth, SiteCondition, SiteStatus};

/// An allowance or an offline time counts as low once at most this percentage of it is left.
const LOW_PERCENT: u128 = 20;
const CLOCK_OFFSET_MAX_MS: u64 = 60_000;
const CENT: u64 = 10_000_000;
const HOUR_MS: u128 = 3_600_000;

pub(crate) fn is_low(left: u64, whole: u64) -> bool {
    whole > 0 && u128::from(left) * 100 <= u128::from(whole) * LOW_PERCENT
}

/// What the hub knows about one site and its installations at the time `now`.
#[derive(Clone, Debug, Default)]
pub struct SiteOverview {
    pub terms: wire::Terms,
    pub now: Timestamp,
    /// The revision of the bundle that the site should serve; `None` if this node does not know it.
    pub revision: Option<u64>,
    /// True while this node cannot read the contacts from the store.
    pub is_stale: bool,
    /// The installations of the site, with the most recently seen one first.
    pub installations: Vec<Installation>,
}

/// One database of a site, as of its last contact.
#[derive(Clone, Debug)]
pub struct Installation {
    pub id: u64,
    pub status: SiteStatus,
    pub is_expired: bool,
    /// True if the allowance (what the installation may spend while offline) has stayed low for longer than a
    /// refill takes.
    pub is_short_of_allowance: bool,
    /// The installation's spend per hour in nano-dollars, averaged over about a day.
    pub spend_per_hour: u64,
    pub token: TokenState,
    pub health: Option<ReportedHealth>,
    /// The installation's open leases, which are the parts of budgets that it may spend. `None` until the hub
    /// has counted them.
    pub leases: Option<LeaseSum>,
}

impl Installation {
    #[must_use]
    pub fn id_text(&self) -> String {
        hex_id(self.id)
    }

    /// Returns the revision of the bundle that the installation serves, in hexadecimal. `None` if
    /// it has reported none.
    #[must_use]
    pub fn applied_revision(&self) -> Option<String> {
        let revision = self.health.as_ref()?.applied_revision;
        (revision != 0).then(|| hex_id(revision))
    }
}

/// Formats the id of an installation or a bundle revision as 16 hexadecimal digits, for display.
#[must_use]
pub fn hex_id(number: u64) -> String {
    format!("{number:016x}")
}

/// Whether the token with which an installation last reported is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenState {
    Unknown,
    Current,
    ValidUntil(Timestamp),
    Ended,
}

/// The number of open leases (parts of budgets granted to a site), and how many of their nano-dollars are not
/// known to be spent.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseSum {
    pub count: u64,
    pub amount: u64,
}

/// The leases of one installation on one budget.
#[derive(Clone, Debug)]
pub struct BudgetLeases {
    pub installation: u64,
    pub counter: String,
    /// The period and the nano-dollars of each lease.
    pub periods: Vec<(i64, u64)>,
}

/// The health of an installation or a site. The variants are ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteHealth {
    Healthy,
    /// The installation has not yet acknowledged the latest bundle.
    Updating,
    Unknown,
    Degraded,
    Rejected,
}

impl SiteHealth {
    pub const ALL: [Self; 5] = [
        Self::Healthy,
        Self::Updating,
        Self::Unknown,
        Self::Degraded,
        Self::Rejected,
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Updating => "updating",
            Self::Unknown => "unknown",
            Self::Degraded => "degraded",
            Self::Rejected => "rejected",
        }
    }
}

/// Something about an installation that needs an operator.
#[derive(Clone, Copy, Debug)]
pub enum SiteProblem<'a> {
    BundleRejected(&'a Rejection),
    OfflineTimeEnded,
    OfflineTimeLow { ends_at: Timestamp },
    AllowanceLow { left: NanoUsd, is_estimate: bool },
    TokenEnded,
    TokenRetiring { until: Timestamp },
    Condition(&'a SiteCondition),
    BundleWarning(&'a str),
    ClockOffset { millis: i64 },
    LeasesMissing(u64),
}

impl<'a> SiteProblem<'a> {
    /// Returns the problem's name in the admin API, in metrics and in the runbook.
    #[must_use]
    pub fn reason(&self) -> &'a str {
        match self {
            Self::BundleRejected(_) => "bundle_rejected",
            Self::OfflineTimeEnded => "offline_time_ended",
            Self::OfflineTimeLow { .. } => "offline_time_low",
            Self::AllowanceLow { .. } => "allowance_low",
            Self::TokenEnded => "token_ended",
            Self::TokenRetiring { .. } => "token_retiring",
            Self::Condition(condition) => &condition.reason,
            Self::BundleWarning(_) => "bundle_warning",
            Self::ClockOffset { .. } => "site_clock",
            Self::LeasesMissing(_) => "leases_missing",
        }
    }
}

/// Formats the problem as the rest of a sentence that begins with the name of the site.
impl fmt::Display for SiteProblem<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BundleRejected(rejection) => {
                write!(f, "rejects its bundle: {}", rejection.reason)
            }
            Self::OfflineTimeEnded => {
                f.write_str("has been offline for longer than its offline_for")
            }
            Self::OfflineTimeLow { ends_at } => {
                write!(
                    f,
                    "is offline, and its offline_for ends at {}",
                    utc_minute(*ends_at)
                )
            }
            Self::AllowanceLow {
                left,
                is_estimate: false,
            } => write!(f, "has only {left} of its allowance left"),
            Self::AllowanceLow {
                left,
                is_estimate: true,
            } => {
                write!(
                    f,
                    "is offline, and has about {left} of its allowance left if it spends as before"
                )
            }
            Self::TokenEnded => f.write_str("last used a token that is no longer valid"),
            Self::TokenRetiring { until } => {
                write!(
                    f,
                    "still uses a former token, which ends at {}",
                    utc_minute(*until)
                )
            }
            Self::Condition(condition) => {
                write!(f, "reports: {}", condition.text.trim_end_matches('.'))
            }
            Self::BundleWarning(warning) => write!(f, "warns: {warning}"),
            Self::ClockOffset { millis } => {
                write!(f, "has a clock that is off by {:+} s", millis / 1_000)
            }
            Self::LeasesMissing(count) => {
                write!(f, "lacks {count} of the leases that its offline_for needs")
            }
        }
    }
}

fn utc_minute(time: Timestamp) -> String {
    format!("{:.16} UTC", time.to_rfc3339().replace('T', " "))
}

impl SiteOverview {
    /// Returns the site's state, which is that of its most recently seen installation. Without installations
    /// it is `pending`, or `unknown` if the store cannot be read.
    #[must_use]
    pub fn state(&self) -> &'static str {
        match self.installations.first() {
            Some(latest) => self.state_of(latest),
            None if self.is_stale => "unknown",
            None => "pending",
        }
    }

    #[must_use]
    pub fn state_of(&self, installation: &Installation) -> &'static str {
        if self.is_stale {
            "unknown"
        } else if installation.status.is_connected {
            "connected"
        } else if installation.is_expired {
            "expired"
        } else {
            "offline"
        }
    }

    /// Returns the worst health among the site's installations, or `Unknown` if it has none.
    #[must_use]
    pub fn health(&self) -> SiteHealth {
        let all = self
            .installations
            .iter()
            .map(|installation| self.health_of(installation));
        all.max().unwrap_or(SiteHealth::Unknown)
    }

    #[must_use]
    pub fn health_of(&self, installation: &Installation) -> SiteHealth {
        let is_connected = installation.status.is_connected && !self.is_stale;
        let reported = installation.health.as_ref().filter(|_| is_connected);
        let revisions = reported
            .map(|health| health.applied_revision)
            .zip(self.revision);
        match (self.problems_of(installation).first(), revisions) {
            (Some(SiteProblem::BundleRejected(_)), _) => SiteHealth::Rejected,
            (Some(_), _) => SiteHealth::Degraded,
            (None, None) => SiteHealth::Unknown,
            (None, Some((applied, latest))) if applied != latest => SiteHealth::Updating,
            (None, Some(_)) => SiteHealth::Healthy,
        }
    }

    /// Returns the problems of an installation, with the most urgent one first.
    #[must_use]
    pub fn problems_of<'a>(&self, installation: &'a Installation) -> Vec<SiteProblem<'a>> {
        let health = installation.health.as_ref();
        let rejection = health.and_then(|health| health.findings.rejection.as_ref());
        let mut problems = Vec::from_iter(rejection.map(SiteProblem::BundleRejected));
        if !self.is_stale {
            problems.extend(self.offline_time_problem(installation));
            problems.extend(self.allowance_problem(installation));
        }
        match installation.token {
            TokenState::Ended => problems.push(SiteProblem::TokenEnded),
            TokenState::ValidUntil(until) => problems.push(SiteProblem::TokenRetiring { until }),
            TokenState::Current | TokenState::Unknown => {}
        }
        let Some(health) = health else {
            return problems;
        };
        let findings = &health.findings;
        // A site that has rejected its configuration bundle also reports a condition with the reason
        // `entities`. That condition is left out, because the rejection says more.
        let conditions = findings.conditions.iter();
        let conditions = conditions.filter(|it| rejection.is_none() || it.reason != "entities");
        problems.extend(conditions.map(SiteProblem::Condition));
        problems.extend(
            findings
                .warnings
                .iter()
                .map(|text| SiteProblem::BundleWarning(text)),
        );
        if health.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MAX_MS {
            problems.push(SiteProblem::ClockOffset {
                millis: health.clock_offset_ms,
            });
        }
        if findings.missing_leases > 0 {
            problems.push(SiteProblem::LeasesMissing(findings.missing_leases));
        }
        problems
    }

    /// Returns when the installation's `offline_for` time ends, if it does not contact the hub again.
    #[must_use]
    pub fn expiry_of(&self, installation: &Installation) -> Timestamp {
        installation
            .status
            .last_contact
            .plus(Duration::from_millis(self.terms.offline_for_ms))
    }

    fn offline_time_problem(&self, installation: &Installation) -> Option<SiteProblem<'static>> {
        if installation.is_expired {
            return Some(SiteProblem::OfflineTimeEnded);
        }
        let ends_at = self.expiry_of(installation);
        let ends_soon = is_low(
            ends_at.0.saturating_sub(self.now.0),
            self.terms.offline_for_ms,
        );
        (ends_soon && !installation.status.is_connected)
            .then_some(SiteProblem::OfflineTimeLow { ends_at })
    }

    fn allowance_problem(&self, installation: &Installation) -> Option<SiteProblem<'static>> {
        let status = &installation.status;
        let is_spending = installation.spend_per_hour > 0;
        if status.is_connected {
            // A low allowance is no problem for an idle site: by design, it gets little of a budget
            // that is too small for all sites.
            return (installation.is_short_of_allowance && is_spending).then_some(
                SiteProblem::AllowanceLow {
                    left: NanoUsd(status.allowance_left),
                    is_estimate: false,
                },
            );
        }
        let offline_ms = self.now.since(status.last_contact).as_millis();
        let spent = offline_ms * u128::from(installation.spend_per_hour) / HOUR_MS;
        let left = status
            .allowance_left
            .saturating_sub(spent.try_into().unwrap_or(u64::MAX));
        // An estimate is rounded down to whole cents, because more digits would overstate its precision.
        let shown = if is_spending {
            left - left % CENT
        } else {
            left
        };
        (is_low(left, self.terms.allowance_nano_usd) && !installation.is_expired).then_some(
            SiteProblem::AllowanceLow {
                left: NanoUsd(shown),
                is_estimate: is_spending,
            },
        )
    }
}
