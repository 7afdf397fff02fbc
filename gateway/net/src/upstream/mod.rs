//! The HTTP client for all requests to providers.
//!
//! A request goes only to the provider's own `base_url`, directly or through a configured proxy. The
//! resolved address is checked, redirects are not followed, and certificates are always verified. A
//! response that arrives while the request is still being sent is delivered.

mod base_path;
mod capacity;
mod client;
pub mod cloud;
mod egress;
mod endpoint;
mod error;
mod grpc;
mod health;
mod health_check;
mod oauth;
mod pool;
mod probe;
mod renewal;
mod request;
mod response_body;
mod retry_budget;
mod secret;
mod send_progress;
#[cfg(test)]
mod tests;

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

pub use capacity::{CachedConversations, EndpointSlot};
pub use client::{ClientIdentity, ClientTls, ProxyChoice, trust_cas_in};
use cloud::{CloudAuth, CloudCredential};
pub use egress::{EgressRule, is_loopback_host};
pub use endpoint::{Endpoint, EndpointConfig, EndpointState};
pub use error::{Causes, SendError, UpstreamError};
use gateway_protocol::vendor::{Profile, ProviderFacts, ResponsesApi, Vendor};
pub use grpc::grpc_channel;
use health::ExpectedLatency;
pub use health::{
    ActiveRequest, AttemptFacts, Availability, CircuitStatus, Circuits, Cooldown, CooldownNotice,
    CooldownReason, CooldownSharing, Culprit, FailureHistory, HealthCause, HealthReport, Outage,
    RequestTraits, Scope, TargetHealth, apply_notice,
};
pub use health_check::{HealthCheckConfig, HealthChecks};
use http::HeaderName;
pub use oauth::{oauth_error_code, oauth_token_request};
use policy::RetryPolicy;
pub use pool::ClientPool;
pub use renewal::{Renewal, token_seconds};
pub use request::{add_configured_headers, own_headers};
pub use response_body::{ResponseBody, ResponseError};
pub use retry_budget::{RetryBudget, RetryBudgetConfig};
pub use secret::{SECRET_MIN, Secret, mask_secrets};
pub use send_progress::SendProgress;

/// Connection settings of one provider, resolved from the configuration.
#[derive(Clone, Debug)]
pub struct UpstreamConfig {
    /// The provider's name, for logs and metrics.
    pub name: Arc<str>,
    /// The API that it implements.
    pub dialect: policy::Dialect,
    /// Its addresses; at least one.
    pub endpoints: Vec<EndpointConfig>,
    /// Regular checks of its endpoints.
    pub health_check: Option<HealthCheckConfig>,
    /// The header that identifies a conversation; `None` = conversations do not stay
    /// with an endpoint.
    pub session_header: Option<HeaderName>,
    /// Which addresses its connections may have.
    pub egress: EgressRule,
    /// Its keys, in the order of the credentials in `policy::Provider`. With `auth`, the
    /// placeholder of the credential that the cloud issues.
    pub credentials: Vec<Secret>,
    /// How it signs in to its cloud; `None`: it has keys.
    pub auth: Option<CloudAuth>,
    /// Its vendor, if its address or its name shows it.
    pub vendor: Option<&'static Vendor>,
    /// The vendor that `providers[].profile` names.
    pub profile: Option<&'static Vendor>,
    /// True if it is known to be a vendor's service, and not a server of the operator.
    pub is_hosted: bool,
    /// True if it is no vendor's service and may have a private address.
    pub is_self_hosted: bool,
    /// The program behind it, if that is known.
    pub server: Option<&'static gateway_protocol::vendor::ModelServer>,
    /// True if its models depend on what that program reports.
    pub discovers_models: bool,
    /// How requests wait while all endpoints are at their capacity.
    pub queue: Option<policy::LimitQueue>,
    /// Timeouts of an attempt.
    pub timeouts: Timeouts,
    /// Further attempts after a failure.
    pub retries: Retries,
    /// Whether it serves OpenAI's Responses API.
    pub responses_api: ResponsesApi,
    /// Requests usage in streams if the client did not.
    pub usage_in_stream: bool,
    /// Reads a response to its end after its client has disconnected; `None`: only for strict limits.
    pub complete_on_disconnect: Option<bool>,
    /// Forwards the client's own credential.
    pub pass_client_credential: bool,
    /// Forwards the headers that identify the end user.
    pub forward_identity_headers: bool,
    /// Headers of the client that it gets besides the usual ones.
    pub forward_headers: Vec<HeaderName>,
    /// The ids of the vector stores that all keys may search, or `*`.
    pub shared_vector_stores: Vec<String>,
    /// Added to every request.
    pub headers: Vec<(HeaderName, Secret)>,
    /// Additional CAs, and a client certificate.
    pub tls: ClientTls,
    /// The outbound proxy.
    pub proxy: ProxyChoice,
    /// HTTP version to use.
    pub http2: Http2,
}

/// Timeouts of one attempt. The caller applies all except `connect` and `dead_connection`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// DNS, TCP and TLS together.
    pub connect: Duration,
    /// A connection whose peer has vanished fails within this time.
    pub dead_connection: Duration,
    /// From the start of the request to the head of the response.
    pub first_byte: ResponseTimeout,
    /// Replaces `first_byte` while another provider could take over.
    pub first_byte_with_fallback: ResponseTimeout,
    /// Maximum time between two parts of a response.
    pub idle: Duration,
    /// The whole request.
    pub total: ResponseTimeout,
    /// True if `total` starts again with each choice, as its default does.
    pub is_total_per_choice: bool,
    /// A stream whose output begins more slowly is given up for another choice.
    pub min_tokens_per_second: Option<NonZeroU32>,
}

