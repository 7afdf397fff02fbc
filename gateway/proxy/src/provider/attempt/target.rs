//! Chooses the endpoint and the credential of each attempt at an upstream choice.
//!
//! The selector remembers what this request has tried. A retry prefers an endpoint at which the request
//! has not failed, and then a credential that it has not tried there. Endpoints in a cooldown are a last
//! resort. A retry that adds load to a failing target must fit into the provider's retry budget.
//!
//! Example: a provider has endpoints 0 and 1, and credentials 0 and 1, all with positive weights. Attempt
//! 1 uses endpoint 0 with credential 0, and gets a 500. Either may be at fault, so attempt 2 uses endpoint
//! 1 with credential 1.

use std::time::{Duration, Instant};

use cluster_store::Concern;
use gateway_net::clock;
use gateway_net::upstream::{AttemptFacts, Availability, CircuitStatus, Endpoint, FailureHistory};
use gateway_telemetry::Metrics;
use policy::{Affinity, EndpointCandidate, Fault};
use rand::RngExt;

use crate::provider::attempt::availability::UsableCredentials;
use crate::provider::attempt::choice_queue::Priority;
use crate::provider::attempt::target_query::TargetQuery;
use crate::provider::outcome::{AttemptOutcome, Progress};

/// After this many attempts, a request with no other model to try also uses endpoints in a cooldown.
const ATTEMPTS_BEFORE_AVOIDED: usize = 2;

/// Where an attempt goes, as indexes into a provider's endpoints and credentials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) endpoint: usize,
    pub(crate) credential: usize,
}

/// The endpoint and credential for the next attempt, and whether the request has tried them before.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NextAttempt {
    pub(crate) target: Target,
    /// True if this request has not yet tried this credential at this endpoint.
    pub(crate) is_new: bool,
    /// True if this request has not yet tried this endpoint with any credential.
    pub(crate) is_new_endpoint: bool,
}

/// An attempt that is about to be sent.
#[derive(Clone, Copy)]
pub(crate) struct PlannedAttempt<'a> {
    pub(crate) target: Target,
    pub(crate) facts: AttemptFacts<'a>,
}

/// What to do next at an upstream choice.
pub(crate) enum NextTarget {
    /// Send an attempt to this target.
    Attempt(NextAttempt),
    /// The provider has requested a pause, of which this much is left.
    Paused(Duration),
    /// The endpoints are likely to fail; another upstream choice comes first.
    Avoided,
    /// All working endpoints are at their capacity.
    Full,
    /// No credential may be used for the model.
    None,
}

/// Selects the endpoint and the credential for each attempt of one request at one upstream choice.
pub(crate) struct TargetSelector<'a> {
    query: TargetQuery<'a>,
    /// True if no better choice is left, so that targets which are likely to fail are used too.
    is_last_resort: bool,
    /// True once the request has waited for the end of a pause that the provider requested.
    has_waited: bool,
    tried: Vec<Target>,
    failed_endpoints: Vec<usize>,
    /// The indexes of the endpoints that were skipped because they are in a cooldown.
    avoided_endpoints: Vec<usize>,
    refused_credentials: Vec<usize>,
    /// The credential's index for each failure that either the credential or the endpoint may have caused.
    failed_credentials: Vec<usize>,
}

impl<'a> TargetSelector<'a> {
    pub(crate) fn new(query: TargetQuery<'a>, is_last_resort: bool) -> Self {
        TargetSelector {
            query,
            is_last_resort,
            has_waited: false,
            tried: Vec::new(),
            failed_endpoints: Vec::new(),
            avoided_endpoints: Vec::new(),
            refused_credentials: Vec::new(),
            failed_credentials: Vec::new(),
        }
    }

