//! `GET /api/health/providers`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use axum::Json;
use axum::extract::State;
use gateway_config::EntityKind;
use gateway_config::file;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{
    Cooldown, CooldownReason, Endpoint, HealthCause, HealthReport, Scope, Upstream,
};
use gateway_proxy::connection_test::{self, ConnectionTest};
use policy::{HealthState, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::AdminContext;
use crate::input::{PathName, unknown};
use crate::response::ApiError;

/// A description counts the models of a symptom if there are more.
const NAMED_MODELS_MAX: usize = 5;

const UNKNOWN: &str = "unknown";

/// The health of all providers, as this node sees it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ProvidersHealth")]
pub(crate) struct ProvidersHealthResponse {
    providers: Vec<ProviderHealth>,
}

/// The health of one provider.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ProviderHealth {
    /// The provider's name.
    name: String,
    /// The best state of the provider's endpoints. `unknown` replaces `healthy` until a request of this
    /// node has succeeded.
    state: &'static str,
    /// The provider's endpoints.
    endpoints: Vec<EndpointHealth>,
    /// The provider's credentials.
    keys: Vec<KeyHealth>,
    /// The rate limits in the provider's latest response headers to this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    quotas: Vec<ReportedQuota>,
}

/// A provider's own rate limits. Their period is not reported; at OpenAI and Anthropic it is a minute.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ReportedQuota {
    /// The name of the credential.
    pub(crate) key: String,
    /// The model, as the provider names it.
    pub(crate) model: String,
    /// Requests per period.
    pub(crate) requests: Option<u64>,
    /// Tokens per period.
    pub(crate) tokens: Option<u64>,
    /// Input tokens per period, if they have a limit of their own.
    pub(crate) input_tokens: Option<u64>,
    /// Output tokens per period, if they have a limit of their own.
    pub(crate) output_tokens: Option<u64>,
    /// True if Tyr knows how the provider counts `tokens`, so that a limit can have `count: provider`.
    pub(crate) has_formula: bool,
}

/// The health of one address.
#[derive(Debug, Serialize, JsonSchema)]
struct EndpointHealth {
    /// The endpoint's URL.
    base_url: String,
    /// Endpoints with a higher number are used only while none with a lower one works.
    priority: u32,
    #[serde(flatten)]
    health: TargetHealthResponse,
    /// Why requests avoid the endpoint.
    cooldowns: Vec<CooldownResponse>,
}

/// The health of one credential.
#[derive(Debug, Serialize, JsonSchema)]
struct KeyHealth {
    /// The credential's name.
    name: String,
    #[serde(flatten)]
    health: TargetHealthResponse,
    /// Why requests avoid the credential.
    cooldowns: Vec<CooldownResponse>,
}

/// The health that recent requests have shown.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "TargetHealth")]
struct TargetHealthResponse {
    /// `healthy`; `degraded`: gets fewer requests; `failed`: gets none if there is another choice;
    /// `recovering`: gets more step by step.
    state: &'static str,
    /// Why: `errors`, `latency`, `rate_limit`, `health_check`, `cooldown` or, if a cloud has
    /// issued no valid credential, `no_credential`; null if it is healthy.
    reason: Option<&'static str>,
    /// The share of its usual requests that the target gets, from 0 to 1.
    load: f64,
    /// The share of requests that fail, from 0 to 1.
    error_rate: f64,
    /// The target's latency as a multiple of the provider's.
    latency: f64,
    /// The remaining share of the provider's rate limit, from 0 to 1; null if not reported.
    rate_limit_left: Option<f64>,
    /// Requests of this node that still run.
    in_flight: u32,
}

/// A time in which requests avoid a provider or a credential.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Cooldown")]
struct CooldownResponse {
    /// `rate_limited`, `credential_refused`, `model_not_found`, `overloaded`, `unreachable` or `errors`.
    reason: &'static str,
    /// The address, if the provider has several.
    endpoint: Option<String>,
    /// The model, as the provider names it; null for all.
    model: Option<String>,
    /// True if the provider requested the pause. It then gets no request until the end, even without
    /// another choice.
    requested: bool,
    /// When the cooldown began.
    since: String,
    /// When the cooldown ends.
    until: String,
}

