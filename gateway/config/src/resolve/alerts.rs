//! `alerts`.

use std::collections::BTreeMap;

use http::Uri;

use super::Checks;
use super::url::parse_url;
use crate::encryption::SecretContext;
use crate::file::{AlertWebhook, ConfigFile};
use crate::live::AlertChannel;
use crate::problem::FieldPath;

/// Minimum length of the secret that signs alert messages.
const LEAST_SECRET: usize = 16;

/// Resolves the alert webhooks. A webhook is left out if its URL is invalid, or is an `env.` or `file.`
/// reference that was not read.
pub(super) fn alerts(
    checks: &mut Checks<'_>,
    names: &super::EntityNames,
    file: &ConfigFile,
) -> Vec<AlertChannel> {
    let all = FieldPath::root().key("alerts");
    let mut seen = BTreeMap::new();
    let mut channels = Vec::with_capacity(file.alerts.len());
    for (index, entry) in file.alerts.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "alert", &entry.name, &at.key("name"));
        super::access::check_teams(checks, names, &at, entry.teams.as_deref());
        let url = url(checks, &at.key("webhook"), entry);
        let secret = entry.secret.as_ref();
        let secret = secret.map(|it| {
            let (at, context) = (
                at.key("secret"),
                SecretContext::new("alert", &entry.name, "secret"),
            );
            if checks.is_of_api(&at) {
                let stored = checks.credential(&at, &it.0, &context);
                checks.secret(&at, stored.expose(), LEAST_SECRET)
            } else {
                checks.secret(&at, &it.0, LEAST_SECRET)
            }
        });
        channels.extend(url.map(|url| AlertChannel {
            name: entry.name.as_str().into(),
            url,
            secret,
            format: entry.format,
            teams: entry.teams.clone(),
            on: entry.on.iter().copied().collect(),
            allow_private: entry.allow_private_addresses,
        }));
    }
    channels
}

fn url(checks: &mut Checks<'_>, at: &FieldPath, entry: &AlertWebhook) -> Option<Uri> {
    let text = if checks.is_of_api(at) {
        checks
            .credential(
                at,
                &entry.webhook.0,
                &SecretContext::new("alert", &entry.name, "webhook"),
            )
            .expose()
            .to_owned()
    } else {
        checks.read(at, &entry.webhook.0)?
    };
    // Chat services put their secret into the query, which `parse_url` refuses. Check the rest.
    let (base, _) = text.trim().split_once('?').unwrap_or((text.trim(), ""));
    checks.ok_or_report(at, parse_url(base, entry.allow_private_addresses))?;
    let uri = text.trim().parse::<Uri>().map_err(|_| "is not a URL");
    let uri = checks.ok_or_report(at, uri)?;
    Some(checks.require_tls(at, uri, entry.allow_private_addresses))
}
