//! Tests of `route`.

use super::*;

#[track_caller]
fn check(
    method: Method,
    path: &str,
    version: bool,
    target: RequestTarget,
    protocol: ClientProtocol,
) {
    let mut headers = HeaderMap::new();
    if version {
        headers.insert("anthropic-version", http::HeaderValue::from_static("x"));
    }
    assert_eq!(
        route(&method, path, &headers),
        RouteMatch {
            target,
            protocol,
            named: None
        },
        "{method} {path}"
    );
}

#[test]
#[rustfmt::skip]
fn paths() {
    use ApiOperation::{ChatCompletions, CountTokens, Messages};
    use ClientProtocol::{Anthropic, OpenAi};
    let post = || Method::POST;
    let get = || Method::GET;
    check(post(), "/v1/chat/completions", false, RequestTarget::Upstream(ChatCompletions), OpenAi);
    check(post(), "/openai/v1/chat/completions", false, RequestTarget::Upstream(ChatCompletions), OpenAi);
    check(post(), "/v1/chat/completions", true, RequestTarget::Upstream(ChatCompletions), OpenAi);
    check(post(), "/v1/messages", false, RequestTarget::Upstream(Messages), Anthropic);
    check(post(), "/anthropic/v1/messages/count_tokens", false, RequestTarget::Upstream(CountTokens), Anthropic);
    for (path, endpoint) in [
        ("/v1/moderations", ApiOperation::Moderations),
        ("/v1/images/generations", ApiOperation::ImageGenerations),
        ("/openai/v1/images/edits", ApiOperation::ImageEdits),
        ("/v1/images/variations", ApiOperation::ImageVariations),
        ("/v1/audio/speech", ApiOperation::Speech),
        ("/v1/audio/transcriptions", ApiOperation::Transcriptions),
        ("/openai/v1/audio/translations", ApiOperation::Translations),
        ("/v1/rerank", ApiOperation::Rerank),
        ("/v2/rerank", ApiOperation::Rerank),
    ] {
        check(post(), path, false, RequestTarget::Upstream(endpoint), OpenAi);
    }
    check(post(), "/mcp/", false, RequestTarget::Mcp(None), OpenAi);
    check(get(), "/v1/models", false, RequestTarget::Models, OpenAi);
    check(get(), "/v1/models", true, RequestTarget::Models, Anthropic);
    check(get(), "/anthropic/v1/models", false, RequestTarget::Models, Anthropic);
    check(get(), "/v1/models/openai%2Fgpt-4o", false, RequestTarget::Model("openai/gpt-4o".into()), OpenAi);
    check(get(), "/v1/models/openai/gpt-4o", false, RequestTarget::Model("openai/gpt-4o".into()), OpenAi);
    check(get(), "/v1/usage", false, RequestTarget::Usage, OpenAi);
    check(Method::HEAD, "/anthropic/v1/usage", false, RequestTarget::Usage, Anthropic);
    check(post(), "/v1/usage", false, RequestTarget::WrongMethod { allow: "GET, HEAD" }, OpenAi);
    check(get(), "/health", false, RequestTarget::Health, OpenAi);
    check(get(), "/openai/health", false, RequestTarget::Health, OpenAi);
    check(Method::HEAD, "/anthropic", false, RequestTarget::Root, Anthropic);
    check(get(), "/v1/messages", false, RequestTarget::WrongMethod { allow: "POST" }, Anthropic);
    check(post(), "/v1/models", false, RequestTarget::WrongMethod { allow: "GET, HEAD" }, OpenAi);
    check(get(), "/anthropic/x", false, RequestTarget::Unknown { nearest: None }, Anthropic);
}

#[test]
fn a_path_that_would_need_normalising_names_nothing() {
    for path in [
        "/v1/models/",
        "//v1/models",
        "/v1/models/%zz",
        "/v1%2fmodels",
        "/v1/chat/completions/",
        "/openaiv1/models",
        "/v1/models;x",
    ] {
        let route = route(&Method::GET, path, &HeaderMap::new());
        assert!(
            matches!(route.target, RequestTarget::Unknown { .. }),
            "{path}"
        );
        assert_eq!(route.protocol, ClientProtocol::OpenAi, "{path}");
    }
}

