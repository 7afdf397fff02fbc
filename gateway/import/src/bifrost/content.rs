//! Access profiles, guardrails, the cache and the logging of content.

use std::collections::BTreeMap;

use gateway_config::file::DurationText;
use gateway_content::detector::Detector;

use super::BifrostImport;
use super::limits::Owner;
use crate::names::{Alphabet, NameAllocator};
use crate::plan::{Grant, Limits};
use crate::source::SourceNode;
use crate::yaml::{Block, YamlValue, plain, text};

/// The action of a guardrail, and the fields of its type.
type Check = (&'static str, Vec<(&'static str, YamlValue)>);

impl<'a> BifrostImport<'a> {
    pub(super) fn access_profiles(&mut self, root: &'a SourceNode) {
        let mut names = NameAllocator::default();
        for node in root.items("access_profiles") {
            let wanted = node.text("name").unwrap_or("profile");
            let name = names.take(self.notes, &node.at, wanted, Alphabet::Any);
            let mut grants = BTreeMap::new();
            for config in node
                .items("provider_configs")
                .iter()
                .filter(|_| node.flag("is_active") != Some(false))
            {
                let source = config
                    .text("provider_name")
                    .or_else(|| config.text("provider"));
                let allowed = config.texts("allowed_models").unwrap_or_default();
                let has_all =
                    config.flag("all_models_allowed") == Some(true) || allowed.contains(&"*");
                for index in self.providers_of(config, source.unwrap_or_default()) {
                    let models = (!has_all).then(|| {
                        allowed
                            .iter()
                            .filter_map(|it| self.model(config, index, it, None))
                            .collect()
                    });
                    let grant = Grant {
                        provider: self.plan.providers[index].name.clone(),
                        models,
                        weight: 1,
                        limits: self.own_limits(config),
                    };
                    grants.insert(index, grant.write());
                }
            }
            let mut block = Block::default();
            block
                .put("name", text(&name))
                .above(node.text("description").unwrap_or_default());
            self.own_limits(node)
                .write(block.put_items("providers", grants.into_values().collect()));
            self.plan.access_profiles.push(YamlValue::Block(block));
            self.owners.insert(("access profile", wanted), name);
        }
    }

    fn own_limits(&mut self, node: &'a SourceNode) -> Limits {
        self.limits(Owner::new(node, "", ""))
    }

    pub(super) fn content(&mut self, root: &'a SourceNode) {
        let mut names = NameAllocator::default();
        if let Some(config) = root.field("guardrails_config") {
            for rule in config
                .items("guardrail_rules")
                .iter()
                .filter(|it| it.flag("enabled") != Some(false))
            {
                self.guardrail_rule(rule, config.items("guardrail_providers"), &mut names);
            }
        }
        let is_cache = |it: &&SourceNode| {
            it.peek("name") == Some("semantic_cache") && it.flag("enabled") != Some(false)
        };
        if let Some(plugin) = root.items("plugins").iter().find(is_cache) {
            plugin.mark_read(&["name"]);
            let ttl = plugin
                .find("config.ttl")
                .and_then(SourceNode::as_text)
                .unwrap_or_default();
            let ttl = [ttl.to_owned(), format!("{ttl}s")]
                .into_iter()
                .find(|it| DurationText::parse(it).is_some());
            self.plan
                .cache_for_all_keys(self.notes, plugin, ttl.as_deref().unwrap_or("5m"));
        }
        // Bifrost stores content by default. Here it takes an explicit setting.
        if let Some(client) = root.field("client").filter(|it| {
            it.flag("disable_content_logging") == Some(false)
                && it.flag("enable_logging") != Some(false)
        }) {
            self.plan.log_content_of_all_keys(self.notes, client);
        }
    }

    fn guardrail_rule(
        &mut self,
        rule: &'a SourceNode,
        providers: &'a [SourceNode],
        names: &mut NameAllocator,
    ) {
        rule.mark_read(&["id", "description"]);
        if rule
            .text("cel_expression")
            .is_some_and(|it| !matches!(it.trim(), "" | "true"))
        {
            self.notes.at(&rule.at, "guardrails have no condition, so this one checks all requests; name it in keys or teams instead");
        }
        let check = match rule.text("apply_to") {
            Some("input") => &["request"][..],
            Some("output") => &["response"],
            _ => &["request", "response"],
        };
        let ids = rule.texts("provider_config_ids").unwrap_or_default();
        let used = providers.iter().filter(|it| {
            it.peek("id").is_some_and(|id| ids.contains(&id)) && it.flag("enabled") != Some(false)
        });
        for provider in used {
            provider.mark_read(&["id", "policy_name"]);
            let Some(checks) = self.checks(provider) else {
                self.notes.add(provider, "the guardrail is not imported, so it checks nothing: use `type: builtin`, or put its service behind `type: generic`");
                continue;
            };
            for (action, mut fields) in checks {
                fields.extend(
                    rule.whole("sampling_rate")
                        .filter(|it| *it < 100)
                        .map(|it| ("sample", plain(format!("0.{it:02}")))),
                );
                let name = names.fit(
                    rule.text("name").unwrap_or("guardrail"),
                    Alphabet::Any,
                    |_| true,
                );
                self.plan.add_guardrail(&name, check, action, true, fields);
            }
        }
    }

    /// A guardrail has one action, so patterns with several actions become several guardrails.
    fn checks(&self, provider: &SourceNode) -> Option<Vec<Check>> {
        let config = provider.field("config").unwrap_or(provider);
        let builtin =
            |action, field, value| (action, vec![("type", plain("builtin")), (field, value)]);
        match provider.text("provider_name")? {
            "secrets" => Some(vec![builtin(action(config), "detect", plain("[secret]"))]),
            "bedrock" => Some(vec![(
                "mask",
                self.plan.bedrock_guardrail(
                    config.field("guardrail_arn")?,
                    config.text("guardrail_version"),
                )?,
            )]),
            "regex" => {
                let mut by_action = BTreeMap::<_, Vec<_>>::new();
                for pattern in config.items("patterns") {
                    pattern.mark_read(&["description"]);
                    let flags = pattern
                        .text("flags")
                        .filter(|it| !it.is_empty())
                        .map(|it| format!("(?{it})"));
                    let regex = flags.unwrap_or_default() + pattern.text("pattern")?;
                    let name = pattern
                        .text("entity_type")
                        .filter(|it| (1..=40).contains(&it.len()))
                        .unwrap_or("pattern");
                    let name = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
                    Detector::new(&[], &[(&name, &regex)]).ok()?;
                    by_action
                        .entry(action(pattern))
                        .or_default()
                        .push(YamlValue::Pairs(vec![
                            ("name", text(name)),
                            ("regex", text(regex)),
                        ]));
                }
                Some(
                    by_action
                        .into_iter()
                        .map(|(action, all)| builtin(action, "patterns", YamlValue::Items(all)))
                        .collect(),
                )
            }
            _ => None,
        }
    }
}

fn action(node: &SourceNode) -> &'static str {
    match (node.text("action"), node.peek("redaction_mode")) {
        (Some("detect_only"), _) | (Some("redact"), Some("logs_only")) => "log",
        (Some("redact"), _) => "mask",
        _ => "block",
    }
}
