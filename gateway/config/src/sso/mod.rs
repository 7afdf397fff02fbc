//! Signs people in with OpenID Connect: the authorization code flow with PKCE.
//!
//! First, `begin` creates a random `state`, `nonce` and PKCE verifier, and returns the issuer's sign-in
//! URL.
//!
//! The issuer then sends the browser back with a code. `finish` exchanges the code and the verifier for
//! an ID token, and checks its signature, audience and `nonce`.
//!
//! The node stores nothing between the two steps, because another node may handle the second one: the
//! browser carries the [`SignInAttempt`]. Sign-ins are rare, so the issuer's discovery document and
//! keys are fetched each time.

pub mod personal_key;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use form_urlencoded::Serializer;
use gateway_net::upstream::{
    ClientPool, Secret, SendError, UpstreamError, oauth_error_code, oauth_token_request,
};
use http::{HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use policy::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::permissions::{Permissions, ScopedPermissions};
use crate::resolve::EntityNames;
use crate::users::{JWKS_TYPES, JwksCache, KeySetError, TokenError, TokenVerifier};

/// The timeout of one request to the issuer.
const CALL_TIME: Duration = Duration::from_secs(10);
/// Maximum size of a response from the issuer, in bytes.
const DOCUMENT_MAX: usize = 1024 * 1024;
/// The path of the OpenID Connect discovery document, below the issuer's URL.
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// An OpenID Connect issuer, and the permissions of its groups.
#[derive(Debug, Default)]
pub struct Issuer {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// The issuer's URL, which is also the `iss` claim of its tokens.
    pub url: String,
    /// Tyr's OAuth client id at the issuer.
    pub client_id: String,
    /// Tyr's OAuth client secret, or `None` for a public client.
    pub client_secret: Option<Secret>,
    /// Scopes besides `openid`, `profile` and `email`.
    pub scopes: Vec<String>,
    /// The claim that lists a person's groups.
    pub groups_claim: String,
    /// True if the issuer may have a loopback or private address.
    pub allow_private: bool,
    /// The permissions on the admin API, by group.
    pub roles: BTreeMap<String, Permissions>,
    /// The roles that are limited to teams or customers, by group.
    pub scoped_roles: BTreeMap<String, ScopedPermissions>,
}

/// The state of a sign-in in progress, which the browser carries until it returns from the issuer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignInAttempt {
    /// The name of the issuer.
    pub issuer: String,
    /// The OAuth `state`. The callback URL must repeat it, so that no other site can complete a
    /// sign-in.
    pub state: String,
    /// The OpenID Connect `nonce`. The ID token must repeat it, so that a token cannot be replayed.
    pub nonce: String,
    /// PKCE code verifier (RFC 7636).
    pub verifier: String,
    /// The redirect URI, to which the issuer sends the browser back.
    pub redirect: String,
    /// True if the issuer names itself in its response (RFC 9207).
    #[serde(default)]
    pub expects_iss: bool,
    /// The page to open after the sign-in.
    pub next: String,
}

/// Someone who has signed in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The URL of the person's issuer. Sessions from earlier versions lack it.
    pub issuer_url: Option<String>,
    /// The `sub` claim, which is the person's permanent id at the issuer.
    pub subject: String,
    /// The name for logs and pages. It is the e-mail address if the token has one.
    pub name: String,
    /// The person's groups. A session keeps only the groups that the configuration names.
    pub groups: Vec<String>,
    /// True if the token only points to the groups (`_claim_names`) and does not list them. Entra ID does
    /// that for a person with too many groups.
    #[serde(skip)]
    pub has_omitted_groups: bool,
}

impl Person {
    /// Returns the two ids under which the person can hold credentials: `issuer/name`, as in the audit log,
    /// and `issuer/subject`, which never changes.
    pub fn accounts(&self, issuer: &str) -> [String; 2] {
        [&self.name, &self.subject].map(|it| format!("{issuer}/{it}"))
    }
}

