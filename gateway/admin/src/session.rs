//! Sessions of people who have signed in, with an admin token or an account of an issuer.
//!
//! A session is a signed text: a cookie of the browser, or the bearer token of `tyr login`. It is
//! valid until its end, on every node with the same `encryption.keys`. It ends earlier with its
//! token or issuer, or if a record of its account says so.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use gateway_config::sso::Person;
use gateway_entities::Actor;
use http::{HeaderMap, HeaderValue, Method, header};
use policy::{KeyHash, Timestamp};
use ring::hmac;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::AdminContext;

pub(crate) const COOKIE: &str = "tyr_session";

/// Begins a session that is sent as a bearer token.
const BEARER: &str = "tyr-session-";

/// What a signed text is for, so that none can be used as another.
const PURPOSE: &str = "session";

/// How long a person stays signed in.
const LIFE: Duration = Duration::from_secs(12 * 3_600);

/// Who is signed in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Session {
    /// The holder of an admin token, by its SHA-256.
    Token(String),
    /// Someone with an account.
    Person {
        /// The name of the issuer.
        issuer: String,
        /// The person.
        person: Person,
    },
}

impl Session {
    /// Returns true if the session that expires at `until` has been ended.
    pub(crate) fn has_ended(&self, shared: &AdminContext, until: Timestamp) -> bool {
        let live = shared.state.live.load();
        let accounts = match self {
            Session::Token(_) => vec![self.account()],
            Session::Person { issuer, person } => person.accounts(issuer).into(),
        };
        live.is_locked_out(&accounts)
            || accounts
                .iter()
                .any(|it| gateway_entities::has_session_ended(&live, it, began(until)))
    }

    /// Returns the account that records a sign-out. It does not change with a name.
    pub(crate) fn account(&self) -> String {
        match self {
            // Hashed again, because the names of records may be logged.
            Session::Token(hash) => hex::encode(KeyHash::new(hash.as_bytes()).0),
            Session::Person { issuer, person } => {
                let [_, by_subject] = person.accounts(issuer);
                by_subject
            }
        }
    }

    /// Returns who is signed in, as the audit log records them.
    pub(crate) fn actor(&self, shared: &AdminContext, peer: IpAddr) -> Actor {
        let (name, accounts) = match self {
            Session::Token(hash) => {
                let live = shared.state.live.load();
                let token = live
                    .admin
                    .tokens
                    .iter()
                    .find(|it| hex::encode(it.hash.0) == *hash);
                (
                    token.map(|it| it.name.to_string()).unwrap_or_default(),
                    Vec::new(),
                )
            }
            Session::Person { issuer, person } => {
                let accounts = person.accounts(issuer);
                (accounts[0].clone(), accounts.into())
            }
        };
        Actor {
            name,
            peer: peer.to_string(),
            accounts,
            is_lead: false,
        }
    }
}

/// Returns when the session that expires at `until` began.
pub(crate) fn began(until: Timestamp) -> Timestamp {
    Timestamp(until.0.saturating_sub(LIFE.as_secs() * 1_000))
}

/// Signs sessions, and what a browser carries from one page to another.
#[derive(Clone)]
pub struct SessionSigner(hmac::Key);

impl SessionSigner {
    /// `secret`: one that all nodes share. Without one, sessions are valid on this node, until it
    /// ends.
    pub fn new(secret: Option<&[u8; 32]>) -> Self {
        let random = || rand::random::<[u8; 32]>();
        let secret = secret.copied().unwrap_or_else(random);
        SessionSigner(hmac::Key::new(hmac::HMAC_SHA256, &secret))
    }

    /// Signs a value that is valid for one purpose until a time.
    pub(crate) fn sign(&self, purpose: &str, value: &impl Serialize, until: Timestamp) -> String {
        // A value that cannot be written gives a text that is never valid.
        let content = serde_json::to_vec(&(purpose, until.0, value)).unwrap_or_default();
        let content = URL_SAFE_NO_PAD.encode(content);
        let signature = hmac::sign(&self.0, content.as_bytes());
        format!("{content}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    /// Returns the value, if the text is genuine, for this purpose and still valid.
    pub(crate) fn verify<T: DeserializeOwned>(
        &self,
        purpose: &str,
        text: &str,
        now: Timestamp,
    ) -> Option<T> {
        self.verify_with_end(purpose, text, now)
            .map(|(value, _)| value)
    }

    fn verify_with_end<T: DeserializeOwned>(
        &self,
        purpose: &str,
        text: &str,
        now: Timestamp,
    ) -> Option<(T, Timestamp)> {
        let (content, signature) = text.split_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        hmac::verify(&self.0, content.as_bytes(), &signature).ok()?;
        let content = URL_SAFE_NO_PAD.decode(content).ok()?;
        let (signed_for, until, value): (String, u64, T) = serde_json::from_slice(&content).ok()?;
        (signed_for == purpose && now.0 < until).then_some((value, Timestamp(until)))
    }
}

impl fmt::Debug for SessionSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionSigner(***)")
    }
}

