//! Parameters, headers, guardrails, the cache and stored prompts.

use gateway_content::parameters::ParameterRules;
use serde_json::{Map, Value};

use super::LiteLlmImport;
use super::entry::{ModelListEntry, has_pattern};
use crate::address::is_private;
use crate::names::{Alphabet, NameAllocator};
use crate::plan::Network;
use crate::secret::may_be_secret;
use crate::source::SourceNode;
use crate::yaml::{Block, YamlValue, plain, present, text};

/// The settings of an entry that LiteLLM sends to the provider unless the client sets them.
const PARAMETERS: [&str; 19] = [
    "chat_template_kwargs",
    "dimensions",
    "frequency_penalty",
    "max_completion_tokens",
    "max_tokens",
    "min_p",
    "n",
    "presence_penalty",
    "reasoning_effort",
    "repetition_penalty",
    "safety_settings",
    "seed",
    "service_tier",
    "stop",
    "store",
    "temperature",
    "thinking",
    "top_k",
    "top_p",
];
const DEFAULT_CACHE_SECONDS: u64 = 600;

/// Body fields that LiteLLM's clients send for the gateway itself, and that providers refuse.
const CLIENT_FIELDS: [&str; 22] = [
    "allowed_openai_params",
    "api_base",
    "api_key",
    "cache",
    "caching",
    "content_policy_fallbacks",
    "context_window_fallbacks",
    "disable_fallbacks",
    "drop_params",
    "fallbacks",
    "guardrails",
    "litellm_call_id",
    "litellm_metadata",
    "litellm_session_id",
    "litellm_trace_id",
    "metadata",
    "mock_response",
    "no-log",
    "num_retries",
    "stream_timeout",
    "tags",
    "timeout",
];

impl<'a> LiteLlmImport<'a> {
    /// Adds what belongs to the provider. The models of a pattern have no entry of their own.
    pub(super) fn add_request_changes(
        &mut self,
        entry: &ModelListEntry<'a>,
        source: &str,
        network: &mut Network,
    ) {
        if let Some(headers) = entry
            .field("extra_headers")
            .or_else(|| entry.field("headers"))
        {
            network.headers = self.notes.headers(headers.as_entries(), source);
        }
        let drops = self
            .settings
            .and_then(|it| it.flag("drop_params"))
            .filter(|it| *it);
        let own = has_pattern(entry.name).then_some(entry);
        network.parameters = parameters_with(own, &CLIENT_FIELDS, drops);
    }

    pub(super) fn content(&mut self, root: &'a SourceNode) {
        let mut names = NameAllocator::default();
        for node in root.items("guardrails") {
            if self.guardrail(node, &mut names).is_none() {
                let why = "the guardrail is not imported, so it checks nothing: use `type: builtin`, or put its service behind `type: generic`";
                self.notes.add(node, why);
            }
        }
        if let Some(settings) = self.settings.filter(|it| it.flag("cache") == Some(true)) {
            let options = settings.field("cache_params");
            // Many files turn the cache on only to share limits through Redis.
            let is_off = options.is_some_and(|it| {
                it.peek("mode") == Some("default_off")
                    || it
                        .texts("supported_call_types")
                        .is_some_and(|it| it.is_empty())
            });
            let seconds = options
                .and_then(|it| it.whole("ttl"))
                .unwrap_or(DEFAULT_CACHE_SECONDS)
                .min(365 * 86_400);
            if let Some(node) = settings.field("cache").filter(|_| !is_off) {
                self.plan
                    .cache_for_all_keys(self.notes, node, &format!("{seconds}s"));
            }
        }
        if let Some(general) = root
            .field("general_settings")
            .filter(|it| it.flag("store_prompts_in_spend_logs") == Some(true))
        {
            self.plan.log_content_of_all_keys(self.notes, general);
        }
    }

