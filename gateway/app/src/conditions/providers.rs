//! Turns the provider outages that this node's requests meet into observations, and finds evidence of their
//! end.
//!
//! A circuit breaker reacts within seconds, which is too early for an alert. Each observation therefore
//! says how long its failures must last. An outage can also vanish without a recovery, because it expires
//! or the node restarts. So only a successful request or health check ends a condition.
//!
//! For example, server errors cause an alert after 10 s, and responses with 429 after 20 s. A single 429
//! with a `retry-after` of two minutes causes an alert after 45 s, because no request can fail meanwhile.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use gateway_admin::AdminState;
use gateway_admin::conditions::{Condition, ProviderPart, UNKNOWN_REGION};
use gateway_config::file::AlertKind;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{CooldownReason, Outage, Upstream};
use policy::{Model, Timestamp};

use super::incidents::{Ending, Observation, PENDING_FOR};

/// How long a provider must keep throttling before an alert. Short periods of throttling are normal.
const THROTTLED_FOR: Duration = Duration::from_secs(20);

/// A cooldown, during which Tyr sends no requests, raises an incident once it has lasted this long. During a
/// long `retry-after`, no further failure could confirm the outage.
const LONG_COOLDOWN: Duration = Duration::from_secs(45);

/// How long a provider must work before it no longer counts as down.
const UP_FOR: Duration = Duration::from_secs(10);

/// If an outage disappears this long after its last failure, it may have expired rather than recovered.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(3_500);

/// Errors are truncated to this length, because an observation must fit into one cluster notice.
const MAX_ERROR_CHARS: usize = 200;

pub(super) struct ProviderObserver {
    state: AdminState,
    /// The outages being observed, by the id of their condition.
    watched: BTreeMap<String, WatchedOutage>,
}

struct WatchedOutage {
    observation: Observation,
    /// Identifies the failed endpoint. The id changes with the URL, as `credential_id` does with the
    /// secret.
    endpoint_id: u64,
    credential_id: Option<u64>,
    /// True if the failure is a health check or a cloud sign-in, which are retried even without requests.
    is_checked: bool,
    last_seen: Instant,
}

/// The configuration and health of one provider at one moment.
struct ProviderView<'a> {
    live: &'a LiveConfig,
    upstream: &'a Upstream,
    instant: Instant,
    now: Timestamp,
}

impl ProviderObserver {
    pub(super) fn new(state: AdminState) -> Self {
        ProviderObserver {
            state,
            watched: BTreeMap::new(),
        }
    }

    /// Returns the current failures, and those that have ended since the last call.
    pub(super) fn observe(&mut self, now: Timestamp) -> (Vec<Observation>, Vec<Observation>) {
        let live = self.state.live.load_full();
        let instant = clock::monotonic();
        let region = self.region();
        for upstream in live.upstreams.iter() {
            let provider = ProviderView {
                live: &live,
                upstream,
                instant,
                now,
            };
            let outages = upstream.outages(instant);
            let is_down = upstream.is_down(instant) && self.affects_all_models(&provider, &outages);
            for outage in &outages {
                let Some(condition) = provider.describe(outage, &region) else {
                    continue;
                };
                let whole = is_server_fault(outage).then(|| provider.describe_down(&region));
                self.watch(
                    &provider,
                    outage,
                    condition,
                    whole.as_ref().map(Condition::key),
                );
                if let Some(whole) = whole.filter(|_| is_down) {
                    self.watch(&provider, outage, whole, None);
                }
            }
        }
        let mut current = Vec::new();
        let mut ended = Vec::new();
        self.watched.retain(|_, watched| {
            let observation = watched.observation.clone();
            let is_whole = observation.condition.part.is_none();
            if watched.last_seen == instant || (is_whole && instant < watched.last_seen + UP_FOR) {
                current.push(observation);
                return true;
            }
            let provider = ProviderView::named(&live, &observation.condition.subject, now);
            let ending = provider.map_or(Some(Ending::Removed), |provider| {
                provider.ending_of(watched)
            });
            ended.push(Observation {
                end: Some((now.0, ending.unwrap_or(Ending::Unobserved))),
                ..observation
            });
            ending.is_none()
        });
        (current, ended)
    }

    /// Returns the time and kind of this node's latest evidence that a condition has ended, even if another
    /// node observed the condition.
    pub(super) fn evidence_against(
        &self,
        condition: &Condition,
        now: Timestamp,
    ) -> Option<(u64, Ending)> {
        if condition.region != Some(self.region()) {
            return None;
        }
        let live = self.state.live.load_full();
        let part = condition.part.as_ref();
        match ProviderView::named(&live, &condition.subject, now) {
            Some(provider) if provider.has_part(part) => {
                Some((provider.last_success(part)?, Ending::Recovered))
            }
            _ => Some((now.0, Ending::Removed)),
        }
    }

