//! Tests a provider's endpoints and credentials with a request for its list of models, which is free.
//!
//! Each test pins its target and makes one attempt, because a failover would hide the fault that
//! the operator looks for. A failure does not change the provider's health.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{Endpoint, Secret, SendProgress, Upstream, own_headers};
use http::{HeaderValue, Method, StatusCode};
use policy::{Dialect, ProviderId, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::intake::headers::REQUEST_ID;
use crate::operator::model_list;
use crate::provider::outcome::error::AttemptError;
use crate::provider::provider_error::{ErrorCategory, ErrorSource, ProviderError};
use crate::settlement::guard::millis;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The test of one endpoint with one credential.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionTest {
    pub endpoint: String,
    /// The name of the credential.
    pub key: String,
    pub result: ConnectionResult,
    pub detail: String,
    pub duration_ms: u64,
    /// The models that the provider lists, at most 1,000.
    #[serde(default)]
    pub models: Vec<String>,
    /// True if the provider has further models.
    #[serde(default)]
    pub has_more_models: bool,
    /// The names in this list and in the provider's `models` that need an entry with a price.
    #[serde(default)]
    pub unpriced_models: Vec<String>,
}

/// `unverified`: the server responds, but has no list of models with which to test the credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionResult {
    Passed,
    Unverified,
    Failed,
}

impl ConnectionResult {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Unverified => "unverified",
            Self::Failed => "failed",
        }
    }
}

/// Tests each endpoint and each credential at least once.
pub async fn run(live: &LiveConfig, provider: ProviderId, now: Timestamp) -> Vec<ConnectionTest> {
    let upstream = &live.upstreams[usize::from(provider.0)];
    let credentials = &live.policy.provider(provider).credentials;
    let tests = (0..upstream.endpoints.len().max(credentials.len())).map(|index| async move {
        let endpoint = &upstream.endpoints[index % upstream.endpoints.len()];
        let place = index % credentials.len().max(1);
        let key = credentials
            .get(place)
            .map_or("", |credential| &*credential.name);
        let secret = upstream.config.credentials.get(place);
        let started = clock::monotonic();
        let outcome = if live.is_only_at_sites(provider) {
            let detail = "only edge sites connect to this provider".to_owned();
            Ok(Ok((ConnectionResult::Unverified, detail, Value::Null)))
        } else {
            tokio::time::timeout(TIMEOUT, list_models(upstream, endpoint, secret, now)).await
        };
        let (result, detail, listed) = outcome
            .unwrap_or(Err(AttemptError::FirstByteTimeout))
            .unwrap_or_else(|error| (ConnectionResult::Failed, error.detail(), Value::Null));
        if result == ConnectionResult::Passed {
            upstream.note_passed_test(endpoint, place, clock::monotonic());
        }
        let mut names = model_names(upstream, &listed);
        ConnectionTest {
            models: names
                .by_ref()
                .take(model_list::MODELS_MAX)
                .map(str::to_owned)
                .collect(),
            has_more_models: names.next().is_some() || model_list::has_more(&listed),
            unpriced_models: Vec::new(),
            endpoint: endpoint.config.base_url.to_string(),
            key: key.to_owned(),
            result,
            detail,
            duration_ms: millis(started.elapsed()),
        }
    });
    join_all(tests).await
}

/// Returns the names by which requests reach the listed models.
fn model_names<'a>(upstream: &'a Upstream, listed: &'a Value) -> impl Iterator<Item = &'a str> {
    let config = &upstream.config;
    let is_gemini = config.dialect == Dialect::Gemini
        || config
            .profile
            .or(config.vendor)
            .is_some_and(|vendor| vendor.name == "gemini");
    model_list::names(listed)
        .filter(move |name| config.server.is_none_or(|server| !server.is_remote(name)))
        .map(move |name| {
            name.strip_prefix("models/")
                .filter(|_| is_gemini)
                .unwrap_or(name)
        })
}

/// Returns the result, its explanation, and the body of a successful response.
async fn list_models(
    upstream: &Upstream,
    endpoint: &Endpoint,
    secret: Option<&Secret>,
    now: Timestamp,
) -> Result<(ConnectionResult, String, Value), AttemptError> {
    let mut headers = own_headers();
    headers.insert(REQUEST_ID, HeaderValue::from_static("connection-test"));
    let request = upstream.request(Method::GET, headers, secret, Bytes::new());
    let request = request.map_err(|_| AttemptError::BadHeader)?;
    let page_size = match upstream.config.dialect {
        Dialect::Anthropic => Some("limit=1000"),
        Dialect::Gemini => Some("pageSize=1000"),
        _ => None,
    };
    let response = endpoint
        .send_to(
            request,
            None,
            upstream.models_path(),
            page_size,
            &SendProgress::default(),
        )
        .await;
    let response = response.map_err(AttemptError::Send)?;
    if response.status().is_success() {
        let body = model_list::read_body(response.into_body()).await;
        return Ok(match body.filter(model_list::is_list) {
            Some(listed) => (
                ConnectionResult::Passed,
                "the provider lists its models".to_owned(),
                listed,
            ),
            None => (
                ConnectionResult::Failed,
                "the response is no list of models: check the base URL".to_owned(),
                Value::Null,
            ),
        });
    }
    let source = ErrorSource {
        upstream,
        has_own_credential: true,
        now,
    };
    let error = ProviderError::read(response, source).await;
    let (result, cause) = match error.status {
        _ if matches!(
            error.category,
            ErrorCategory::Credential | ErrorCategory::Limit
        ) =>
        {
            (
                ConnectionResult::Failed,
                "the provider refuses the credential",
            )
        }
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => (
            ConnectionResult::Unverified,
            "there is no list of models at this base URL",
        ),
        _ => (ConnectionResult::Failed, "the provider returns an error"),
    };
    Ok((result, format!("{cause} ({})", error.codes()), Value::Null))
}
