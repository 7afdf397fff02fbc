//! The frame of every page, and the parts that several pages have.

use axum::response::{IntoResponse, Response};
use gateway_config::entities::EntityKind;
use gateway_proxy::limit_status::{Amount, LimitStanding};
use http::header;
use maud::{DOCTYPE, Markup, html};
use policy::NanoUsd;

/// Pages load only files of this port, and no other site can embed them.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The pages before and after those of the entities.
const MENU: [&[(&str, &str)]; 2] = [
    &[
        ("/", "Overview"),
        ("/cluster", "Cluster"),
        ("/usage", "Usage"),
        ("/requests", "Requests"),
    ],
    &[("/explain", "Explain"), ("/audit", "Audit log")],
];

/// The paths and titles of all pages in the menu.
fn menu() -> impl Iterator<Item = (String, String)> {
    let named = |pages: &'static [(&str, &str)]| {
        pages
            .iter()
            .map(|(path, title)| ((*path).to_owned(), (*title).to_owned()))
    };
    let entities =
        EntityKind::ALL.map(|kind| (format!("/config/{}", kind.path()), title(kind.path())));
    named(MENU[0]).chain(entities).chain(named(MENU[1]))
}

/// `virtual-keys` as a title.
pub(super) fn title(path: &str) -> String {
    let mut text = path.replace('-', " ").replace("mcp ", "MCP ");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// A page with its frame.
pub(super) struct Page {
    title: String,
    content: Markup,
    has_menu: bool,
}

impl Page {
    pub(super) fn new(title: impl Into<String>, content: Markup) -> Self {
        Page {
            title: title.into(),
            content,
            has_menu: true,
        }
    }

    /// For readers who are not signed in.
    pub(super) fn without_menu(mut self) -> Self {
        self.has_menu = false;
        self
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
                body {
                    a.skip href="#main" { "Skip to content" }
                    @if self.has_menu {
                        header {
                            strong { "Tyr" }
                            nav aria-label="Pages" {
                                ul { @for (path, name) in menu() { li { a href=(path) aria-current=[(name == self.title).then_some("page")] { (name) } } } }
                            }
                            form method="post" action="/session/end" { button { "Sign out" } }
                        }
                    }
                    main id="main" { h1 { (self.title) } (self.content) }
                }
            }
        };
        let headers = [
            (header::CONTENT_TYPE, "text/html; charset=utf-8"),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            // Without it, browsers do not say from which page a form comes.
            (header::REFERRER_POLICY, "same-origin"),
        ];
        (headers, page.into_string()).into_response()
    }
}

/// A part of the page that is read again every `seconds`. `id` is unique on the page.
pub(super) fn live(id: &str, seconds: u32, content: &Markup) -> Markup {
    html! { div id=(id) data-live=(seconds) { (content) } }
}

/// A table that scrolls by itself on a narrow screen.
pub(super) fn table(caption: &str, columns: &[&str], rows: &[Vec<Markup>]) -> Markup {
    html! {
        @if rows.is_empty() { p { (caption) ": none." } } @else {
            div.scroll tabindex="0" role="region" aria-label=(caption) {
                table {
                    caption { (caption) }
                    thead { tr { @for column in columns { th scope="col" { (column) } } } }
                    tbody { @for row in rows { tr { @for cell in row { td { (cell) } } } } }
                }
            }
        }
    }
}

/// Limits with a bar for the part that is used.
pub(super) fn limits(caption: &str, standings: &[LimitStanding]) -> Markup {
    let rows: Vec<Vec<Markup>> = standings.iter().map(limit).collect();
    table(caption, &["Limit", "Used", "Part", "Of", "Until"], &rows)
}

fn limit(standing: &LimitStanding) -> Vec<Markup> {
    let (used, limit) = (number(standing.used()), number(standing.limit()));
    vec![
        html! { code { (standing.id) } },
        html! { (amount(standing.used())) },
        html! {
            meter min="0" max=(limit) high=(limit * 0.8) value=(used) aria-label="part used" {}
        },
        html! { (amount(standing.limit())) },
        standing
            .resets_at()
            .map_or_else(|| html! { "no reset" }, time),
    ]
}

/// The value of an amount, to compare it.
pub(super) fn number(amount: &Amount) -> f64 {
    match amount {
        Amount::Count(count) => *count as f64,
        Amount::Usd(dollars) => dollars.parse().unwrap_or_default(),
    }
}

pub(super) fn amount(amount: &Amount) -> String {
    match amount {
        Amount::Count(amount) => count(*amount),
        Amount::Usd(dollars) => format!("${dollars}"),
    }
}

/// Dollars, with cents or finer ones if the amount is small.
pub(super) fn money(nano_usd: u64) -> String {
    let decimals = if nano_usd >= 1_000_000_000 { 2 } else { 6 };
    let text = NanoUsd(nano_usd).to_decimal();
    let (whole, part) = text.split_once('.').unwrap_or((&text, ""));
    let part: String = part
        .chars()
        .chain("000000".chars())
        .take(decimals)
        .collect();
    format!("${}.{part}", grouped(whole))
}

/// A number with commas between thousands.
pub(super) fn count(number: u64) -> String {
    grouped(&number.to_string())
}

fn grouped(digits: &str) -> String {
    let mut text = String::new();
    for (at, digit) in digits.char_indices() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

pub(super) fn millis(millis: Option<f64>) -> String {
    match millis {
        None => "–".to_owned(),
        Some(millis) if millis < 10_000.0 => format!("{millis:.0} ms"),
        Some(millis) => format!("{:.1} s", millis / 1_000.0),
    }
}

/// A time in UTC.
pub(super) fn time(rfc3339: &str) -> Markup {
    let shown = rfc3339.get(..19).unwrap_or(rfc3339).replace('T', " ");
    html! { time datetime=(rfc3339) { (shown) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_shown_as_people_write_them() {
        assert_eq!(count(1_234_567), "1,234,567");
        assert_eq!(count(999), "999");
        assert_eq!(money(1_234_567_891_234), "$1,234.56");
        assert_eq!(money(1_234_000), "$0.001234");
        assert_eq!(money(0), "$0.000000");
        assert_eq!(gateway_protocol::percent_encoded("a b/ü"), "a%20b%2F%C3%BC");
    }
}
