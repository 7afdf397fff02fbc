//! Converts the provider addresses of a source to `base_url`.

use std::net::IpAddr;

use gateway_net::upstream::EgressRule;
use gateway_protocol::vendor;
use url::{Position, Url};

use crate::secret::variable;
use crate::source::{Notes, SourceNode};
use crate::vendor::vendor_at;

/// The path at which a provider serves its endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Directly below the address in the source.
    OpenAi,
    /// Below `/v1`, which the source gateway adds to the address.
    Versioned,
    /// `/v1/messages` below the address.
    Anthropic,
    /// `/openai/v1` below the host or gateway.
    Azure,
    /// `/anthropic/v1/messages` below the host or gateway.
    AzureAnthropic,
    /// The OpenAI-compatible API below `/v1`, next to Ollama's own API.
    Ollama,
    /// `/model` below the address.
    Bedrock,
    /// `/models` below the address.
    Gemini,
    /// The same with Anthropic's protocol.
    VertexAnthropic,
    /// The source gateway uses the provider's own protocol. Only the public
    /// endpoint also has an OpenAI-compatible API.
    Translated,
}

/// Endpoint paths that users often include in the address.
const ENDPOINTS: &[&str] = &[
    "/chat/completions",
    "/completions",
    "/embeddings",
    "/responses",
    "/models",
    "/images/generations",
    "/audio/transcriptions",
    "/audio/speech",
    "/moderations",
    "/rerank",
];

/// Returns the `base_url` for an address, without the path that Tyr adds; `None`
/// if the address is not a valid HTTP URL.
pub(crate) fn base_url(url: &str, layout: Layout) -> Option<String> {
    let url = parse(url)?;
    let path = url.path().trim_end_matches('/');
    let endpoint = ENDPOINTS.iter().find_map(|end| without(path, end));
    let path = endpoint.unwrap_or(path);
    let path = match layout {
        Layout::OpenAi | Layout::Translated | Layout::Bedrock => path.to_owned(),
        // LiteLLM's address of Vertex AI includes the model.
        Layout::Gemini | Layout::VertexAnthropic => {
            path.split("/models/").next().unwrap_or(path).to_owned()
        }
        Layout::Versioned => format!("{}/v1", without(path, "/v1").unwrap_or(path)),
        Layout::Anthropic => {
            let path = without(path, "/messages").unwrap_or(path);
            without(path, "/v1").unwrap_or(path).to_owned()
        }
        Layout::Azure => {
            let end = path.to_ascii_lowercase().find("/openai");
            let is_project = path.to_ascii_lowercase().starts_with("/api/projects");
            let before = if is_project {
                ""
            } else {
                &path[..end.unwrap_or(path.len())]
            };
            format!("{before}/openai/v1")
        }
        Layout::AzureAnthropic => {
            let before = path.split("/anthropic").next().unwrap_or(path);
            format!("{before}/anthropic")
        }
        Layout::Ollama => {
            let end = path.find("/api").or_else(|| path.find("/v1"));
            format!("{}/v1", &path[..end.unwrap_or(path.len())])
        }
    };
    let authority = &url[Position::BeforeHost..Position::AfterPort];
    Some(format!("{}://{authority}{path}", url.scheme()))
}

/// Returns the condition that an address in an environment variable must meet,
/// because the import cannot convert it.
pub(crate) fn condition(layout: Layout) -> Option<&'static str> {
    match layout {
        Layout::OpenAi | Layout::Translated | Layout::Bedrock => None,
        Layout::Gemini | Layout::VertexAnthropic => Some("must end before `/models`"),
        Layout::Versioned | Layout::Ollama => Some("must end in `/v1`"),
        Layout::Anthropic => Some("must not end in `/v1` or `/v1/messages`"),
        Layout::AzureAnthropic => {
            Some("must be the resource's address without a path, or end in `/anthropic`")
        }
        Layout::Azure => {
            Some("must be the resource's address without a path, or end in `/openai/v1`")
        }
    }
}

/// Returns the reference for an address in an environment variable, and notes its condition.
pub(crate) fn in_variable(notes: &mut Notes, node: &SourceNode, layout: Layout) -> Option<String> {
    let name = variable(node)?;
    node.mark_all_read();
    if let Some(condition) = condition(layout) {
        notes.at(&node.at, format!("the value of {name} {condition}"));
    }
    Some(format!("env.{name}"))
}

/// Adds notes where Tyr treats an address differently from the source gateway.
pub(crate) fn remark(notes: &mut Notes, node: &SourceNode, url: &str) {
    if has_password(url) {
        let why = "Tyr does not send the user and password of this URL; a server that needs them \
                   responds with 401";
        notes.at(&node.at, why);
    }
    let is_name = host(url).is_some_and(|host| host.parse::<IpAddr>().is_err());
    if is_name && !is_private(url) && !is_azure(url) && vendor_at(url).is_none() {
        let why = "if this host has a private address, set `allow_private_addresses: true` of the \
                   provider; otherwise Tyr refuses to connect";
        notes.at(&node.at, why);
    }
}

