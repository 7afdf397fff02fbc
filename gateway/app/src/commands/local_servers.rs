//! Finds the model servers that run on this machine, for `tyr init`.

use std::time::Duration;

use gateway_net::upstream::ClientPool;
use gateway_protocol::vendor::{self, Vendor};
use http::Request;
use http_body_util::Full;

use crate::model_discovery::{model_names, read_json};

#[derive(Clone, Debug)]
pub(super) struct LocalServer {
    pub(super) profile: &'static str,
    pub(super) port: u16,
    /// One of its models, if it has any.
    pub(super) sample: Option<String>,
}

/// Asks the usual port of each known program, on the loopback address only.
pub(super) fn find(variable: impl Fn(&str) -> Option<String>) -> Vec<LocalServer> {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    else {
        return Vec::new();
    };
    vendor::all()
        .filter_map(|vendor| runtime.block_on(probe(vendor, &variable)))
        .collect()
}

async fn probe(
    vendor: &'static Vendor,
    variable: &impl Fn(&str) -> Option<String>,
) -> Option<LocalServer> {
    let server = vendor.server.as_ref()?;
    let address = server
        .address_variable
        .and_then(variable)
        .unwrap_or_default();
    let port = address
        .trim_end_matches('/')
        .rsplit(':')
        .next()?
        .parse()
        .unwrap_or(server.port);
    let endpoint = ClientPool::new()
        .documents(
            &format!("http://127.0.0.1:{port}").parse().ok()?,
            true,
            Duration::from_secs(1),
        )
        .ok()?;
    let request = Request::get(endpoint.server_uri("/v1/models"))
        .body(Full::default())
        .ok()?;
    let listed = read_json(endpoint.send(request)).await?;
    let is_program = listed.get("data").is_some()
        && server
            .model_owner
            .is_none_or(|owner| listed["data"][0]["owned_by"] == owner);
    // The name goes into a command for the shell.
    let sample = model_names(server, &listed)
        .find(|name| !name.contains(['\'', '"', '\\']) && !name.contains("embed"));
    is_program.then(|| LocalServer {
        profile: vendor.name,
        port,
        sample: sample.map(str::to_owned),
    })
}
