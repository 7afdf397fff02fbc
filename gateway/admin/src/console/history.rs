//! The applies and rollbacks of the fleet.
//!
//! A rollback takes two steps, as on the command line: a page shows its plan, and the button on it
//! carries that plan's state, so that it fails if the entities have changed since.

use axum::Form;
use axum::extract::Path;
use axum::response::Redirect;
use gateway_entities::apply::{ApplyOutcome, ApplyPlan, ApplyRecord, EntityChange};
use maud::{Markup, html};
use serde::Deserialize;
use serde_json::json;

use super::api::{Api, ApiRefusal, Listed};
use super::page::{Page, title};
use super::time_range::local_time_of;
use super::widgets::{empty, facts, live, table, text};
use crate::apply::ApplyDetails;
use crate::display::counted;
use crate::watch::Watch;

const CHANGES_SHOWN: usize = 200;

#[derive(Deserialize)]
pub(super) struct Confirmation {
    state: String,
}

pub(super) async fn list(api: Api) -> Result<Page, ApiRefusal> {
    let history: Listed<ApplyRecord> = api.get("/applies").await?;
    let rows = history.data.iter().map(|record| {
        row![
            link(record.id, &name(record)),
            local_time_of(&api, &record.at),
            record.source,
            record.by,
            counts(record),
            status(record)
        ]
    });
    let content = html! {
        @if history.data.is_empty() { (empty(html! { "Nothing has been applied yet. Changes by " code { "tyr apply" } " appear here." })) }
        (table("Applies and rollbacks, newest first", &["Change", "Time", "Source", "By", "Entities", "Status"], rows))
    };
    Ok(api.page("History", live("history", 5, &content)))
}

pub(super) async fn show(api: Api, Path(id): Path<u64>) -> Result<Page, ApiRefusal> {
    let ApplyDetails { record, changes } = api.get(&format!("/applies/{id}")).await?;
    let content = html! {
        (facts([
            ("Time", local_time_of(&api, &record.at)),
            ("Source", html! { (record.source) }),
            ("By", html! { (record.by) }),
            ("Entities", html! { (counts(&record)) }),
            ("Status", status(&record)),
        ]))
        @for left in &record.left { p.notice { "Not undone: " (left) } }
        (change_table("Changes", &changes))
    };
    let may_write = changes.iter().all(|change| {
        ["create", "update", "delete"]
            .iter()
            .any(|operation| api.me.may(&format!("{}:{operation}", change.kind)))
    });
    let actions = html! { @if record.undone_by.is_none() && may_write { a.button href={ "/history/" (id) "/rollback" } { "Plan a rollback" } } };
    Ok(api.page(name(&record), content).with_actions(actions))
}

pub(super) async fn plan_rollback(api: Api, Path(id): Path<u64>) -> Result<Page, ApiRefusal> {
    let plan: ApplyPlan = api.get(&format!("/applies/{id}/rollback")).await?;
    let content = html! {
        @for warning in &plan.warnings { p.notice { "Warning: " (warning) } }
        @for budget in &plan.budgets { p.notice { "Budget " (budget) } }
        @for left in &plan.left { p.notice { "Will not be undone: " (left) } }
        @if plan.changes.is_empty() { (empty("The rollback would change nothing.")) }
        (change_table("What the rollback changes", &plan.changes))
        form.filters method="post" action={ "/history/" (id) "/rollback" } {
            input type="hidden" name="state" value=(plan.state);
            button.danger { "Roll back" }
            a.button href={ "/history/" (id) } { "Cancel" }
        }
    };
    Ok(api.page(format!("Roll back apply {id}"), content))
}

pub(super) async fn roll_back(
    api: Api,
    Path(id): Path<u64>,
    Form(form): Form<Confirmation>,
) -> Result<Redirect, ApiRefusal> {
    let body = json!({"state": form.state});
    let outcome: ApplyOutcome = api.post(&format!("/applies/{id}/rollback"), &body).await?;
    Ok(Redirect::to(&format!(
        "/history/{}",
        outcome.record.map_or(id, |record| record.id)
    )))
}

fn name(record: &ApplyRecord) -> String {
    let noun = if record.undoes.is_some() {
        "Rollback"
    } else {
        "Apply"
    };
    format!("{noun} {}", record.id)
}

fn link(id: u64, label: &str) -> Markup {
    html! { a href={ "/history/" (id) } { (label) } }
}

fn counts(record: &ApplyRecord) -> String {
    let counts = [
        (record.created, "created"),
        (record.updated, "updated"),
        (record.removed, "removed"),
    ];
    let counts = counts.into_iter().filter(|(count, _)| *count > 0);
    Vec::from_iter(counts.map(|(count, verb)| format!("{count} {verb}"))).join(", ")
}

fn status(record: &ApplyRecord) -> Markup {
    html! {
        @if let Some(id) = record.undoes { div { (link(id, &format!("Undoes apply {id}"))) } }
        @if let Some(id) = record.undone_by { div { (link(id, &format!("Undone by rollback {id}"))) } }
        @if let Some(watch) = Watch::of(record) { small { "Watch: " (watch.summary()) } }
    }
}

fn change_table(caption: &str, changes: &[EntityChange]) -> Markup {
    let rows = changes.iter().take(CHANGES_SHOWN).map(|change| {
        let differences = html! {
            ul.changes {
                @for field in &change.fields {
                    li {
                        (field.path) ": "
                        @if !field.before.is_null() { del { (text(&field.before)) } " " }
                        @if !field.after.is_null() { ins { (text(&field.after)) } }
                    }
                }
            }
            @if let Some(note) = &change.note { small { (note) } }
        };
        row![
            text(&json!(change.action)),
            title(&change.kind),
            change.name,
            differences
        ]
    });
    html! {
        (table(caption, &["Action", "Kind", "Name", "Differences"], rows))
        @if changes.len() > CHANGES_SHOWN {
            p.notice { "The table leaves out " (counted((changes.len() - CHANGES_SHOWN) as u64, "further change")) ". The commands " code { "tyr history" } " and " code { "tyr rollback" } " list all with " code { "--json" } "." }
        }
    }
}
