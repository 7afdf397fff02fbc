//! Tests a provider's endpoints and credentials with a request for its list of models, which is free.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::SendProgress;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use policy::{Dialect, ProviderId, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::attempt::error::AttemptError;
use crate::attempt::target::Target;
use crate::guard::millis;
use crate::objects::ObjectAccount;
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
        let target = Target {
            endpoint: index % upstream.endpoints.len(),
            credential: index % credentials.len().max(1),
        };
        let key = credentials
            .get(target.credential)
            .map(|it| Arc::clone(&it.name))
            .unwrap_or_default();
        let account = ObjectAccount::at(Arc::clone(upstream), Arc::clone(&key), target);
        let started = clock::monotonic();
        let outcome = if live.is_only_at_sites(provider) {
            let detail = "only edge sites connect to this provider".to_owned();
            Ok(Ok((ConnectionResult::Unverified, detail)))
        } else {
            tokio::time::timeout(TIMEOUT, list_models(live, &account, now)).await
        };
        let (result, detail) = outcome
            .unwrap_or(Err(AttemptError::FirstByteTimeout))
            .unwrap_or_else(|error| (ConnectionResult::Failed, error.text()));
        ConnectionTest {
            endpoint: account.endpoint().config.base_url.to_string(),
            key: key.to_string(),
            result,
            detail,
            duration_ms: millis(started.elapsed()),
        }
    });
    join_all(tests).await
}

async fn list_models(
    live: &LiveConfig,
    account: &ObjectAccount,
    now: Timestamp,
) -> Result<(ConnectionResult, String), AttemptError> {
    let mut headers = HeaderMap::new();
    if account.upstream.config.dialect == Dialect::Anthropic {
        headers.insert("anthropic-version", HeaderValue::from_static("2023-06-01"));
    }
    let request = account.request(
        Method::GET,
        &headers,
        "connection-test",
        &live.users,
        Bytes::new(),
    );
    let request = request.map_err(|_| AttemptError::BadHeader)?;
    let response = account
        .endpoint()
        .send_to(request, None, "/models", None, &SendProgress::default())
        .await;
    let response = response.map_err(AttemptError::Send)?;
    if response.status().is_success() {
        return Ok((
            ConnectionResult::Passed,
            "the provider lists its models".to_owned(),
        ));
    }
    let error = ProviderError::read(response, &account.upstream, true, now).await;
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
