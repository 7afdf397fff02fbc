//! The conditions of edge sites.
//!
//! The hub sends them, because an offline site often cannot. Their ids come from the store, so each
//! leader makes the same ones. A site sends only what the hub cannot know: its real allowance while it
//! is offline.

use std::time::Duration;

use cluster_store::site_overview::{Installation, SiteOverview, SiteProblem};
use gateway_admin::conditions::Condition;
use gateway_config::file::AlertKind;

/// A site that still uses a token from before a rotation is reported this long before that token expires.
const TOKEN_NOTICE: Duration = Duration::from_secs(86_400);

pub(super) fn at_hub(site: &SiteOverview) -> Vec<Condition> {
    conditions(site, |_| true)
}

pub(super) fn at_site(site: &SiteOverview) -> Vec<Condition> {
    conditions(site, |problem| {
        matches!(problem, SiteProblem::AllowanceLow { .. })
    })
}

fn conditions(site: &SiteOverview, is_wanted: fn(&SiteProblem<'_>) -> bool) -> Vec<Condition> {
    let mut conditions = Vec::new();
    for installation in &site.installations {
        let problems = site.problems_of(installation).into_iter().filter(is_wanted);
        conditions.extend(problems.map(|problem| condition(site, installation, problem)));
    }
    conditions
}

fn condition(
    site: &SiteOverview,
    installation: &Installation,
    problem: SiteProblem<'_>,
) -> Condition {
    // A number that distinguishes one occurrence of a problem from the next. Problems without one are not
    // sent to webhooks.
    let occurrence = match problem {
        // Identify the problem by the revision that the site has applied, because the revision that it
        // rejects changes with every edit at the hub.
        SiteProblem::BundleRejected(_) => installation
            .health
            .as_ref()
            .map(|health| health.applied_revision),
        SiteProblem::AllowanceLow { .. } if installation.status.is_connected => Some(0),
        SiteProblem::AllowanceLow { .. }
        | SiteProblem::OfflineTimeLow { .. }
        | SiteProblem::OfflineTimeEnded => Some(installation.status.last_contact.0),
        SiteProblem::TokenRetiring { until } if until <= site.now.plus(TOKEN_NOTICE) => {
            Some(until.0)
        }
        SiteProblem::Condition(condition) => Some(condition.since_ms),
        _ => None,
    };
    let name = &site.terms.name;
    let id = installation.id_text();
    let subject = if site.installations.len() > 1 {
        format!("Installation {id} of site {name}")
    } else {
        format!("Site {name}")
    };
    let text = match problem {
        SiteProblem::BundleRejected(rejection) => format!(
            "{subject} rejects its bundle: {}.",
            chat_literal(&rejection.reason)
        ),
        SiteProblem::Condition(condition) => {
            format!("{subject} reports: {}", chat_literal(&condition.text))
        }
        _ => format!("{subject} {problem}."),
    };
    let reason = problem.reason();
    let cause = match problem {
        SiteProblem::Condition(condition) => format!("{reason} {}", condition.subject),
        _ => reason.to_owned(),
    };
    let id = format!(
        "site {name} {id} {cause} {}",
        occurrence.unwrap_or_default()
    );
    Condition {
        is_silent: occurrence.is_none(),
        sites: vec![name.clone()],
        cause: Some(cause),
        since: match problem {
            SiteProblem::Condition(condition) => {
                Some(policy::Timestamp(condition.since_ms).to_rfc3339())
            }
            _ => None,
        },
        ..Condition::new(AlertKind::Site, reason, name, id, text)
    }
}

/// Quotes text that a site has sent, so that a chat app finds no link or mention in it.
fn chat_literal(text: &str) -> String {
    format!(
        "`{}`",
        text.replace('`', "'").replace('<', "‹").replace('>', "›")
    )
}
