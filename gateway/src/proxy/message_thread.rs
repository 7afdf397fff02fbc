//! Keeps strict limits for requests that continue one of Anthropic's threads.
//!
//! The provider has the earlier messages of such a request, so its size says nothing about its
//! prompt. Anthropic's SDKs send all messages if a thread is refused, and those can be reserved.

use policy::{Candidate, Choice, Snapshot, Timestamp, Tokens};

use super::auth::CallerIdentity;
use super::demand::RequestProfile;
use super::error_reply::{ErrorReason, ErrorReply};
use crate::protocol::{Endpoint, JsonObject, anthropic};

/// The longest prompt of a model without `max_input_tokens`, in tokens.
const DEFAULT_MAX_INPUT: u64 = 1_000_000;

/// Returns true if a request continues a thread.
pub(super) fn is_continued(endpoint: Endpoint, body: &[u8]) -> bool {
    // Most bodies need not be parsed.
    if endpoint != Endpoint::Messages
        || memchr::memmem::find(body, anthropic::PREVIOUS_MESSAGE.as_bytes()).is_none()
    {
        return false;
    }
    let text = std::str::from_utf8(body).unwrap_or_default();
    // The provider may accept what Tyr cannot parse, such as a field that is given twice.
    JsonObject::parse(text).map_or(true, |request| anthropic::continues_thread(&request))
}

/// Refuses to continue a thread if the longest prompt that a model takes may not fit a strict limit.
pub(super) fn check_room(
    policy: &Snapshot,
    caller: &CallerIdentity,
    choices: &[Choice],
    profile: &RequestProfile,
    now: Timestamp,
) -> Result<(), ErrorReply> {
    let longest = |choice: &Choice| {
        let model = policy.model(choice.model);
        let prompt = Tokens(model.max_input_tokens.unwrap_or(DEFAULT_MAX_INPUT));
        Candidate {
            model: choice.model,
            demand: profile.most_demand(&model.price, prompt, profile.most_output(model)),
        }
    };
    let candidates: Vec<Candidate> = choices.iter().map(longest).collect();
    let (key, user) = (&caller.key, caller.user_scope.as_ref());
    match policy::is_near_strict_limit(policy, key, user, &candidates, now) {
        true => Err(refusal("near the end of a strict limit")),
        false => Ok(()),
    }
}

/// The reply after which the SDKs send all messages.
pub(super) fn refusal(when: &str) -> ErrorReply {
    let text = format!("a thread cannot be continued {when}: send all messages");
    ErrorReply::new(ErrorReason::InvalidRequest, text).param(Some(anthropic::THREAD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_field_does_not_hide_a_thread() {
        let continues = |body: &str| is_continued(Endpoint::Messages, body.as_bytes());
        assert!(!continues(r#"{"system":"previous_message_id"}"#));
        assert!(continues(
            r#"{"x":1,"x":1,"thread":{"previous_message_id":"m"}}"#
        ));
    }
}
