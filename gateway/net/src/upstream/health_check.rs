//! Asks the endpoints of a provider regularly if they work.
//!
//! `pingora-load-balancing` runs the checks and counts them: an endpoint fails after two
//! failures in a row, and works again after one success. A check uses the connections and
//! the rules of requests, so it reaches no other address than they do.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use http::{Method, Request};
use http_body_util::{BodyExt, Full, Limited};
use pingora::lb::discovery::Static;
use pingora::lb::health_check::HealthCheck;
use pingora::lb::{Backend, Backends, Extensions};
use pingora_core::{Error, ErrorType, OrErr};

use super::endpoint::Endpoint;

/// Failures in a row after which an endpoint gets no requests.
const FAILURES: usize = 2;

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
}

/// The checks of one provider's endpoints.
pub struct HealthChecks {
    endpoints: Vec<(Backend, Endpoint)>,
    backends: Backends,
    every: Duration,
    /// When the next ones begin; `None` while some run.
    next: Mutex<Option<Duration>>,
}

/// The place of an endpoint.
#[derive(Clone, Copy)]
struct Place(usize);

struct EndpointCheck {
    endpoints: Vec<Endpoint>,
    config: HealthCheckConfig,
}

impl HealthChecks {
    pub(super) fn new(endpoints: Vec<Endpoint>, config: HealthCheckConfig) -> Self {
        let backend = |place: usize| {
            let mut ext = Extensions::new();
            ext.insert(Place(place));
            // Only identifies it: a check resolves the name as a request does.
            let number = u16::try_from(place).unwrap_or(u16::MAX);
            let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, number));
            Backend {
                addr: pingora_core::protocols::l4::socket::SocketAddr::Inet(address),
                weight: 1,
                ext,
            }
        };
        let endpoints = endpoints.into_iter().enumerate();
        let endpoints: Vec<_> = endpoints.map(|(place, it)| (backend(place), it)).collect();
        let all = endpoints.iter().map(|(backend, _)| backend.clone());
        let every = config.every;
        let mut backends = Backends::new(Static::new(all.collect()));
        backends.set_health_check(Box::new(EndpointCheck {
            endpoints: endpoints
                .iter()
                .map(|(_, endpoint)| endpoint.clone())
                .collect(),
            config,
        }));
        HealthChecks {
            endpoints,
            backends,
            every,
            next: Mutex::new(Some(Duration::ZERO)),
        }
    }

    /// Returns true if it is time for checks. The caller then calls `run`.
    pub(super) fn take_due(&self, now: Duration) -> bool {
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        next.take_if(|next| *next <= now).is_some()
    }

    /// Checks all endpoints once, and records the result. `began`: the time of the call.
    pub async fn run(&self, began: Duration) {
        if self.backends.get_backend().is_empty() {
            // The endpoints are known, so this cannot fail.
            let _ = self.backends.update(|_| {}).await;
        }
        self.backends.run_health_check(true).await;
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        *next = Some(began + self.every);
        drop(next);
        for (backend, endpoint) in &self.endpoints {
            let health = &endpoint.state.health;
            health.set_passes_checks(self.backends.ready(backend));
        }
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
        let place = target.ext.get::<Place>().map_or(0, |place| place.0);
        let Some(endpoint) = self.endpoints.get(place) else {
            return Error::e_explain(ErrorType::InternalError, "unknown endpoint");
        };
        let mut request = Request::new(Full::default());
        *request.method_mut() = Method::GET;
        *request.uri_mut() = endpoint.server_uri(&self.config.path);
        let checking = async {
            let response = endpoint.send(request).await;
            let response = response.or_err(ErrorType::ConnectError, "health check")?;
            let status = response.status();
            // Read to its end, so that the connection can be reused.
            let _ = Limited::new(response.into_body(), BODY_MAX).collect().await;
            match status.is_success() {
                true => Ok(()),
                false => Error::e_explain(ErrorType::HTTPStatus(status.as_u16()), "health check"),
            }
        };
        let checked = tokio::time::timeout(self.config.timeout, checking).await;
        checked.or_err(ErrorType::ReadTimedout, "health check")?
    }

    /// The subject of Pingora's log line about a failed check.
    fn backend_summary(&self, target: &Backend) -> String {
        let place = target.ext.get::<Place>().map_or(0, |place| place.0);
        let endpoint = self.endpoints.get(place);
        endpoint.map_or_else(String::new, |it| format!("endpoint {}", it.config.base_url))
    }

    fn health_threshold(&self, success: bool) -> usize {
        if success { 1 } else { FAILURES }
    }
}