/// Why someone could not sign in.
#[derive(Debug, thiserror::Error)]
pub enum SsoError {
    #[error("a URL of the issuer cannot be used: {0}")]
    Url(String),
    /// The HTTP client for the issuer could not be created.
    #[error(transparent)]
    Client(#[from] UpstreamError),
    /// The request could not be sent, or got no response.
    #[error("cannot reach {url}")]
    Send {
        url: String,
        #[source]
        source: SendError,
    },
    /// The response took too long, or was cut off or too large.
    #[error("no complete response from {0}")]
    Incomplete(String),
    /// The issuer responded with an error status.
    #[error("{url} returned {status}: {code}")]
    Status {
        url: String,
        status: u16,
        /// The OAuth `error` code from the response.
        code: String,
    },
    /// The issuer's response cannot be parsed, or lacks a required field.
    #[error("unexpected response from {0}")]
    Document(String),
    /// The discovery document names another issuer than the configured one.
    #[error("the issuer calls itself '{0}', which is not the configured `issuer`")]
    OtherIssuer(String),
    /// The issuer has no usable keys.
    #[error(transparent)]
    Keys(#[from] KeySetError),
    /// The ID token failed verification.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The ID token has the wrong `nonce`, or was issued to another client.
    #[error("the token belongs to another sign-in or client")]
    OtherSignIn,
    /// The configuration names none of the person's groups.
    #[error(
        "'{name}' has no group that `admin.oidc` or a team names; the claim '{claim}' has: {groups}"
    )]
    NoGroup {
        name: String,
        /// The name of the claim that should list the groups.
        claim: String,
        /// The groups that the claim has, joined with commas.
        groups: String,
    },
    /// The token does not list the person's groups, and only says where to fetch them.
    #[error(
        "the issuer left the groups of '{0}' out of the token, as Entra ID does for more than 200: \
         let it send only the groups that are assigned to the application, or use app roles with \
         `groups_claim: roles`"
    )]
    OmittedGroups(String),
}

#[derive(Debug, Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    #[serde(default)]
    authorization_response_iss_parameter_supported: Value,
}