#[test]
fn an_unknown_path_gets_the_one_that_was_meant() {
    use ClientProtocol::{Anthropic, OpenAi};
    for (path, meant, protocol) in [
        ("/chat/completion", "/v1/chat/completions", OpenAi),
        ("/v1/chat/completions/", "/v1/chat/completions", OpenAi),
        ("//v1/chat/completions", "/v1/chat/completions", OpenAi),
        ("/api/v1/chat/completions", "/v1/chat/completions", OpenAi),
        ("/v1/v1/chat/completions", "/v1/chat/completions", OpenAi),
        ("/v1/chat/completion", "/v1/chat/completions", OpenAi),
        ("/v1/chat", "/v1/chat/completions", OpenAi),
        ("/V1/Completions", "/v1/completions", OpenAi),
        ("/openai/response", "/openai/v1/responses", OpenAi),
        ("/v1/embedding", "/v1/embeddings", OpenAi),
        ("/model", "/v1/models", OpenAi),
        ("/v1/models/", "/v1/models", OpenAi),
        ("/api/models/gpt-4o", "/v1/models/{id}", OpenAi),
        ("/v1/message", "/v1/messages", Anthropic),
        ("/v1/v1/messages", "/v1/messages", Anthropic),
        (
            "/api/messages/count_tokens",
            "/v1/messages/count_tokens",
            Anthropic,
        ),
        ("/v1/count-tokens", "/v1/messages/count_tokens", Anthropic),
        ("/anthropic/message", "/anthropic/v1/messages", Anthropic),
    ] {
        let nearest = Some(meant.to_owned());
        check(
            Method::POST,
            path,
            false,
            RequestTarget::Unknown { nearest },
            protocol,
        );
    }
    for path in [
        "/nothing",
        "/v1",
        "/v1/images",
        "/v1/videos",
        "/favicon.ico",
    ] {
        let nearest = None;
        check(
            Method::POST,
            path,
            false,
            RequestTarget::Unknown { nearest },
            OpenAi,
        );
    }
}

#[test]
fn azure_and_google_name_the_model_in_the_path() {
    let chat = "/openai/deployments/gpt%2F5/chat/completions";
    let google = "/v1beta/models/gemini-3:streamGenerateContent";
    for (path, endpoint, protocol, model, stream) in [
        (
            chat,
            ApiOperation::ChatCompletions,
            ClientProtocol::OpenAi,
            "gpt/5",
            false,
        ),
        (
            google,
            ApiOperation::GenerateContent,
            ClientProtocol::Gemini,
            "gemini-3",
            true,
        ),
        (
            "/genai/v1/models/team/fast:generateContent",
            ApiOperation::GenerateContent,
            ClientProtocol::Gemini,
            "team/fast",
            false,
        ),
    ] {
        let found = route(&Method::POST, path, &HeaderMap::new());
        let name = model.to_owned();
        let expected = RouteMatch {
            target: RequestTarget::Upstream(endpoint),
            protocol,
            named: Some(PathModel { name, stream }),
        };
        assert_eq!(found, expected, "{path}");
    }
    for (path, target) in [
        ("/genai/v1beta/models", RequestTarget::Models),
        (
            "/genai/v1beta/models/fast",
            RequestTarget::Model("fast".to_owned()),
        ),
        (
            "/genai/v1beta/models/fast:predict",
            RequestTarget::Unknown { nearest: None },
        ),
        ("/genai/upload", RequestTarget::Unknown { nearest: None }),
    ] {
        let found = route(&Method::GET, path, &HeaderMap::new());
        assert_eq!(
            (found.target, found.protocol),
            (target, ClientProtocol::Gemini),
            "{path}"
        );
    }
}

#[test]
fn paths_of_other_gateways_mean_the_same_as_our_own() {
    let (chat, messages) = ("/v1/chat/completions", "/v1/messages");
    let azure = "/openai/deployments/a%2Fb/chat/completions";
    let google = "/genai/v1beta/models/m:generateContent";
    for (theirs, ours) in [
        ("/chat/completions", chat),
        ("/openai/chat/completions", chat),
        ("/litellm/chat/completions", chat),
        ("/cursor/chat/completions", chat),
        ("/openai_passthrough/v1/chat/completions", chat),
        ("/models", "/v1/models"),
        ("/langchain/models/a/b", "/v1/models/a/b"),
        ("/responses/resp_1/cancel", "/v1/responses/resp_1/cancel"),
        ("/azure/v1/files", "/v1/files"),
        ("/realtime", "/v1/realtime"),
        ("/cohere/v2/rerank", "/v1/rerank"),
        ("/pydanticai/v1/messages", messages),
        ("/litellm/anthropic/v1/messages", messages),
        ("/anthropic_passthrough/v1/models", "/anthropic/v1/models"),
        ("/engines/a/b/chat/completions", azure),
        ("/azure/openai/deployments/a/b/chat/completions", azure),
        ("/models/m:generateContent", google),
        ("/gemini/v1beta/models/m:generateContent", google),
        ("/langchain/v1beta/models/m:generateContent", google),
        (
            "/vertex_ai/v1beta1/projects/p/locations/l/publishers/google/models/m:generateContent",
            google,
        ),
        ("/v1beta/models", "/genai/v1beta/models"),
        ("/openai/mcp", "/mcp"),
        ("/files/mcp", "/mcp/files"),
        ("/azure/mcp/", "/mcp/azure"),
    ] {
        for method in [Method::GET, Method::POST] {
            let of = |path| route(&method, path, &HeaderMap::new());
            assert_eq!(of(theirs), of(ours), "{method} {theirs}");
            assert!(
                !matches!(of(ours).target, RequestTarget::Unknown { .. }),
                "{ours}"
            );
        }
    }
}
