//! Renders the fields of a form, with their lists of names and their errors.
//!
//! A field with several names is a line of text with checkboxes below it, and the script keeps both in
//! step. Only the text is submitted. It preserves the order of the names, and also names without a
//! checkbox, so saving a form never drops a name that its reader may not see.

use gateway_config::EntityKind;
use gateway_config::permissions::AdminResource;
use maud::{Markup, html};
use serde_json::Value;

use super::field_errors::FieldError;
use super::fields::{Field, Input, Offer, Section};
use super::{form, list_text, may, vendors};
use crate::console::api::Api;
use crate::console::widgets::select_options;
use crate::display;
use crate::form_choices::FormChoices;

/// A list with more names than this gets a filter field.
pub(super) const SHORT_LIST: usize = 10;

pub(super) struct FormView<'a> {
    pub(super) api: &'a Api,
    pub(super) body: &'a Value,
    pub(super) choices: &'a FormChoices,
    pub(super) errors: &'a [FieldError],
}

impl FormView<'_> {
    pub(super) fn section(&self, section: &Section) -> Markup {
        let anchor = section.list.as_ref().map(|list| list.field);
        html! {
            fieldset.card id=[anchor] {
                legend { (section.title) }
                @if !section.hint.is_empty() { p.quiet { (section.hint) } }
                @for row in section.rows(self.body) {
                    div.filters.fields {
                        @for field in section.fields { (self.field(*field, &row)) }
                        @if anchor.is_some() { button name="remove" value=(row) { "Remove" } }
                    }
                    @if anchor.is_some() { (self.error(&row).unwrap_or_default()) }
                }
                @if let Some(list) = &section.list {
                    @let items = &self.body[list.field];
                    (self.error(&format!("/{}", list.field)).unwrap_or_default())
                    @if list.absent_means_all && items.is_null() { p { "Every " (list.noun) " is allowed." } }
                    @if list.absent_means_all && items.as_array().is_some_and(Vec::is_empty) {
                        p { "No " (list.noun) " is allowed. " button name="allow_all" value=(list.field) { "Allow all" } }
                    }
                    button name="add" value=(list.field) { "Add a " (list.noun) }
                }
            }
        }
    }

    fn error(&self, pointer: &str) -> Option<Markup> {
        let errors = self.errors.iter().filter(|error| error.pointer == pointer);
        let messages = Vec::from_iter(errors.map(|error| error.message.as_str()));
        (!messages.is_empty())
            .then(|| html! { p.error id={ "error" (pointer) } { (messages.join(" ")) } })
    }

    fn field(&self, Field(pointer, label, input): Field, row: &str) -> Markup {
        let name = format!("{row}{pointer}");
        let control = self.control(input, row, &name);
        let is_wide = matches!(
            input,
            Input::Text(_) | Input::List(_) | Input::Picked(..) | Input::Secret
        );
        html! {
            div.field {
                @if matches!(input, Input::Flag) { label.check { (control) (label) } } @else { label.wide[is_wide] { (label) (control) } }
                (self.error(&name).unwrap_or_default())
                @if let Input::Picked(offer, _) = input { (self.picker(offer, row, &name, label)) }
            }
        }
    }

    fn control(&self, input: Input, row: &str, name: &str) -> Markup {
        let value = &form::shown(self.body, name, input);
        let error = self.error(name).map(|_| format!("error{name}"));
        let error = error.as_deref();
        let invalid = error.map(|_| "true");
        let suggestions = matches!(input, Input::Offered(_)).then(|| format!("names{name}"));
        let line = |kind: &str, example: &str| {
            // A password manager would otherwise fill in the admin token.
            let autocomplete = if kind == "password" {
                "new-password"
            } else {
                "off"
            };
            html! {
                input type=(kind) name=(name) value=(value) placeholder=(example) list=[suggestions.as_deref()]
                    autocomplete=(autocomplete) aria-invalid=[invalid] aria-describedby=[error];
            }
        };
        let menu = |options: Markup| html! { select name=(name) aria-invalid=[invalid] aria-describedby=[error] { (options) } };
        match input {
            Input::Flag => {
                html! { input type="checkbox" name=(name) value="true" checked[!value.is_empty()] aria-describedby=[error]; }
            }
            // An `input` would drop line breaks. A `textarea` drops only a leading one, so one is
            // prepended.
            Input::Text(_) if value.contains('\n') => {
                html! { textarea name=(name) rows="4" aria-invalid=[invalid] aria-describedby=[error] { "\n" (value) } }
            }
            Input::List(_) | Input::Picked(..) if self.body.pointer(name).is_some() => {
                line("text", "none")
            }
            Input::Text(example)
            | Input::List(example)
            | Input::Money(example)
            | Input::Picked(_, example) => line("text", example),
            Input::Secret if self.body.pointer(name).is_some() => line("password", "unchanged"),
            Input::Secret => line("password", ""),
            // A number input would refuse `1,000`, or parse it according to the browser's language.
            Input::Number => line("text", ""),
            Input::Time => line("datetime-local", ""),
            Input::Choice(options) => menu(select_options(value, options.iter().copied())),
            Input::Period(periods) => menu(select_options(
                value,
                periods
                    .iter()
                    .map(|period| (*period, display::period_name(period))),
            )),
            Input::Vendor => menu(vendors::options(value)),
            Input::Offered(offer) if self.is_complete(offer) => {
                let names = self.names(offer, row);
                let options = names.iter().map(|name| (name.as_str(), name.as_str()));
                menu(select_options(value, [("", "")].into_iter().chain(options)))
            }
            Input::Offered(offer) => html! {
                (line("text", ""))
                datalist id=[suggestions.as_deref()] { @for name in self.names(offer, row) { option value=(name) {} } }
            },
        }
    }

    /// Returns true if the reader can list all names that the field accepts, so that a menu suffices.
    fn is_complete(&self, offer: Offer) -> bool {
        let Offer::Entities(kind) = offer else {
            return true;
        };
        let follows_keys = matches!(
            kind,
            EntityKind::Team | EntityKind::Customer | EntityKind::Provider
        );
        may(self.api, kind, "read") || follows_keys && may(self.api, EntityKind::VirtualKey, "read")
    }

    fn names(&self, offer: Offer, row: &str) -> Vec<String> {
        let wildcard = ["*".to_owned()].into_iter();
        match offer {
            Offer::Entities(kind) => self.choices.names(kind),
            Offer::ModelsOfRow => {
                let provider = self
                    .body
                    .pointer(&format!("{row}/name"))
                    .and_then(Value::as_str);
                let models = provider.and_then(|provider| self.choices.models.get(provider));
                wildcard
                    .chain(models.into_iter().flatten().cloned())
                    .collect()
            }
            Offer::AliasTargets => {
                let providers = self.choices.models.iter();
                providers
                    .flat_map(|(provider, models)| {
                        models
                            .iter()
                            .map(move |model| format!("{provider}/{model}"))
                    })
                    .collect()
            }
            Offer::Resources => wildcard
                .chain(AdminResource::ALL.map(|resource| resource.as_str().to_owned()))
                .collect(),
            Offer::Words(words) => words.iter().map(|word| (*word).to_owned()).collect(),
        }
    }

    fn picker(&self, offer: Offer, row: &str, field: &str, label: &str) -> Markup {
        let names = self.names(offer, row);
        let follows = matches!(offer, Offer::ModelsOfRow).then(|| format!("{row}/name"));
        html! {
            div.picker id={ "picker" (field) } role="group" aria-label={ "List of " (label.to_lowercase()) } data-field=(field) data-follows=[follows] {
                @if names.len() > SHORT_LIST { input type="search" data-filter="label" placeholder="Filter" aria-label="Filter the list"; }
                @for name in &names {
                    label.check {
                        input type="checkbox" value=(list_text::format(&[name.as_str().into()]));
                        @if name == "*" { "all, including later ones" } @else { (name) }
                    }
                }
            }
        }
    }
}