    fn region(&self) -> String {
        let view = self.state.cluster.as_ref().map(|cluster| cluster.view());
        let own = view
            .iter()
            .flat_map(|view| &view.members)
            .find(|member| member.is_self);
        own.map_or(UNKNOWN_REGION, |member| &member.region)
            .to_owned()
    }

    /// Returns false if only one model fails while other models are in use. With little traffic, that must
    /// not count as an outage of the whole provider.
    fn affects_all_models(&self, provider: &ProviderView<'_>, outages: &[Outage]) -> bool {
        let mut failing = outages
            .iter()
            .filter(|outage| is_server_fault(outage))
            .map(|outage| &outage.model);
        let Some(Some(first)) = failing.next() else {
            return true;
        };
        let is_in_use = |model: &Model| {
            self.state
                .metrics
                .series(provider.name(), &model.name)
                .has_requests()
        };
        failing.any(|model| model.as_ref() != Some(first))
            || !provider
                .models()
                .any(|model| model.upstream_name != *first && is_in_use(model))
    }

    fn watch(
        &mut self,
        provider: &ProviderView<'_>,
        outage: &Outage,
        mut condition: Condition,
        part_of: Option<String>,
    ) {
        let last_failure = provider.wall_time(outage.last_failure);
        // Throttling is timed from its latest response, so that one slow response does not count as a
        // lasting failure.
        let (first_failure, pending_for) = match outage.reason {
            _ if outage.is_in_cooldown
                && outage.last_failure + LONG_COOLDOWN <= provider.instant =>
            {
                (last_failure, Duration::ZERO)
            }
            CooldownReason::RateLimited | CooldownReason::Overloaded => {
                (last_failure, THROTTLED_FOR)
            }
            _ => (provider.wall_time(outage.since), PENDING_FOR),
        };
        condition.nodes = vec![self.state.node.to_string()];
        let error = outage.error.as_ref();
        condition.error = error.map(|error| error.chars().take(MAX_ERROR_CHARS).collect());
        let id = condition.id.clone();
        let mut watched = WatchedOutage {
            observation: Observation {
                condition,
                part_of,
                first_failure,
                last_failure,
                pending_for,
                end: None,
            },
            endpoint_id: provider.upstream.endpoints[outage.endpoint].id,
            credential_id: outage
                .credential
                .map(|index| provider.upstream.credential_ids[index]),
            is_checked: outage.last_failure == provider.instant,
            last_seen: provider.instant,
        };
        if let Some(earlier) = self.watched.get(&id) {
            watched.observation.first_failure =
                first_failure.min(earlier.observation.first_failure);
            watched.observation.last_failure = last_failure.max(earlier.observation.last_failure);
        }
        self.watched.insert(id, watched);
    }
}

impl<'a> ProviderView<'a> {
    fn named(live: &'a LiveConfig, name: &str, now: Timestamp) -> Option<Self> {
        let upstream = live
            .upstreams
            .iter()
            .find(|upstream| *upstream.config.name == *name)?;
        Some(ProviderView {
            live,
            upstream,
            instant: clock::monotonic(),
            now,
        })
    }

    fn name(&self) -> &str {
        &self.upstream.config.name
    }

    fn wall_time(&self, past: Instant) -> u64 {
        let age = self.instant.saturating_duration_since(past).as_millis();
        self.now
            .0
            .saturating_sub(u64::try_from(age).unwrap_or(u64::MAX))
    }

    fn models(&self) -> impl Iterator<Item = &Model> {
        let id = self.live.policy.provider_named(self.name());
        self.live
            .policy
            .models()
            .iter()
            .filter(move |model| Some(model.provider) == id)
    }

    fn credential_names(&self) -> impl Iterator<Item = &str> {
        let policy = &self.live.policy;
        let provider = policy
            .provider_named(self.name())
            .map(|id| policy.provider(id));
        provider
            .into_iter()
            .flat_map(|provider| provider.credentials.iter())
            .map(|credential| &*credential.name)
    }

    fn endpoint_urls(&self) -> impl Iterator<Item = String> {
        self.upstream
            .endpoints
            .iter()
            .map(|endpoint| endpoint.config.base_url.to_string())
    }

    fn has_part(&self, part: Option<&ProviderPart>) -> bool {
        match part {
            None => true,
            Some(ProviderPart::Endpoint(url)) => self.endpoint_urls().any(|known| known == *url),
            Some(ProviderPart::Credential(name)) => {
                self.credential_names().any(|known| known == name)
            }
            Some(ProviderPart::Model(name)) => {
                self.models().any(|model| *model.upstream_name == **name)
            }
        }
    }

