//! The console: pages for people, on the admin port.
//!
//! Pages are made on the server from responses of the admin API. A small script refreshes the parts
//! that change. There are no files of other sites.

/// Renders each argument as HTML, and returns the results as the cells of one table row.
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$(maud::html! { ($cell) }),*] };
}

mod api;
mod audit;
mod banner;
mod chart;
mod cluster;
mod entities;
mod explain;
mod history;
mod limits;
mod my_keys;
mod overview;
mod page;
mod people;
mod playground;
mod requests;
mod runbook;
mod sessions;
mod shares;
mod sign_in;
mod sites;
mod time_range;
mod traffic;
mod usage;
mod widgets;

use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::Router;
use axum::routing::{get, post};
use gateway_config::live::LiveConfig;
use http::header;
use policy::Clock;

use self::api::ConsoleState;
pub(crate) use self::page::IsPage;
pub(crate) use self::sign_in::return_to_command;

const STYLE: &str = include_str!("assets/console.css");
const SCRIPT: &str = include_str!("assets/console.js");

/// Returns the routes of the console's pages. The pages read and write through `api`, the router of the
/// admin API.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(
    api: Router,
    clock: &Arc<dyn Clock>,
    live: &Arc<ArcSwap<LiveConfig>>,
) -> Router<S> {
    Router::new()
        .route("/", get(overview::show))
        .route("/cluster", get(cluster::show).post(cluster::diagnose))
        .route("/cluster/forget", post(cluster::forget))
        .route("/sites", get(sites::list))
        .route("/sites/one", get(sites::show))
        .route("/usage", get(usage::show))
        .route("/sessions", get(sessions::list))
        .route("/sessions/one", get(sessions::show))
        .route("/requests", get(requests::list))
        .route("/requests/{id}", get(requests::show))
        .route("/config/{kind}", get(entities::list).post(entities::change))
        .route("/config/{kind}/one", get(entities::show))
        .route("/limits", get(limits::list))
        .route("/limits/watchlist", get(limits::watchlist))
        .route("/limits/one", get(limits::show).post(limits::change))
        .route("/me", get(my_keys::show))
        .route("/people", get(people::list).post(people::change))
        .route("/people/one", get(people::show))
        .route("/playground", get(playground::show))
        .route("/runbook", get(runbook::show))
        .route("/explain", get(explain::show).post(explain::run))
        .route("/history", get(history::list))
        .route("/history/{id}", get(history::show))
        .route(
            "/history/{id}/rollback",
            get(history::plan_rollback).post(history::roll_back),
        )
        .route("/audit", get(audit::show))
        .route("/sign-in", get(sign_in::show))
        .route("/login", get(sign_in::login))
        .route(
            "/assets/console.css",
            get(async || asset("text/css", STYLE)),
        )
        .route(
            "/assets/console.js",
            get(async || asset("text/javascript", SCRIPT)),
        )
        .with_state(ConsoleState {
            api,
            clock: Arc::clone(clock),
            live: Arc::clone(live),
        })
}

fn asset(
    kind: &'static str,
    text: &'static str,
) -> ([(header::HeaderName, &'static str); 1], &'static str) {
    ([(header::CONTENT_TYPE, kind)], text)
}