pub(crate) async fn show(State(shared): State<AdminContext>) -> Json<ProvidersHealthResponse> {
    let live = shared.state.live.load_full();
    Json(ProvidersHealthResponse {
        providers: all(&live, shared.state.clock.now()),
    })
}

/// `GET /api/providers/{name}/test`.
pub(crate) async fn test(
    State(shared): State<AdminContext>,
    PathName(name): PathName,
) -> Result<Json<Vec<ConnectionTest>>, ApiError> {
    let live = shared.state.live.load_full();
    let provider = live.policy.provider_named(&name).ok_or_else(unknown)?;
    let mut tests = connection_test::run(&live, provider, shared.state.clock.now()).await;
    shared
        .without_store(move |entities| {
            let shown = entities.show(EntityKind::Provider, &name);
            if let Some(Ok(provider)) =
                shown.map(|shown| serde_json::from_value::<file::Provider>(shown.body))
            {
                for test in &mut tests {
                    let mut names = [test.models.as_slice(), provider.models.as_slice()].concat();
                    names.sort_unstable();
                    names.dedup();
                    test.unpriced_models = live.names_without_price(&provider, &names);
                }
            }
            Json(tests)
        })
        .await
}

/// The state of a provider, which needs both an endpoint and a credential, and whether no request has
/// succeeded there yet. Scripts wait for `healthy` in this place before they send one.
pub(crate) fn state_of(
    live: &LiveConfig,
    name: &str,
    wall: Timestamp,
) -> Option<(&'static str, bool)> {
    let upstream = live.upstreams.iter().find(|it| *it.config.name == *name)?;
    let ProviderHealth { state, keys, .. } = health(live, upstream, clock::monotonic(), wall);
    let is_unreached = state == UNKNOWN;
    let state = if is_unreached {
        HealthState::Healthy.as_str()
    } else {
        state
    };
    let rank = |state: &&str| STATES.iter().position(|it| it.as_str() == *state);
    let best_key = keys.iter().map(|it| it.health.state).min_by_key(rank);
    Some((
        best_key.into_iter().chain([state]).max_by_key(rank)?,
        is_unreached,
    ))
}

/// The providers whose state is unknown.
pub(crate) fn unreached(live: &LiveConfig, wall: Timestamp) -> Vec<String> {
    let unknown = all(live, wall).into_iter().filter(|it| it.state == UNKNOWN);
    unknown.map(|provider| provider.name).collect()
}

/// The provider and a description for each endpoint, credential and model that is not healthy.
pub(crate) fn problems(live: &LiveConfig, wall: Timestamp) -> Vec<(String, String)> {
    let now = clock::monotonic();
    let mut problems = Vec::new();
    for (provider, upstream) in all(live, wall).iter().zip(live.upstreams.iter()) {
        let faults = Vec::from_iter(
            upstream
                .endpoints
                .iter()
                .map(|endpoint| endpoint.faults(now)),
        );
        let mut texts = Vec::new();
        for (endpoint, faults) in provider.endpoints.iter().zip(&faults) {
            let faults = faults
                .iter()
                .filter(|(scope, _)| scope.credential.is_none());
            texts.extend(describe(&endpoint.base_url, &endpoint.health, faults));
        }
        for (key, id) in provider.keys.iter().zip(&upstream.credential_ids) {
            let faults = faults
                .iter()
                .flatten()
                .filter(|(scope, _)| scope.credential == Some(*id));
            texts.extend(describe(
                &format!("the key '{}'", key.name),
                &key.health,
                faults,
            ));
        }
        problems.extend(texts.into_iter().map(|text| (provider.name.clone(), text)));
    }
    problems
}

