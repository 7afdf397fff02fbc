//! The HTTP clients of all providers, with their warm connections.
//!
//! Providers that reach the same origin with the same settings share a client,
//! and so do two revisions of one provider: a reload keeps connections warm.
//! The process has one `ClientPool`. Its mutex is locked when a configuration is
//! resolved, never by a request.
//!
//! Hyper runs a connection on the runtime whose request opened it. Runtimes may
//! share the pool, but a connection ends with its runtime; requests on it then
//! fail with `SendError::Closed`. The proxy's runtimes live as long as the
//! process serves.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use gateway_protocol::vendor::ResponsesApi;
use http::Uri;
use http::uri::PathAndQuery;
use policy::{Dialect, RetryPolicy};

use super::client::{Client, ClientKey, origin};
use super::cloud::CloudCredential;
use super::egress::EgressRule;
use super::endpoint::{Endpoint, EndpointConfig, EndpointState};
use super::error::UpstreamError;
use super::health::TargetHealth;
use super::health_check::HealthChecks;
use super::{Http2, Retries, Timeouts, Upstream, UpstreamConfig};
use crate::clock;

/// The states of endpoints, by the provider's name and the base URL.
type EndpointStates = HashMap<(Arc<str>, Uri), Arc<EndpointState>>;

/// The health of credentials, by the provider's name and the number of the secret.
type CredentialStates = HashMap<(Arc<str>, u64), Arc<TargetHealth>>;

/// The credentials that clouds issue, by the provider's name and the number of the placeholder.
type CloudCredentials = HashMap<(Arc<str>, u64), Arc<CloudCredential>>;

/// The clients in use, by origin and connection settings.
#[derive(Debug, Default)]
pub struct ClientPool {
    clients: Mutex<HashMap<ClientKey, Arc<Client>>>,
    endpoints: Mutex<EndpointStates>,
    credentials: Mutex<CredentialStates>,
    cloud_credentials: Mutex<CloudCredentials>,
}

/// Connections that requests do not use, for background work on another runtime.
#[derive(Debug, Default)]
pub struct OwnConnections(HashMap<ClientKey, Arc<Client>>);

/// Most origins with connections of their own.
const OWN_MAX: usize = 256;

impl OwnConnections {
    /// Returns the same address with these connections.
    ///
    /// # Errors
    /// The connection settings are invalid.
    pub fn endpoint(&mut self, endpoint: &Endpoint) -> Result<Endpoint, UpstreamError> {
        if let Some(client) = self.0.get(&endpoint.key) {
            return Ok(endpoint.with_client(client.clone()));
        }
        if self.0.len() >= OWN_MAX {
            self.0.clear();
        }
        let client = Client::new(&endpoint.key)?;
        self.0.insert(endpoint.key.clone(), client.clone());
        Ok(endpoint.with_client(client))
    }
}

impl ClientPool {
    /// An empty pool.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a provider's client. Existing connections with the same origin and
    /// settings are reused. Opens no connection.
    pub fn upstream(&self, config: UpstreamConfig) -> Result<Upstream, UpstreamError> {
        let cloud = self.cloud_credential(&config);
        let endpoints = config.endpoints.iter();
        let endpoints = endpoints.map(|endpoint| self.endpoint(&config, endpoint.clone()));
        let endpoints = endpoints.map(|endpoint| Ok(endpoint?.with_cloud(cloud.clone())));
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, UpstreamError>>()?;
        let mut known = locked(&self.credentials);
        let credentials = config.credentials.iter().map(|secret| {
            let of = (config.name.clone(), secret.id());
            Arc::clone(known.entry(of).or_default())
        });
        let credentials = credentials.collect();
        drop(known);
        let checks = match &config.health_check {
            None => None,
            Some(settings) => {
                let own = endpoints.iter();
                let own = own.map(|it| Ok(it.with_client(Client::new(&it.key)?)));
                let own: Vec<Endpoint> = own.collect::<Result<_, UpstreamError>>()?;
                Some(HealthChecks::new(own, settings.clone()))
            }
        };
        Ok(Upstream::new(config, endpoints, credentials, checks, cloud))
    }

    /// Returns the credential of a provider that signs in to a cloud. The known one is kept if
    /// its settings are the same.
    fn cloud_credential(&self, config: &UpstreamConfig) -> Option<Arc<CloudCredential>> {
        let auth = config.auth.as_ref()?;
        let mut known = locked(&self.cloud_credentials);
        let of = (config.name.clone(), auth.placeholder().id());
        if let Some(same) = known.get(&of) {
            return Some(Arc::clone(same));
        }
        let now = clock::monotonic();
        let mut others = known.iter();
        let earlier = others.find(|((provider, _), credential)| {
            *provider == config.name && credential.is_valid(now)
        });
        let earlier = earlier.map(|(_, credential)| &**credential);
        let new = CloudCredential::new(config.name.clone(), auth.clone(), earlier);
        let new = Arc::new(new);
        known.insert(of, Arc::clone(&new));
        Some(new)
    }

