//! The headers and query parameters that routing rules can read.
//!
//! They are collected only if a rule uses them. Credentials are left out, and
//! so are header values that are not text.

use http::HeaderMap;
use policy::{DemandEstimator, Snapshot};

use crate::intake::auth::is_key_header;

/// The maximum number of query parameters that are read.
const PARAMS_MAX: usize = 100;

/// What routing rules can read of a request: its headers, its query and its estimated demand.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleInput<'a> {
    pub headers: &'a HeaderMap,
    pub query: Option<&'a str>,
    pub demand: DemandEstimator<'a>,
}

/// The headers and query parameters that rules use. Each list is empty if no rule needs it.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleFields<'a> {
    /// The headers in the order of the request, with lower-case names.
    pub headers: Vec<(&'a str, &'a str)>,
    /// The decoded query parameters, in the order of the request.
    params: Vec<(String, String)>,
}

impl<'a> RuleInput<'a> {
    /// Collects the headers and query parameters that the rules of `snapshot` use.
    pub(crate) fn rule_fields(&self, snapshot: &Snapshot) -> RuleFields<'a> {
        let rules = snapshot.rules();
        let mut rule_fields = RuleFields::default();
        if rules.needs_headers() {
            rule_fields.headers.extend(self.headers());
        }
        if rules.needs_params() {
            rule_fields.params = params(self.query.unwrap_or_default());
        }
        rule_fields
    }

    fn headers(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.headers.iter();
        all.filter(|(name, _)| !is_key_header(name.as_str()))
            .filter_map(|(name, value)| {
                Some((name.as_str(), std::str::from_utf8(value.as_bytes()).ok()?))
            })
    }
}

impl RuleFields<'_> {
    pub(crate) fn params(&self) -> Vec<(&str, &str)> {
        let pairs = self.params.iter();
        pairs.map(|(name, value)| (&**name, &**value)).collect()
    }
}

/// Decodes a query into name-value pairs, as `application/x-www-form-urlencoded` (WHATWG URL, section 5.1).
pub(crate) fn params(query: &str) -> Vec<(String, String)> {
    let pairs = form_urlencoded::parse(query.as_bytes());
    pairs.into_owned().take(PARAMS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn parameters_are_decoded_like_a_form() {
        let read = params("a=1&b=x+y%2Fz&&c&=d&e=%zz%f&f=%F0%9F%98%80%ff");
        let pairs: Vec<_> = read.iter().map(|(n, v)| (&**n, &**v)).collect();
        assert_eq!(
            pairs,
            [
                ("a", "1"),
                ("b", "x y/z"),
                ("c", ""),
                ("", "d"),
                ("e", "%zz%f"),
                ("f", "\u{1f600}\u{fffd}"),
            ]
        );
        assert_eq!(params(&"a&".repeat(1_000)).len(), PARAMS_MAX);
    }

    #[test]
    fn no_rule_sees_a_credential() {
        let mut headers = HeaderMap::new();
        for name in [
            "x-tyr-key",
            "authorization",
            "x-api-key",
            "api-key",
            "x-team",
        ] {
            headers.insert(name, HeaderValue::from_static("v"));
        }
        headers.insert("x-odd", HeaderValue::from_bytes(b"\xff").unwrap());
        let input = RuleInput {
            headers: &headers,
            query: None,
            demand: DemandEstimator::default(),
        };
        assert_eq!(input.headers().collect::<Vec<_>>(), [("x-team", "v")]);
        let nothing = input.rule_fields(&Snapshot::default());
        assert!(nothing.headers.is_empty(), "no rule asks");
    }
}
