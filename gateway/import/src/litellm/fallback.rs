//! Aliases and fallbacks of models.

use std::collections::BTreeMap;

use super::LiteLlmImport;
use super::settings::{SECTIONS, alias_lists};
use crate::names::is_model;
use crate::plan::{Rule, Target};
use crate::source::SourceNode;

/// The priority of the default fallback rule, which must run after the rules for single models.
const LAST: u64 = 1_000;

/// LiteLLM's default for how many fallbacks deep it follows a chain.
const DEPTH_MAX: usize = 5;

/// The fallbacks that the source states for each model name.
type Fallbacks<'a> = BTreeMap<&'a str, Vec<&'a str>>;

/// LiteLLM's fallback lists for specific refusals, each with the error codes that trigger it.
pub(super) const ON_REFUSAL: [(&str, &str); 2] = [
    ("context_window_fallbacks", "context_length_exceeded"),
    (
        "content_policy_fallbacks",
        "[content_filter, content_policy_violation]",
    ),
];

/// Returns the routing rule with the fallbacks of a model that only a wildcard entry serves.
fn by_full_name(name: &str, full: &str, fallbacks: Vec<String>) -> Rule {
    let (provider, model) = full.split_once('/').unwrap_or_default();
    // Names are printable, so only quotes and backslashes need escapes.
    let [provider, model] =
        [provider, model].map(|name| name.replace('\\', "\\\\").replace('\'', "\\'"));
    Rule {
        name: format!("routes of {name}"),
        scope: "global",
        when: if name == full {
            format!("provider == '{provider}' && model == '{model}'")
        } else {
            format!("model == '{model}'")
        },
        targets: vec![Target {
            weight: 1,
            ..Target::default()
        }],
        fallbacks,
        ..Rule::default()
    }
}

/// Adds `names` to `tried` in LiteLLM's order, in which each model is followed by its own fallbacks.
fn follow<'a>(names: &[&'a str], stated: &Fallbacks<'a>, depth: usize, tried: &mut Vec<&'a str>) {
    for name in names {
        if depth < DEPTH_MAX && !tried.contains(name) {
            tried.push(name);
            let next = stated.get(name).map_or(&[][..], Vec::as_slice);
            follow(next, stated, depth + 1, tried);
        }
    }
}

impl<'a> LiteLlmImport<'a> {
    /// Adds the aliases. An alias lists the same `provider/model` names as the model that it stands for.
    pub(super) fn finish_aliases(&mut self, root: &'a SourceNode) {
        for (alias, target) in alias_lists(root) {
            let model = target.as_text().or_else(|| target.text("model"));
            let model = model.filter(|model| !self.choices(model).is_empty());
            let is_new = !self.groups.contains_key(alias.as_str())
                && !self.aliases.iter().any(|(known, _)| known == alias);
            match model.filter(|_| is_new && is_model(alias)) {
                Some(model) => {
                    self.aliases.push((alias, model));
                    let choices = self.choices(model);
                    self.plan.aliases.push((alias.clone(), choices));
                }
                None => {
                    let why = format!(
                        "the alias `{alias}` is not imported: its model is not imported, or the \
                         name is already in use"
                    );
                    self.notes.add(target, why);
                }
            }
        }
    }

