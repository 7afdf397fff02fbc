//! Sends a message as a virtual key. The script streams the response, and adds parts of other pages.

use maud::{Markup, html};
use serde_json::Value;

use super::api::{Api, Listed};
use super::page::Page;
use super::widgets::text;

pub(super) async fn show(api: Api) -> Page {
    let content = html! {
        form #playground .card.stacked {
            div.filters {
                (key_and_model(&api, api.parameter("key"), api.parameter("model")).await)
                label { "Maximum tokens" input type="number" name="max_tokens" min="1" value="1024" required; }
            }
            label { "Instructions" textarea name="system" rows="2" {} }
            label { "Message" textarea name="message" rows="4" required {} }
            div.filters { button.primary { "Send" } span.quiet { "This is a real request. It counts towards the limits of the key." } }
        }
        section #response .card hidden { h2 { "Response" } pre aria-live="polite" {} }
        div #request {}
        div #explanation {}
    };
    api.page("Playground", content)
}

/// The script suggests the models of the chosen key.
pub(super) async fn key_and_model(api: &Api, key: &str, model: &str) -> Markup {
    let keys = api
        .get::<Listed<Value>>("/virtual-keys")
        .await
        .map(|it| it.data)
        .unwrap_or_default();
    let names = Vec::from_iter(
        keys.iter()
            .filter(|it| it["state"] == "active")
            .map(|it| text(&it["name"])),
    );
    html! {
        label.wide { "Virtual key" input #key name="key" list="keys" value=(key) required autocomplete="off"; }
        datalist #keys { @for name in names { option value=(name) {} } }
        label.wide { "Model" input name="model" list="models" value=(model) required autocomplete="off"; }
        datalist #models {}
    }
}
