//! The frame of every page.

use axum::Extension;
use axum::response::{IntoResponse, Response};
use http::header;
use maud::{DOCTYPE, Markup, html};

use crate::display::capitalized;
use crate::identity::Identity;

/// The Content Security Policy: pages load files only from this port, and no other site can embed them.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The paths of the sidebar, by group.
const MENU: [(&str, &[&str]); 6] = [
    (
        "Monitor",
        &[
            "/",
            "/me",
            "/requests",
            "/sessions",
            "/usage",
            "/limits",
            "/cluster",
            "/sites",
        ],
    ),
    (
        "Access",
        &[
            "/config/virtual-keys",
            "/people",
            "/config/teams",
            "/config/customers",
            "/config/access-profiles",
            "/config/guardrails",
            "/config/global-limits",
            "/config/model-limits",
            "/config/limit-overrides",
            "/config/end-users",
            "/config/token-issuers",
        ],
    ),
    (
        "Routing",
        &[
            "/config/providers",
            "/config/provider-pauses",
            "/config/models",
            "/config/routing-rules",
            "/playground",
            "/explain",
        ],
    ),
    (
        "Prompts",
        &["/config/prompts", "/config/prompt-deployments"],
    ),
    (
        "Tools",
        &[
            "/config/mcp-servers",
            "/config/mcp-tool-groups",
            "/config/mcp-approvals",
        ],
    ),
    (
        "Administration",
        &[
            "/config/sites",
            "/config/admin-tokens",
            "/config/roles",
            "/config/alerts",
            "/history",
            "/audit",
        ],
    ),
];

/// Returns the title of a page, if the reader may open it.
fn menu_entry(path: &str, me: &Identity) -> Option<String> {
    let name = path.rsplit('/').next()?;
    let (title, is_allowed) = match name {
        "" => ("Overview".to_owned(), true),
        "me" => ("My keys and spend".to_owned(), me.own_keys.is_some()),
        _ if path == "/sites" => (title(name), me.may("cluster:read")),
        // Readers who may not see the health of sites get the list of site settings instead.
        "sites" => (title(name), me.may("sites:read") && !me.may("cluster:read")),
        "global-limits" | "model-limits" => (title(name), me.may_everywhere("limits:read")),
        "alerts" | "end-users" | "token-issuers" => (title(name), me.may("providers:read")),
        "provider-pauses" => (title(name), me.may("routing-rules:read")),
        "people" => (title(name), me.may("virtual-keys:read")),
        "requests" | "sessions" => (title(name), me.may("usage:read")),
        "playground" => (title(name), me.may("virtual-keys:update")),
        "explain" => (title(name), me.may("explain:run")),
        "history" => (
            title(name),
            me.may("audit:read") || me.may("virtual-keys:update"),
        ),
        "audit" => ("Audit log".to_owned(), me.may("audit:read")),
        _ => (title(name), me.may(&format!("{name}:read"))),
    };
    is_allowed.then_some(title)
}

/// Converts a path segment to a title: `virtual-keys` becomes `Virtual keys`.
pub(super) fn title(path: &str) -> String {
    capitalized(path.replace(['-', '_'], " ").replace("mcp ", "MCP "))
}

/// Marks a response as a page of the console.
#[derive(Clone, Copy)]
pub(crate) struct IsPage;

/// A page of the console: its content, and the title, buttons and sidebar around it.
pub(super) struct Page {
    title: String,
    content: Markup,
    actions: Markup,
    menu: Option<Markup>,
}

impl Page {
    /// A page for a reader who is not signed in.
    pub(super) fn new(title: impl Into<String>, content: Markup) -> Self {
        Page {
            title: title.into(),
            content,
            actions: html! {},
            menu: None,
        }
    }

    /// Adds links or buttons beside the title.
    pub(super) fn with_actions(self, actions: Markup) -> Self {
        Page { actions, ..self }
    }

    /// Adds the sidebar, and highlights the entry for `current`, the path and query of this page.
    pub(super) fn with_menu(self, me: &Identity, current: &str) -> Self {
        let is_current = |path: &str| {
            current
                .strip_prefix(path)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
        };
        let menu = html! {
            header {
                a.brand href="/" { "Tyr" }
                details #menu open {
                    summary { "Menu" }
                    nav aria-label="Pages" {
                        @for (group, paths) in MENU {
                            @let entries = Vec::from_iter(paths.iter().filter_map(|it| Some((it, menu_entry(it, me)?))));
                            @if !entries.is_empty() { p { (group) } }
                            @for (path, title) in entries {
                                a href=(path) aria-current=[is_current(path).then_some("page")] { (title) }
                            }
                        }
                    }
                    form method="post" action="/session/end" { span { (me.name) } button { "Sign out" } }
                }
            }
        };
        Page {
            menu: Some(menu),
            ..self
        }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    meta name="color-scheme" content="light dark";
                    title { (self.title) " · Tyr" }
                    link rel="icon" href="data:,";
                    link rel="stylesheet" href="/assets/console.css";
                    script src="/assets/console.js" defer {}
                }
                body.signed-out[self.menu.is_none()] {
                    a.skip href="#main" { "Skip to content" }
                    (self.menu.unwrap_or_default())
                    main #main {
                        div.heading { h1 { (self.title) } (self.actions) }
                        (self.content)
                    }
                }
            }
        };
        let headers = [
            (header::CONTENT_TYPE, "text/html; charset=utf-8"),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            // With `no-referrer`, browsers would send forms without their origin, which the CSRF check
            // needs.
            (header::REFERRER_POLICY, "same-origin"),
        ];
        (headers, Extension(IsPage), page.into_string()).into_response()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_menu_has_every_kind_of_entity() {
        for kind in crate::entities::EntityKind::ALL {
            let path = format!("/config/{}", kind.path());
            assert!(
                super::MENU.iter().any(|(_, paths)| paths.contains(&&*path)),
                "{path}"
            );
        }
    }
}