impl Timeouts {
    /// The default of `dead_connection`, which also applies to services other than providers.
    pub const DEFAULT_DEAD_CONNECTION: Duration = Duration::from_secs(30);
}

/// A timeout for each kind of response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseTimeout {
    /// For a stream, whose head arrives before the output is generated.
    pub stream: Duration,
    /// For any other response, whose head arrives after the output is generated.
    pub unary: Duration,
}

impl ResponseTimeout {
    /// No limit: longer than any process runs, but small enough to add to a time.
    pub const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);

    /// The same timeout for both.
    pub const fn both(length: Duration) -> Self {
        ResponseTimeout {
            stream: length,
            unary: length,
        }
    }

    /// Returns the timeout for a stream, or for any other response.
    pub const fn select(self, stream: bool) -> Duration {
        if stream { self.stream } else { self.unary }
    }
}

/// Further attempts at the same provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retries {
    /// Attempts after the first.
    pub max: u32,
    /// First delay.
    pub backoff_min: Duration,
    /// Longest delay.
    pub backoff_max: Duration,
    /// What follows a failed attempt.
    pub policy: RetryPolicy,
    /// `None` if only `max` bounds them.
    pub budget: Option<RetryBudgetConfig>,
}

/// The HTTP version for a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Http2 {
    /// Negotiated by TLS; HTTP/1.1 without TLS.
    Auto,
    /// HTTP/2 without negotiation.
    PriorKnowledge,
    /// HTTP/1.1 only.
    Never,
}

/// The client of one provider. Created by `ClientPool::upstream`.
#[derive(Clone, Debug)]
pub struct Upstream {
    /// The resolved configuration.
    pub config: UpstreamConfig,
    /// Its addresses; at least one.
    pub endpoints: Arc<[Endpoint]>,
    /// A number for each credential, which changes with its secret.
    pub credential_ids: Vec<u64>,
    /// The health of each credential.
    pub credentials: Vec<Arc<TargetHealth>>,
    pub retry_budget: Arc<RetryBudget>,
    /// The latency that is expected of it.
    latency: Arc<ExpectedLatency>,
    /// Regular checks of its endpoints, if they are configured.
    checks: Option<Arc<HealthChecks>>,
    /// The credential that a cloud issues, if it has no keys.
    pub cloud: Option<Arc<CloudCredential>>,
}

impl UpstreamConfig {
    /// How long requests avoid it at most after failures. The operator's own server is tried again
    /// soon, because its requests would otherwise leave the premises.
    pub fn longest_pause(&self) -> Duration {
        Duration::from_secs(if self.is_self_hosted { 3 } else { 30 })
    }

    /// What selects its rules in `vendors.yaml`.
    pub fn facts(&self) -> ProviderFacts<'_> {
        let hosts = self.endpoints.iter().map(|it| it.base_url.host());
        ProviderFacts {
            name: &self.name,
            dialect: self.dialect,
            hosts: hosts.map(Option::unwrap_or_default).collect(),
            paths: self
                .endpoints
                .iter()
                .map(|endpoint| endpoint.base_url.path())
                .collect(),
            vendor: self.vendor,
            profile: self.profile,
        }
    }

    /// Resolves what a model accepts at this provider.
    pub fn resolve_profile(&self, base_model: &str, upstream_name: &str) -> Profile {
        let mut profile = self.facts().profile(base_model, upstream_name);
        if self.responses_api != ResponsesApi::Passed {
            profile.responses_api = self.responses_api;
        }
        profile
    }
}

impl Upstream {
    fn new(
        config: UpstreamConfig,
        endpoints: Vec<Endpoint>,
        credentials: Vec<Arc<TargetHealth>>,
        retry_budget: Arc<RetryBudget>,
        cloud: Option<Arc<CloudCredential>>,
    ) -> Self {
        Upstream {
            cloud,
            checks: None,
            endpoints: endpoints.into(),
            credential_ids: config.credentials.iter().map(Secret::id).collect(),
            credentials,
            retry_budget,
            latency: Arc::default(),
            config,
        }
    }

    /// Returns true for Vertex AI. Behind a proxy, its name or its path shows that.
    pub fn is_vertex(&self) -> bool {
        let mut paths = self.endpoints.iter().map(|it| it.config.base_url.path());
        self.config.vendor.is_some_and(|it| it.has_tier_header)
            || self.config.name.contains("vertex")
            || paths.any(|path| path.contains("/locations/") || path.contains("/publishers/"))
    }

    /// The texts of its credentials, which must not be shown.
    pub fn secrets(&self) -> Vec<Secret> {
        let issued = self.cloud.iter().flat_map(|cloud| cloud.secrets());
        self.config
            .credentials
            .iter()
            .chain(self.config.headers.iter().map(|(_, value)| value))
            .cloned()
            .chain(issued)
            .collect()
    }

    /// The provider has refused our credential. If a cloud issued it, another one is fetched.
    pub fn note_refused_credential(&self) {
        if let Some(cloud) = &self.cloud {
            cloud.note_refused();
        }
    }

    /// The checks of its endpoints, if they are due. `now`: a monotonic time.
    pub fn due_checks(&self, now: Duration) -> Option<Arc<HealthChecks>> {
        let checks = self.checks.as_ref()?;
        checks.take_due(now).then(|| Arc::clone(checks))
    }
}