#[derive(Debug, Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl Issuer {
    /// Begins a sign-in. Returns the URL to send the browser to, and the state that `finish` needs.
    pub async fn begin(
        &self,
        redirect: String,
        next: String,
    ) -> Result<(String, SignInAttempt), SsoError> {
        let found = self.discover(&ClientPool::new()).await?;
        let attempt = SignInAttempt {
            issuer: self.name.to_string(),
            state: random(),
            nonce: random(),
            verifier: random(),
            redirect,
            expects_iss: found.authorization_response_iss_parameter_supported == true,
            next,
        };
        let mut scopes = vec!["openid", "profile", "email"];
        scopes.extend(self.scopes.iter().map(String::as_str));
        let query = Serializer::new(String::new())
            .append_pair("response_type", "code")
            .append_pair("client_id", &self.client_id)
            .append_pair("redirect_uri", &attempt.redirect)
            .append_pair("scope", &scopes.join(" "))
            .append_pair("state", &attempt.state)
            .append_pair("nonce", &attempt.nonce)
            .append_pair("code_challenge", &challenge(&attempt.verifier))
            .append_pair("code_challenge_method", "S256")
            .finish();
        let at = found.authorization_endpoint;
        let is_plain = at.starts_with("http://") && self.allow_private;
        if !at.starts_with("https://") && !is_plain {
            return Err(SsoError::Url(at));
        }
        let separator = if at.contains('?') { '&' } else { '?' };
        Ok((format!("{at}{separator}{query}"), attempt))
    }

    /// Completes a sign-in with the code that the browser has brought.
    pub async fn finish(
        &self,
        attempt: &SignInAttempt,
        code: &str,
        now: Timestamp,
    ) -> Result<Person, SsoError> {
        let clients = ClientPool::new();
        let found = self.discover(&clients).await?;
        let tokens: Tokens = {
            let request = self.token_request(&found, attempt, code);
            self.document(&clients, request, &found.token_endpoint)
                .await?
        };
        let mut request = get(None);
        request.headers_mut().insert(header::ACCEPT, JWKS_TYPES);
        let keys = self.call(&clients, request, &found.jwks_uri).await?;
        let verifier = TokenVerifier {
            header: header::AUTHORIZATION,
            issuer: Some(found.issuer),
            audience: vec![self.client_id.clone()],
            claim: "sub".to_owned(),
            keys: Arc::new(JwksCache::from_text(&String::from_utf8_lossy(&keys))?),
        };
        let mut claims = verifier.claims(tokens.id_token.as_bytes(), now)?;
        let authorized = claims.get("azp").is_none_or(|azp| *azp == *self.client_id);
        if claims.get("nonce").and_then(Value::as_str) != Some(&attempt.nonce) || !authorized {
            return Err(SsoError::OtherSignIn);
        }
        // Some issuers report groups only at the userinfo endpoint.
        if groups(&claims, &self.groups_claim).is_none()
            && let (Some(at), Some(token)) = (&found.userinfo_endpoint, &tokens.access_token)
        {
            let request = get(Some(token));
            let more: Map<String, Value> = self.document(&clients, request, at).await?;
            if more.get("sub") == claims.get("sub") {
                claims.extend(more);
            }
        }
        self.person(&claims)
    }

    /// Returns true if this is the issuer's URL.
    pub fn has_url(&self, url: &str) -> bool {
        url.trim_end_matches('/') == self.url.trim_end_matches('/')
    }

    /// Returns true if the person signed in at this issuer's URL, or if their session has no URL. The
    /// issuer's name is not enough, because the configuration may since have given it to another issuer.
    pub fn has_signed_in(&self, person: &Person) -> bool {
        person
            .issuer_url
            .as_ref()
            .is_none_or(|url| self.has_url(url))
    }

    /// The permissions of a person with these groups on the admin API.
    pub fn rights(&self, groups: &[String]) -> Permissions {
        let rights = groups.iter().filter_map(|group| self.roles.get(group));
        rights.fold(Permissions::NONE, |all, more| all.union(*more))
    }

    /// Keeps the groups that the configuration knows, so that a session fits into a cookie. Fails if there
    /// is none.
    pub fn admit(&self, mut person: Person, names: &EntityNames) -> Result<Person, SsoError> {
        let all = shortened(&person.groups.join(", "));
        person.groups.retain(|group| {
            self.roles.contains_key(group) || names.memberships.knows(&self.name, group)
        });
        if person.groups.is_empty() && person.has_omitted_groups {
            return Err(SsoError::OmittedGroups(person.name));
        }
        if person.groups.is_empty() {
            return Err(SsoError::NoGroup {
                name: person.name,
                claim: self.groups_claim.clone(),
                groups: all,
            });
        }
        Ok(person)
    }

    fn person(&self, claims: &Map<String, Value>) -> Result<Person, SsoError> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let subject = text("sub").unwrap_or_default().to_owned();
        let name = ["email", "preferred_username", "name"];
        let name = name.iter().find_map(|claim| text(claim));
        let name = name.unwrap_or(&subject).to_owned();
        if subject.is_empty() {
            return Err(SsoError::Document("the token".to_owned()));
        }
        let mut groups = groups(claims, &self.groups_claim).unwrap_or_default();
        groups.sort();
        let referred = claims.get("_claim_names");
        let is_referred = referred.is_some_and(|it| it.get(&self.groups_claim).is_some());
        Ok(Person {
            issuer_url: Some(self.url.clone()),
            subject,
            name,
            has_omitted_groups: is_referred && groups.is_empty(),
            groups,
        })
    }

    async fn discover(&self, clients: &ClientPool) -> Result<Discovery, SsoError> {
        let own = self.url.trim_end_matches('/');
        let at = format!("{own}{DISCOVERY}");
        let found: Discovery = self.document(clients, get(None), &at).await?;
        if self.has_url(&found.issuer) {
            Ok(found)
        } else {
            Err(SsoError::OtherIssuer(shortened(&found.issuer)))
        }
    }

    fn token_request(
        &self,
        found: &Discovery,
        attempt: &SignInAttempt,
        code: &str,
    ) -> Request<Full<Bytes>> {
        let mut form = Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code")
            .append_pair("code", code)
            .append_pair("redirect_uri", &attempt.redirect)
            .append_pair("code_verifier", &attempt.verifier);
        let methods = found.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic =
            methods.is_none_or(|all| all.iter().any(|it| it == "client_secret_basic"));
        oauth_token_request(
            form,
            &self.client_id,
            self.client_secret.as_ref(),
            takes_basic,
        )
    }

    async fn document<T: DeserializeOwned>(
        &self,
        clients: &ClientPool,
        request: Request<Full<Bytes>>,
        url: &str,
    ) -> Result<T, SsoError> {
        let body = self.call(clients, request, url).await?;
        serde_json::from_slice(&body).map_err(|_| SsoError::Document(shortened(url)))
    }

    async fn call(
        &self,
        clients: &ClientPool,
        mut request: Request<Full<Bytes>>,
        url: &str,
    ) -> Result<Bytes, SsoError> {
        let uri: Uri = url.parse().map_err(|_| SsoError::Url(shortened(url)))?;
        let endpoint = clients.documents(&uri, self.allow_private, CALL_TIME)?;
        *request.uri_mut() = uri;
        let json = HeaderValue::from_static("application/json");
        request.headers_mut().entry(header::ACCEPT).or_insert(json);
        let exchange = async {
            let response = endpoint.send(request).await.map_err(|source| {
                let url = shortened(url);
                SsoError::Send { url, source }
            })?;
            let status = response.status();
            let body = Limited::new(response.into_body(), DOCUMENT_MAX).collect();
            let body = body
                .await
                .map_err(|_| SsoError::Incomplete(shortened(url)))?;
            let body = body.to_bytes();
            if status.is_success() {
                return Ok(body);
            }
            Err(SsoError::Status {
                url: shortened(url),
                status: status.as_u16(),
                code: oauth_error_code(&body).unwrap_or_else(|| "no error code".to_owned()),
            })
        };
        let ended = tokio::time::timeout(CALL_TIME, exchange).await;
        ended.unwrap_or_else(|_| Err(SsoError::Incomplete(shortened(url))))
    }
}

