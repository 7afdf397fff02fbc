//! Reads the metadata of an authorization server (RFC 8414) and of an MCP server (RFC 9728).
//!
//! The authorization server that an MCP server advertises is ignored, because an MCP server must not choose
//! who receives the client's secret.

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
    /// True if the client sends its secret with HTTP Basic authentication instead of in the form body.
    pub(super) takes_basic: bool,
    /// The resource identifier from the MCP server's metadata. Issuers compare it exactly.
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
    /// Returns a token endpoint without metadata. It uses Basic authentication, which every server must
    /// accept.
    pub(super) fn at(url: Uri) -> Self {
        TokenEndpoint {
            url,
            takes_basic: true,
            resource: None,
        }
    }
}

/// Returns the resource identifier in an MCP server's metadata, if the server publishes any.
pub(super) async fn resource_name(calls: &DocumentClient, server: &Uri) -> Option<String> {
    let path = server.path().trim_end_matches('/');
    let mut places = vec![format!("{RESOURCE}{path}"), RESOURCE.to_owned()];
    places.dedup();
    let found: ResourceMetadata = first(calls, server, &places).await.ok()??;
    // As in the official SDKs, the identifier must be the server's URL or a parent of that URL.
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
    let invalid = |reason| OauthError::Invalid {
        host: host(&base),
        reason,
    };
    let found = found.ok_or_else(|| invalid("it has no metadata; set `auth.token_url` instead"))?;
    if found.issuer.trim_end_matches('/') != issuer.trim_end_matches('/') {
        return Err(invalid(
            "its metadata has another issuer than `auth.issuer`",
        ));
    }
    let url = found.token_endpoint;
    let url = url.ok_or_else(|| invalid("its metadata has no token endpoint"))?;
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
            // Servers respond to an unknown path in many ways, even with an HTML page, so try the next path.
            Err(OauthError::Status { status, .. }) if status != StatusCode::TOO_MANY_REQUESTS => {}
            Err(OauthError::Refused { .. } | OauthError::Invalid { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
