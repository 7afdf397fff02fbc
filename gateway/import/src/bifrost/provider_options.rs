//! Settings of a provider besides its address and keys: paths, protocols and concurrency.

use super::BifrostImport;
use crate::address::{Layout, base_url};
use crate::plan::Limits;
use crate::source::SourceNode;
use crate::yaml::{YamlValue, plain};

/// Types of requests, each with its path below `base_url` in Tyr.
const PATHS: [(&str, &str); 9] = [
    ("chat_completion", "/chat/completions"),
    ("responses", "/responses"),
    ("text_completion", "/completions"),
    ("embedding", "/embeddings"),
    ("speech", "/audio/speech"),
    ("transcription", "/audio/transcriptions"),
    ("image_generation", "/images/generations"),
    ("rerank", "/rerank"),
    ("list_models", "/models"),
];

/// The same for Anthropic's protocol.
const ANTHROPIC_PATHS: [(&str, &str); 2] = [
    ("chat_completion", "/v1/messages"),
    ("responses", "/v1/messages"),
];

/// How long a request waits for its turn. Bifrost has no bound.
const QUEUE_TIMEOUT: &str = "60s";

/// Returns the `base_url` that gives the paths in `request_path_overrides`. The first type of request
/// decides. Overrides that do not fit it stay unread, so that they get a note.
pub(super) fn overridden_url(provider: &SourceNode, kind: &str) -> Option<String> {
    let overrides = provider.find("custom_provider_config.request_path_overrides")?;
    let origin = provider
        .find("network_config.base_url")
        .and_then(SourceNode::peek_text);
    let origin = origin.unwrap_or_default().trim_end_matches('/');
    let paths = match kind {
        "openai" => &PATHS[..],
        "anthropic" => &ANTHROPIC_PATHS[..],
        _ => return None,
    };
    let base_of = |path: &str, end: &str| {
        let full = if path.contains("://") {
            path.to_owned()
        } else {
            format!("{origin}/{}", path.trim_start_matches('/'))
        };
        base_url(
            full.trim_end_matches('/').strip_suffix(end)?,
            Layout::OpenAi,
        )
    };
    let mut chosen = None;
    for (request, end) in paths {
        for field in [(*request).to_owned(), format!("{request}_stream")] {
            let Some(base) = overrides.peek(&field).and_then(|path| base_of(path, end)) else {
                continue;
            };
            // Tyr never asks for the list of models, so it must not move the other paths.
            if *request == "list_models" || *chosen.get_or_insert_with(|| base.clone()) == base {
                overrides.mark_read(&[&field]);
            }
        }
    }
    chosen
}

impl BifrostImport<'_> {
    /// Applies the settings of `node` to one of the providers that it has become.
    pub(super) fn provider_options(&mut self, node: &SourceNode, index: usize) {
        let provider = &mut self.plan.providers[index];
        if let Some(headers) = node.find("network_config.extra_headers") {
            provider.network.headers = self.notes.headers(headers.as_entries(), &provider.name);
        }
        let options = &mut provider.network.options;
        if node
            .field("network_config")
            .and_then(|it| it.flag("enforce_http2"))
            == Some(true)
        {
            options.push(("http2", "prior_knowledge"));
        }
        let allowed = node
            .find("custom_provider_config.allowed_requests")
            .filter(|_| provider.kind == "openai");
        if allowed.is_some_and(|it| {
            ["responses", "responses_stream"]
                .iter()
                .all(|kind| it.flag(kind) != Some(true))
        }) {
            options.push(("responses_api", "false"));
        }
        let Some(sizes) = node.field("concurrency_and_buffer_size") else {
            return;
        };
        let Some(most) = sizes.whole("concurrency").filter(|most| *most > 0) else {
            return;
        };
        let mut limits = Limits::default();
        limits.rate_of("concurrent", most, None);
        if let Some(waiting) = sizes.whole("buffer_size").filter(|it| *it > 0) {
            let queue = vec![("max", plain(waiting)), ("timeout", plain(QUEUE_TIMEOUT))];
            limits.set_option("queue", &YamlValue::Pairs(queue));
        }
        provider.limits.append(limits);
        self.notes.at(
            &sizes.at,
            "the limit applies to all nodes together, and a stream counts until its end",
        );
    }
}
