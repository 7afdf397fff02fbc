//! Keeps strict limits for requests that continue one of Anthropic's threads.
//!
//! The provider has the earlier messages of such a request, so its size says nothing about its
//! prompt. Anthropic's SDKs send all messages if a thread is refused, and those can be reserved.

use gateway_protocol::anthropic;
use policy::{Candidate, Choice, Snapshot, Timestamp, Tokens};

use crate::intake::auth::CallerIdentity;
use crate::limits::demand::RequestProfile;
use crate::reply::error_reply::ErrorReply;

/// The longest prompt of a model without `max_input_tokens`, in tokens.
const DEFAULT_MAX_INPUT: u64 = 1_000_000;

/// Refuses to continue a conversation stored at Anthropic if the longest prompt may not fit a strict limit.
pub(crate) fn check_room(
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
            demand: profile.most_demand(
                model.quota,
                &model.price,
                prompt,
                [profile.most_output(model); 2],
            ),
        }
    };
    let candidates: Vec<Candidate> = choices.iter().map(longest).collect();
    let key = &caller.key;
    let user = caller.user_scope.as_ref();
    if policy::is_near_strict_limit(policy, key, user, &candidates, now) {
        Err(refusal(
            "while a strict limit has less room than twice the model's longest prompt",
        ))
    } else {
        Ok(())
    }
}

/// Returns the refusal to continue a stored conversation. Anthropic's SDKs then resend all its messages.
pub(crate) fn refusal(when: &str) -> ErrorReply {
    let text = format!("a thread cannot be continued {when}: send all messages");
    ErrorReply::invalid(text).param(Some(anthropic::THREAD))
}