/// The session of a browser, and its end. A change needs a request from a page of this port, so that
/// no other site can make one.
pub(crate) fn of_browser(
    shared: &AdminContext,
    method: &Method,
    headers: &HeaderMap,
) -> Option<(Session, Timestamp)> {
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    if !is_read && !is_same_origin(headers) {
        return None;
    }
    verified(shared, cookie_of(headers, COOKIE)?)
        .filter(|(session, until)| !session.has_ended(shared, *until))
}

/// The session in a bearer token, and when it expires. It may have been ended.
pub(crate) fn of_bearer(shared: &AdminContext, token: &[u8]) -> Option<(Session, Timestamp)> {
    let text = std::str::from_utf8(token).ok()?;
    verified(shared, text.strip_prefix(BEARER)?)
}

fn verified(shared: &AdminContext, text: &str) -> Option<(Session, Timestamp)> {
    signer(shared).verify_with_end(PURPOSE, text, shared.state.clock.now())
}

/// Follows reloads, so that a replaced key stops giving access.
pub(crate) fn signer(shared: &AdminContext) -> SessionSigner {
    match &shared.state.live.load().admin.session_key {
        Some(key) => SessionSigner::new(Some(key.expose())),
        None => shared.state.local_signer.clone(),
    }
}

/// The value of a cookie.
pub(crate) fn cookie_of<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers.get_all(header::COOKIE).iter();
    let cookies = cookies.filter_map(|value| value.to_str().ok());
    let mut pairs = cookies.flat_map(|value| value.split(';'));
    pairs.find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Browsers send `Origin` with every POST, and no script can change it.
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name| headers.get(name)?.to_str().ok();
    let origin = text(header::ORIGIN).and_then(|origin| origin.split_once("://"));
    origin.is_some_and(|(_, host)| Some(host) == text(header::HOST))
}

/// Signs a browser in, and opens the page `next` if it is one of this port.
pub(crate) fn begin(shared: &AdminContext, session: &Session, next: &str) -> Response {
    let until = shared.state.clock.now().plus(LIFE);
    let value = signer(shared).sign(PURPOSE, session, until);
    let cookie = cookie(shared, COOKIE, &value, LIFE);
    let is_path = next.starts_with('/') && !next[1..].starts_with(['/', '\\']);
    // Browsers skip tabs and line breaks, so that `/<TAB>/host` is another site.
    let next = if is_path && !next.contains(char::is_control) {
        next
    } else {
        "/"
    };
    ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response()
}

/// A session for programs of a person.
pub(crate) fn bearer(shared: &AdminContext, session: &Session, until: Timestamp) -> String {
    let signed = signer(shared).sign(PURPOSE, session, until);
    format!("{BEARER}{signed}")
}

/// The sign-in page, with a reason.
pub(crate) fn refused(reason: &str) -> Response {
    Redirect::to(&format!("/sign-in?refused={reason}")).into_response()
}

/// A cookie that scripts cannot read and other sites cannot send with a form.
pub(crate) fn cookie(
    shared: &AdminContext,
    name: &str,
    value: &str,
    life: Duration,
) -> HeaderValue {
    let live = shared.state.live.load();
    let url = live.admin.public_url.as_deref().unwrap_or_default();
    let is_secure = shared.state.has_tls || url.starts_with("https://");
    let secure = if is_secure { "; Secure" } else { "" };
    let seconds = life.as_secs();
    let text = format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
    HeaderValue::from_str(&text).unwrap_or(HeaderValue::from_static(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_is_valid_until_its_end_and_cannot_be_altered() {
        let signer = SessionSigner::new(Some(&[7; 32]));
        let session = Session::Token("ab".to_owned());
        let text = signer.sign(PURPOSE, &session, Timestamp(1_000));
        let read = |signer: &SessionSigner, purpose: &str, text: &str, now: u64| {
            signer.verify::<Session>(purpose, text, Timestamp(now))
        };
        assert_eq!(read(&signer, PURPOSE, &text, 999), Some(session.clone()));
        assert_eq!(read(&signer, PURPOSE, &text, 1_000), None);
        assert_eq!(read(&signer, "login", &text, 1), None);
        let longer = signer.sign(PURPOSE, &session, Timestamp(9_000));
        let (content, _) = longer.split_once('.').expect("two parts");
        let (_, signature) = text.split_once('.').expect("two parts");
        let mixed = format!("{content}.{signature}");
        assert_eq!(read(&signer, PURPOSE, &mixed, 1), None);
        let other = SessionSigner::new(None);
        assert_eq!(read(&other, PURPOSE, &text, 1), None);
        for odd in ["", ".", "..", "a.b.c"] {
            assert_eq!(read(&signer, PURPOSE, odd, 1), None, "{odd}");
        }
    }
}
