//! The conditions for alerts.

use std::sync::Arc;
use std::time::Duration;

use cluster::view::{MemberState, MemberView};
use gateway_config::file::AlertKind;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::edge::TlsIdentity;
use gateway_telemetry::budgets;
use policy::{Limit, Timestamp};

/// The used percentages of a budget that are reported. Most budgets never reach 100: they refuse
/// the request that does not fit the rest.
const THRESHOLDS: [u64; 5] = [100, 99, 95, 80, 50];

/// Maximum number of budgets that are reported at a time.
const MAX_BUDGETS: usize = 1_000;

/// How long before its end a certificate is reported.
const RENEWAL: Duration = Duration::from_secs(14 * 86_400);

/// Something that people should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alert {
    /// The same as long as the condition holds, on every node.
    pub id: String,
    /// The kind of condition.
    pub kind: AlertKind,
    /// One sentence.
    pub text: String,
    /// The beginnings of the ids of alerts that include this one.
    pub(super) beyond: Vec<String>,
}

impl Alert {
    pub(super) fn new(kind: AlertKind, id: String, text: String) -> Self {
        Alert {
            id,
            kind,
            text,
            beyond: Vec::new(),
        }
    }
}

/// Budgets that are half used or more: the fullest ones, if there are many.
pub(super) fn budgets(live: &LiveConfig, now: Timestamp) -> Vec<Alert> {
    let scopes = budgets::scopes(&live.policy, &live.counters, MAX_BUDGETS);
    let fullest = budgets::fullest(budgets::of(&scopes), now, MAX_BUDGETS);
    let alerts = fullest.iter().filter_map(|(_, limit)| budget(limit, now));
    alerts.collect()
}

fn budget(limit: &Limit, now: Timestamp) -> Option<Alert> {
    let standing = limit.standing(now);
    let percent = u128::from(standing.used) * 100 / u128::from(standing.limit.max(1));
    let reached = THRESHOLDS
        .iter()
        .position(|it| percent >= u128::from(*it))?;
    let name = standing.id_text();
    // Prepaid credit has no next period: its alerts repeat after each change of the amount.
    let (round, until) = match standing.next_reset() {
        Some(reset) => (reset.0, format!(" until {reset}")),
        None => (standing.limit, String::new()),
    };
    let id = |threshold: u64| format!("budget {name} {threshold} {round}");
    let threshold = THRESHOLDS[reached];
    let (own, text) = match threshold {
        // A raised budget can be used up again in the same period.
        100 => (
            format!("{} {}", id(threshold), standing.limit),
            format!("Budget {name} is used up{until}."),
        ),
        95.. => (
            id(threshold),
            format!(
                "Budget {name} is {threshold} % used. Requests that need more than the rest are refused."
            ),
        ),
        _ => (
            id(threshold),
            format!("Budget {name} is {threshold} % used."),
        ),
    };
    Some(Alert {
        beyond: THRESHOLDS[..reached].iter().map(|it| id(*it)).collect(),
        ..Alert::new(AlertKind::Budget, own, text)
    })
}

/// Providers whose endpoints all fail.
pub(super) fn providers(live: &LiveConfig) -> Vec<Alert> {
    let now = clock::monotonic();
    let failed = live
        .upstreams
        .iter()
        .filter(|upstream| upstream.is_down(now));
    let alert = |name: &str| {
        let text = format!("Provider {name} fails. Requests go to others if there are any.");
        Alert::new(AlertKind::Provider, format!("provider {name}"), text)
    };
    failed
        .map(|upstream| alert(&upstream.config.name))
        .collect()
}

/// Nodes that have gone without saying so.
pub(super) fn nodes(members: &[MemberView]) -> Vec<Alert> {
    let lost = members.iter().filter(|it| it.state == MemberState::Down);
    let alert = |member: &MemberView| {
        let text = format!(
            "Node {} at {} does not respond.",
            member.node, member.address
        );
        Alert::new(
            AlertKind::Node,
            format!("node {} {}", member.node, member.boot),
            text,
        )
    };
    lost.map(alert).collect()
}

/// Certificates that end soon.
pub(super) fn certificates(served: &[Arc<TlsIdentity>], now: Timestamp) -> Vec<Alert> {
    let alert = |identity: &Arc<TlsIdentity>| {
        let end = identity.expires_at()?;
        if now.plus(RENEWAL) < end {
            return None;
        }
        let (file, end_text) = (identity.path().display(), end.to_rfc3339());
        let text = match now < end {
            true => format!("Certificate {file} is valid until {end_text} only."),
            false => format!("Certificate {file} expired at {end_text}."),
        };
        let id = format!("certificate {file} {}", end.0);
        Some(Alert::new(AlertKind::Certificate, id, text))
    };
    served.iter().filter_map(alert).collect()
}