/// Returns the PKCE `S256` code challenge for `verifier` (RFC 7636).
pub fn challenge(verifier: &str) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::digest(verifier))
}

/// Returns 32 random bytes in URL-safe base64.
pub fn random() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

fn get(token: Option<&str>) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::default());
    let bearer = token.and_then(|token| HeaderValue::from_str(&format!("Bearer {token}")).ok());
    if let Some(mut bearer) = bearer {
        bearer.set_sensitive(true);
        request.headers_mut().insert(header::AUTHORIZATION, bearer);
    }
    request
}

/// Returns the groups in a claim. Dots select nested claims, as in `realm_access.roles`.
fn groups(claims: &Map<String, Value>, claim: &str) -> Option<Vec<String>> {
    let found = claims.get(claim).or_else(|| {
        let (first, rest) = claim.split_once('.')?;
        let path = format!("/{}", rest.replace('.', "/"));
        claims.get(first)?.pointer(&path)
    });
    match found? {
        Value::String(one) => Some(vec![one.clone()]),
        Value::Array(all) => {
            let texts = all.iter().filter_map(Value::as_str);
            Some(texts.map(str::to_owned).collect())
        }
        _ => None,
    }
}

/// Makes a text from the issuer safe to log: at most 200 characters, and no control characters.
fn shortened(text: &str) -> String {
    let text = text.chars().take(200);
    text.map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}
