//! Azure: keys of a resource, and tokens of Entra ID.

use std::path::PathBuf;

use bytes::Bytes;
use form_urlencoded::Serializer;
use http::{HeaderName, HeaderValue, Request, Response, header};
use policy::Clock;
use reqsign_core::Context;
use serde::Deserialize;
use serde_json::Value;

use super::{CloudError, Issued, bearer};
use crate::clock::SystemClock;
use crate::upstream::{Secret, token_seconds};

/// The kind of proof that is a token of another issuer.
const JWT_ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// How a provider signs in to Azure.
#[derive(Clone, Debug)]
pub enum AzureAuth {
    /// A key of the resource.
    ApiKey {
        /// The header that carries it.
        header: HeaderName,
        /// The key.
        key: Secret,
    },
    /// An application that Entra ID knows.
    Entra(EntraApplication),
    /// The identity that Azure gives to the machine.
    Managed(ManagedIdentity),
}

/// The identity that Azure gives to a virtual machine, an app or a container.
#[derive(Clone, Debug)]
pub struct ManagedIdentity {
    /// The address of the service that issues its tokens.
    pub endpoint: String,
    /// What App Service and Container Apps want as proof; `None` for virtual machines.
    pub header: Option<Secret>,
    /// The identity, if the machine has several.
    pub client_id: Option<String>,
    /// What the token is for, as in [`EntraApplication`].
    pub scope: String,
}

/// An application that Entra ID knows.
#[derive(Clone, Debug)]
pub struct EntraApplication {
    /// `https://login.microsoftonline.com`, or that of a national cloud.
    pub authority_host: String,
    /// The directory that the application belongs to.
    pub tenant_id: String,
    /// The application.
    pub client_id: String,
    /// What proves its identity.
    pub proof: EntraProof,
    /// What the token is for: `https://cognitiveservices.azure.com/.default`.
    pub scope: String,
}

/// What proves the identity of an application.
#[derive(Clone, Debug)]
pub enum EntraProof {
    /// A password.
    ClientSecret(Secret),
    /// A file with a token of an issuer that the application trusts, such as Kubernetes.
    TokenFile(PathBuf),
}

/// The response to a request for a token.
#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    expires_in: Value,
}

/// The response of the machine. The time is in seconds since 1970, as a number or a text.
#[derive(Deserialize)]
struct ManagedTokenResponse {
    access_token: String,
    expires_on: Value,
}

/// The response if it is refused.
#[derive(Deserialize)]
struct ErrorResponse {
    error: String,
    #[serde(default)]
    error_description: String,
}

impl AzureAuth {
    /// The credential, if it is a key.
    pub(super) fn fixed(&self) -> Option<Issued> {
        let AzureAuth::ApiKey { header, key } = self else {
            return None;
        };
        let mut value = HeaderValue::from_str(key.expose()).ok()?;
        value.set_sensitive(true);
        Some(Issued::header(header.clone(), value, key.clone(), None))
    }

    pub(super) async fn fetch(&self, context: &Context) -> Result<Issued, CloudError> {
        match self {
            AzureAuth::ApiKey { .. } => self.fixed().ok_or(CloudError::Missing),
            AzureAuth::Entra(application) => application.fetch(context).await,
            AzureAuth::Managed(identity) => identity.fetch(context).await,
        }
    }
}

impl EntraApplication {
    async fn fetch(&self, context: &Context) -> Result<Issued, CloudError> {
        let form = match &self.proof {
            EntraProof::ClientSecret(secret) => self.form(&[("client_secret", secret.expose())]),
            EntraProof::TokenFile(path) => {
                let token = context.file_read_as_string(&path.to_string_lossy()).await?;
                self.form(&[
                    ("client_assertion_type", JWT_ASSERTION),
                    ("client_assertion", token.trim()),
                ])
            }
        };
        let host = self.authority_host.trim_end_matches('/');
        let request = Request::post(format!("{host}/{}/oauth2/v2.0/token", self.tenant_id))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Bytes::from(form))
            .map_err(|_| CloudError::Response("`tenant_id` or `authority_host` is not valid"))?;
        let asked_at = SystemClock.now();
        let response = context.http_send(request).await?;
        let response = accepted("Entra ID", response)?;
        let token: TokenResponse = serde_json::from_slice(&response)
            .map_err(|_| CloudError::Response("Entra ID sent no valid token"))?;
        let seconds = i64::try_from(asked_at.millis() / 1_000).unwrap_or(i64::MAX);
        let lifetime = token_seconds(&token.expires_in).ok_or(CloudError::Response(
            "Entra ID sent a token without `expires_in`",
        ))?;
        bearer(
            token.access_token,
            Some(seconds.saturating_add(lifetime as i64)),
        )
    }

    fn form(&self, proof: &[(&str, &str)]) -> String {
        Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .append_pair("client_id", &self.client_id)
            .append_pair("scope", &self.scope)
            .extend_pairs(proof)
            .finish()
    }
}

impl ManagedIdentity {
    async fn fetch(&self, context: &Context) -> Result<Issued, CloudError> {
        let (version, proof) = match &self.header {
            Some(header) => ("2019-08-01", ("x-identity-header", header.expose())),
            None => ("2018-02-01", ("metadata", "true")),
        };
        // These services know the resource without the name of a permission.
        let resource = self.scope.trim_end_matches("/.default");
        let client_id = self.client_id.as_ref();
        let query = Serializer::new(String::new())
            .append_pair("api-version", version)
            .append_pair("resource", resource)
            .extend_pairs(client_id.map(|id| ("client_id", id)))
            .finish();
        let request = Request::get(format!("{}?{query}", self.endpoint))
            .header(proof.0, proof.1)
            .body(Bytes::new())
            .map_err(|_| {
                CloudError::Response("the address of the managed identity is not valid")
            })?;
        let response = context.http_send(request).await;
        let response = response.map_err(CloudError::Metadata)?;
        let response = accepted("the managed identity", response)?;
        let token: ManagedTokenResponse = serde_json::from_slice(&response)
            .map_err(|_| CloudError::Response("the managed identity sent no valid token"))?;
        let expires_at = token_seconds(&token.expires_on).ok_or(CloudError::Response(
            "the managed identity sent a token without `expires_on`",
        ))?;
        bearer(token.access_token, Some(expires_at as i64))
    }
}

/// Returns the body of a successful response.
fn accepted(who: &'static str, response: Response<Bytes>) -> Result<Bytes, CloudError> {
    if response.status().is_success() {
        return Ok(response.into_body());
    }
    let said = serde_json::from_slice::<ErrorResponse>(response.body()).ok();
    // The description continues with ids of the request on further lines.
    let said = said.map(|said| {
        let first = said.error_description.lines().next().unwrap_or_default();
        format!("{}: {first}", said.error)
    });
    Err(CloudError::Refused {
        who,
        status: response.status().as_u16(),
        said: said.unwrap_or_default(),
    })
}

#[cfg(test)]
mod tests;
