//! At the hub: rotation of the tokens of edge sites.
//!
//! The hash of the old token moves to `retiring`. It stays there after its grace period, because the
//! site may still have that token: each new token must unlock what the site has stored with it. See
//! `encryption::site_keys`.

use std::time::Duration;

use gateway_net::upstream::Secret;
use policy::Timestamp;
use serde_json::{Value, json};

use super::body::{hash_of, invalid, remove_field};
use super::write::{PendingChange, writable};
use super::{Actor, EntityKind, EntityService, EntityWriteError, WriteOutcome, value};
use gateway_config::encryption::successor_token;
use gateway_config::file::{Retiring, Site, TimestampText};

const DEFAULT_GRACE_MIN: Duration = Duration::from_secs(7 * 86_400);
/// Maximum number of former tokens per site. A new token embeds a passphrase for each of them, so that the
/// site can still decrypt its stored file.
const FORMER_TOKENS_MAX: usize = 4;

/// A step in the rotation of a site's token.
#[derive(Clone, Copy, Debug)]
pub enum SiteRotation {
    /// Creates a new token. A grace period of zero invalidates all former tokens. The default is the
    /// site's `offline_for`, and at least 7 days.
    Begin { grace: Option<Duration> },
    /// Invalidates and forgets the former tokens.
    Finish,
}

impl EntityService {
    /// Gives a site of the API a new token, or ends its former ones.
    pub fn rotate_site(
        &self,
        name: &str,
        step: SiteRotation,
        actor: &Actor,
    ) -> Result<WriteOutcome, EntityWriteError> {
        let mut state = self.running.lock();
        let live = self.running.live.load_full();
        let mut body = writable(&live, EntityKind::Site, name)?.value();
        let (action, value) = match step {
            SiteRotation::Begin { grace } => {
                let token = replace_token(&mut body, grace, self.running.parts.clock.now())?;
                ("rotate", Some(token))
            }
            SiteRotation::Finish => {
                remove_field(&mut body, "retiring");
                ("replace", None)
            }
        };
        let change = PendingChange {
            class: EntityKind::Site.into(),
            name,
            owner: None,
            body: Some(body.to_string()),
            action,
            actor,
        };
        self.write(&mut state, &live, change)?;
        self.outcome(EntityKind::Site, name, false, value)
    }
}

fn replace_token(
    body: &mut Value,
    grace: Option<Duration>,
    now: Timestamp,
) -> Result<Secret, EntityWriteError> {
    let site: Site =
        serde_json::from_str(&body.to_string()).map_err(|error| invalid("", &error.to_string()))?;
    let grace = grace.unwrap_or(site.offline_for.get().max(DEFAULT_GRACE_MIN));
    let until = TimestampText::from_timestamp(now.plus(grace));
    let has_ended =
        |former: &Retiring| Timestamp::from_rfc3339(&former.until.0).is_none_or(|end| end <= now);
    let mut retiring = site.retiring;
    if grace.is_zero() {
        for former in retiring.iter_mut().filter(|former| !has_ended(former)) {
            former.until = until.clone();
        }
    }
    if retiring.len() >= FORMER_TOKENS_MAX {
        let oldest = retiring.iter().position(has_ended).ok_or_else(|| {
            invalid(
                "/retiring",
                "too many former tokens are still valid: end them with `tyr sites rotate --finish`",
            )
        })?;
        retiring.remove(oldest);
    }
    retiring.extend(site.sha256.map(|sha256| Retiring { sha256, until }));
    let token = successor_token(
        &value::site_token(),
        retiring.iter().map(|former| former.sha256.as_str()),
    );
    body["sha256"] = hash_of(token.expose()).into();
    body["retiring"] = json!(retiring);
    Ok(token)
}
