//! Paths that name the model: those of Azure's and Google's SDKs.

use super::percent_decoded;
use crate::protocol::{Endpoint, gemini};
use crate::proxy::rewrite::PathModel;

/// `/deployments/{model}/chat/completions` and the like, as Azure's SDKs append them to `/openai`.
pub(super) fn deployment(path: &str) -> Option<(Endpoint, PathModel)> {
    let (name, rest) = path.strip_prefix("/deployments/")?.split_once('/')?;
    let endpoint = match rest {
        "chat/completions" => Endpoint::ChatCompletions,
        "completions" => Endpoint::Completions,
        "embeddings" => Endpoint::Embeddings,
        "images/generations" => Endpoint::ImageGenerations,
        "images/edits" => Endpoint::ImageEdits,
        "images/variations" => Endpoint::ImageVariations,
        "audio/speech" => Endpoint::Speech,
        "audio/transcriptions" => Endpoint::Transcriptions,
        "audio/translations" => Endpoint::Translations,
        "moderations" => Endpoint::Moderations,
        "rerank" => Endpoint::Rerank,
        _ => return None,
    };
    let name = percent_decoded(name)?;
    Some((
        endpoint,
        PathModel {
            name,
            stream: false,
        },
    ))
}

/// `/v1beta/models/{model}:generateContent` and Google's other methods.
pub(super) fn google_method(path: &str) -> Option<(Endpoint, PathModel)> {
    let (name, method) = below_version(path)?.strip_prefix('/')?.rsplit_once(':')?;
    let (endpoint, stream) = gemini::endpoint_of_method(method)?;
    let name = percent_decoded(name)?;
    Some((endpoint, PathModel { name, stream }))
}

/// Returns what follows `/v1beta/models` or that of another version.
pub(super) fn below_version(path: &str) -> Option<&str> {
    let versions = ["/v1beta/models", "/v1alpha/models", "/v1/models"];
    versions.iter().find_map(|prefix| path.strip_prefix(prefix))
}