/// Describes each symptom of an endpoint or credential, with the models that it is confined to.
fn describe<'a>(
    part: &str,
    health: &TargetHealthResponse,
    faults: impl Iterator<Item = &'a (Scope, CooldownReason)>,
) -> Vec<String> {
    // `None` stands for all models.
    let mut symptoms = BTreeMap::<&str, BTreeSet<Option<&str>>>::new();
    for (scope, reason) in faults {
        symptoms
            .entry(symptom(*reason))
            .or_default()
            .insert(scope.model.as_deref());
    }
    let of_all_models = match health.reason {
        Some("no_credential") => Some("has no valid credential"),
        Some("rate_limit") => Some(symptom(CooldownReason::RateLimited)),
        Some("latency") => Some("is slower than usual"),
        Some("health_check") => Some("fails its health check"),
        Some(_) if symptoms.is_empty() => Some(symptom(CooldownReason::Errors)),
        _ => None,
    };
    symptoms.extend(of_all_models.map(|symptom| (symptom, BTreeSet::from([None]))));
    Vec::from_iter(symptoms.into_iter().map(|(symptom, models)| {
        let models: Option<Vec<&str>> = models.into_iter().collect();
        let extent = match models.as_deref() {
            None => String::new(),
            Some([model]) => format!(" for the model {model}"),
            Some(models) if models.len() > NAMED_MODELS_MAX => {
                format!(" for {} models", models.len())
            }
            Some(models) => format!(" for the models {}", models.join(", ")),
        };
        format!("{part} {symptom}{extent} ({})", health.state)
    }))
}

fn symptom(reason: CooldownReason) -> &'static str {
    match reason {
        CooldownReason::RateLimited => "is at the provider's rate limit",
        CooldownReason::CredentialRefused => "is refused",
        CooldownReason::QuotaExhausted => "has no credit or quota left",
        CooldownReason::ModelNotFound => "gets 'not found'",
        CooldownReason::Overloaded => "is overloaded",
        CooldownReason::Unreachable => "is unreachable",
        CooldownReason::Errors => "has failed many requests",
    }
}

/// The health of each provider.
pub(crate) fn all(live: &LiveConfig, wall: Timestamp) -> Vec<ProviderHealth> {
    let now = clock::monotonic();
    let upstreams = live.upstreams.iter();
    upstreams
        .map(|upstream| health(live, upstream, now, wall))
        .collect()
}

/// Provider, credential and reason of each cooldown. The credential is empty if
/// the cooldown applies to all.
pub(crate) fn avoided(all: &[ProviderHealth]) -> impl Iterator<Item = [&str; 3]> {
    all.iter().flat_map(|provider| {
        let endpoints = provider.endpoints.iter();
        let whole = endpoints.flat_map(|endpoint| endpoint.cooldowns.iter().map(|one| ("", one)));
        let keys = provider.keys.iter();
        let keys = keys.flat_map(|key| key.cooldowns.iter().map(|one| (&*key.name, one)));
        let name = &*provider.name;
        whole
            .chain(keys)
            .map(move |(key, one)| [name, key, one.reason])
    })
}

/// Provider, endpoint and credential, of which one is empty, and the part of its usual load.
pub(crate) fn loads(all: &[ProviderHealth]) -> impl Iterator<Item = ([&str; 3], f64)> {
    all.iter().flat_map(|provider| {
        let name = &*provider.name;
        let endpoints = provider.endpoints.iter();
        let endpoints = endpoints.map(move |one| ([name, &*one.base_url, ""], one.health.load));
        let keys = provider.keys.iter();
        endpoints.chain(keys.map(move |one| ([name, "", &*one.name], one.health.load)))
    })
}

