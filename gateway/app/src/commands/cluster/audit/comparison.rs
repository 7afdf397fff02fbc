//! Compares the tokens of one day with those that the provider reports. Pure.

use std::collections::BTreeMap;

use gateway_admin::{DayResponse, TokenTotals};
use serde::Serialize;

use super::provider_report::ReportedModels;

/// One day.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct DayComparison {
    /// The UTC day.
    pub(super) day: String,
    /// False if there are too many usage records to add up.
    pub(super) complete: bool,
    pub(super) models: Vec<ModelComparison>,
}

/// One model on one day.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct ModelComparison {
    /// The provider's name for it, without the date of its version.
    pub(super) model: String,
    pub(super) requests: u64,
    /// Tokens of the usage records.
    pub(super) recorded: TokenTotals,
    /// Tokens that the provider reports.
    pub(super) reported: TokenTotals,
    pub(super) differences: Vec<TokenDifference>,
}

/// A difference between them.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct TokenDifference {
    /// `unexplained`, or a fixed word for the reason.
    pub(super) reason: &'static str,
    /// `input`, `cached` or `output`.
    pub(super) tokens: &'static str,
    /// The provider's number less that of the usage records.
    pub(super) difference: i128,
    pub(super) message: &'static str,
}

/// The usage records of one model.
#[derive(Clone, Copy, Debug, Default)]
struct Recorded {
    requests: u64,
    tokens: TokenTotals,
    estimated: TokenTotals,
    at_midnight: TokenTotals,
}

/// Compares a day. Versions of a model that differ by their date only are one model. Cached tokens
/// are compared only if the report has them.
pub(super) fn compare(
    own: &DayResponse,
    reported: &ReportedModels,
    has_cached: bool,
) -> DayComparison {
    let mut models: BTreeMap<&str, (Recorded, TokenTotals)> = BTreeMap::new();
    for model in &own.data {
        let (recorded, _) = models
            .entry(policy::undated(&model.upstream_model))
            .or_default();
        recorded.requests += model.requests;
        recorded.tokens.add(model.tokens);
        recorded.estimated.add(model.estimated);
        recorded.at_midnight.add(model.at_midnight);
    }
    for (model, tokens) in reported {
        let (_, sum) = models.entry(policy::undated(model)).or_default();
        sum.add(*tokens);
    }
    let models = models.into_iter();
    DayComparison {
        day: own.day.clone(),
        complete: own.complete,
        models: models
            .map(|(model, (recorded, reported))| ModelComparison {
                model: model.to_owned(),
                requests: recorded.requests,
                recorded: recorded.tokens,
                reported,
                differences: {
                    let mut differences = differences(&recorded, &reported);
                    differences.retain(|one| has_cached || one.tokens != "cached");
                    differences
                },
            })
            .collect(),
    }
}

fn differences(recorded: &Recorded, reported: &TokenTotals) -> Vec<TokenDifference> {
    type Number = fn(&TokenTotals) -> u64;
    let kinds: [(&str, Number); 3] = [
        ("input", |tokens| tokens.input),
        ("cached", |tokens| tokens.cached),
        ("output", |tokens| tokens.output),
    ];
    let mut differences = Vec::new();
    for (tokens, of) in kinds {
        let (own, theirs) = (of(&recorded.tokens), of(reported));
        let at_midnight = of(&recorded.at_midnight);
        let uncertain = at_midnight.saturating_add(of(&recorded.estimated));
        let (reason, message) = match own.abs_diff(theirs) {
            0 => continue,
            less if less <= at_midnight => (
                "midnight",
                "requests ran at midnight, and the provider counts them on the other day",
            ),
            less if less <= uncertain => (
                "estimated",
                "the provider did not report the whole usage of some requests, so it was estimated",
            ),
            _ if recorded.requests == 0 => (
                "unexplained",
                "no request through Tyr used this model: other clients may use the same account",
            ),
            _ if theirs > own => ("unexplained", "the provider reports more"),
            _ => ("unexplained", "the provider reports less"),
        };
        differences.push(TokenDifference {
            reason,
            tokens,
            difference: i128::from(theirs) - i128::from(own),
            message,
        });
    }
    differences
}

impl DayComparison {
    /// Returns true if every difference of the day is explained.
    pub(super) fn is_explained(&self) -> bool {
        let mut differences = self.models.iter().flat_map(|model| &model.differences);
        self.complete && differences.all(|one| one.reason != "unexplained")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn tokens(input: u64, cached: u64, output: u64) -> TokenTotals {
        TokenTotals {
            input,
            cached,
            output,
        }
    }

    #[test]
    fn each_difference_has_its_reason() {
        let model = |model: &str, estimated: u64, at_midnight: u64| {
            let all = |tokens: u64| json!({"input": tokens, "cached": 0, "output": 0});
            json!({
                "provider": "openai", "model": "fast", "upstream_model": model, "requests": 1,
                "tokens": all(100), "estimated_requests": 0, "estimated": all(estimated),
                "at_midnight": all(at_midnight),
            })
        };
        for (estimated, at_midnight, reported, expected) in [
            (0, 0, 100, None),
            (0, 0, 101, Some(("unexplained", 1))),
            (0, 0, 0, Some(("unexplained", -100))),
            (0, 20, 80, Some(("midnight", -20))),
            (9, 1, 110, Some(("estimated", 10))),
            (9, 1, 111, Some(("unexplained", 11))),
        ] {
            let model = model("gpt-5-2026-01-31", estimated, at_midnight);
            let own = json!({"day": "2026-11-30", "complete": true, "data": [model]});
            let own = serde_json::from_value(own).unwrap();
            let reported = [("gpt-5".to_owned(), tokens(reported, 0, 0))].into();
            let day = compare(&own, &reported, true);
            assert_eq!(day.models.len(), 1, "{day:?}");
            let found = day.models[0].differences.first();
            assert_eq!(found.map(|one| (one.reason, one.difference)), expected);
            let is_unexplained = expected.is_some_and(|(reason, _)| reason == "unexplained");
            assert_eq!(day.is_explained(), !is_unexplained);
        }
    }
}
