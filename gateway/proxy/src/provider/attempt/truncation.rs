//! Refuses a prompt that a model server would cut without an error, as Ollama does.
//!
//! Ollama reports the context of a model only while that is loaded. If a long prompt were refused by
//! the default length, nothing would ever load the model. So Tyr has the server load it first, which
//! the request would have waited for anyway.

use std::time::Duration;

use gateway_net::upstream::{SendProgress, Upstream};
use gateway_protocol::conversation::TranslationError;
use gateway_protocol::vendor::Truncation;
use policy::Model;
use serde_json::json;

use super::OutgoingRequest;
use crate::operator::model_list;
use crate::provider::context_window;

/// The longest wait for a model to load.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns how the server of a model cuts prompts; `None` if it refuses long ones itself.
pub(crate) fn of(upstream: &Upstream) -> Option<&'static Truncation> {
    upstream.config.server?.truncation.as_ref()
}

/// Fails if the prompt is longer than the model's context.
pub(super) async fn check(
    upstream: &Upstream,
    truncation: &Truncation,
    model: &Model,
    outgoing: &OutgoingRequest<'_>,
) -> Result<(), TranslationError> {
    let excess = |context| context_window::excess(outgoing.body, outgoing.facts, context);
    let context = context_window::checked(model, outgoing.endpoint);
    let Some(mut context) = context.filter(|_| !outgoing.endpoint.counts_tokens()) else {
        return Ok(());
    };
    let Some(mut tokens) = excess(context).await else {
        return Ok(());
    };
    if model.is_context_assumed {
        let loading = load(upstream, truncation, &model.upstream_name);
        match tokio::time::timeout(LOAD_TIMEOUT, loading).await {
            Ok(Loaded::Context(reported)) => match excess(reported).await {
                Some(counted) => (tokens, context) = (counted, reported),
                None => return Ok(()),
            },
            // Let the attempt go ahead. It will not reach the server either, and reports the real cause.
            Ok(Loaded::Unreachable) => return Ok(()),
            Ok(Loaded::Unreported) | Err(_) => {}
        }
    }
    Err(TranslationError::Unsupported {
        field: "messages".to_owned(),
        reason: format!(
            "the prompt is too long: it has about {tokens} tokens, and the server would cut it to its \
             context of {context}; an operator can raise that context, or correct the model's `max_input_tokens`"
        ),
    })
}

enum Loaded {
    Context(u64),
    Unreported,
    Unreachable,
}

/// Loads a model at the first endpoint that responds.
async fn load(upstream: &Upstream, truncation: &Truncation, model: &str) -> Loaded {
    for endpoint in upstream.endpoints.iter() {
        let body = json!({"model": model, "stream": false}).to_string().into();
        let Ok(loaded) = upstream
            .post_to_server(endpoint, truncation.load_path, body)
            .await
        else {
            continue;
        };
        model_list::read_body(loaded.into_body()).await;
        let progress = SendProgress::default();
        let Ok(listed) = upstream
            .probe(endpoint, Some(""), truncation.path, &progress)
            .await
        else {
            continue;
        };
        let listed = model_list::read_body(listed.into_body())
            .await
            .unwrap_or_default();
        let tag = upstream.config.server.and_then(|it| it.default_tag);
        let tagged = format!("{model}{}", tag.unwrap_or_default());
        let mut models = listed["models"].as_array().into_iter().flatten();
        let entry = models.find(|it| it["name"] == model || it["name"] == tagged);
        let context = entry.and_then(|it| it["context_length"].as_u64());
        return context.map_or(Loaded::Unreported, Loaded::Context);
    }
    Loaded::Unreachable
}
