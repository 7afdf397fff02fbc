//! Asks the endpoints of a provider regularly if they work.
//!
//! Each address of an endpoint is checked. `pingora-load-balancing` runs the checks and counts them: an
//! address fails after two failures in a row, and works again after one success. An endpoint works
//! while one of its addresses does.
//!
//! A check has the provider's `headers`. It gets a credential only if the server asks for one.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use http::Response;
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use pingora::lb::discovery::ServiceDiscovery;
use pingora::lb::health_check::HealthCheck;
use pingora::lb::{Backend, Backends};
use pingora_core::{Error, ErrorType, OkOrErr, OrErr};

use super::client::Address;
use super::endpoint::Endpoint;
use super::probe::is_refusal;
use super::{ResponseBody, SendError, SendProgress, Upstream};

/// Failures in a row after which an endpoint gets no requests.
const FAILURE_THRESHOLD: usize = 2;

/// Most bytes of a response that are read, so that the connection can be reused.
const BODY_MAX: usize = 64 * 1024;

/// How the endpoints of a provider are checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheckConfig {
    /// The path on the server.
    pub path: String,
    /// The time between two checks.
    pub every: Duration,
    /// How long a response may take.
    pub timeout: Duration,
    /// True if it comes from a profile. A proxy may then hide the path, so only a 5xx status fails.
    pub is_implied: bool,
}

/// The checks of one provider's endpoints.
pub struct HealthChecks {
    endpoints: Vec<(Endpoint, Backends)>,
    config: HealthCheckConfig,
    /// When the next ones begin; `None` while some run.
    next: Mutex<Option<Duration>>,
}

#[derive(Clone)]
struct EndpointCheck {
    upstream: Arc<Upstream>,
    endpoint: Endpoint,
    config: HealthCheckConfig,
    /// The server has refused a check without a credential, and not one with it.
    needs_credential: Arc<AtomicBool>,
}

impl HealthChecks {
    pub(super) fn new(upstream: &Upstream, config: &HealthCheckConfig) -> Self {
        let upstream = Arc::new(upstream.clone());
        let endpoints = upstream.endpoints.iter().map(|endpoint| {
            let check = Box::new(EndpointCheck {
                upstream: Arc::clone(&upstream),
                endpoint: endpoint.clone(),
                config: config.clone(),
                needs_credential: Arc::default(),
            });
            let mut backends = Backends::new(check.clone());
            backends.set_health_check(check);
            (endpoint.clone(), backends)
        });
        HealthChecks {
            endpoints: endpoints.collect(),
            config: config.clone(),
            next: Mutex::new(Some(Duration::ZERO)),
        }
    }

    /// Returns true if it is time for checks. The caller then calls `run`.
    pub(super) fn take_due(&self, now: Duration) -> bool {
        let mut next = self.next.lock();
        next.take_if(|next| *next <= now).is_some()
    }

    /// Checks all endpoints once, and records the result. `began`: the time of the call.
    pub async fn run(&self, began: Duration) {
        let all = self.endpoints.iter();
        join_all(all.map(|(endpoint, backends)| self.check(endpoint, backends))).await;
        *self.next.lock() = Some(began + self.config.every);
    }

    async fn check(&self, endpoint: &Endpoint, backends: &Backends) {
        // Without a lookup there are no addresses, and the endpoint fails.
        let _ = tokio::time::timeout(self.config.timeout, backends.update(|_| {})).await;
        backends.run_health_check(true).await;
        let all = backends.get_backend();
        let (working, failing): (Vec<_>, Vec<_>) = all.iter().partition(|it| backends.ready(it));
        for address in failing.into_iter().filter_map(Address::of) {
            // Until after the next check.
            address.eject_for(2 * self.config.every + self.config.timeout);
        }
        endpoint.state.health.set_passes_checks(!working.is_empty());
    }
}

impl EndpointCheck {
    async fn send(&self, progress: &SendProgress) -> Result<Response<ResponseBody>, SendError> {
        let Self {
            upstream,
            endpoint,
            config,
            needs_credential,
        } = self;
        // The path is not below the base URL.
        let prefix = Some("");
        if !needs_credential.load(Ordering::Relaxed) {
            let result = upstream
                .probe_with(None, endpoint, prefix, &config.path, progress)
                .await;
            if !is_refusal(&result) {
                return result;
            }
        }
        let result = upstream
            .probe(endpoint, prefix, &config.path, progress)
            .await;
        needs_credential.store(!is_refusal(&result), Ordering::Relaxed);
        result
    }
}

#[async_trait]
impl ServiceDiscovery for EndpointCheck {
    async fn discover(&self) -> pingora_core::Result<(BTreeSet<Backend>, HashMap<u64, bool>)> {
        let connector = &self.endpoint.client.connector;
        connector
            .resolve()
            .await
            .or_err(ErrorType::ConnectNoRoute, "health check")?;
        Ok((
            Arc::unwrap_or_clone(connector.addresses.backends()),
            HashMap::new(),
        ))
    }
}

impl std::fmt::Debug for HealthChecks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HealthChecks").finish_non_exhaustive()
    }
}

#[async_trait]
impl HealthCheck for EndpointCheck {
    async fn check(&self, target: &Backend) -> pingora_core::Result<()> {
        let address = target
            .as_inet()
            .or_err(ErrorType::InternalError, "no IP address")?;
        let progress = SendProgress::only(*address);
        let checking = async {
            let response = self.send(&progress).await;
            let response = response.or_err(ErrorType::ConnectError, "health check")?;
            let status = response.status();
            // Read to its end, so that the connection can be reused.
            let _ = Limited::new(response.into_body(), BODY_MAX).collect().await;
            if status.is_success() || self.config.is_implied && !status.is_server_error() {
                Ok(())
            } else {
                Error::e_explain(ErrorType::HTTPStatus(status.as_u16()), "health check")
            }
        };
        let checked = tokio::time::timeout(self.config.timeout, checking).await;
        checked.or_err(ErrorType::ReadTimedout, "health check")?
    }

    /// The subject of Pingora's log line about a failed check.
    fn backend_summary(&self, target: &Backend) -> String {
        format!(
            "endpoint {} at {}",
            self.endpoint.config.base_url, target.addr
        )
    }

    fn health_threshold(&self, success: bool) -> usize {
        if success { 1 } else { FAILURE_THRESHOLD }
    }
}
