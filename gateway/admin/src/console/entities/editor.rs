//! The editor of an entity. Its tabs are buttons of one form, so switching tabs keeps unsaved changes.

use gateway_entities::{EntityKind, PointerProblem};
use maud::{Markup, html};
use serde_json::{Value, json};

use super::controls::FormView;
use super::field_errors::{self, FieldError};
use super::fields;
use crate::console::api::Api;
use crate::console::page::Page;
use crate::console::widgets::copyable;
use crate::form_choices::FormChoices;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Tab {
    Form,
    Json,
    Yaml,
}

impl Tab {
    const ALL: [(Tab, &str); 3] = [
        (Tab::Form, "Form"),
        (Tab::Json, "JSON"),
        (Tab::Yaml, "YAML"),
    ];

    pub(super) fn named(name: &str) -> Option<Tab> {
        Self::ALL.iter().find(|it| it.1 == name).map(|it| it.0)
    }
}

pub(super) struct Editor<'a> {
    pub(super) kind: EntityKind,
    /// The entity's name; empty for a new entity.
    pub(super) name: &'a str,
    /// The revision that the reader has opened.
    pub(super) revision: Option<u64>,
    pub(super) tab: Tab,
    /// The entity as a JSON object, or the submitted text if that was not valid JSON.
    pub(super) body: Value,
}

impl Editor<'_> {
    pub(super) async fn page(&self, api: &Api, problems: &[PointerProblem]) -> Page {
        let sections = fields::of(self.kind);
        let tab = if self.tab == Tab::Form && sections.is_empty() {
            Tab::Json
        } else {
            self.tab
        };
        let json = self
            .body
            .as_str()
            .map_or_else(|| format!("{:#}", self.body), str::to_owned);
        let visible = if tab == Tab::Form { sections } else { &[] };
        let errors = Vec::from_iter(
            problems
                .iter()
                .map(|problem| FieldError::locate(visible, &self.body, problem)),
        );
        let choices: FormChoices = api.get("/form-choices").await.unwrap_or_default();
        let view = FormView {
            api,
            body: &self.body,
            choices: &choices,
            errors: &errors,
        };
        let is_provider = self.kind == EntityKind::Provider;
        let content = html! {
            (field_errors::summary(&errors))
            form.stacked method="post" action={ "/config/" (self.kind.path()) } {
                (self.identity())
                // The Enter key presses the first button.
                button name="action" value=(if is_provider { "save_and_test" } else { "save" }) hidden {}
                div.tabs {
                    @for (it, name) in &Tab::ALL[usize::from(sections.is_empty())..] {
                        button name="switch" value=(name) aria-current=[(*it == tab).then_some("page")] { (name) }
                        @if *it == tab { input type="hidden" name="tab" value=(name); }
                    }
                }
                @match tab {
                    Tab::Form => { @for section in sections { (view.section(section)) } }
                    Tab::Json => { label { "Definition, as in the admin API" textarea.code name="body" rows="20" spellcheck="false" { (json) } } }
                    Tab::Yaml => { div.card { (copyable("Copy as YAML", &self.yaml())) } }
                }
                @if tab != Tab::Json { input type="hidden" name="body" value=(self.body); }
                div.filters {
                    @if is_provider { button.primary name="action" value="save_and_test" { "Save and test" } }
                    button.primary[!is_provider] name="action" value="save" { "Save" }
                    a.button href={ "/config/" (self.kind.path()) } { "Cancel" }
                }
            }
        };
        api.page(
            match self.name {
                "" => format!("New {}", self.kind.words()),
                name => format!("Edit {name}"),
            },
            content,
        )
    }

    /// The hidden fields that name the entity.
    pub(super) fn identity(&self) -> Markup {
        html! {
            input type="hidden" name="name" value=(self.name);
            @if let Some(revision) = self.revision { input type="hidden" name="revision" value=(revision); }
        }
    }

    /// Returns the entity as YAML for a configuration file. Literal secrets are replaced by
    /// `env.SET_THIS_SECRET`.
    pub(super) fn yaml(&self) -> String {
        let mut body = self.body.clone();
        if let (EntityKind::VirtualKey | EntityKind::AdminToken | EntityKind::Site, Some(fields)) =
            (self.kind, body.as_object_mut())
        {
            fields.retain(|name, _| name != "sha256" && name != "retiring");
            fields.entry("value").or_insert("***".into());
        }
        for key in body
            .get_mut("keys")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
            .filter_map(|it| it.get_mut("value"))
        {
            if key
                .as_str()
                .is_some_and(|it| !it.starts_with("env.") && !it.starts_with("file."))
            {
                *key = "***".into();
            }
        }
        let sections = self.kind.section().unwrap_or_default().iter().rev();
        let entities = if self.kind.is_single() {
            body.as_object_mut().map(|fields| fields.remove("name"));
            body
        } else {
            json!([body])
        };
        let file = sections.fold(entities, |inner, name| json!({*name: inner}));
        gateway_config::yaml_writer::document(&file).replace(r#""***""#, "env.SET_THIS_SECRET")
    }
}
