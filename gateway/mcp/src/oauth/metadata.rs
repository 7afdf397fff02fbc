//! Finds the URL that issues tokens, by RFC 9728 (of the MCP server) and RFC 8414 (of its
//! authorization server).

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
    #[serde(default)]
    authorization_servers: Vec<String>,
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

/// Finds the authorization server that an MCP server names.
pub(super) async fn of_server(
    calls: &DocumentClient,
    server: &Uri,
) -> Result<TokenEndpoint, OauthError> {
    let path = server.path().trim_end_matches('/');
    let mut places = vec![format!("{RESOURCE}{path}"), RESOURCE.to_owned()];
    places.dedup();
    let found: Option<ResourceMetadata> = first(calls, server, &places).await?;
    match found {
        Some(found) => {
            // Metadata of another resource may name a server that collects secrets.
            let is_of_it = |resource: &String| {
                let resource = resource.parse::<Uri>().ok();
                resource.is_some_and(|resource| is_same_origin(&resource, server))
            };
            if !found.resource.as_ref().is_none_or(is_of_it) {
                let reason = "the metadata is of another server";
                let host = host(server);
                return Err(OauthError::Answer { host, reason });
            }
            let issuer = found.authorization_servers.first();
            let endpoint = of_issuer(calls, issuer.ok_or(OauthError::NoIssuer)?).await?;
            // As in the official SDKs, it may name a parent of the URL, but no neighbor.
            let resource = found.resource.filter(|it| {
                format!("{server}/").starts_with(&format!("{}/", it.trim_end_matches('/')))
            });
            Ok(TokenEndpoint {
                resource,
                ..endpoint
            })
        }
        // Until 2025-03-26, the MCP server was its own authorization server.
        None => {
            let found = first(calls, server, &[OAUTH.to_owned()]).await?;
            let found: ServerMetadata = found.ok_or(OauthError::NoIssuer)?;
            endpoint(calls, found, server)
        }
    }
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

fn is_same_origin(one: &Uri, other: &Uri) -> bool {
    one.scheme() == other.scheme() && one.authority() == other.authority()
}
