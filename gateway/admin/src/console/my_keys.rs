//! The keys of the person who is signed in, and what they have spent.

use maud::html;
use serde_json::Value;

use super::api::{Api, ApiRefusal};
use super::page::Page;
use super::widgets::{badge, empty, link, or_problems, text, time};
use super::{banner, entities, limits, usage};
use crate::status::Status;

pub(super) async fn show(api: Api) -> Result<Page, ApiRefusal> {
    let status: Status = api.get("/status").await?;
    let names = api.me.own_keys.as_deref().unwrap_or_default();
    let content = html! {
        (banner::render(&api, &status, &[]))
        @if names.is_empty() { (empty(html! { "You have no key yet. Run " code { "tyr login --admin URL" } " with the address of this console." })) }
        @for name in names {
            @let key: Value = api.get(&entities::api_path("virtual-keys", name)).await?;
            h2 { (link(&api, "virtual-keys", name)) " " (badge(&text(&key["state"]))) }
            p.quiet { "It expires at " (time(&text(&key["expires_at"]))) " UTC. " code { "tyr login" } " renews it." }
            (or_problems(usage::last_month(&api, &status, "key", name).await))
            (limits::table(&api, &format!("Limits of {name}"), &entities::standings(&key)))
        }
    };
    Ok(api.page("My keys and spend", content))
}
