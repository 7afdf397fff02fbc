//! What the list and the page of each kind of entity show.

use gateway_config::EntityKind;
use maud::{Markup, Render, html};
use serde_json::Value;

use crate::console::api::Api;
use crate::console::limits;
use crate::console::widgets::{badge, link, text, time};
use crate::display;

pub(super) fn purpose(kind: EntityKind) -> &'static str {
    match kind {
        EntityKind::VirtualKey => "Applications and people call the gateway with these keys.",
        EntityKind::Team => {
            "The limits and allowed models of a team apply to all its keys together."
        }
        EntityKind::Customer => "A customer groups teams and keys under common limits.",
        EntityKind::Provider => "The services that run the models, with your credentials for them.",
        EntityKind::Model => {
            "What clients can request, and what it costs. An alias fails over between models."
        }
        EntityKind::RoutingRule => {
            "A rule sends the requests that match its condition to other models."
        }
        EntityKind::Prompt => "Messages with versions, which requests use by name.",
        EntityKind::PromptDeployment => {
            "A label such as production selects the version of a prompt."
        }
        EntityKind::McpServer => "Servers whose tools the gateway offers at one address.",
        EntityKind::McpToolGroup => "Named selections of tools, to grant to keys and teams.",
        EntityKind::McpApproval => "An approval lets one key call a tool that needs one.",
        EntityKind::Site => "Nodes outside the cluster that serve some teams, also offline.",
        EntityKind::Guardrail => {
            "A guardrail blocks, masks or logs what it finds in requests and responses."
        }
        EntityKind::AccessProfile => {
            "Settings that many keys share. Each key has its own count of the limits."
        }
        EntityKind::AdminToken => "Credentials for this console and the admin API.",
        EntityKind::Role => {
            "Roles besides admin, operator and viewer. A role with teams lets them manage themselves."
        }
        EntityKind::GlobalLimits => "Limits on all requests together. Their name is always all.",
        EntityKind::ModelLimits => "Limits on a model across all its providers.",
        EntityKind::EndUsers => {
            "How end users are identified, and the limits of each. The name is always all."
        }
        EntityKind::TokenIssuer => {
            "Workloads can present the tokens of these issuers in place of a key."
        }
        EntityKind::Alert => "Webhooks of chats and other programs that receive alerts.",
        EntityKind::ProviderPause => {
            "A paused provider or model gets no new requests. Delete the pause to end it early."
        }
        EntityKind::LimitOverride => "An override replaces the amount of a limit for a time.",
    }
}

