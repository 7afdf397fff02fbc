//! Tests of `error_reply`.

use super::*;

fn body(reply: &ErrorReply, protocol: ClientProtocol) -> serde_json::Value {
    serde_json::from_slice(&reply.body(protocol, "req-1")).expect("a refusal is JSON")
}

/// Reason; OpenAI status and type; Anthropic status and type.
#[rustfmt::skip]
const TABLE: &[(ErrorReason, u16, &str, u16, &str)] = &[
        (ErrorReason::InvalidRequest, 400, "invalid_request_error", 400, "invalid_request_error"),
        (ErrorReason::Unauthenticated, 401, "invalid_request_error", 401, "authentication_error"),
        (ErrorReason::Forbidden, 403, "permission_denied", 403, "permission_error"),
        (ErrorReason::ModelNotFound, 404, "invalid_request_error", 404, "not_found_error"),
        (ErrorReason::BodyTooLarge, 413, "invalid_request_error", 413, "request_too_large"),
        (ErrorReason::RateLimited, 429, "rate_limit_exceeded", 429, "rate_limit_error"),
        (ErrorReason::NodeQuotaUsed, 503, "server_error", 503, "overloaded_error"),
        (ErrorReason::BudgetSpent, 429, "insufficient_quota", 402, "billing_error"),
        (ErrorReason::UpstreamFailed, 502, "server_error", 500, "api_error"),
        (ErrorReason::UpstreamTimeout, 504, "server_error", 504, "timeout_error"),
        (ErrorReason::Overloaded, 503, "server_error", 529, "overloaded_error"),
    ];

#[test]
fn each_reason_has_both_shapes() {
    for (reason, openai, openai_type, anthropic, anthropic_type) in TABLE {
        let reply = ErrorReply::new(*reason, "why");
        assert_eq!(
            reply.status(ClientProtocol::OpenAi).as_u16(),
            *openai,
            "{reason:?}"
        );
        assert_eq!(
            reply.status(ClientProtocol::Anthropic).as_u16(),
            *anthropic,
            "{reason:?}"
        );
        let body_openai = body(&reply, ClientProtocol::OpenAi);
        assert_eq!(body_openai["error"]["type"], *openai_type);
        assert_eq!(body_openai["error"]["message"], "why");
        let body_anthropic = body(&reply, ClientProtocol::Anthropic);
        assert_eq!(body_anthropic["type"], "error");
        assert_eq!(body_anthropic["error"]["type"], *anthropic_type);
        assert_eq!(body_anthropic["request_id"], "req-1");
    }
}

#[test]
fn retry_after_is_whole_seconds_rounded_up() {
    let mut reply = ErrorReply::new(ErrorReason::RateLimited, "slow down");
    reply.retry_after = Some(Duration::from_millis(1_001));
    assert_eq!(
        reply.headers(),
        vec![
            (HeaderName::from_static("retry-after"), "2".to_owned()),
            (HeaderName::from_static("retry-after-ms"), "1001".to_owned()),
            (HeaderName::from_static("x-should-retry"), "true".to_owned())
        ]
    );
}

#[test]
fn every_refusal_says_whether_to_retry() {
    for (reason, wait, again) in [
        (ErrorReason::Unauthenticated, None, false),
        (ErrorReason::NoUser, None, false),
        (ErrorReason::Forbidden, None, false),
        (ErrorReason::ModelNotFound, None, false),
        (ErrorReason::NotFound, None, false),
        (ErrorReason::InvalidRequest, None, false),
        (ErrorReason::BudgetSpent, Some(5), false),
        (ErrorReason::RateLimited, Some(60), true),
        (ErrorReason::RateLimited, Some(61), false),
        (ErrorReason::UpstreamFailed, None, true),
        (ErrorReason::UpstreamTimeout, None, false),
        (ErrorReason::Overloaded, Some(1), true),
        (ErrorReason::NotReady, Some(1), true),
    ] {
        let mut reply = ErrorReply::new(reason, "why");
        reply.retry_after = wait.map(Duration::from_secs);
        let expected = (HeaderName::from_static("x-should-retry"), again.to_string());
        assert!(reply.headers().contains(&expected), "{reason:?} {wait:?}");
    }
}

/// A request needs 10 of 100, and all that is not used is reserved.
pub(crate) fn rejection(
    enforcement: Enforcement,
    unit: Unit,
    used: u64,
    resets_in: u64,
) -> Rejection {
    Rejection {
        kind: match unit {
            Unit::Usd => RejectionKind::Budget,
            _ => RejectionKind::RateLimit,
        },
        scope: policy::ScopeKind::Team,
        entity: "search".into(),
        unit,
        period: "1d".parse().ok(),
        window: policy::WindowKind::Calendar,
        name: None,
        enforcement,
        count: policy::TokenCount::Uncached,
        queue: None,
        on_tight: policy::OnTight::Refuse,
        max_tokens_left: None,
        node_refusal: None,
        shortfall: None,
        claim: Vec::new(),
        queued_counter: None,
        is_behind_queue: false,
        has_other_choices: false,
        share: None,
        unmet_demand: None,
        limit: 100,
        remaining: 0,
        used,
        reserved: 100 - used,
        requested: 10,
        least: 10,
        retry_after: Duration::from_secs(resets_in),
        resets_at: Timestamp(resets_in * 1_000),
    }
}

