//! Tests a provider's endpoints and credentials with a request for its list of models, which is free.
//!
//! Each test pins its target and makes one attempt, because a failover would hide the fault that
//! the operator looks for. The result does not change the provider's health.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{Endpoint, Secret, SendProgress, Upstream, own_headers};
use http::{HeaderValue, Method, StatusCode};
use policy::{ProviderId, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::attempt::error::AttemptError;
use crate::guard::millis;
use crate::headers::REQUEST_ID;
use crate::provider_error::ProviderError;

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
            Ok(Ok((ConnectionResult::Unverified, detail)))
        } else {
            tokio::time::timeout(TIMEOUT, list_models(upstream, endpoint, secret, now)).await
        };
        let (result, detail) = outcome
            .unwrap_or(Err(AttemptError::FirstByteTimeout))
            .unwrap_or_else(|error| (ConnectionResult::Failed, error.text()));
        ConnectionTest {
            endpoint: endpoint.config.base_url.to_string(),
            key: key.to_owned(),
            result,
            detail,
            duration_ms: millis(started.elapsed()),
        }
    });
    join_all(tests).await
}

async fn list_models(
    upstream: &Upstream,
    endpoint: &Endpoint,
    secret: Option<&Secret>,
    now: Timestamp,
) -> Result<(ConnectionResult, String), AttemptError> {
    let mut headers = own_headers();
    headers.insert(REQUEST_ID, HeaderValue::from_static("connection-test"));
    let request = upstream.request(Method::GET, headers, secret, Bytes::new());
    let request = request.map_err(|_| AttemptError::BadHeader)?;
    let response = endpoint
        .send_to(
            request,
            None,
            upstream.models_path(),
            None,
            &SendProgress::default(),
        )
        .await;
    let response = response.map_err(AttemptError::Send)?;
    if response.status().is_success() {
        return Ok((
            ConnectionResult::Passed,
            "the provider lists its models".to_owned(),
        ));
    }
    let error = ProviderError::read(response, upstream, true, now).await;
    let (result, cause) = match error.status {
        _ if error.is_credential_error() => (
            ConnectionResult::Failed,
            "the provider refuses the credential",
        ),
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => (
            ConnectionResult::Unverified,
            "there is no list of models at this base URL",
        ),
        _ => (ConnectionResult::Failed, "the provider returns an error"),
    };
    Ok((result, format!("{cause} ({})", error.codes())))
}
