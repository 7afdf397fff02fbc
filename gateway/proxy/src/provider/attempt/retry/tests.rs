//! What follows a failed attempt.

use bytes::Bytes;
use gateway_net::upstream::SendError;
use http::Response;
use policy::{RetryRule, StatusRange, Timestamp};

use super::*;
use crate::provider::attempt::target::Target;
use crate::provider::provider_error::ProviderError;
use crate::reply::error_reply::SHOULD_RETRY;

fn retries(rules: Vec<RetryRule>, after_timeout: bool) -> Retries {
    Retries {
        budget: None,
        max: 2,
        backoff_min: Duration::from_millis(100),
        backoff_max: Duration::from_secs(2),
        policy: RetryPolicy::new(rules, after_timeout),
    }
}

fn answered(status: u16, name: &str, value: &str) -> AttemptError {
    let response = Response::builder().status(status).header(name, value);
    let (parts, ()) = response.body(()).unwrap().into_parts();
    let body = Some(Bytes::from_static(b"{}"));
    let error = ProviderError::new(parts, body, &[], true, Timestamp(0));
    AttemptError::ErrorResponse(Box::new(error))
}

/// Whether the same credential and another one may be tried at once, after a
/// pause or not at all, and whether other models of the provider may.
/// An attempt with a credential and at an endpoint that were used before or not.
fn next(is_new: bool, is_new_endpoint: bool) -> NextAttempt {
    NextAttempt {
        target: Target {
            endpoint: 0,
            credential: 0,
        },
        is_new,
        is_new_endpoint,
    }
}

#[test]
fn providers_are_asked_again_as_they_say() {
    let retries = retries(Vec::new(), false);
    const NEVER: Option<Duration> = None;
    const AT_ONCE: Option<Duration> = Some(Duration::ZERO);
    let second = Some(Duration::from_secs(1));
    for (status, name, value, same, fresh, closes) in [
        (429, "retry-after", "1", second, AT_ONCE, false),
        (429, "retry-after", "30", NEVER, AT_ONCE, false),
        (429, "x-should-retry", "false", NEVER, AT_ONCE, false),
        (401, "x", "", NEVER, AT_ONCE, false),
        (503, "retry-after", "1", second, second, false),
        (503, "retry-after", "30", NEVER, NEVER, false),
        (500, "x-should-retry", "false", NEVER, NEVER, true),
        (308, "location", "https://a.example", NEVER, NEVER, false),
        (400, "x", "", NEVER, NEVER, false),
    ] {
        let failure = answered(status, name, value);
        let found =
            [false, true].map(|fresh| failure.retry_delay(&retries, 1, &next(fresh, false)));
        assert_eq!(found, [same, fresh], "{status} {name}: {value}");
        let elsewhere = failure.retry_delay(&retries, 1, &next(true, true));
        let may_repeat = name != "x-should-retry" && !matches!(status, 308 | 400);
        assert_eq!(elsewhere == AT_ONCE, may_repeat, "{status} {name}: {value}");
        assert_eq!(
            failure.outcome().closes_provider,
            closes,
            "{status} {name}: {value}"
        );
    }
    let refused = answered(401, "x-should-retry", "false");
    assert_eq!(refused.retry_delay(&retries, 1, &next(true, true)), AT_ONCE);
    let failure = answered(500, "x", "");
    let retry_delay = failure
        .retry_delay(&retries, 1, &next(false, false))
        .expect("it is tried again");
    assert!(
        (50..=100).contains(&retry_delay.as_millis()),
        "{retry_delay:?}"
    );
    assert_eq!(
        failure.retry_delay(&retries, 1, &next(true, false)),
        AT_ONCE
    );
}

#[test]
fn a_request_that_timed_out_is_not_sent_to_the_provider_again() {
    let (willing, retries) = (retries(Vec::new(), true), retries(Vec::new(), false));
    for failure in [AttemptError::FirstByteTimeout, AttemptError::TotalTimeout] {
        assert_eq!(failure.retry_delay(&retries, 1, &next(true, false)), None);
        assert!(failure.outcome().closes_provider);
        let headers = failure.reply("acme").headers();
        assert!(headers.contains(&(SHOULD_RETRY, "false".to_owned())));
    }
    let again = AttemptError::FirstByteTimeout.retry_delay(&willing, 1, &next(false, false));
    assert!(again.is_some(), "unless the configuration wants it");
    let unsent = AttemptError::Send(SendError::ConnectTimeout);
    assert!(
        unsent
            .retry_delay(&retries, 1, &next(false, false))
            .is_some()
    );
    let headers = unsent.reply("acme").headers();
    assert!(headers.contains(&(SHOULD_RETRY, "true".to_owned())));
}

/// A rule decides also where the classification of the error would not retry.
#[test]
fn rules_come_before_the_classification() {
    let rule = |status: &str, action| RetryRule {
        statuses: vec![StatusRange::parse(status).unwrap()],
        codes: Vec::new(),
        faults: Vec::new(),
        action,
    };
    let rules = vec![
        rule("400", RetryAction::Retry),
        rule("404", RetryAction::NextKey),
        rule("500", RetryAction::Stop),
        rule("502", RetryAction::NextChoice),
    ];
    let retries = retries(rules, false);
    for (status, action, same, fresh) in [
        (400, RetryAction::Retry, true, true),
        (404, RetryAction::NextKey, true, true),
        (500, RetryAction::Stop, false, false),
        (502, RetryAction::NextChoice, false, false),
        (503, RetryAction::Retry, true, true),
        (422, RetryAction::Stop, false, false),
    ] {
        let failure = answered(status, "x", "");
        assert_eq!(failure.action(&retries.policy), action, "{status}");
        let found = [false, true].map(|fresh| {
            failure
                .retry_delay(&retries, 1, &next(fresh, false))
                .is_some()
        });
        assert_eq!(found, [same, fresh], "{status}");
    }
    let forbidden = answered(400, "x-should-retry", "false");
    assert_eq!(
        forbidden.retry_delay(&retries, 1, &next(false, false)),
        None
    );
}
