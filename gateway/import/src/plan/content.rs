//! Writes the guardrails, the cache and the content log that Bifrost and LiteLLM have in common.

use super::{Grant, ImportPlan};
use crate::source::{Notes, SourceNode};
use crate::yaml::{Block, YamlValue, plain, text};

impl ImportPlan {
    /// Adds a guardrail. It allows content that cannot be checked, as Bifrost and LiteLLM do.
    pub(crate) fn add_guardrail(
        &mut self,
        name: &str,
        check: &[&str],
        action: &str,
        is_global: bool,
        fields: Vec<(&'static str, YamlValue)>,
    ) {
        let mut block = Block::default();
        block.put("name", text(name));
        for (field, value) in fields {
            if let ("provider", YamlValue::Text(provider)) = (field, &value) {
                let named_as = (!is_global).then(|| name.to_owned());
                self.guardrail_providers.push((provider.clone(), named_as));
            }
            block.put(field, value);
        }
        block.put_line("check", check).put("action", plain(action));
        block.put_some("global", is_global.then(|| plain(true)));
        block
            .put_line("allow_unchecked", &["media", "tokens", "realtime"])
            .beside("remove this to refuse what cannot be checked");
        self.guardrails.push(YamlValue::Block(block));
    }

    /// Grants keys and their owners the providers that their guardrails call, because Bifrost and LiteLLM
    /// allow those calls. The grants include no models.
    pub(crate) fn grant_providers_of_guardrails(
        &mut self,
        guardrails: &[(String, Option<String>)],
    ) {
        for (provider, name) in guardrails {
            let grant = |grants: &mut Vec<Grant>| {
                if !grants.is_empty() && grants.iter().all(|it| it.provider != *provider) {
                    grants.push(Grant {
                        models: Some(Vec::new()),
                        ..Grant::new(provider)
                    });
                }
            };
            let applies = |named: &[String]| name.as_ref().is_none_or(|name| named.contains(name));
            for key in &mut self.keys {
                let team = self
                    .teams
                    .iter_mut()
                    .find(|it| key.team.as_ref() == Some(&it.name));
                let customer = key
                    .customer
                    .clone()
                    .or_else(|| team.as_ref()?.customer.clone());
                let customer = self
                    .customers
                    .iter_mut()
                    .find(|it| customer.as_ref() == Some(&it.name));
                let owners = Vec::from_iter(team.into_iter().chain(customer));
                if applies(&key.guardrails) || owners.iter().any(|it| applies(&it.guardrails)) {
                    grant(&mut key.grants);
                    owners
                        .into_iter()
                        .filter_map(|it| it.providers.as_mut())
                        .for_each(grant);
                }
            }
        }
    }

    /// Returns the fields of a Bedrock guardrail. Returns `None` if no Bedrock provider was imported, or if
    /// the id or the version is invalid.
    pub(crate) fn bedrock_guardrail(
        &self,
        id: &SourceNode,
        version: Option<&str>,
    ) -> Option<Vec<(&'static str, YamlValue)>> {
        let provider = self.providers.iter().find(|it| it.kind == "bedrock")?;
        let version = version.unwrap_or("DRAFT");
        (version == "DRAFT" || version.parse::<u32>().is_ok()).then_some(())?;
        let id = id.as_text()?.replace("os.environ/", "env.");
        Some(vec![
            ("type", plain("bedrock")),
            ("provider", text(&provider.name)),
            ("id", text(id)),
            ("version", text(version)),
        ])
    }

    pub(crate) fn cache_for_all_keys(&mut self, notes: &mut Notes, node: &SourceNode, ttl: &str) {
        notes.at(
            &node.at,
            "each node caches identical requests in memory, separately for each key and end user",
        );
        self.keys
            .iter_mut()
            .for_each(|key| key.cache_ttl = Some(ttl.to_owned()));
    }

    pub(crate) fn log_content_of_all_keys(&mut self, notes: &mut Notes, node: &SourceNode) {
        self.keys.iter_mut().for_each(|key| key.log_content = true);
        if self.encryption_keys.is_empty() {
            let why = "32 or more random characters, which encrypt the content log";
            self.encryption_keys
                .push(notes.missing_secret(node, &["encryption_key"], why));
        }
    }
}
