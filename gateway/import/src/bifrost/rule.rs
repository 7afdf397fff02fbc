//! `governance.routing_rules`.

use super::BifrostImport;
use crate::amount::shares;
use crate::names::{Alphabet, NameAllocator};
use crate::plan::{Rule, Target};
use crate::source::SourceNode;

impl<'a> BifrostImport<'a> {
    pub(super) fn rules(&mut self, nodes: &'a [SourceNode]) {
        let mut names = NameAllocator::default();
        for node in nodes {
            let wanted = node.text("name").unwrap_or("rule");
            let name = names.take(self.notes, &node.at, wanted, Alphabet::Any);
            node.mark_read(&["id"]);
            let Some((scope, subject)) = self.scope(node) else {
                continue;
            };
            let rule = Rule {
                name,
                comment: node.text("description").unwrap_or_default().to_owned(),
                scope,
                subject,
                priority: self.priority(node),
                when: self.condition(node),
                targets: self.targets(node),
                fallbacks: self.fallbacks(node),
                chain: node.flag("chain_rule").unwrap_or(false),
                disabled: node.flag("enabled") == Some(false),
            };
            if rule.targets.is_empty() {
                self.notes
                    .add(node, "the rule is not imported: it has no valid target")
            } else {
                self.plan.rules.push((node.at.clone(), rule))
            }
        }
    }

    /// Returns the scope and subject of a rule. If they are unknown, adds a note and
    /// returns `None`.
    fn scope(&mut self, node: &'a SourceNode) -> Option<(&'static str, Option<String>)> {
        let written = node.text("scope").unwrap_or("global");
        let scope = match written {
            "global" => {
                node.mark_read(&["scope_id"]);
                return Some(("global", None));
            }
            "customer" => "customer",
            "team" => "team",
            "virtual_key" => "virtual_key",
            "user" => "user",
            _ => {
                self.notes
                    .add(node, "the rule is not imported: Tyr has no such scope");
                return None;
            }
        };
        let id = node.text("scope_id").unwrap_or_default();
        let subject = match scope {
            "user" => Some(id.to_owned()),
            _ => self.owners.get(&(scope, id)).cloned(),
        };
        if subject.is_none() {
            self.notes.add(
                node,
                format!("the rule is not imported: its {scope} does not exist"),
            );
        }
        subject.map(|subject| (scope, Some(subject)))
    }

    fn priority(&mut self, node: &'a SourceNode) -> u64 {
        let Some(field) = node.field("priority") else {
            return 0;
        };
        let then = "the priority is 0";
        let priority = node.whole("priority");
        if priority.is_none() {
            self.notes.add_invalid(field, "a whole number from 0", then);
        }
        priority.unwrap_or(0)
    }

    /// Returns the condition, with ids replaced by names.
    fn condition(&mut self, node: &'a SourceNode) -> String {
        let text = node.text("cel_expression").unwrap_or_default().trim();
        if text.is_empty() {
            return "true".to_owned();
        }
        let mut when = text.to_owned();
        let mut replaced = Vec::new();
        for ((_, id), name) in &self.owners {
            for quote in ['"', '\''] {
                let literal = format!("{quote}{id}{quote}");
                let plain = !name.contains(['"', '\'', '\\']);
                if id != name && plain && when.contains(&literal) {
                    when = when.replace(&literal, &format!("{quote}{name}{quote}"));
                    replaced.push(name.clone());
                }
            }
        }
        if let Some(field) = node.field("cel_expression")
            && !replaced.is_empty()
        {
            let names = replaced.join("`, `");
            self.notes
                .at(&field.at, format!("ids are replaced by names: `{names}`"));
        }
        when
    }

    fn targets(&mut self, rule: &'a SourceNode) -> Vec<Target> {
        let nodes = rule.items("targets");
        let weights = nodes.iter().map(|node| self.weight(node, "1"));
        let weights: Vec<String> = weights.collect();
        let mut targets = Vec::new();
        for (node, weight) in nodes.iter().zip(shares(&weights)) {
            let mut model = node.text("model").map(str::to_owned);
            let provider = match node.text("provider") {
                None => None,
                Some(name) => match self.target_provider(node, name) {
                    Some(index) => Some(index),
                    None => continue,
                },
            };
            if let (Some(provider), Some(name)) = (provider, &model) {
                model = self.model(node, provider, name, None);
            }
            let key = node
                .text("provider_key_name")
                .or_else(|| node.text("key_id"));
            let known = key.and_then(|key| self.credentials.get(key));
            let mut known = known.into_iter().flatten();
            let known = known.find(|(at, _)| provider.is_none_or(|provider| provider == *at));
            let known = known.map(|(at, key)| self.plan.providers[*at].keys[*key].name.clone());
            if key.is_some() && known.is_none() {
                let why = "the credential is not imported: Tyr uses any credential of the provider";
                self.notes.at(&node.at, why);
            }
            targets.push(Target {
                provider: provider.map(|index| self.plan.providers[index].name.clone()),
                model,
                key: known,
                weight,
            });
        }
        targets
    }

    fn target_provider(&mut self, node: &'a SourceNode, name: &str) -> Option<usize> {
        let providers = self.providers_of(node, name);
        if providers.len() > 1 {
            self.notes.at(
                &node.at,
                "the provider has several addresses; requests go only to the first",
            );
        }
        providers.first().copied()
    }

    /// Returns the fallbacks as `provider/model`. The source has texts or mappings.
    fn fallbacks(&mut self, rule: &'a SourceNode) -> Vec<String> {
        let mut fallbacks = Vec::new();
        for node in rule.items("fallbacks") {
            let pair = match node.as_text() {
                Some(text) => text.split_once('/'),
                None => node.text("provider").zip(node.text("model")),
            };
            let Some((provider, model)) = pair else {
                self.notes.add(
                    node,
                    "not imported: a fallback needs a provider and a model",
                );
                continue;
            };
            if let Some(index) = self.target_provider(node, provider) {
                let model = self.model(node, index, model, None);
                let provider = &self.plan.providers[index].name;
                fallbacks.extend(model.map(|model| format!("{provider}/{model}")));
            }
        }
        fallbacks
    }
}