    /// Returns when a request last succeeded at this endpoint or credential, or at any endpoint if `part` is
    /// `None`. Returns `None` for a model, whose successes only its circuit breaker knows.
    fn last_success(&self, part: Option<&ProviderPart>) -> Option<u64> {
        let mut by_endpoint = self
            .upstream
            .endpoints
            .iter()
            .map(|endpoint| endpoint.state.health.last_success());
        let success = match part {
            None => by_endpoint.max()?,
            Some(ProviderPart::Endpoint(url)) => {
                by_endpoint.nth(self.endpoint_urls().position(|known| known == *url)?)?
            }
            Some(ProviderPart::Credential(name)) => {
                let index = self.credential_names().position(|known| known == name)?;
                self.upstream.credentials.get(index)?.last_success()
            }
            Some(ProviderPart::Model(_)) => None,
        };
        success.map(|success| self.wall_time(success))
    }

    /// Returns why a condition is no longer observed; `None` while its model fails for another reason.
    fn ending_of(&self, watched: &WatchedOutage) -> Option<Ending> {
        let Observation {
            condition,
            last_failure,
            ..
        } = &watched.observation;
        if !self.has_part(condition.part.as_ref()) {
            return Some(Ending::Removed);
        }
        let upstream = self.upstream;
        let is_unchanged = upstream
            .endpoints
            .iter()
            .any(|endpoint| endpoint.id == watched.endpoint_id)
            && watched
                .credential_id
                .is_none_or(|id| upstream.credential_ids.contains(&id));
        let has_recovered = if let Some(ProviderPart::Model(model)) = &condition.part {
            if upstream
                .outages(self.instant)
                .iter()
                .any(|outage| outage.model.as_deref() == Some(model.as_str()))
            {
                return None;
            }
            if !is_unchanged {
                return Some(Ending::Removed);
            }
            self.now.since(Timestamp(*last_failure)) < FORGOTTEN_AFTER
        } else {
            // The end of an endpoint's outage proves nothing, because a reachable endpoint may still return
            // errors. Only a passed check counts.
            watched.is_checked && is_unchanged
        };
        Some(if has_recovered {
            Ending::Recovered
        } else {
            Ending::Unobserved
        })
    }

    /// Converts an outage to a condition. Returns `None` if the failed part is no longer configured.
    fn describe(&self, outage: &Outage, region: &str) -> Option<Condition> {
        let part = match (&outage.model, outage.credential) {
            (Some(model), _) => ProviderPart::Model(model.to_string()),
            (None, Some(index)) => {
                ProviderPart::Credential(self.credential_names().nth(index)?.to_owned())
            }
            (None, None) => ProviderPart::Endpoint(self.endpoint_urls().nth(outage.endpoint)?),
        };
        let (noun, name) = match &part {
            ProviderPart::Endpoint(url) => ("endpoint", url),
            ProviderPart::Credential(name) => ("credential", name),
            ProviderPart::Model(name) => ("model", name),
        };
        let (reason, problem) = match outage.reason {
            CooldownReason::RateLimited => ("rate_limited", "keeps returning 429 for"),
            CooldownReason::CredentialRefused => ("credential_refused", "refuses"),
            CooldownReason::QuotaExhausted => {
                ("quota_exhausted", "has no credit or quota left for")
            }
            CooldownReason::ModelNotFound => ("model_not_found", "does not offer"),
            _ if outage.model.is_some() => ("model_failing", "fails requests for"),
            _ => ("endpoint_failing", "fails at"),
        };
        let id = format!("provider {} {reason} {name}", self.name());
        let condition = self.condition(reason, id, &format!("{problem} the {noun} {name}"), region);
        self.has_part(Some(&part)).then_some(Condition {
            part: Some(part),
            ..condition
        })
    }

    fn describe_down(&self, region: &str) -> Condition {
        self.condition(
            "provider_down",
            format!("provider {}", self.name()),
            "fails",
            region,
        )
    }

    fn condition(&self, reason: &str, id: String, problem: &str, region: &str) -> Condition {
        let name = self.name();
        let mut condition = Condition::new(AlertKind::Provider, reason, name, id, String::new());
        condition.region = Some(region.to_owned());
        condition.text = match condition.named_region() {
            Some(region) => format!("Provider {name} {problem} in region {region}."),
            None => format!("Provider {name} {problem}."),
        };
        condition
    }
}

fn is_server_fault(outage: &Outage) -> bool {
    matches!(
        outage.reason,
        CooldownReason::Overloaded | CooldownReason::Unreachable | CooldownReason::Errors
    )
}