    fn guardrail(&mut self, node: &'a SourceNode, names: &mut NameAllocator) -> Option<()> {
        let options = node.field("litellm_params")?;
        let source_name = node.text("guardrail_name")?;
        let name = names.fit(source_name, Alphabet::Any, |_| true);
        let modes = options
            .texts("mode")
            .or_else(|| Some(vec![options.text("mode")?]))?;
        let (action, fields) = match options.text("guardrail")? {
            "hide-secrets" => (
                "mask",
                vec![("type", plain("builtin")), ("detect", plain("[secret]"))],
            ),
            "generic_guardrail_api" => ("mask", self.generic(options, &name)?),
            "bedrock" => (
                "mask",
                self.plan.bedrock_guardrail(
                    options.field("guardrailIdentifier")?,
                    options.text("guardrailVersion"),
                )?,
            ),
            "openai_moderation" => {
                let provider = self
                    .plan
                    .providers
                    .iter()
                    .find(|it| it.base_url.starts_with("https://api.openai.com/"))?;
                let mut fields = vec![
                    ("type", plain("openai_moderation")),
                    ("provider", text(&provider.name)),
                ];
                fields.extend(options.text("model").map(|it| ("model", text(it))));
                ("block", fields)
            }
            _ => return None,
        };
        if modes
            .iter()
            .any(|it| !it.ends_with("_call") && *it != "logging_only")
        {
            self.notes.at(
                &node.at,
                "its `mode` is unknown: review `check` and `action`",
            );
        }
        let check = match modes.iter().filter(|it| it.starts_with("post_")).count() {
            0 => &["request"][..],
            all if all == modes.len() => &["response"],
            _ => &["request", "response"],
        };
        let is_global = options.flag("default_on") == Some(true);
        if !is_global {
            self.notes.at(
                &node.at,
                "clients cannot choose a guardrail: add this one to `guardrails` of keys or teams",
            );
        }
        self.plan.add_guardrail(
            &name,
            check,
            if modes == ["logging_only"] {
                "log"
            } else {
                action
            },
            is_global,
            fields,
        );
        self.guardrail_names.insert(source_name.to_owned(), name);
        Some(())
    }

    fn generic(
        &mut self,
        options: &'a SourceNode,
        name: &str,
    ) -> Option<Vec<(&'static str, YamlValue)>> {
        let url = self
            .notes
            .address(options.field("api_base")?, &[name, "url"])?;
        (url.starts_with("http") || url.starts_with("env.")).then_some(())?;
        let may_be_private = url.starts_with("env.") || is_private(&url);
        let api_key = options.field("api_key");
        let api_key = api_key.map(|it| self.notes.secret(it, &[name, "key"]));
        let fails_open = options.text("unreachable_fallback") == Some("fail_open");
        let own = options
            .entries("additional_provider_specific_params")
            .iter()
            .map(|(name, node)| (&**name, node));
        let flag = |is_set: bool| is_set.then(|| plain(true));
        Some(present([
            ("type", Some(plain("generic"))),
            ("url", Some(text(url))),
            ("allow_private_addresses", flag(may_be_private)),
            ("api_key", api_key.map(text)),
            ("fail_open", flag(fails_open)),
            ("parameters", values(own, |_| true)),
        ]))
    }
}

/// Returns `parameters` for an entry. `drops` applies unless it has `drop_params` itself.
pub(super) fn parameters(entry: &ModelListEntry<'_>) -> Block {
    parameters_with(Some(entry), &[], None)
}

fn parameters_with(
    entry: Option<&ModelListEntry<'_>>,
    removed: &[&str],
    drops: Option<bool>,
) -> Block {
    let field = |name: &str| entry?.field(name);
    let named = PARAMETERS
        .into_iter()
        .filter_map(|name| Some((name, field(name)?)));
    let extra = field("extra_body")
        .map_or(&[][..], SourceNode::as_entries)
        .iter()
        .map(|(name, node)| (&**name, node));
    let is_allowed = |defaults: &Map<_, _>, remove: &[String]| {
        ParameterRules::new(defaults, &Map::new(), remove).is_ok()
    };
    let remove = field("additional_drop_params")
        .map_or(&[][..], SourceNode::as_items)
        .iter();
    let remove = remove.filter(|it| {
        it.peek_text()
            .is_some_and(|it| !it.contains('[') && is_allowed(&Map::new(), &[it.to_owned()]))
    });
    let own = field("drop_params")
        .and_then(|node| node.peek_json().as_bool().inspect(|_| node.mark_all_read()));
    let mut block = Block::default();
    block
        .put_some(
            "defaults",
            values(named.chain(extra), |it| is_allowed(it, &[])),
        )
        .put_line(
            "remove",
            &Vec::from_iter(
                remove
                    .filter_map(SourceNode::as_text)
                    .chain(removed.iter().copied()),
            ),
        )
        .put_some("drop_refused", own.or(drops).map(plain));
    block
}

/// Returns fields as one mapping. What is left out stays unread, and so gets a note.
fn values<'a>(
    fields: impl Iterator<Item = (&'a str, &'a SourceNode)>,
    is_allowed: impl Fn(&Map<String, Value>) -> bool,
) -> Option<YamlValue> {
    let mut all = Map::new();
    for (name, node) in fields {
        let value = node.peek_json();
        let one = Map::from_iter([(name.to_owned(), value.clone())]);
        if !has_secret(name, &value) && is_allowed(&one) {
            node.mark_all_read();
            all.extend(one);
        }
    }
    (!all.is_empty()).then(|| plain(Value::from(all)))
}

fn has_secret(name: &str, value: &Value) -> bool {
    match value {
        Value::String(text) => may_be_secret(name, text),
        Value::Array(items) => items.iter().any(|it| has_secret(name, it)),
        Value::Object(fields) => fields.iter().any(|(name, it)| has_secret(name, it)),
        _ => false,
    }
}
