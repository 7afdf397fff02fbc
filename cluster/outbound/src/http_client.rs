//! A plain HTTP/1.1 client, for the registries of discovery and for the admin API.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;

pub type HttpClient = Client<HttpsConnector<HttpConnector>, Full<Bytes>>;

/// `connect_timeout` is divided among the addresses of a name, so that a silent one hides no other.
pub fn http_client(tls: ClientConfig, connect_timeout: Duration) -> HttpClient {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(connect_timeout));
    let connector = HttpsConnectorBuilder::new()
        .with_tls_config(tls)
        .https_or_http()
        .enable_http1()
        .wrap_connector(tcp);
    Client::builder(TokioExecutor::new()).build(connector)
}

#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("no response in time")]
    Silent,
    #[error("a line of the response is too long")]
    TooLong,
    #[error("the response broke off: {0}")]
    Broken(#[from] hyper::Error),
}

/// Reads a response line by line, as it arrives.
#[derive(Debug)]
pub struct Lines {
    body: Incoming,
    received: Vec<u8>,
    max_bytes: usize,
}

impl Lines {
    pub fn new(body: Incoming, max_bytes: usize) -> Self {
        Self {
            body,
            received: Vec::new(),
            max_bytes,
        }
    }

    /// Returns the next line that is not blank; `None` at the end. Fails after `silence` without data.
    pub async fn next(&mut self, silence: Duration) -> Result<Option<Vec<u8>>, LineError> {
        loop {
            while let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line = Vec::from_iter(self.received.drain(..=end));
                if !line.trim_ascii().is_empty() {
                    return Ok(Some(line));
                }
            }
            if self.received.len() > self.max_bytes {
                return Err(LineError::TooLong);
            }
            let frame = tokio::time::timeout(silence, self.body.frame()).await;
            let Some(frame) = frame.map_err(|_| LineError::Silent)? else {
                return Ok(None);
            };
            self.received
                .extend(&frame?.into_data().unwrap_or_default());
        }
    }
}
