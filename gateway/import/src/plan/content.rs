//! Guardrails, the cache and the content log, as both sources have them.

use super::ImportPlan;
use crate::source::{Notes, SourceNode};
use crate::yaml::{Block, YamlValue, plain, text};

impl ImportPlan {
    /// Adds a guardrail with the fields of its type. Both sources let pass what they cannot read.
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
        for (name, value) in fields {
            block.put(name, value);
        }
        block.put_line("check", check).put("action", plain(action));
        block.put_some("global", is_global.then(|| plain(true)));
        block
            .put_line("allow_unchecked", &["media", "tokens", "realtime"])
            .beside("remove this to refuse what cannot be checked");
        self.guardrails.push(YamlValue::Block(block));
    }

    /// The fields of a guardrail at Bedrock; `None` if no provider has the credentials for it.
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
