//! One call to the service of an external guardrail, with its retries.
//!
//! A check changes nothing, so it can always be repeated. A guardrail with a `provider` makes a side
//! call, which follows that provider's `retries`. One with a `url` has a fixed number of attempts.
//! All attempts share the guardrail's `timeout`, so retries never lengthen the worst case.

use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_config::content::{CheckerAddress, ExternalChecker};
use gateway_net::clock;
use gateway_net::upstream::{ResponseBody, SendError};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use tokio::time::timeout_at;

use crate::provider::provider_error;
use crate::provider::side_call::{SideCall, SideTargets};
use crate::state::context::CallContext;

/// The longest wait before each retry, unless the service asks for more.
const BACKOFFS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

#[derive(Debug, thiserror::Error)]
pub(super) enum CheckError {
    #[error("no response within its timeout")]
    Timeout,
    #[error("the service returned {status}")]
    Status {
        status: StatusCode,
        retry_after: Option<Duration>,
    },
    #[error("the response broke off")]
    Truncated,
    #[error("the response is not a valid verdict for these texts")]
    Invalid,
    #[error("it calls the provider '{0}', which this key may not use")]
    Forbidden(String),
    #[error("{0}")]
    Provider(String),
    #[error(transparent)]
    Send(#[from] SendError),
    #[error(transparent)]
    Request(#[from] http::Error),
}

impl CheckError {
    /// Returns the delay before a retry, or `None` if a retry would fail in the same way.
    fn retry_delay(&self, backoff: Duration) -> Option<Duration> {
        let backoff = backoff.mul_f64(rand::random_range(0.5..=1.0));
        match self {
            Self::Status {
                status,
                retry_after,
            } => provider_error::is_transient(*status)
                .then(|| backoff.max(retry_after.unwrap_or_default())),
            Self::Send(error) => error.is_retryable().then_some(backoff),
            Self::Truncated => Some(backoff),
            Self::Timeout
            | Self::Invalid
            | Self::Forbidden(_)
            | Self::Provider(_)
            | Self::Request(_) => None,
        }
    }
}

pub(super) struct ServiceCall<'a> {
    call: &'a CallContext,
    checker: &'a ExternalChecker,
    body: Bytes,
    deadline: Instant,
}

impl<'a> ServiceCall<'a> {
    pub(super) fn new(call: &'a CallContext, checker: &'a ExternalChecker, body: Bytes) -> Self {
        Self {
            call,
            checker,
            body,
            deadline: clock::monotonic() + checker.timeout,
        }
    }

    /// Returns the body of a successful response.
    pub(super) async fn send(&self) -> Result<Bytes, CheckError> {
        let mut backoffs = BACKOFFS.into_iter();
        loop {
            let error = match timeout_at(self.deadline.into(), self.attempt()).await {
                Ok(Ok(body)) => return Ok(body),
                Ok(Err(error)) => error,
                Err(_) => CheckError::Timeout,
            };
            let time_left = self.deadline.saturating_duration_since(clock::monotonic());
            match backoffs
                .next()
                .and_then(|backoff| error.retry_delay(backoff))
            {
                Some(delay) if delay < time_left => tokio::time::sleep(delay).await,
                _ => return Err(error),
            }
        }
    }

    async fn attempt(&self) -> Result<Bytes, CheckError> {
        let path = self.checker.api.path();
        let response = match &self.checker.address {
            CheckerAddress::Url {
                endpoint,
                base_path,
                api_key,
            } => {
                let mut request = Request::post(endpoint.server_uri(&format!("{base_path}{path}")))
                    .header(header::CONTENT_TYPE, "application/json");
                if let Some(key) = api_key {
                    request = request.header("x-api-key", key.expose());
                }
                endpoint
                    .send(request.body(Full::new(self.body.clone()))?)
                    .await?
            }
            CheckerAddress::Provider(name) => self.send_to_provider(name, &path).await?,
        };
        if !response.status().is_success() {
            return Err(CheckError::Status {
                status: response.status(),
                retry_after: provider_error::retry_after(
                    response.headers(),
                    self.call.services.clock.now(),
                ),
            });
        }
        // The service may repeat the texts with a six-byte JSON escape for each character.
        let limit = 6 * self.body.len() + 1024 * 1024;
        match Limited::new(response.into_body(), limit).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(CheckError::Invalid),
            Err(_) => Err(CheckError::Truncated),
        }
    }

    async fn send_to_provider(
        &self,
        name: &str,
        path: &str,
    ) -> Result<Response<ResponseBody>, CheckError> {
        let CallContext {
            live,
            services,
            origin,
            ..
        } = self.call;
        let missing =
            || CheckError::Provider(format!("this node does not have the provider '{name}'"));
        let model = self.checker.model();
        let targets = live
            .policy
            .provider_named(name)
            .filter(|provider| !live.is_only_at_sites(*provider))
            .and_then(|provider| SideTargets::any(live, provider, model))
            .ok_or_else(missing)?;
        let check = SideCall {
            method: Method::POST,
            body: self.body.clone(),
            model: Some(model),
            deadline: Some(self.deadline),
            ..SideCall::get(services, &targets, &origin.request_id, path)
        };
        match check.send().await {
            Ok(sent) => sent.result.map_err(|error| {
                CheckError::Provider(format!("the service returned {}", error.status))
            }),
            Err(_) if clock::monotonic() >= self.deadline => Err(CheckError::Timeout),
            Err(failure) => Err(CheckError::Provider(failure.reply(name).message)),
        }
    }
}
