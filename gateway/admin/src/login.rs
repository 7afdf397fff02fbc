//! Gives people virtual keys of their own, for `tyr login`.
//!
//! This is an authorization code flow with PKCE (RFC 7636). The command opens a page and listens on a local
//! port. The page sends a signed code to that port, and the command exchanges the code for the key. The
//! code is useless without the verifier, which only the command has.
//!
//! For example, a person who signed in at 09:00 can request a code until 09:10. The code is valid for 60 s,
//! and the key for 30 days.

use std::time::Duration;

use axum::extract::State;
use axum::extract::rejection::{FormRejection, JsonRejection};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Extension, Form, Json};
use gateway_config::sso::{Person, challenge};
use gateway_entities::Actor;
use http::{HeaderMap, Method, StatusCode};
use policy::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::auth::ClientIp;
use crate::response::ApiError;
use crate::session::{self, Session};
use crate::{AdminContext, sign_in};

const PURPOSE: &str = "login";

/// How long `tyr login` has to exchange its authorization code for a key.
const CODE_LIFE: Duration = Duration::from_secs(60);

/// How long after a sign-in a person can get keys. Later, the issuer must confirm their groups again.
const SIGN_IN_AGE_MAX: Duration = Duration::from_secs(600);

/// How long a personal key is valid.
const KEY_LIFE: Duration = Duration::from_secs(30 * 86_400);

/// The form of the page `/login`.
#[derive(Deserialize)]
pub(crate) struct LoginRequest {
    /// The local port on which `tyr login` waits for the code.
    port: u16,
    challenge: String,
    state: String,
    /// The name of the machine.
    device: String,
}

/// The signed content of an authorization code.
#[derive(Deserialize, Serialize)]
struct Grant {
    issuer: String,
    person: Person,
    /// The end of the browser's session, in Unix milliseconds. Only the issuer may prolong a session.
    session_ends: u64,
    challenge: String,
    device: String,
}

impl Grant {
    fn session(&self) -> Session {
        Session::Person {
            issuer: self.issuer.clone(),
            person: self.person.clone(),
        }
    }
}

/// `POST /session/login`: sends the browser to the local port of `tyr login`, with an authorization code.
pub(crate) async fn allow(
    State(shared): State<AdminContext>,
    headers: HeaderMap,
    form: Result<Form<LoginRequest>, FormRejection>,
) -> Response {
    let Ok(Form(form)) = form else {
        return session::refused("form");
    };
    let session = session::of_browser(&shared, &Method::POST, &headers);
    let now = shared.state.clock.now();
    let session = session.filter(|(_, ends)| now.since(session::began(*ends)) <= SIGN_IN_AGE_MAX);
    let Some((Session::Person { issuer, person }, ends)) = session else {
        let query = form_urlencoded::Serializer::new(String::new())
            .append_pair("challenge", &form.challenge)
            .append_pair("device", &form.device)
            .append_pair("port", &form.port.to_string())
            .append_pair("state", &form.state)
            .finish();
        let page = format!("/login?{query}");
        let next: String = form_urlencoded::byte_serialize(page.as_bytes()).collect();
        return Redirect::to(&format!("/sign-in?refused=account&next={next}")).into_response();
    };
    let until = now.plus(CODE_LIFE);
    let grant = Grant {
        issuer,
        person,
        session_ends: ends.0,
        challenge: form.challenge,
        device: form.device,
    };
    let code = session::signer(&shared).sign(PURPOSE, &grant, until);
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("code", &code)
        .append_pair("state", &form.state)
        .finish();
    crate::console::return_to_command(&format!("http://127.0.0.1:{}/?{query}", form.port))
}

#[derive(Deserialize)]
pub(crate) struct KeyRequest {
    code: String,
    verifier: String,
}

/// `POST /session/key`: exchanges a code for a new virtual key and a session.
pub(crate) async fn key(
    State(shared): State<AdminContext>,
    peer: Option<Extension<ClientIp>>,
    body: Result<Json<KeyRequest>, JsonRejection>,
) -> Result<Response, ApiError> {
    let Json(body) = body.map_err(|rejection| ApiError::invalid(rejection.body_text()))?;
    let now = shared.state.clock.now();
    let peer = sign_in::address(peer);
    let grant: Option<Grant> = session::signer(&shared).verify(PURPOSE, &body.code, now);
    let grant = grant.filter(|grant| grant.challenge == challenge(&body.verifier));
    let grant = grant.filter(|it| !it.session().has_ended(&shared, Timestamp(it.session_ends)));
    let live = shared.state.live.load_full();
    let issuer = grant.as_ref().and_then(|grant| {
        live.admin
            .issuer(&grant.issuer)
            .filter(|it| it.has_signed_in(&grant.person))
    });
    let (Some(grant), Some(issuer)) = (grant, issuer) else {
        tracing::warn!(target: "tyr::audit", %peer, "login refused: its code is wrong or too old");
        let message = "the code is wrong or too old: run `tyr login` again";
        return Err(ApiError::new(
            StatusCode::UNAUTHORIZED,
            "unauthorized",
            message,
        ));
    };
    let request = gateway_entities::KeyRequest {
        issuer: issuer.name.to_string(),
        person: grant.person.clone(),
        device: grant.device.clone(),
        expires_at: now.plus(KEY_LIFE),
    };
    let session = grant.session();
    let actor = session.actor(&shared, peer);
    let written = shared.change(move |entities| {
        Ok::<_, ApiError>(entities.service()?.issue_personal_key(&request, &actor)?)
    });
    let written = written.await??;
    let in_force = shared.wait_applied(written.shown.revision).await;
    let body = json!({
        "name": written.shown.name,
        "value": written.value.as_ref().map(|value| value.expose()),
        "expires_at": written.shown.body["expires_at"],
        "session": session::bearer(&shared, &session, Timestamp(grant.session_ends)),
    });
    Ok((in_force.header(), Json(body)).into_response())
}

#[derive(Deserialize)]
pub(crate) struct LogoutRequest {
    value: String,
}

/// `POST /session/logout`: revokes a personal key, which also ends its owner's sessions. The key outlives
/// the session, so the key's value authenticates the call. As in RFC 7009, an unknown key is not an error.
pub(crate) async fn logout(
    State(shared): State<AdminContext>,
    peer: Option<Extension<ClientIp>>,
    body: Result<Json<LogoutRequest>, JsonRejection>,
) -> Result<Json<Value>, ApiError> {
    let Json(body) = body.map_err(|rejection| ApiError::invalid(rejection.body_text()))?;
    let (live, hash) = (
        shared.state.live.load_full(),
        policy::KeyHash::new(body.value.as_bytes()),
    );
    if let Some(key) = live
        .policy
        .key(&hash)
        .filter(|key| key.hash == hash && !live.policy.is_revoked(&hash))
        && let Some(person) = policy::person_of_key(&key.name)
    {
        let actor = Actor {
            peer: sign_in::address(peer).to_string(),
            ..Actor::of_node(person)
        };
        crate::entities::revoke_as(&shared, key.name.to_string(), actor, Vec::new()).await?;
    }
    Ok(Json(json!({})))
}
