//! Service tiers that Google states in headers.

use http::{HeaderMap, HeaderName};
use memchr::memmem;

use crate::JsonObject;

/// The request header in which Vertex AI takes the tier.
pub const VERTEX_TIER: HeaderName = HeaderName::from_static("x-vertex-ai-llm-shared-request-type");

/// The response header in which the Gemini API names the tier that it bills.
const SERVED_TIER: HeaderName = HeaderName::from_static("x-gemini-service-tier");

/// The spellings of the field in a request.
const FIELDS: [&str; 2] = ["serviceTier", "service_tier"];

/// Returns `None` for the standard tier and for unknown words.
fn parse(word: &[u8]) -> Option<&'static str> {
    let mut tiers = ["flex", "priority"].into_iter();
    tiers.find(|tier| word.eq_ignore_ascii_case(tier.as_bytes()))
}

/// Returns true if a client's headers ask Vertex AI for its priority tier.
pub(crate) fn asks_for_priority(headers: &HeaderMap) -> bool {
    let mut values = headers.get_all(VERTEX_TIER).iter();
    values.any(|value| parse(value.as_bytes()) == Some("priority"))
}

/// Returns the tier that the headers of a response name.
pub(crate) fn served_tier(headers: &HeaderMap) -> Option<&'static str> {
    parse(headers.get(SERVED_TIER)?.as_bytes())
}

/// Returns a request without its tier, which Vertex AI refuses in a body, and the value of
/// [`VERTEX_TIER`]. `None` if it has no such field.
pub fn take_tier(body: &[u8]) -> Option<(String, Option<&'static str>)> {
    let is_named = |name: &str| memmem::find(body, name.as_bytes()).is_some();
    if !FIELDS.into_iter().any(is_named) {
        return None;
    }
    let mut word = None;
    let body = JsonObject::edited(std::str::from_utf8(body).ok()?, |request| {
        word = FIELDS.into_iter().find_map(|name| request.text(name));
        request.retain(|name| !FIELDS.contains(&name));
    })?;
    Some((body, word.and_then(|word| parse(word.as_bytes()))))
}