    /// Returns a lower priority if this model is likely to fail, or `None` if it keeps its place in the
    /// failover order. A recovering provider keeps its place for only a fraction of the requests.
    pub(crate) fn lowered_priority(&self) -> Option<Priority> {
        let now = clock::monotonic();
        let endpoints = self.query.upstream.endpoints.iter().enumerate();
        let available = endpoints.filter(|(place, endpoint)| {
            endpoint.state.health.weight_permille() > 0 && self.has_usable_credential(*place)
        });
        let best = available
            .map(|(_, endpoint)| self.status(endpoint, now).availability)
            .min();
        match best {
            Some(Availability::Available) => None,
            Some(Availability::SlowStart { diverted_permille }) => {
                let is_diverted =
                    rand::rng().random_range(0..policy::FULL_LOAD) < diverted_permille;
                is_diverted.then_some(Priority::Recovering)
            }
            _ => Some(Priority::LastResort),
        }
    }

    /// Selects the target of the next attempt. `has_alternative` is true if another upstream choice is left.
    pub(crate) fn next(&mut self, has_alternative: bool) -> NextTarget {
        let uses_avoided = !has_alternative && self.tried.len() >= ATTEMPTS_BEFORE_AVOIDED;
        if uses_avoided {
            self.avoided_endpoints.clear();
        }
        loop {
            let now = clock::monotonic();
            let (mut candidates, mut resumes_at) = self.candidates(&self.failed_endpoints, now);
            if candidates.is_empty() && !self.failed_endpoints.is_empty() {
                (candidates, resumes_at) = self.candidates(&[], now);
            }
            if self.query.needs_slot && !self.retain_with_room(&mut candidates) {
                return NextTarget::Full;
            }
            self.prefer_zone(&mut candidates);
            let affinity = match candidates.len() {
                0 | 1 => None,
                _ => self.affinity(),
            };
            let random = rand::rng().random();
            let Some(place) = policy::endpoint(&candidates, affinity, random) else {
                return match resumes_at {
                    Some(at) => NextTarget::Paused(at.saturating_duration_since(now)),
                    // Another request may have taken the circuit's only probe attempt since
                    // `lowered_priority` was called.
                    None if !self.is_last_resort && self.has_failures() => NextTarget::Avoided,
                    None => NextTarget::None,
                };
            };
            let endpoint = &self.query.upstream.endpoints[place];
            let is_new_endpoint = self.tried.iter().all(|it| it.endpoint != place);
            // Circuit breakers apply only to untried endpoints. Otherwise the retry policy decides.
            let obeys_circuit = is_new_endpoint && !self.is_last_resort && !uses_avoided;
            if obeys_circuit && self.status(endpoint, now).availability >= Availability::LastResort
            {
                self.avoided_endpoints.push(place);
                if self.avoided_endpoints.len() == self.query.upstream.endpoints.len() {
                    return NextTarget::Avoided;
                } else {
                    continue;
                }
            }
            let tried = self.tried.iter().filter(|it| it.endpoint == place);
            let tried = tried.map(|it| it.credential);
            let tried: Vec<usize> = tried
                .chain(self.refused_credentials.iter().copied())
                .collect();
            let Some(credential) = self.pick_credential(place, &tried) else {
                return NextTarget::None;
            };
            let target = Target {
                endpoint: place,
                credential,
            };
            self.tried.push(target);
            self.remember(place);
            return NextTarget::Attempt(NextAttempt {
                target,
                is_new: !tried.contains(&credential),
                is_new_endpoint,
            });
        }
    }

