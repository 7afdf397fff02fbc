//! Reads the metadata of an authorization server (RFC 8414) and of an MCP server (RFC 9728).
//!
//! The MCP server's own choice of an authorization server is ignored, because that one would get the
//! client's secret.

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Request, StatusCode, Uri};
use http_body_util::Full;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{DocumentClient, OauthError, host};

const RESOURCE: &str = "/.well-known/oauth-protected-resource";
const OAUTH: &str = "/.well-known/oauth-authorization-server";
const OPENID: &str = "/.well-known/openid-configuration";

/// Where a client gets tokens.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct TokenEndpoint {
    pub(super) url: Uri,
    /// The client presents its secret in a header instead of the body.
    pub(super) takes_basic: bool,
    /// The name that the MCP server gives itself. Issuers compare it exactly.
    pub(super) resource: Option<String>,
}

#[derive(Deserialize)]
struct ResourceMetadata {
    resource: Option<String>,
}

#[derive(Deserialize)]
struct ServerMetadata {
    issuer: String,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl TokenEndpoint {
    /// A URL of which nothing else is known. Every server has to accept a header.
    pub(super) fn at(url: Uri) -> Self {
        TokenEndpoint {
            url,
            takes_basic: true,
            resource: None,
        }
    }
}

/// Returns the name that an MCP server gives itself, if it has one.
pub(super) async fn resource_name(calls: &DocumentClient, server: &Uri) -> Option<String> {
    let path = server.path().trim_end_matches('/');
    let mut places = vec![format!("{RESOURCE}{path}"), RESOURCE.to_owned()];
    places.dedup();
    let found: ResourceMetadata = first(calls, server, &places).await.ok()??;
    // As in the official SDKs, it may name a parent of the URL, but no neighbor.
    let covers = |name: &String| {
        format!("{server}/").starts_with(&format!("{}/", name.trim_end_matches('/')))
    };
    found.resource.filter(covers)
}

/// Reads the metadata of an authorization server.
pub(super) async fn of_issuer(
    calls: &DocumentClient,
    issuer: &str,
) -> Result<TokenEndpoint, OauthError> {
    let base = calls.url(issuer)?;
    let path = base.path().trim_end_matches('/');
    let mut places = vec![
        format!("{OAUTH}{path}"),
        format!("{OPENID}{path}"),
        format!("{path}{OPENID}"),
    ];
    places.dedup();
    let found: Option<ServerMetadata> = first(calls, &base, &places).await?;
    let reason = "it has no metadata";
    let found = found.ok_or_else(|| OauthError::Answer {
        host: host(&base),
        reason,
    })?;
    if found.issuer.trim_end_matches('/') != issuer.trim_end_matches('/') {
        let reason = "its metadata has another issuer";
        let host = host(&base);
        return Err(OauthError::Answer { host, reason });
    }
    endpoint(calls, found, &base)
}

fn endpoint(
    calls: &DocumentClient,
    found: ServerMetadata,
    of: &Uri,
) -> Result<TokenEndpoint, OauthError> {
    let reason = "its metadata has no token endpoint";
    let url = found.token_endpoint.ok_or_else(|| OauthError::Answer {
        host: host(of),
        reason,
    })?;
    let methods = found.token_endpoint_auth_methods_supported;
    let has_basic = |all: Vec<String>| all.iter().any(|method| method == "client_secret_basic");
    Ok(TokenEndpoint {
        url: calls.url(&url)?,
        takes_basic: methods.is_none_or(has_basic),
        resource: None,
    })
}

/// Returns the first document that exists at one of these paths.
async fn first<T: DeserializeOwned>(
    calls: &DocumentClient,
    server: &Uri,
    paths: &[String],
) -> Result<Option<T>, OauthError> {
    for path in paths {
        let mut parts = server.clone().into_parts();
        parts.path_and_query = PathAndQuery::try_from(path.as_str()).ok();
        let Ok(uri) = Uri::from_parts(parts) else {
            continue;
        };
        let mut request = Request::new(Full::new(Bytes::new()));
        *request.uri_mut() = uri;
        match calls.document(request).await {
            Ok(found) => return Ok(Some(found)),
            // Servers answer unknown paths in many ways, also with a page.
            Err(OauthError::Status { status, .. }) if status != StatusCode::TOO_MANY_REQUESTS => {}
            Err(OauthError::Refused { .. } | OauthError::Answer { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
