//! `providers[].retries`.

use std::sync::Arc;

use gateway_net::upstream::{Retries, RetryBudgetConfig};
use policy::{Fault, RetryAction, RetryPolicy, RetryRule, StatusRange};

use super::Checks;
use crate::file;
use crate::problem::FieldPath;

pub(super) fn retries(checks: &mut Checks<'_>, at: &FieldPath, retries: &file::Retries) -> Retries {
    let (least, most) = (retries.backoff_min.get(), retries.backoff_max.get());
    if least > most {
        let message = format!(
            "is longer than `backoff_max` ({} > {})",
            retries.backoff_min, retries.backoff_max
        );
        checks.problem(&at.key("backoff_min"), message);
    }
    let mut rules = Vec::with_capacity(retries.rules.len());
    for (index, written) in retries.rules.iter().enumerate() {
        let at = at.key("rules").index(index);
        let Some(rule) = rule(checks, &at, written) else {
            continue;
        };
        if let Err(error) = rule.validate() {
            checks.problem(&at, error.to_string());
        }
        rules.push(rule);
    }
    Retries {
        max: retries.max,
        backoff_min: least,
        backoff_max: most,
        policy: RetryPolicy::new(rules, retries.after_timeout),
        budget: retries.budget.enabled.then(|| RetryBudgetConfig {
            ratio_permille: (retries.budget.ratio * 1_000.0).round() as u32,
            min_per_second: retries.budget.min_per_second,
        }),
    }
}

/// Returns `None` if a text of the rule is unknown.
fn rule(checks: &mut Checks<'_>, at: &FieldPath, rule: &file::RetryRule) -> Option<RetryRule> {
    let mut is_known = true;
    let mut read = |name: &str, text: &str, found: bool, expected: &str| {
        if !found {
            let message = format!("'{text}' is not known; expected {expected}");
            checks.problem(&at.key(name), message);
            is_known = false;
        }
    };
    let statuses = rule.status.0.iter().filter_map(|text| {
        let range = StatusRange::parse(text);
        read(
            "status",
            text,
            range.is_some(),
            "a status such as 429 or 5xx",
        );
        range
    });
    let statuses = statuses.collect();
    let faults = rule.fault.0.iter().filter_map(|text| {
        let name = text.trim().to_ascii_lowercase();
        let fault = Fault::ALL.into_iter().find(|one| one.as_str() == name);
        let all = Fault::ALL.map(Fault::as_str).join(", ");
        read("fault", text, fault.is_some(), &format!("one of {all}"));
        fault
    });
    let faults = faults.collect();
    let codes = rule.code.0.iter();
    let codes = codes.map(|code| Arc::from(code.trim().to_ascii_lowercase()));
    let rule = RetryRule {
        statuses,
        codes: codes.collect(),
        faults,
        action: match rule.action {
            file::RetryAction::Retry => RetryAction::Retry,
            file::RetryAction::NextKey => RetryAction::NextKey,
            file::RetryAction::NextChoice => RetryAction::NextChoice,
            file::RetryAction::Stop => RetryAction::Stop,
        },
    };
    is_known.then_some(rule)
}
