//! Recognizes coding agents by their headers, and knows which refusals they understand.
//!
//! The official SDKs and Claude Code obey `x-should-retry`, and show every message. Codex and opencode decide
//! by the status and the type of an error instead, and sleep for as long as `retry-after` says.

use http::header::USER_AGENT;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::header_text;

/// A client that needs its own form of a final refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodingAgent {
    Codex,
    Opencode,
}

impl CodingAgent {
    /// Returns the agent that has sent a request with these headers.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        const CODEX_WINDOW: HeaderName = HeaderName::from_static("x-codex-window-id");
        let name = headers.get(USER_AGENT)?.as_bytes();
        let begins_with = |word: &[u8]| {
            let start = name.get(..word.len());
            start.is_some_and(|start| start.eq_ignore_ascii_case(word))
        };
        // Codex begins its user agent with the name of its front end, which an application can choose.
        if begins_with(b"codex") || headers.contains_key(CODEX_WINDOW) {
            Some(Self::Codex)
        } else {
            begins_with(b"opencode/").then_some(Self::Opencode)
        }
    }

    /// Returns the status on which the agent stops, if that is not the protocol's.
    pub fn final_status(self, is_budget: bool) -> Option<u16> {
        (self == Self::Opencode && is_budget).then_some(402)
    }

    /// Returns the error type and code on which the agent stops, if these are not the protocol's.
    pub fn final_kind_and_code(self, is_budget: bool) -> Option<(&'static str, &'static str)> {
        let code = if is_budget {
            "spend_limit_reached"
        } else {
            "rate_limit_exceeded"
        };
        (self == Self::Codex).then_some(("usage_limit_reached", code))
    }

    /// Returns the header that takes the place of `retry-after` in a final refusal with this message.
    pub fn final_header(self, message: &str) -> (HeaderName, String) {
        let (name, value) = match self {
            // Codex shows this header, and not the message in the body.
            Self::Codex => (
                "x-codex-promo-message",
                header_text::encode(message.to_owned()),
            ),
            // opencode retries any error whose text resembles a rate limit or a status, even `$500`. Without
            // a delay, its five retries end within seconds.
            Self::Opencode => ("retry-after-ms", "0".to_owned()),
        };
        (HeaderName::from_static(name), value)
    }
}

/// The headers that name a session, in the order of their precedence. A subagent of opencode names its parent's
/// session in `x-parent-session-id`.
const SESSION_HEADERS: [&str; 5] = [
    "x-tyr-session",
    "x-claude-code-session-id",
    "session-id",
    "x-parent-session-id",
    "x-session-id",
];

/// The headers that tell the agents of one session apart.
const AGENT_HEADERS: [&str; 3] = ["x-claude-code-agent-id", "thread-id", "x-session-id"];

/// Returns the id that a coding agent shares with its subagents. `header` looks up a request header.
pub fn session_id<T>(header: impl FnMut(&'static str) -> Option<T>) -> Option<T> {
    SESSION_HEADERS.into_iter().find_map(header)
}

/// Returns the id of a subagent within its session; `None` for the main agent.
pub fn agent_id(headers: &HeaderMap) -> Option<&HeaderValue> {
    let header = |name: &&str| headers.get(*name).filter(|value| !value.is_empty());
    let agent = AGENT_HEADERS.iter().find_map(header)?;
    // The main agents of Codex and opencode have the id of their own session, which `x-tyr-session` does not
    // change.
    (Some(agent) != SESSION_HEADERS[1..].iter().find_map(header)).then_some(agent)
}

/// Returns true if a request with these headers belongs to a session. Gemini CLI has sessions, but does not
/// name them.
pub fn has_session(headers: &HeaderMap) -> bool {
    // Most requests have none, and one pass over their few headers is faster than a lookup of each name.
    for (name, value) in headers {
        let is_of_session = match name.as_str() {
            "user-agent" => value.as_bytes().starts_with(b"GeminiCLI"),
            name => SESSION_HEADERS.contains(&name) && !value.is_empty(),
        };
        if is_of_session {
            return true;
        }
    }
    false
}
