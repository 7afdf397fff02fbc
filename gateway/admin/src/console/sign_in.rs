//! The sign-in page, and the page that `tyr login` opens.

use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use gateway_protocol::percent_encoded;
use maud::html;
use serde::Deserialize;

use super::api::ConsoleState;
use super::page::Page;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct SignInQuery {
    next: String,
    refused: Option<String>,
}

pub(super) async fn show(
    State(state): State<ConsoleState>,
    Query(query): Query<SignInQuery>,
) -> Page {
    let problem = query.refused.as_deref().map(|reason| match reason {
        "token" => "This token is not valid. Admin tokens are those of admin.tokens in the configuration.",
        "wait" => "There were too many wrong tokens from this address. Wait a minute.",
        "origin" => "The request did not come from this page. Open the console at the address of the admin port.",
        "busy" => "Too many people are signing in, or this way is no longer offered. Try again.",
        "state" => "This sign-in took too long, or was used before. Try again.",
        "sso" => "Signing in failed. If it fails again, ask an operator: the log of this node has the reason.",
        "group" => "Your account has no group that may sign in here. Ask an operator.",
        "many-groups" => "Your account has so many groups that your identity provider sent none. Ask an operator: the log of this node has the remedy.",
        "account" => "Sign in with your account. A key belongs to a person, and needs a recent sign-in.",
        "locked" => "Your account is locked out. Ask an administrator.",
        _ => "The form was incomplete.",
    });
    let live = state.live.load();
    let content = html! {
        @if let Some(problem) = problem { p.problems role="alert" { (problem) } }
        @if !live.admin.issuers.is_empty() {
            ul.accounts {
                @for issuer in &live.admin.issuers {
                    li { a.button href=(format!("/session/oidc/{}?next={}", percent_encoded(&issuer.name), percent_encoded(&query.next))) { "Sign in with " (issuer.name) } }
                }
            }
        }
        form.stacked method="post" action="/session" {
            input type="hidden" name="next" value=(query.next);
            // Password managers need a user name under which to store the token.
            input type="text" name="user" value="admin" autocomplete="username" hidden;
            label { "Admin token" input type="password" name="token" required autofocus[live.admin.issuers.is_empty()] autocomplete="current-password"; }
            button.primary { "Sign in" }
        }
    };
    Page::new("Sign in", content)
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct LoginQuery {
    port: String,
    challenge: String,
    state: String,
    device: String,
}

/// The page that `tyr login` opens.
pub(super) async fn login(Query(query): Query<LoginQuery>) -> Page {
    let content = html! {
        p { "The command line of " strong { (query.device) } " asks for a virtual key in your name. Continue only if you have just run " code { "tyr login" } " there." }
        form.stacked method="post" action="/session/login" {
            input type="hidden" name="port" value=(query.port);
            input type="hidden" name="challenge" value=(query.challenge);
            input type="hidden" name="state" value=(query.state);
            input type="hidden" name="device" value=(query.device);
            button.primary { "Continue" }
        }
    };
    Page::new("Sign in on the command line", content)
}

/// Sends the browser to the local port of `tyr login`. The Content Security Policy forbids a redirect to
/// another origin after a form, so this page uses a refresh.
pub(crate) fn return_to_command(url: &str) -> Response {
    let content = html! {
        meta http-equiv="refresh" content=(format!("0;url={url}"));
        p { a href=(url) { "Return to the command line" } }
    };
    Page::new("Signed in", content).into_response()
}