    /// Adds the routing rules for weights and fallbacks.
    pub(super) fn fallbacks(&mut self, root: &'a SourceNode) {
        let mut own: Vec<(&'a str, &'a SourceNode)> = Vec::new();
        let mut general: Option<&'a SourceNode> = None;
        for section in SECTIONS.iter().filter_map(|name| root.field(name)) {
            for (model, targets) in section
                .items("fallbacks")
                .iter()
                .flat_map(SourceNode::as_entries)
            {
                let is_known = own.iter().any(|(known, _)| known == model);
                match model.as_str() {
                    "*" if general.is_none() => general = Some(targets),
                    model if !self.choices(model).is_empty() && !is_known => {
                        own.push((model, targets));
                    }
                    _ => {
                        let why =
                            "not imported: the model is not imported or already has fallbacks";
                        self.notes.add(targets, why);
                    }
                }
            }
            general = general.or_else(|| section.field("default_fallbacks"));
        }
        let general_names = general.map_or_else(Vec::new, |node| self.names_in(node));
        let mut stated: Fallbacks<'a> = own
            .iter()
            .map(|(name, node)| (*name, self.names_in(node)))
            .collect();
        stated.retain(|_, names| !names.is_empty());
        let with_own = Vec::from_iter(stated.keys().copied());
        for name in self.order.clone() {
            let on_refusal = self.on_refusal(root, name);
            stated.entry(name).or_default().extend(on_refusal);
        }
        let everywhere = self.chain(None, &general_names, &stated);
        for name in self.order.clone() {
            let own = own.iter().find(|(model, _)| *model == name);
            let fallbacks = self.chain(Some(name), &stated[name], &stated);
            let Some(mut rule) = self.routes(name, fallbacks) else {
                continue;
            };
            if !with_own.contains(&name) {
                rule.fallbacks.retain(|it| !everywhere.contains(it));
                rule.fallbacks = [everywhere.clone(), rule.fallbacks].concat();
            }
            let at = own.map_or(&root.at, |(_, node)| &node.at).clone();
            self.plan.rules.push((at, rule));
        }
        for (name, node) in own {
            let is_entry = self.groups.contains_key(name);
            if let Some(full) = self.by_wildcard(name).filter(|_| !is_entry) {
                let names = stated.get(name).map_or(&[][..], Vec::as_slice);
                let fallbacks = self.chain(Some(name), names, &stated);
                self.plan
                    .rules
                    .push((node.at.clone(), by_full_name(name, &full, fallbacks)));
            }
        }
        if let Some(node) = general.filter(|_| !everywhere.is_empty()) {
            let rule = Rule {
                name: "fallbacks".to_owned(),
                scope: "global",
                priority: LAST,
                when: "true".to_owned(),
                targets: vec![Target {
                    weight: 1,
                    ..Target::default()
                }],
                fallbacks: everywhere,
                ..Rule::default()
            };
            self.plan.rules.push((node.at.clone(), rule));
        }
    }

    /// Returns the full names of the models in `names`, each followed by its own fallbacks, without `failed`.
    /// Tyr does not follow fallbacks of fallbacks, so one rule must list the whole chain.
    fn chain(
        &self,
        failed: Option<&'a str>,
        names: &[&'a str],
        stated: &Fallbacks<'a>,
    ) -> Vec<String> {
        let mut tried = Vec::from_iter(failed);
        follow(names, stated, 0, &mut tried);
        let others = tried.into_iter().filter(|name| Some(*name) != failed);
        let mut models = Vec::new();
        for choice in others.flat_map(|name| self.choices(name)) {
            if !models.contains(&choice) {
                models.push(choice);
            }
        }
        models
    }

    /// Returns the fallbacks that a model has for long prompts and refused content.
    fn on_refusal(&mut self, root: &'a SourceNode, name: &str) -> Vec<&'a str> {
        let mut names = Vec::new();
        let sections = SECTIONS.iter().filter_map(|section| root.field(section));
        let items = sections
            .flat_map(|section| ON_REFUSAL.iter().flat_map(|(list, _)| section.items(list)));
        for targets in items.filter_map(|item| item.field(name)) {
            let why = "a model has one list of fallbacks in Tyr, which also follows other failures; \
                       `retries.rules` gets OpenAI's codes of this refusal, for all models";
            self.notes.at(&targets.at, why);
            names.extend(self.names_in(targets));
        }
        names
    }

    /// Returns the imported models in a list of fallbacks, with aliases replaced by their models.
    fn names_in(&mut self, node: &'a SourceNode) -> Vec<&'a str> {
        let mut names = Vec::new();
        let one = std::slice::from_ref(node);
        let items = match node.as_items() {
            [] => one,
            items => items,
        };
        for item in items {
            let name = item.as_text().or_else(|| item.text("model"));
            let alias = self.aliases.iter().find(|(alias, _)| Some(*alias) == name);
            let name = alias.map(|(_, model)| *model).or(name);
            match name.filter(|name| !self.choices(name).is_empty()) {
                Some(name) => names.push(name),
                None => {
                    let why = "not imported: no imported model has this name";
                    self.notes.add(item, why);
                }
            }
        }
        names
    }
}
