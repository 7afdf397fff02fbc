//! Applies a provider's retry policy to the outcome of a failed attempt.

use std::time::Duration;

use gateway_net::upstream::Retries;
use policy::{Backoff, FailedAttempt, RetryAction, RetryPolicy};
use rand::RngExt;

use super::target::NextAttempt;
use crate::provider::outcome::error::AttemptError;

impl AttemptError {
    /// Returns the retry policy's action for this failure, such as a retry or a failover.
    pub(crate) fn action(&self, policy: &RetryPolicy) -> RetryAction {
        let outcome = self.outcome();
        let Some(fault) = outcome.fault else {
            return outcome.action.unwrap_or(RetryAction::Stop);
        };
        let (status, codes) = match self {
            Self::ErrorResponse(error) => (Some(error.status.as_u16()), error.all_codes()),
            Self::Stopped(reason) => (None, std::slice::from_ref(reason)),
            _ => (None, &[][..]),
        };
        let of_rule = policy.action_of_rule(&FailedAttempt {
            fault,
            status,
            codes,
        });
        of_rule
            .or(outcome.action)
            .unwrap_or_else(|| policy.default_action(fault))
    }

    /// How long to wait before attempt `number` at the same provider; `None` if there must be none.
    pub(crate) fn retry_delay(
        &self,
        retries: &Retries,
        number: u32,
        next: &NextAttempt,
    ) -> Option<Duration> {
        let (outcome, error) = (self.outcome(), self.provider_error());
        match self.action(&retries.policy) {
            RetryAction::Stop | RetryAction::NextChoice => return None,
            _ if next.is_new_endpoint => {
                let is_forbidden = error.is_some_and(|error| error.should_retry == Some(false));
                return (!is_forbidden || outcome.refuses_credential()).then_some(Duration::ZERO);
            }
            RetryAction::NextKey if next.is_new => return Some(Duration::ZERO),
            RetryAction::NextKey | RetryAction::Retry => {}
        }
        let backoff = if next.is_new {
            Duration::ZERO
        } else {
            backoff(retries, number)
        };
        match error.and_then(|error| error.retry_after) {
            _ if !outcome.may_repeat => None,
            Some(asked) => (asked <= retries.backoff_max).then(|| asked.max(backoff)),
            None => Some(backoff),
        }
    }
}

/// A delay that doubles with each attempt, with jitter.
fn backoff(retries: &Retries, number: u32) -> Duration {
    let (min, max) = (retries.backoff_min, retries.backoff_max);
    let ceiling = Backoff { min, max }.after(number.saturating_sub(1));
    ceiling.mul_f64(rand::rng().random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests;