    fn endpoint(
        &self,
        config: &UpstreamConfig,
        endpoint: EndpointConfig,
    ) -> Result<Endpoint, UpstreamError> {
        let key = key(config, &endpoint.base_url)?;
        let mut clients = self.lock();
        let client = match clients.get(&key) {
            Some(client) => client.clone(),
            None => {
                let client = Client::new(&key)?;
                clients.insert(key.clone(), client.clone());
                client
            }
        };
        drop(clients);
        let of = (config.name.clone(), endpoint.base_url.clone());
        let state = locked(&self.endpoints).entry(of).or_default().clone();
        Ok(Endpoint::new(endpoint, config.dialect, key, client, state))
    }

    /// Returns a client that fetches documents from an `http` or `https` URL,
    /// under the same egress rule as providers. Opens no connection.
    ///
    /// # Errors
    /// The URL cannot be used.
    pub fn documents(
        &self,
        name: &str,
        uri: &Uri,
        allow_private_addresses: bool,
        timeouts: Timeouts,
    ) -> Result<Endpoint, UpstreamError> {
        let egress = EgressRule::new(allow_private_addresses);
        self.server(name, uri, egress, timeouts, None)
    }

    /// The same for a server whose certificate an authority in `ca_pem` may have issued.
    ///
    /// # Errors
    /// The URL or the certificates cannot be used.
    pub fn server(
        &self,
        name: &str,
        uri: &Uri,
        egress: EgressRule,
        timeouts: Timeouts,
        ca_pem: Option<Arc<[u8]>>,
    ) -> Result<Endpoint, UpstreamError> {
        let mut origin = uri.clone().into_parts();
        origin.path_and_query = Some(PathAndQuery::from_static("/"));
        let base_url = Uri::from_parts(origin).map_err(|_| UpstreamError::BaseUrl {
            url: uri.to_string(),
            reason: "must begin with http:// or https:// and name a host",
        })?;
        let endpoint = EndpointConfig::only(base_url);
        let config = UpstreamConfig {
            name: name.into(),
            dialect: Dialect::OpenAi,
            endpoints: Vec::new(),
            health_check: None,
            session_header: None,
            egress,
            credentials: Vec::new(),
            auth: None,
            timeouts,
            // The caller fetches again when the next refresh is due.
            retries: Retries {
                max: 0,
                backoff_min: Duration::ZERO,
                backoff_max: Duration::ZERO,
                policy: RetryPolicy::default(),
            },
            responses_api: ResponsesApi::Passed,
            usage_in_stream: false,
            complete_on_disconnect: None,
            vendor: None,
            profile: None,
            is_hosted: false,
            pass_client_credential: false,
            forward_identity_headers: false,
            ca_pem,
            http2: Http2::Auto,
        };
        self.endpoint(&config, endpoint)
    }

    /// Drops the clients that no upstream in `live` uses, and what is known of endpoints
    /// and credentials that nobody uses. Requests in flight keep theirs until they end.
    pub fn retain(&self, live: &[Arc<Upstream>]) {
        self.lock().retain(|key, _| {
            let mut endpoints = live.iter().flat_map(|upstream| upstream.endpoints.iter());
            endpoints.any(|endpoint| endpoint.key == *key)
        });
        locked(&self.endpoints).retain(|_, state| Arc::strong_count(state) > 1);
        locked(&self.credentials).retain(|_, state| Arc::strong_count(state) > 1);
        locked(&self.cloud_credentials).retain(|_, credential| Arc::strong_count(credential) > 1);
    }

    /// Number of clients in the pool.
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    /// Returns true if the pool has no client.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClientKey, Arc<Client>>> {
        locked(&self.clients)
    }
}

/// Every change of the maps is one statement, so a panic while the lock is held
/// cannot leave half of one.
fn locked<T>(map: &Mutex<T>) -> MutexGuard<'_, T> {
    map.lock().unwrap_or_else(PoisonError::into_inner)
}

fn key(config: &UpstreamConfig, base_url: &Uri) -> Result<ClientKey, UpstreamError> {
    let (scheme, authority) = origin(base_url)?;
    Ok(ClientKey {
        scheme,
        authority,
        ca_pem: config.ca_pem.clone(),
        rule: config.egress.clone(),
        connect_timeout: config.timeouts.connect,
        http2: config.http2,
    })
}