/// Returns the title and the cell of each column for an entity. The titles depend only on the kind.
#[expect(
    clippy::too_many_lines,
    reason = "a table with one entry for each kind"
)]
pub(super) fn of(api: &Api, kind: EntityKind, entity: &Value) -> Vec<(&'static str, Markup)> {
    let at = |pointer: &str| entity.pointer(pointer).map(text).unwrap_or_default();
    let plain = |pointer: &str| at(pointer).render();
    let each = |field: &str, show: &dyn Fn(&Value) -> Markup| {
        html! {
            @for (index, item) in entity[field].as_array().into_iter().flatten().enumerate() { @if index > 0 { ", " } (show(item)) }
        }
    };
    let or_all = |field: &str, cell: Markup| {
        if entity[field].is_null() {
            "all".render()
        } else {
            cell
        }
    };
    let teams = each("teams", &|it| link(api, "teams", &text(it)));
    let providers = (
        "Providers",
        or_all(
            "providers",
            each("providers", &|it| {
                link(api, "providers", &text(&it["name"]))
            }),
        ),
    );
    let customer = link(api, "customers", &at("/customer"));
    let is_assumed = entity["unreached"] == true && entity["state"] == "healthy";
    let state = (
        "State",
        if is_assumed {
            badge("unknown")
        } else {
            badge(&at("/state"))
        },
    );
    let expires = ("Expires (UTC)", time(&at("/expires_at")));
    let until = ("Until", time(&at("/until")));
    let limit = ("Own limit", own_limit(kind, entity));
    match kind {
        EntityKind::VirtualKey => vec![
            state,
            (
                "Belongs to",
                html! { (link(api, "teams", &at("/team"))) (customer) },
            ),
            (
                "Providers",
                html! { (providers.1) @if let Some(name) = entity["access_profile"].as_str() { " profile " (link(api, "access-profiles", name)) } },
            ),
            limit,
            expires,
        ],
        EntityKind::Team => vec![
            ("Customer", customer),
            ("Members", plain("/members/groups")),
            providers,
            limit,
        ],
        EntityKind::Customer => vec![providers, limit],
        EntityKind::Provider => vec![
            state,
            ("Protocol", plain("/kind")),
            (
                "Address",
                html! { (at("/base_url")) (each("endpoints", &|it| text(&it["base_url"]).render())) },
            ),
            ("Keys", each("keys", &|it| text(&it["name"]).render())),
            limit,
        ],
        EntityKind::Model => vec![
            (
                "Served by",
                html! { (link(api, "providers", &at("/provider"))) (at("/choices")) },
            ),
            (
                "#Input per million",
                if entity["unpriced"] == true {
                    badge("no price")
                } else {
                    plain("/price/0")
                },
            ),
            ("#Output per million", plain("/price/1")),
            limit,
        ],
        EntityKind::RoutingRule => vec![
            ("State", badge(rule_state(entity))),
            ("#Priority", plain("/priority")),
            ("Applies to", html! { (at("/scope")) " " (at("/subject")) }),
            ("Condition", html! { code { (at("/when")) } }),
            (
                "Targets",
                each("targets", &|it| pair(it, "provider", "/", "model")),
            ),
        ],
        EntityKind::Prompt => vec![
            ("Description", plain("/description")),
            ("Model", plain("/model")),
            ("Teams", or_all("teams", teams)),
        ],
        EntityKind::PromptDeployment => vec![(
            "Versions",
            each("versions", &|it| {
                pair(it, "version", " with weight ", "weight")
            }),
        )],
        EntityKind::McpServer => vec![
            ("Transport", plain("/transport")),
            ("Address", pair(entity, "url", "", "command")),
            ("Tools", plain("/tools")),
            limit,
        ],
        EntityKind::McpToolGroup => vec![("Tools", plain("/tools"))],
        EntityKind::McpApproval => vec![
            ("Key", link(api, "virtual-keys", &at("/virtual_key"))),
            ("Tool", plain("/tool")),
            until,
        ],
        EntityKind::Site => vec![
            ("Teams", teams),
            (
                "Providers",
                each("providers", &|it| link(api, "providers", &text(it))),
            ),
            ("Offline for", plain("/offline_for")),
            ("#Allowance in USD", plain("/offline_allowance_usd")),
        ],
        EntityKind::Guardrail => vec![
            ("Type", plain("/type")),
            (
                "Detects",
                html! { (at("/detect")) " " (each("patterns", &|it| text(&it["name"]).render())) },
            ),
            ("Checks", plain("/check")),
            ("Action", plain("/action")),
            (
                "Applies to",
                if entity["state"] == "unused" {
                    html! { strong { "unused" } ": no key, access profile, team or customer names it" }
                } else if entity["global"] == true {
                    "all keys".render()
                } else {
                    "those that name it".render()
                },
            ),
        ],
        EntityKind::AccessProfile => vec![
            providers,
            (
                "Budgets",
                each("budgets", &|it| pair(it, "limit_usd", " USD per ", "every")),
            ),
            (
                "Guardrails",
                each("guardrails", &|it| link(api, "guardrails", &text(it))),
            ),
        ],
        EntityKind::AdminToken => vec![
            state,
            ("Role", plain("/role")),
            ("Owner", plain("/owner")),
            expires,
        ],
        EntityKind::Role => vec![
            ("Limited to", html! { (teams) " " (at("/customers")) }),
            (
                "Permissions",
                each("permissions", &|it| {
                    pair(it, "resource", ": ", "operations")
                }),
            ),
        ],
        EntityKind::GlobalLimits => vec![limit],
        EntityKind::ModelLimits => {
            vec![("Teams", or_all("only_teams", plain("/only_teams"))), limit]
        }
        EntityKind::EndUsers => vec![
            ("Header", plain("/header")),
            ("Trusted networks", plain("/trusted_from")),
            (
                "Budgets",
                each("budgets", &|it| pair(it, "limit_usd", " USD per ", "every")),
            ),
        ],
        EntityKind::TokenIssuer => vec![
            ("Issuer", plain("/issuer")),
            ("Audience", plain("/audience")),
        ],
        EntityKind::Alert => vec![
            ("Format", plain("/format")),
            ("Alerts", plain("/on")),
            ("Teams", or_all("teams", teams)),
        ],
        EntityKind::ProviderPause => vec![state, until, ("Reason", plain("/reason"))],
        EntityKind::LimitOverride => vec![("Now", limit.1), until],
    }
}

/// Returns the usage columns of a list of keys. `usage` is null if the reader may not see usage.
pub(super) fn key_usage(usage: &Value) -> [(&'static str, Markup); 2] {
    let spend = usage["cost_nano_usd"].as_u64().map(display::money);
    let last_use = html! {
        @if let Some(at) = usage["last_used_at"].as_str() { (time(at)) } @else if !usage.is_null() { span.quiet { "no record" } }
    };
    [
        ("#Spend, 30 UTC days", spend.unwrap_or_default().render()),
        ("Last use (UTC)", last_use),
    ]
}

/// The fullest budget of the entity itself, or else its fullest rate limit.
fn own_limit(kind: EntityKind, entity: &Value) -> Markup {
    let own = super::standings(entity)
        .into_iter()
        .filter(|it| kind != EntityKind::VirtualKey || it.scope == "virtual_key");
    let fullest = own.max_by_key(|it| (it.unit == "usd", display::percent_used(it)));
    html! { @if let Some(limit) = fullest { (limits::gauge(&limit)) " " small { (limits::name(&limit.id).to_lowercase().trim_start_matches("budget ")) } } }
}

fn pair(item: &Value, first: &str, separator: &str, second: &str) -> Markup {
    html! { (text(&item[first])) (separator) (text(&item[second])) }
}

fn rule_state(rule: &Value) -> &'static str {
    match (rule["enabled"] == false, rule["shadow"] == true) {
        (true, _) => "inactive",
        (_, true) => "shadow",
        _ => "active",
    }
}
