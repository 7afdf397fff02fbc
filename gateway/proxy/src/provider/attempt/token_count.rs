//! Responds to a token count with the provider's number, or else with an estimate.
//!
//! Many providers serve a conversation but cannot count it: a compatible server lacks the path,
//! Bedrock counts only for some models, and an IAM policy may not allow the operation. Such a
//! refusal becomes an estimate before the attempt is recorded, so it never starts a cooldown that
//! would affect conversations. Outages and rate limits remain failures.

use std::time::Duration;

use gateway_net::clock;
use gateway_protocol::token_count::write_response;
use http::response::Parts;

use super::{ChoiceTarget, document};
use crate::provider::outcome::error::AttemptError;
use crate::provider::provider_error::ProviderError;
use crate::provider::translate::{Exchange, ProviderRequest};
use crate::provider::upstream_response::{Body, UpstreamResponse};
use crate::settlement::account::RequestAccount;

/// The maximum size of a provider's response to a token count, in bytes.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5);

/// Returns a response with an estimated count, for a provider that cannot count tokens.
pub(super) fn without_provider(
    account: &mut RequestAccount,
    choice: &ChoiceTarget<'_>,
) -> UpstreamResponse {
    let (parts, body) = estimate(account);
    UpstreamResponse {
        parts,
        body,
        upstream: choice.upstream.clone(),
        content_by: None,
        hide_usage: false,
        endpoint: account.request.profile.endpoint,
        translation: None,
        vector_encoding: None,
        deadline: choice.time_limits.deadline,
        head_at: clock::monotonic(),
    }
}

/// Converts a provider's token count to the client's format, or estimates it if the provider cannot count.
pub(super) async fn for_client(
    account: &mut RequestAccount,
    written: &ProviderRequest,
    result: Result<(Parts, Body), AttemptError>,
) -> Result<(Parts, Body), AttemptError> {
    match (result, &written.exchange) {
        (Ok((head, body)), Exchange::Count(api)) => {
            let reading = document::read(&head.headers, body, RESPONSE_BYTES_MAX);
            let body = tokio::time::timeout(RESPONSE_TIME_MAX, reading)
                .await
                .map_err(|_| AttemptError::Invalid("its body did not arrive in time"))??;
            Ok(match api.read_response(&body) {
                Some(tokens) => document::response(write_response(written.endpoint, tokens)),
                None => estimate(account),
            })
        }
        (Err(AttemptError::ErrorResponse(error)), exchange) if cannot_count(&error, exchange) => {
            Ok(estimate(account))
        }
        (result, _) => result,
    }
}

fn cannot_count(error: &ProviderError, exchange: &Exchange) -> bool {
    match error.status.as_u16() {
        405 | 501 => true,
        // Tyr has translated this request, so the client could not correct the error and gets an estimate.
        400 | 403 | 404 | 422 if matches!(exchange, Exchange::Count(_)) => true,
        404 => !error.needs_other_account(),
        _ => false,
    }
}

fn estimate(account: &mut RequestAccount) -> (Parts, Body) {
    let tokens = account.estimate_count();
    document::response(write_response(account.request.profile.endpoint, tokens.0))
}