    /// Commits to the attempt that `next` has returned. Returns `None` if the provider's retry budget does
    /// not cover it. The caller may go on, because another endpoint or credential may need no retry budget.
    pub(crate) fn plan(
        &mut self,
        next: &NextAttempt,
        metrics: &Metrics,
    ) -> Option<PlannedAttempt<'a>> {
        let target = next.target;
        if !self.charge_retry_budget(next) {
            metrics.skipped_retry(&self.query.upstream.config.name, "retry_budget");
            self.failed_endpoints.push(target.endpoint);
            self.failed_credentials.push(target.credential);
            return None;
        }
        let facts = AttemptFacts {
            credential: Some(target.credential),
            model: self.query.model,
            request: self.query.request,
            repeats_endpoint: !next.is_new_endpoint,
            repeats_credential: !next.is_new,
        };
        Some(PlannedAttempt { target, facts })
    }

    fn charge_retry_budget(&self, next: &NextAttempt) -> bool {
        let upstream = self.query.upstream;
        let Some(config) = upstream.config.retries.budget else {
            return true;
        };
        let credential = upstream.credential_ids.get(next.target.credential).copied();
        let circuits = &upstream.endpoints[next.target.endpoint].state.circuits;
        let history = circuits.history(credential, self.query.model, clock::monotonic());
        if self.tried.len() == 1 {
            upstream.retry_budget.deposit(config, history);
            return true;
        }
        // Moving to a credential or endpoint that works is failover, and adds no load to an outage.
        next.is_new && history == FailureHistory::None
            || upstream.retry_budget.try_withdraw(config, history)
    }

    /// Returns the state of the model's circuit breaker at an endpoint, whatever the credential.
    fn status(&self, endpoint: &Endpoint, now: Instant) -> CircuitStatus {
        endpoint
            .state
            .circuits
            .status(None, self.query.model, self.query.request, now)
    }

    fn has_failures(&self) -> bool {
        self.query
            .upstream
            .endpoints
            .iter()
            .any(|endpoint| !endpoint.state.circuits.is_empty())
    }

    /// Picks a credential for the endpoint at index `place`. From best to worst: healthy ones, those that
    /// were unusable at an endpoint tried earlier, those that failed this request, and those in `tried`.
    fn pick_credential(&self, place: usize, tried: &[usize]) -> Option<usize> {
        let skipped: Vec<usize> = self.skipped_credentials().collect();
        let rank = |credential: usize| {
            // A standby credential (weight 0) needs two failures: one may be the endpoint's fault.
            let is_due = self.query.provider.credentials[credential].weight > 0
                || self.failed_credentials.len() > 1;
            if tried.contains(&credential) {
                3
            } else if !is_due || self.failed_credentials.contains(&credential) {
                2
            } else {
                u8::from(skipped.contains(&credential))
            }
        };
        let seed = self.conversation_hash().unwrap_or_else(rand::random);
        self.query
            .credential(rank, &self.credentials(place).health, seed)
    }

    /// The credentials that earlier attempts could not use at their endpoints.
    fn skipped_credentials(&self) -> impl Iterator<Item = usize> {
        self.tried.iter().flat_map(|tried| {
            let health = self.credentials(tried.endpoint).health.into_iter();
            (0..)
                .zip(health)
                .filter_map(|(credential, health)| (health == 0).then_some(credential))
        })
    }

    /// Notes that the provider's pause is over, so that paused credentials are usable again.
    pub(crate) fn note_waited(&mut self) {
        self.has_waited = true;
    }

    /// Records a failed attempt, so that later attempts avoid its endpoint or its credential.
    pub(crate) fn note_failure(&mut self, target: Target, outcome: &AttemptOutcome) {
        let lacks_credential =
            outcome.refuses_credential() && outcome.progress == Progress::NotSent;
        if outcome.concern != Some(Concern::Request) && !lacks_credential {
            self.failed_endpoints.push(target.endpoint);
        }
        if outcome.refuses_credential() {
            self.refused_credentials.push(target.credential);
        }
        if matches!(outcome.fault, Some(Fault::ServerError | Fault::RateLimit)) {
            self.failed_credentials.push(target.credential);
        }
    }

    /// The endpoints that the next attempt may use, and when the first paused credential can be used again.
    fn candidates(
        &self,
        left_out: &[usize],
        now: Instant,
    ) -> (Vec<EndpointCandidate>, Option<Instant>) {
        let endpoints = &self.query.upstream.endpoints;
        let mut resumes_at: Option<Instant> = None;
        let mut candidates = Vec::with_capacity(endpoints.len());
        for (place, endpoint) in endpoints.iter().enumerate() {
            if left_out.contains(&place) {
                continue;
            }
            if self.avoided_endpoints.contains(&place) || self.is_pinned_elsewhere(endpoint.id) {
                continue;
            }
            let credentials = self.credentials(place);
            if !credentials.has_allowed(&self.query) {
                resumes_at = resumes_at.into_iter().chain(credentials.resumes_at).min();
                continue;
            }
            candidates.push(EndpointCandidate {
                place,
                id: endpoint.id,
                priority: endpoint.config.priority,
                nearness: endpoint.config.nearness,
                weight: endpoint.config.weight,
                health: self
                    .status(endpoint, now)
                    .scale(endpoint.state.health.weight_permille()),
                in_flight: endpoint.state.health.in_flight(),
            });
        }
        (candidates, resumes_at)
    }

    /// Returns true if another endpoint has the objects that the request refers to.
    fn is_pinned_elsewhere(&self, endpoint: u64) -> bool {
        let Some(held_at) = self.query.pinned_endpoint else {
            return false;
        };
        let mut endpoints = self.query.upstream.endpoints.iter();
        endpoint != held_at && endpoints.any(|known| known.id == held_at)
    }

    /// If one of the best endpoints is in this node's zone, removes equally ranked endpoints in other zones.
    fn prefer_zone(&self, candidates: &mut Vec<EndpointCandidate>) {
        let is_near =
            |one: &EndpointCandidate| self.query.upstream.endpoints[one.place].config.is_in_zone;
        if !candidates.iter().any(is_near) {
            return;
        }
        let level = |one: &EndpointCandidate| (one.priority, one.nearness);
        let working = candidates
            .iter()
            .filter(|one| one.weight > 0 && one.health > 0);
        let best = working.min_by_key(|one| (level(one), !is_near(one)));
        if let Some(best) = best.copied().filter(is_near) {
            candidates.retain(|one| is_near(one) || level(one) != level(&best));
        }
    }

    fn credentials(&self, place: usize) -> UsableCredentials {
        // Ignore credential health if the client sends its own credential, or has waited out a pause.
        if self.query.has_client_credential || self.has_waited {
            return UsableCredentials::default();
        }
        let endpoint = &self.query.upstream.endpoints[place];
        let mut usable = UsableCredentials::new(&self.query, endpoint, self.is_last_resort);
        // Keep tried credentials selectable. The retry policy decides whether they are repeated.
        for tried in self.tried.iter().filter(|tried| tried.endpoint == place) {
            if let Some(health) = usable.health.get_mut(tried.credential) {
                *health = (*health).max(1);
            }
        }
        usable
    }

    fn has_usable_credential(&self, place: usize) -> bool {
        let usable = self.credentials(place);
        usable.has_allowed(&self.query)
    }

    /// Removes the endpoints that are at capacity. Returns false if the request must wait, because no
    /// working endpoint has room.
    fn retain_with_room(&self, candidates: &mut Vec<EndpointCandidate>) -> bool {
        let works = |one: &EndpointCandidate| one.weight > 0 && one.health > 0;
        let (before, any_works) = (candidates.len(), candidates.iter().any(works));
        candidates.retain(|one| !self.query.upstream.endpoints[one.place].is_full());
        candidates.len() == before || candidates.iter().any(|one| works(one) || !any_works)
    }

    /// Undoes the last call of `next`, because another request has taken the endpoint's last slot.
    pub(crate) fn note_not_sent(&mut self) {
        self.tried.pop();
    }

    /// Returns the conversation's preference among endpoints. For a hosted provider it is only a hash, so
    /// all nodes agree. For a self-hosted one, it also names the endpoint that served the last turn.
    fn affinity(&self) -> Option<Affinity> {
        let mut affinity = Affinity::from(self.conversation_hash()?);
        if self.query.upstream.config.is_self_hosted
            && let Some(conversation) = self.query.conversation
        {
            affinity.cached_at = self
                .query
                .upstream
                .endpoints
                .iter()
                .position(|it| it.state.conversations.contains(affinity.conversation));
            affinity.is_new = conversation.is_first_turn;
        }
        Some(affinity)
    }

    fn remember(&self, chosen: usize) {
        let endpoints = &self.query.upstream.endpoints;
        if self.query.upstream.config.is_self_hosted
            && endpoints.len() > 1
            && let Some(conversation) = self.query.conversation
        {
            for (place, endpoint) in endpoints.iter().enumerate() {
                endpoint
                    .state
                    .conversations
                    .set(conversation.hash, place == chosen);
            }
        }
    }

    fn conversation_hash(&self) -> Option<u64> {
        let of_conversation = self.query.conversation.map(|it| it.hash);
        self.query.affinity_hash.or(of_conversation)
    }
}