/// Returns the deployment in the path of an Azure address.
pub(crate) fn deployment(url: &str) -> Option<String> {
    let url = parse(url)?;
    let (_, rest) = url.path().split_once("/openai/deployments/")?;
    let name = rest.split('/').next().filter(|name| !name.is_empty())?;
    Some(name.to_owned())
}

/// Returns true if an address belongs to Azure's OpenAI service.
pub(crate) fn is_azure(url: &str) -> bool {
    host(url).is_some_and(|host| vendor::is_azure(&host))
}

/// Parses an HTTP URL. The parser would repair a missing host or encode a placeholder such as `<name>`,
/// and so hide a mistake in the source.
fn parse(text: &str) -> Option<Url> {
    let url = Url::parse(text).ok()?;
    let is_repaired = text.contains(":///") || url.path().contains('%') && !text.contains('%');
    (matches!(url.scheme(), "http" | "https") && !is_repaired).then_some(url)
}

/// Removes `end` from `path`, ignoring case; `None` if `path` does not end in it.
fn without<'a>(path: &'a str, end: &str) -> Option<&'a str> {
    let start = path.len().checked_sub(end.len())?;
    let tail = path.get(start..)?;
    tail.eq_ignore_ascii_case(end).then(|| &path[..start])
}

/// Returns true if the host of a URL is a private address or looks like an internal
/// name. Tyr connects to private addresses only if they are allowed explicitly.
pub(crate) fn is_private(url: &str) -> bool {
    let Some(host) = host(url) else {
        return false;
    };
    match host.parse::<IpAddr>() {
        Ok(address) => !EgressRule::PublicOnly.allows(address),
        Err(_) => {
            let within = [".local", ".localhost", ".internal", ".svc", ".lan"];
            !host.contains('.')
                || host.contains(".svc.")
                || within.iter().any(|end| host.ends_with(end))
        }
    }
}

/// Returns true if the host of a URL is a loopback address.
pub fn is_loopback(url: &str) -> bool {
    host(url).is_some_and(|host| gateway_net::upstream::is_loopback_host(&host))
}

pub(crate) fn host(url: &str) -> Option<String> {
    Some(parse(url)?.host_str()?.trim_matches(['[', ']']).to_owned())
}

/// Returns true if a URL has a user or password. It also accepts texts that are not valid URLs, so
/// that no password is copied into the result.
pub(crate) fn has_password(url: &str) -> bool {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.contains('@')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_become_base_urls() {
        use Layout::{Anthropic, Azure, Ollama, OpenAi, Versioned};
        let azure = "https://x.openai.azure.com";
        for (url, layout, expected) in [
            ("http://a:8000/v1", OpenAi, Some("http://a:8000/v1")),
            ("http://a:8000/v1/", OpenAi, Some("http://a:8000/v1")),
            (
                " HTTPS://a/v1/chat/completions ",
                OpenAi,
                Some("https://a/v1"),
            ),
            ("http://a/v1/Responses?x=1#y", OpenAi, Some("http://a/v1")),
            ("http://user:secret@a:1/v1", OpenAi, Some("http://a:1/v1")),
            ("http://a", Versioned, Some("http://a/v1")),
            ("http://a/v1/", Versioned, Some("http://a/v1")),
            ("http://a/openai", Versioned, Some("http://a/openai/v1")),
            ("http://a", Anthropic, Some("http://a")),
            ("http://a/v1", Anthropic, Some("http://a")),
            ("http://a/p/v1/messages/", Anthropic, Some("http://a/p")),
            (
                "http://localhost:11434",
                Ollama,
                Some("http://localhost:11434/v1"),
            ),
            (
                "http://localhost:11434/api/chat",
                Ollama,
                Some("http://localhost:11434/v1"),
            ),
            ("https://gate/ai", Azure, Some("https://gate/ai/openai/v1")),
            (
                "https://gate/ai/openai/deployments/d",
                Azure,
                Some("https://gate/ai/openai/v1"),
            ),
            ("10.0.0.1:8000/v1", OpenAi, None),
            ("ftp://a/v1", OpenAi, None),
            ("http:///v1", OpenAi, None),
            ("http://<your-host>/v1", OpenAi, None),
            ("http://a/<your-path>/v1", OpenAi, None),
        ] {
            assert_eq!(base_url(url, layout).as_deref(), expected, "{url}");
        }
        for path in [
            "",
            "/",
            "/openai",
            "/openai/v1/",
            "/openai/deployments/d/chat/completions?api-version=2024-06-01",
            "/api/projects/p",
        ] {
            let url = format!("{azure}{path}");
            let expected = format!("{azure}/openai/v1");
            assert_eq!(base_url(&url, Azure), Some(expected), "{url}");
        }
        let full = format!("{azure}/openai/deployments/d/chat/completions?api-version=x");
        assert_eq!(deployment(&full).as_deref(), Some("d"));
        assert_eq!(deployment(azure), None);
    }

    #[test]
    fn private_addresses() {
        for (url, private) in [
            ("http://10.1.2.3:8000", true),
            ("http://[::1]:8000", true),
            ("http://gpu:8000", true),
            ("http://llm.prod.svc.cluster.local", true),
            ("https://api.openai.com/v1", false),
            ("https://8.8.8.8", false),
            ("env.URL", false),
        ] {
            assert_eq!(is_private(url), private, "{url}");
        }
    }
}
