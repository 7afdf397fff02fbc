//! The runbook of the manual, so that a site without the internet has the one of its version.

use std::collections::HashSet;

use maud::{PreEscaped, html};
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::api::Api;
use super::page::Page;

const TEXT: &str = include_str!("../../../../docs/runbook.md");

pub(super) async fn show(api: Api) -> Page {
    let (mut anchors, mut in_heading) = (HashSet::new(), false);
    let events = Parser::new_ext(TEXT.trim_start_matches("# Runbook"), Options::ENABLE_TABLES)
        .filter_map(|event| {
            match &event {
                // Their targets are not in the binary.
                Event::Start(Tag::Link { .. }) | Event::End(TagEnd::Link) => return None,
                Event::Start(Tag::Heading { .. }) => in_heading = true,
                Event::End(TagEnd::Heading(_)) => in_heading = false,
                // The banner links to the heading that names its reason.
                Event::Code(reason) if in_heading && anchors.insert(reason.clone()) => {
                    return Some(Event::InlineHtml(
                        html! { code id=(reason) { (reason) } }.into_string().into(),
                    ));
                }
                _ => {}
            }
            Some(event)
        });
    let mut content = String::new();
    pulldown_cmark::html::push_html(&mut content, events);
    api.page(
        "Runbook",
        html! { article.card.scroll tabindex="0" { (PreEscaped(content)) } },
    )
}