#[test]
fn a_limit_that_is_only_reserved_asks_for_a_retry_soon() {
    use Enforcement::{Eventual, Strict};
    for (enforcement, unit, used, resets_in, expected) in [
        (Strict, Unit::Usd, 90, 86_400, (1, true)),
        (Strict, Unit::Usd, 91, 86_400, (300, false)),
        (Eventual, Unit::Usd, 50, 86_400, (1, true)),
        (Eventual, Unit::Usd, 100, 86_400, (300, false)),
        (Eventual, Unit::Tokens, 50, 3_600, (1, true)),
        (Eventual, Unit::Tokens, 50, 40, (40, true)),
        (Strict, Unit::Tokens, 50, 3_600, (1, true)),
        (Strict, Unit::Tokens, 50, 40, (1, true)),
        (Strict, Unit::Requests, 50, 3_600, (300, false)),
    ] {
        let rejection = rejection(enforcement, unit, used, resets_in);
        let protocol = ClientProtocol::OpenAi;
        let headers =
            ErrorReply::from_rejection(&rejection, None, protocol, Timestamp(0)).headers();
        for header in [
            (header::RETRY_AFTER, expected.0.to_string()),
            (SHOULD_RETRY, expected.1.to_string()),
        ] {
            assert!(headers.contains(&header), "{rejection:?}: {headers:?}");
        }
    }
}

/// The headers `retry-after-ms` and `x-should-retry` of a refusal, and its message.
fn advice(rejection: &Rejection) -> (Option<u64>, bool, String) {
    let protocol = ClientProtocol::OpenAi;
    let mut reply = ErrorReply::from_rejection(rejection, None, protocol, Timestamp(0));
    reply.add_jitter();
    let headers = std::collections::HashMap::<_, _>::from_iter(reply.headers());
    let wait = headers.get(&RETRY_AFTER_MS).map(|ms| ms.parse().unwrap());
    (wait, headers[&SHOULD_RETRY] == "true", reply.message)
}

#[test]
fn a_limit_per_minute_is_retried_unless_the_request_never_fits() {
    let per_minute = |unit, used, wait| Rejection {
        period: "1m".parse().ok(),
        ..rejection(Enforcement::Eventual, unit, used, wait)
    };
    let too_large = Rejection {
        kind: RejectionKind::TooLargeForLimit {
            max_tokens_that_fits: None,
        },
        ..per_minute(Unit::Tokens, 100, 3)
    };
    let closed = Rejection {
        limit: 0,
        ..per_minute(Unit::Requests, 100, 3)
    };
    for (rejection, expected) in [
        (per_minute(Unit::Requests, 100, 62), (Some(59_999), true)),
        (per_minute(Unit::Requests, 100, 60), (Some(59_999), true)),
        (per_minute(Unit::Requests, 100, 3), (Some(3_000), true)),
        (per_minute(Unit::Tokens, 50, 61), (Some(59_999), true)),
        (per_minute(Unit::Usd, 100, 3), (Some(3_000), true)),
        (too_large, (None, false)),
        (closed, (Some(3_000), false)),
    ] {
        let (wait, again, _) = advice(&rejection);
        assert_eq!((wait, again), expected, "{rejection:?}");
    }
}

#[test]
fn a_long_wait_is_cut_to_five_minutes_and_the_message_has_its_end() {
    for (unit, resets_in) in [(Unit::Usd, 7_200), (Unit::Requests, 86_400)] {
        let rejection = Rejection {
            retry_after: Duration::from_secs(7_200),
            ..rejection(Enforcement::Eventual, unit, 100, resets_in)
        };
        let (wait, again, message) = advice(&rejection);
        assert_eq!((wait, again), (Some(300_000), false));
        assert_eq!(message.matches("01T02:00:00").count(), 1, "{message}");
    }
}

#[test]
fn a_node_without_a_lease_sends_clients_to_another_one() {
    for (cause, reason) in [
        (NodeRefusal::NoLease, ErrorReason::NodeQuotaUsed),
        (NodeRefusal::LeasedElsewhere, ErrorReason::NodeQuotaUsed),
        (NodeRefusal::Stranded, ErrorReason::RateLimited),
    ] {
        let rejection = Rejection {
            node_refusal: Some(cause),
            ..rejection(Enforcement::Strict, Unit::Concurrent, 0, 1)
        };
        let protocol = ClientProtocol::OpenAi;
        let reply = ErrorReply::from_rejection(&rejection, None, protocol, Timestamp(0));
        assert_eq!(reply.reason, reason, "{cause:?}");
    }
}

#[test]
fn a_request_waits_only_where_that_can_help() {
    use NodeRefusal::{NoLease, SiteOffline};
    for (unit, used, resets_in, node_refusal, expected) in [
        (Unit::Tokens, 90, 60, None, true),
        (Unit::Tokens, 91, 60, None, false),
        (Unit::Tokens, 100, 5, None, true),
        (Unit::Tokens, 0, 1, Some(NoLease), false),
        (Unit::Requests, 50, 6, None, false),
        (Unit::Requests, 50, 5, None, true),
        (Unit::Usd, 90, 3_600, None, true),
        (Unit::Usd, 100, 1, None, false),
        (Unit::Usd, 90, 3_600, Some(SiteOffline), true),
        (Unit::Usd, 91, 3_600, Some(SiteOffline), false),
    ] {
        let rejection = Rejection {
            node_refusal,
            ..rejection(Enforcement::Strict, unit, used, resets_in)
        };
        let can_pass = rejection.can_pass_within(Duration::from_secs(5));
        assert_eq!(can_pass, expected, "{rejection:?}");
    }
}
