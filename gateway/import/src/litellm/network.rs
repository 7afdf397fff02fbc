//! Timeouts, retries and other settings that belong to a provider in Tyr.

use super::entry::ModelListEntry;
use super::fallback::ON_REFUSAL;
use super::settings::SECTIONS;
use super::{LiteLlmImport, deployment};
use crate::amount::{seconds, whole};
use crate::plan::Network;
use crate::secret::variable;
use crate::source::{SourceNode, Value};
use crate::yaml::{YamlValue, plain};

/// Tyr's largest `retries.max`.
const RETRIES_MAX: u64 = 10;

/// Flags of `general_settings`, each with the field of a provider and its value.
const FLAGS: [(&str, &str, &str); 3] = [
    ("cancel_on_disconnect", "on_disconnect", "cancel"),
    (
        "forward_client_headers_to_llm_api",
        "forward_identity_headers",
        "true",
    ),
    (
        "forward_llm_provider_auth_headers",
        "client_credential",
        "pass",
    ),
];

/// Fields of `retry_policy`, each with the condition of its rule. Specific ones come first.
const RETRY_POLICY: [(&str, &str, &str); 8] = [
    (
        "ContentPolicyViolationErrorRetries",
        "code",
        "[content_filter, content_policy_violation]",
    ),
    ("AuthenticationErrorRetries", "fault", "credential"),
    ("RateLimitErrorRetries", "fault", "rate_limit"),
    ("TimeoutErrorRetries", "fault", "timeout"),
    ("BadRequestErrorRetries", "status", "400"),
    ("NotFoundErrorRetries", "status", "404"),
    ("InternalServerErrorRetries", "status", "500"),
    ("ServiceUnavailableErrorRetries", "status", "503"),
];

impl<'a> LiteLlmImport<'a> {
    /// Returns the settings of all providers.
    pub(super) fn shared_network(&mut self, root: &'a SourceNode) -> Network {
        let first = |names: [&str; 2]| {
            let mut sections = SECTIONS.iter().zip(names);
            sections.find_map(|(section, name)| root.field(section)?.field(name))
        };
        let number = |names| first(names).and_then(SourceNode::as_number);
        let pause = root
            .field("router_settings")
            .and_then(|it| it.whole("retry_after"));
        let mut network = Network {
            first_byte: number(["timeout", "request_timeout"]).and_then(seconds),
            stream_first_byte: number(["stream_timeout"; 2]).and_then(seconds),
            retries: number(["num_retries"; 2]).and_then(whole),
            backoff_min: pause
                .filter(|it| *it > 0)
                .map(|it| it.saturating_mul(1_000)),
            ca: root.find("litellm_settings.ssl_verify").and_then(pem_file),
            identity: root
                .find("litellm_settings.ssl_certificate")
                .and_then(pem_file),
            ..Network::default()
        };
        for (flag, field, word) in FLAGS {
            if root.field("general_settings").and_then(|it| it.flag(flag)) == Some(true) {
                network.options.push((field, word));
            }
        }
        for (field, codes) in ON_REFUSAL {
            if first([field; 2]).is_some_and(|list| !list.as_items().is_empty()) {
                network
                    .retry_rules
                    .push(retry_rule("code", codes, "next_choice"));
            }
        }
        if let Some(policy) = root.find("router_settings.retry_policy") {
            let why = "Tyr has one number of retries for all errors: the largest applies, and 0 leads \
                       to the next choice";
            self.notes.at(&policy.at, why);
            network.retries = network.retries.max(policy.whole("DefaultRetries"));
            for (field, condition, value) in RETRY_POLICY {
                let Some(count) = policy.whole(field) else {
                    continue;
                };
                let action = if count == 0 { "next_choice" } else { "retry" };
                network
                    .retry_rules
                    .push(retry_rule(condition, value, action));
                network.retries = network.retries.max(Some(count).filter(|it| *it > 0));
            }
        }
        network
    }

    /// Returns the shared settings, with those of the entry in their place.
    pub(super) fn network_of(&self, entry: &ModelListEntry<'a>) -> Network {
        let mut shared = self.network.clone();
        let duration = |name| entry.number(name).and_then(seconds);
        let retries = ["max_retries", "num_retries"]
            .iter()
            .find_map(|it| deployment::whole(entry, it));
        let by_name = entry
            .text("model")
            .is_some_and(|it| it.contains("openai/chat_completions/"));
        let by_flag = entry
            .field("use_chat_completions_api")
            .inspect(|it| it.mark_all_read());
        if by_name || by_flag.is_some_and(|it| matches!(it.value, Value::Bool(true))) {
            shared.options.push(("responses_api", "false"));
        }
        Network {
            first_byte: duration("timeout")
                .or_else(|| duration("request_timeout"))
                .or(shared.first_byte),
            stream_first_byte: duration("stream_timeout").or(shared.stream_first_byte),
            retries: retries.or(shared.retries).map(|most| most.min(RETRIES_MAX)),
            ca: entry.field("ssl_verify").and_then(pem_file).or(shared.ca),
            ..shared
        }
    }
}

fn retry_rule(condition: &'static str, value: &str, action: &str) -> YamlValue {
    YamlValue::Pairs(vec![(condition, plain(value)), ("action", plain(action))])
}

/// Returns a reference to a PEM file. `ssl_verify` may also be a flag.
fn pem_file(node: &SourceNode) -> Option<String> {
    let is_path = node.peek_text()?.contains(['/', '.']) && variable(node).is_none();
    is_path.then(|| format!("file.{}", node.as_text().unwrap_or_default()))
}
