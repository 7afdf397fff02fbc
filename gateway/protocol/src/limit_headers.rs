//! Rate limit headers: `x-ratelimit-*` and `anthropic-ratelimit-*`.
//!
//! They describe the tightest limit of all scopes, including those of the
//! upstream choice. OpenAI's reset times are durations (`6m0s`), Anthropic's
//! are RFC 3339 times. `x-tyr-limit` names the limit.

use std::fmt::Write;

use crate::{ClientProtocol, LimitLevel, LimitUnit, header_text};
use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use policy::{LimitCheck, Rejection, Reservation, Standing, Timestamp, Unit};

/// Adds the headers of the tightest limit of requests and of tokens.
pub fn insert(
    head: &mut HeaderMap,
    reservation: &Reservation,
    protocol: ClientProtocol,
    now: Timestamp,
) -> Option<()> {
    let tightest = reservation.tightest_limits(now);
    let shown = [
        (LimitUnit::Requests, tightest.requests.as_ref()),
        (LimitUnit::Tokens, tightest.tokens.as_ref()),
    ];
    for (unit, standing) in shown {
        let Some(standing) = standing else { continue };
        for (name, value) in of_status(unit, standing, protocol, now) {
            let value = HeaderValue::try_from(value).ok()?;
            head.insert(name, value);
        }
    }
    let all = shown.into_iter().filter_map(|(_, standing)| standing);
    if let Some(standing) = tightest_of(all) {
        head.insert(LIMIT, header_text::encode(label(standing)).try_into().ok()?);
    }
    Some(())
}

/// The response header that names the limit which the rate limit headers describe.
pub const LIMIT: HeaderName = HeaderName::from_static("x-tyr-limit");

/// Returns the limit's label as refusals write it: `scope/name/unit/every`.
fn label(standing: &Standing) -> String {
    let mut label = String::with_capacity(64);
    let scope = standing.scope.as_str();
    let unit = standing.unit.as_str();
    for part in [scope, "/", &standing.name, "/", unit] {
        label.push_str(part);
    }
    if let Some(period) = &standing.period {
        // Writing to a string cannot fail.
        let _ = write!(label, "/{period}");
    }
    if let Some(name) = &standing.limit_name {
        label.push('/');
        label.push_str(name);
    }
    label
}

/// The limit with the smallest fraction left.
fn tightest_of<'a>(all: impl Iterator<Item = &'a Standing>) -> Option<&'a Standing> {
    all.min_by(|a, b| {
        let part = |of: &Standing, other: &Standing| {
            u128::from(of.remaining) * u128::from(other.limit.max(1))
        };
        part(a, b).cmp(&part(b, a))
    })
}

fn of_status(
    unit: LimitUnit,
    standing: &Standing,
    protocol: ClientProtocol,
    now: Timestamp,
) -> impl Iterator<Item = (HeaderName, String)> + use<> {
    let level = LimitLevel {
        limit: standing.limit,
        remaining: standing.remaining,
        resets_at: standing.resets_at,
        now,
    };
    protocol.limit_headers(unit, level).into_iter()
}

/// Returns the headers of the tightest request and token limits for a refused request. The unit of the
/// refusing limit is left out, because `of_rejection` describes it.
pub fn beside(
    rejection: &Rejection,
    judged: &[LimitCheck],
    protocol: ClientProtocol,
    now: Timestamp,
) -> Vec<(HeaderName, String)> {
    let mut headers = Vec::new();
    for (unit, header) in [
        (Unit::Requests, LimitUnit::Requests),
        (Unit::Tokens, LimitUnit::Tokens),
    ] {
        let of_unit = judged
            .iter()
            .filter(|judged| judged.standing.unit == unit && !judged.shadow)
            .map(|judged| &judged.standing);
        if let Some(standing) = tightest_of(of_unit).filter(|_| unit != rejection.unit) {
            headers.extend(of_status(header, standing, protocol, now));
        }
    }
    headers
}

/// Returns the headers of the limit that has refused a request. Limits on money and concurrency get none,
/// because no protocol defines headers for them.
pub fn of_rejection(
    rejection: &Rejection,
    protocol: ClientProtocol,
    now: Timestamp,
) -> impl Iterator<Item = (HeaderName, String)> {
    let unit = match rejection.unit {
        Unit::Requests => Some(LimitUnit::Requests),
        Unit::Tokens => Some(LimitUnit::Tokens),
        Unit::Usd | Unit::Concurrent => None,
    };
    let level = LimitLevel {
        limit: rejection.limit,
        remaining: rejection.remaining,
        resets_at: rejection.resets_at,
        now,
    };
    let headers = unit.map(|unit| protocol.limit_headers(unit, level));
    headers.into_iter().flatten()
}
