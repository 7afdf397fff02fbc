//! `POST /session` and `POST /session/end`: signs a browser in with an admin token, and out.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::extract::rejection::FormRejection;
use axum::extract::{ConnectInfo, State};
use axum::response::{IntoResponse, Redirect, Response};
use axum::{Extension, Form};
use gateway_net::clock;
use http::{HeaderMap, Method, header};
use policy::{KeyHash, Timestamp};
use serde::Deserialize;

use crate::AdminContext;
use crate::auth::{self, ClientIp};
use crate::cluster::PropagatedChange;
use crate::response::ApiError;
use crate::session::{COOKIE, Session, began, begin, cookie, is_same_origin, of_browser, refused};

/// How long a sign-out waits for the store.
const STORE_PATIENCE: Duration = Duration::from_secs(2);

#[derive(Deserialize)]
pub(crate) struct SignIn {
    token: String,
    #[serde(default)]
    next: String,
}

/// `POST /session`: the form of the sign-in page.
pub(crate) async fn sign_in(
    State(shared): State<AdminContext>,
    peer: Option<Extension<ClientIp>>,
    headers: HeaderMap,
    form: Result<Form<SignIn>, FormRejection>,
) -> Response {
    let Ok(Form(form)) = form else {
        return refused("form");
    };
    if !is_same_origin(&headers) {
        return refused("origin");
    }
    let hash = KeyHash::new(form.token.trim().as_bytes());
    if let Err(refusal) = auth::identify(&shared, &hash, address(peer)) {
        return refused(if refusal.is_throttled() {
            "wait"
        } else {
            "token"
        });
    }
    begin(&shared, &Session::Token(hex::encode(hash.0)), &form.next)
}

/// Where a call comes from.
pub(crate) fn address(peer: Option<Extension<ClientIp>>) -> IpAddr {
    peer.map_or(
        IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        |Extension(ConnectInfo(peer))| peer,
    )
}

/// `POST /session/end`: the button of every page.
pub(crate) async fn sign_out(
    State(shared): State<AdminContext>,
    peer: Option<Extension<ClientIp>>,
    headers: HeaderMap,
) -> Response {
    if !is_same_origin(&headers) {
        return refused("origin");
    }
    if let Some((session, until)) = of_browser(&shared, &Method::POST, &headers) {
        // Completes even if the browser is closed.
        let ending = tokio::spawn(end(shared.clone(), session, began(until), address(peer)));
        if !matches!(ending.await, Ok(Ok(()))) {
            return ApiError::internal().into_response();
        }
    }
    let cookie = cookie(&shared, COOKIE, "", Duration::ZERO);
    ([(header::SET_COOKIE, cookie)], Redirect::to("/sign-in")).into_response()
}

/// Ends a session on all nodes.
async fn end(
    shared: AdminContext,
    session: Session,
    began: Timestamp,
    peer: IpAddr,
) -> Result<(), ApiError> {
    let (account, actor) = (session.account(), session.actor(&shared, peer));
    let stored = shared.change({
        let (account, actor) = (account.clone(), actor.clone());
        move |entities| entities.end_session(&account, began, &actor)
    });
    let change = match tokio::time::timeout(STORE_PATIENCE, stored).await {
        Ok(Ok(Ok(revision))) => PropagatedChange::Revision(revision),
        _ => {
            let revoked = shared
                .without_store(move |entities| entities.revoke_session(&account, began, &actor));
            PropagatedChange::Revoked(vec![revoked.await?])
        }
    };
    shared.wait_applied_since(clock::monotonic(), change).await;
    Ok(())
}