fn health(live: &LiveConfig, upstream: &Upstream, now: Instant, wall: Timestamp) -> ProviderHealth {
    let has_several = upstream.endpoints.len() > 1;
    let about = |endpoint: &Endpoint, credential: Option<u64>| {
        let all = endpoint.cooldowns(now);
        let found = all
            .iter()
            .filter(|(scope, _)| scope.credential == credential);
        let at = has_several.then(|| endpoint.config.base_url.to_string());
        let found = found.map(|(scope, cooldown)| response(scope, cooldown, at.clone(), now, wall));
        found.collect::<Vec<_>>()
    };
    let endpoints = upstream.endpoints.iter().map(|endpoint| {
        let cooldowns = about(endpoint, None);
        EndpointHealth {
            base_url: endpoint.config.base_url.to_string(),
            priority: endpoint.config.priority,
            health: target(&endpoint.health_report(now), "health_check"),
            cooldowns,
        }
    });
    let endpoints: Vec<EndpointHealth> = endpoints.collect();
    let mut providers = live.policy.providers().iter();
    let provider = providers.find(|provider| provider.name == upstream.config.name);
    let credentials = provider.map_or(&[][..], |provider| &provider.credentials);
    let keys = upstream
        .credential_ids
        .iter()
        .zip(upstream.credential_reports(now));
    let keys = credentials
        .iter()
        .zip(keys)
        .map(|(credential, (id, report))| {
            let all = upstream.endpoints.iter();
            let cooldowns: Vec<_> = all
                .flat_map(|endpoint| about(endpoint, Some(*id)))
                .collect();
            KeyHealth {
                name: credential.name.as_ref().to_owned(),
                health: target(&report, "no_credential"),
                cooldowns,
            }
        });
    let quotas = credentials
        .iter()
        .zip(&upstream.credentials)
        .flat_map(|(credential, health)| {
            health
                .quotas()
                .into_iter()
                .map(move |(model, quota)| ReportedQuota {
                    key: credential.name.to_string(),
                    model: model.to_string(),
                    requests: quota.requests,
                    tokens: quota.tokens,
                    input_tokens: quota.input_tokens,
                    output_tokens: quota.output_tokens,
                    has_formula: upstream.config.facts().quota(&model).is_some(),
                })
        });
    let best = STATES.into_iter().find(|state| {
        let mut endpoints = endpoints.iter();
        endpoints.any(|endpoint| endpoint.health.state == state.as_str())
    });
    let has_served = |endpoint: &Endpoint| endpoint.state.health.last_success().is_some();
    ProviderHealth {
        name: upstream.config.name.as_ref().to_owned(),
        state: match best.unwrap_or_default() {
            HealthState::Healthy if !upstream.endpoints.iter().any(has_served) => UNKNOWN,
            best => best.as_str(),
        },
        keys: keys.collect(),
        quotas: quotas.collect(),
        endpoints,
    }
}

/// From the best to the worst.
const STATES: [HealthState; 4] = [
    HealthState::Healthy,
    HealthState::Degraded,
    HealthState::Recovering,
    HealthState::Failed,
];

/// `failed_check` is the reason that stands for a failed check of this kind of target.
fn target(report: &HealthReport, failed_check: &'static str) -> TargetHealthResponse {
    let reason = report.cause.map(|cause| match cause {
        HealthCause::Errors => "errors",
        HealthCause::Cooldown => "cooldown",
        HealthCause::Latency => "latency",
        HealthCause::RateLimit => "rate_limit",
        HealthCause::Check => failed_check,
    });
    let part = |thousandths: u16| f64::from(thousandths) / 1_000.0;
    TargetHealthResponse {
        state: report.state.as_str(),
        reason,
        load: part(report.traffic_permille),
        error_rate: part(report.error_permille),
        latency: (report.latency * 100.0).round() / 100.0,
        rate_limit_left: report.rate_limit_left.map(part),
        in_flight: report.in_flight,
    }
}

fn response(
    scope: &Scope,
    cooldown: &Cooldown,
    endpoint: Option<String>,
    now: Instant,
    wall: Timestamp,
) -> CooldownResponse {
    let passed = u64::try_from((now - cooldown.since).as_millis()).unwrap_or(u64::MAX);
    let left = cooldown.until.saturating_duration_since(now);
    CooldownResponse {
        reason: cooldown.reason.as_str(),
        endpoint,
        model: scope.model.as_deref().map(str::to_owned),
        requested: cooldown.is_requested,
        since: Timestamp(wall.0.saturating_sub(passed)).to_rfc3339(),
        until: wall.plus(left).to_rfc3339(),
    }
}
