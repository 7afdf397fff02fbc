//! Signing in to the console with an account of an issuer.

use std::time::Duration;

use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use gateway_config::sso::{SignInAttempt, SsoError};
use http::{HeaderMap, header};
use serde::Deserialize;

use crate::AdminContext;
use crate::session::{self, Session};

/// The cookie that holds the signed sign-in attempt while the browser is at the issuer.
const COOKIE: &str = "tyr_sign_in";
const PURPOSE: &str = "sign-in";

/// How long a person may take to sign in at the issuer.
const ATTEMPT_LIFETIME: Duration = Duration::from_secs(600);

/// Maximum number of sign-ins that call an issuer concurrently.
pub(crate) const SIGN_INS: usize = 8;

#[derive(Deserialize)]
pub(crate) struct Begin {
    #[serde(default)]
    next: String,
}

/// `GET /session/oidc/{name}`: sends the browser to the issuer.
pub(crate) async fn begin(
    State(shared): State<AdminContext>,
    Path(name): Path<String>,
    Query(query): Query<Begin>,
    headers: HeaderMap,
) -> Response {
    let live = shared.state.live.load_full();
    let issuer = live.admin.issuer(&name);
    let (Some(issuer), Ok(_turn)) = (issuer, shared.sign_in_permits.try_acquire()) else {
        return session::refused("busy");
    };
    let redirect = format!("{}/session/callback", own_url(&shared, &headers));
    match issuer.begin(redirect, query.next).await {
        Ok((url, attempt)) => {
            let until = shared.state.clock.now().plus(ATTEMPT_LIFETIME);
            let signed = session::signer(&shared).sign(PURPOSE, &attempt, until);
            let cookie = session::cookie(&shared, COOKIE, &signed, ATTEMPT_LIFETIME);
            ([(header::SET_COOKIE, cookie)], Redirect::to(&url)).into_response()
        }
        Err(error) => refuse(&name, &error),
    }
}

#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
pub(crate) struct Callback {
    code: String,
    state: String,
    /// The issuer that sends the code (RFC 9207).
    iss: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

/// `GET /session/callback`: the browser comes back with a code.
pub(crate) async fn callback(
    State(shared): State<AdminContext>,
    Query(query): Query<Callback>,
    peer: Option<axum::Extension<crate::auth::ClientIp>>,
    headers: HeaderMap,
) -> Response {
    let now = shared.state.clock.now();
    let signed = session::cookie_of(&headers, COOKIE).unwrap_or_default();
    let attempt: Option<SignInAttempt> = session::signer(&shared).verify(PURPOSE, signed, now);
    let attempt = attempt.filter(|attempt| attempt.state == query.state);
    let live = shared.state.live.load_full();
    let issuer = attempt
        .as_ref()
        .and_then(|attempt| live.admin.issuer(&attempt.issuer));
    let (Some(attempt), Some(issuer)) = (attempt, issuer) else {
        tracing::warn!(target: "tyr::audit", "sign-in refused: its state is unknown, too old or used");
        return session::refused("state");
    };
    // Checking `iss` prevents mix-up attacks, in which one issuer obtains a code meant for another.
    let needs_iss = attempt.expects_iss && query.error.is_none();
    if query.iss.map_or(needs_iss, |url| !issuer.has_url(&url)) {
        tracing::warn!(target: "tyr::audit", issuer = %issuer.name, "sign-in refused: its code comes from another issuer");
        return refused_once(&shared, "sso");
    }
    if let Some(error) = query.error {
        let detail: String = query.error_description.unwrap_or_default();
        tracing::warn!(target: "tyr::audit", issuer = %issuer.name, error, detail,
            "sign-in refused by the issuer");
        return refused_once(&shared, "sso");
    }
    let Ok(_turn) = shared.sign_in_permits.try_acquire() else {
        return session::refused("busy");
    };
    let person = match issuer.finish(&attempt, &query.code, now).await {
        Ok(person) => person,
        Err(error) => return without_attempt(&shared, refuse(&issuer.name, &error)),
    };
    // A changed email address must not end a lock-out, so also check the person's stored accounts.
    let known = live.entries.find_person(&issuer.name, &person.subject);
    if live.is_locked_out(&person.accounts(&issuer.name))
        || known.is_some_and(|(_, it)| live.is_locked_out(&it.accounts()))
    {
        tracing::warn!(target: "tyr::audit", issuer = %issuer.name, by = person.name,
            "sign-in refused: the person is locked out");
        return refused_once(&shared, "locked");
    }
    // Store the groups before admission, so that the keys of someone who has lost all groups stop working.
    crate::people::record_sign_in(
        &shared,
        &issuer.name,
        &person,
        crate::sign_in::address(peer),
    )
    .await;
    match issuer.admit(person, live.entries.names()) {
        Ok(person) => {
            tracing::info!(target: "tyr::audit", issuer = %issuer.name, by = person.name, "signed in");
            let signed_in = Session::Person {
                issuer: attempt.issuer,
                person,
            };
            let response = session::begin(&shared, &signed_in, &attempt.next);
            without_attempt(&shared, response)
        }
        Err(error) => {
            let response = refuse(&issuer.name, &error);
            without_attempt(&shared, response)
        }
    }
}

/// Deletes the cookie of the sign-in attempt, so that the attempt cannot be used twice.
fn without_attempt(shared: &AdminContext, mut response: Response) -> Response {
    let gone = session::cookie(shared, COOKIE, "", Duration::ZERO);
    response.headers_mut().append(header::SET_COOKIE, gone);
    response
}

fn refused_once(shared: &AdminContext, reason: &str) -> Response {
    without_attempt(shared, session::refused(reason))
}

/// Refuses a sign-in. The log gets the exact cause, and the person gets advice on the sign-in page.
fn refuse(issuer: &str, error: &SsoError) -> Response {
    let cause = std::error::Error::source(error).map(ToString::to_string);
    tracing::warn!(target: "tyr::audit", issuer, %error, cause, "sign-in refused");
    session::refused(match error {
        SsoError::NoGroup { .. } => "group",
        SsoError::OmittedGroups(_) => "many-groups",
        _ => "sso",
    })
}

/// The URL of this port as browsers reach it.
fn own_url(shared: &AdminContext, headers: &HeaderMap) -> String {
    if let Some(url) = &shared.state.live.load().admin.public_url {
        return url.trim_end_matches('/').to_owned();
    }
    let host = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok());
    let scheme = if shared.state.has_tls {
        "https"
    } else {
        "http"
    };
    format!("{scheme}://{}", host.unwrap_or_default())
}
