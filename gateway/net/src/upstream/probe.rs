//! Requests that ask one endpoint about itself: health checks, and the discovery of models.
//!
//! A probe is about the endpoint, so a refused credential must not decide its result. It starts
//! with the credential that the endpoint accepted last, and tries the others after a refusal.
//!
//! Probes do not count towards the health of credentials or models. A key may lack the permission
//! to list models and still serve them, and a list does not show that a model works.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use http::{Method, Response};

use super::request::own_headers;
use super::{Endpoint, ResponseBody, Secret, SendError, SendProgress, Upstream};

impl Upstream {
    /// Sends `GET path` to an endpoint, and tries the next credential after a refusal. `prefix` replaces the
    /// path of the base URL. The caller applies a timeout.
    pub async fn probe(
        &self,
        endpoint: &Endpoint,
        prefix: Option<&str>,
        path: &str,
        progress: &SendProgress,
    ) -> Result<Response<ResponseBody>, SendError> {
        let credentials = &self.config.credentials;
        let next_credential = &endpoint.state.probe_credential;
        let mut place = next_credential.load(Ordering::Relaxed);
        let mut attempts = 0;
        loop {
            place %= credentials.len().max(1);
            let result = self
                .probe_with(credentials.get(place), endpoint, prefix, path, progress)
                .await;
            attempts += 1;
            if attempts >= credentials.len() || !is_refusal(&result) {
                return result;
            }
            place += 1;
            // Store the index at once, so that the next probe skips the refused credential even after a
            // timeout.
            next_credential.store(place, Ordering::Relaxed);
        }
    }

    /// Posts JSON to a path at the root of a model server, with the credential of the last probe.
    ///
    /// # Errors
    /// There is no response.
    pub async fn post_to_server(
        &self,
        endpoint: &Endpoint,
        path: &str,
        json: Bytes,
    ) -> Result<Response<ResponseBody>, SendError> {
        let credentials = &self.config.credentials;
        let place = endpoint.state.probe_credential.load(Ordering::Relaxed);
        let credential = credentials.get(place % credentials.len().max(1));
        let mut headers = own_headers();
        headers.insert(
            http::header::CONTENT_TYPE,
            http::HeaderValue::from_static("application/json"),
        );
        let request = self
            .request(Method::POST, headers, credential, json)
            .map_err(|error| SendError::Credential(error.to_string()))?;
        endpoint
            .send_to(request, Some(""), path, None, &SendProgress::default())
            .await
    }

    /// Sends one probe request with the given credential.
    pub(super) async fn probe_with(
        &self,
        credential: Option<&Secret>,
        endpoint: &Endpoint,
        prefix: Option<&str>,
        path: &str,
        progress: &SendProgress,
    ) -> Result<Response<ResponseBody>, SendError> {
        let request = self
            .request(Method::GET, own_headers(), credential, Bytes::new())
            .map_err(|error| SendError::Credential(error.to_string()))?;
        endpoint
            .send_to(request, prefix, path, None, progress)
            .await
    }
}

/// Returns true if the probe may have failed because of its credential, so another is worth trying.
pub(super) fn is_refusal(result: &Result<Response<ResponseBody>, SendError>) -> bool {
    match result {
        // Google and xAI refuse a key with 400.
        Ok(response) => matches!(response.status().as_u16(), 400..=403 | 429),
        Err(error) => matches!(error, SendError::Credential(_)),
    }
}
