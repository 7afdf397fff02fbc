//! The explanation as text.

use std::fmt::Write;

use gateway_proxy::explanation::{ExplainResponse, ExplainedChoice, ExplainedLimit};

/// Renders the explanation, one fact per line, with a trailing newline.
pub(super) fn render(explanation: &ExplainResponse) -> String {
    let mut text = String::new();
    // Writing to a String does not fail.
    let _ = write(&mut text, explanation);
    text
}

fn write(text: &mut String, explanation: &ExplainResponse) -> std::fmt::Result {
    let key = &explanation.key;
    writeln!(
        text,
        "{} for '{}' at {}",
        match explanation.verdict.as_str() {
            "admit" => "ADMITTED",
            _ => "REFUSED",
        },
        explanation.model,
        explanation.endpoint
    )?;
    write!(text, "key      '{}' is {}", key.name, key.state)?;
    if let Some(says) = &key.says {
        write!(text, " ({says})")?;
    }
    for (word, name) in [
        ("team", &key.team),
        ("customer", &key.customer),
        ("access profile", &key.access_profile),
    ] {
        if let Some(name) = name {
            write!(text, ", {word} '{name}'")?;
        }
    }
    writeln!(text)?;
    if let Some(user) = &explanation.user {
        writeln!(text, "user     '{user}'")?;
    }
    for guardrail in &explanation.guardrails {
        writeln!(
            text,
            "content  guardrail '{}' {}",
            guardrail.name, guardrail.says
        )?;
    }
    if let Some(seconds) = explanation.cache_ttl_seconds {
        writeln!(text, "content  responses are cached for {seconds} s")?;
    }
    if explanation.log_content {
        writeln!(text, "content  prompts and responses are stored")?;
    }
    if explanation.partial {
        writeln!(
            text,
            "hidden   limits, rules and provider settings outside your teams"
        )?;
    }
    rules(text, explanation)?;
    if let Some(region) = &explanation.region {
        writeln!(
            text,
            "region   '{region}' (this node): providers of this region are tried first"
        )?;
    }
    if let Some(chosen) = &explanation.chosen {
        writeln!(text, "goes to  {chosen}")?;
    }
    for reason in &explanation.reasons {
        writeln!(text, "  {reason}")?;
    }
    if let Some(clamped_to) = explanation.clamped_to {
        writeln!(text, "clamped  to {clamped_to} output tokens")?;
    }
    for choice in &explanation.choices {
        write_choice(text, choice)?;
    }
    for retries in &explanation.retries {
        let (max, provider) = (retries.max, &retries.provider);
        writeln!(text, "retries  {max} at {provider}, after a failure:")?;
        for rule in &retries.rules {
            writeln!(text, "  {:<11} {}", rule.action, rule.when)?;
        }
    }
    for skipped in &explanation.skipped {
        writeln!(text, "skipped  {}: {}", skipped.model, skipped.why)?;
    }
    if !explanation.limits.is_empty() {
        writeln!(text, "limits for all choices")?;
    }
    write_limits(text, &explanation.limits)?;
    for limit in &explanation.shares {
        for part in &limit.shares {
            writeln!(
                text,
                "fair share of '{}' in {}: demand {}, share {}, used {}, weight {}",
                part.name, limit.limit, part.demand, part.share, part.used, part.weight
            )?;
        }
    }
    if let Some(refusal) = &explanation.refusal {
        writeln!(text, "response {}", refusal.status)?;
        for (name, value) in &refusal.headers {
            writeln!(text, "  {name}: {value}")?;
        }
        writeln!(text, "  {}", refusal.body)?;
    }
    Ok(())
}

fn rules(text: &mut String, explanation: &ExplainResponse) -> std::fmt::Result {
    for rule in &explanation.rules {
        let outcome = rule.outcome.replace('_', " ");
        write!(text, "rule     '{}' {outcome}", rule.rule)?;
        match &rule.says {
            Some(says) => writeln!(text, ": {says}")?,
            None => writeln!(text)?,
        }
    }
    match &explanation.decided_by {
        Some(rule) => writeln!(text, "decided  by rule '{rule}'"),
        None if explanation.partial => Ok(()),
        None => writeln!(text, "decided  by no rule: the configured order applies"),
    }
}

fn write_choice(text: &mut String, choice: &ExplainedChoice) -> std::fmt::Result {
    let demand = &choice.demand;
    write!(text, "choice   {}", choice.model)?;
    if let Some(credential) = &choice.credential {
        write!(text, " with credential '{credential}'")?;
    }
    if let Some(region) = &choice.region {
        write!(text, " in region '{region}' ({})", choice.nearness)?;
    }
    writeln!(
        text,
        ": expected {} tokens, ${}; at most {} tokens, ${}{}",
        demand.tokens,
        demand.cost_usd,
        demand.strict_tokens,
        demand.strict_cost_usd,
        if choice.fits { "" } else { ", over a limit" },
    )?;
    if let Some(profile) = &choice.profile {
        writeln!(text, "  profile {profile}")?;
    }
    for change in &choice.changes {
        writeln!(text, "  {change}")?;
    }
    write_limits(text, &choice.limits)
}

fn write_limits(text: &mut String, limits: &[ExplainedLimit]) -> std::fmt::Result {
    for judged in limits {
        let mark = match (judged.fits, judged.standing.is_shadow()) {
            (true, _) => "ok  ",
            (false, true) => "(no)",
            (false, false) => "NO  ",
        };
        let asked = &judged.asked;
        writeln!(text, "  {mark} {}, needs {asked}", judged.standing)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_decision_can_be_read() {
        let explanation: ExplainResponse = serde_json::from_value(serde_json::json!({
            "verdict": "refuse",
            "key": {"name": "demo", "state": "active", "says": null, "team": "search", "customer": "acme"},
            "user": "anna",
            "endpoint": "chat_completions",
            "model": "fast",
            "rules": [{"rule": "spare", "outcome": "matched", "says": null}],
            "decided_by": "spare",
            "choices": [{
                "model": "openai/gpt-4o-mini",
                "credential": null,
                "demand": {"tokens": 30, "cost_usd": "0.1", "strict_tokens": 40, "strict_cost_usd": "0.2"},
                "limits": [],
                "fits": true,
            }],
            "retries": [{"provider": "openai", "max": 2, "rules": [
                {"when": "status 503, code overloaded", "action": "next_choice"},
                {"when": "request", "action": "stop"},
            ]}],
            "skipped": [{"model": "anthropic/claude", "why": "speaks another protocol"}],
            "chosen": null, "clamped_to": null,
            "limits": [{
                "standing": {
                    "id": "virtual_key/demo/usd/1d/calendar",
                    "scope": "virtual_key", "name": "demo", "unit": "usd", "every": "1d",
                    "window": "calendar", "limit_name": null, "limit": "10", "used": "9.95",
                    "reserved": "0", "remaining": "0.05", "resets_at": "2026-11-23T00:00:00Z",
                    "enforcement": "strict", "mode": "single", "overshoot_bound": "0",
                    "answers_may_exceed_hold": false, "overridden": false, "shadow": false,
                },
                "asked": "0.2",
                "fits": false,
            }],
            "refusal": {"status": 429, "headers": {"retry-after": "60"}, "body": {"error": {}}},
        }))
        .expect("an explanation");
        let expected = "\
REFUSED for 'fast' at chat_completions
key      'demo' is active, team 'search', customer 'acme'
user     'anna'
rule     'spare' matched
decided  by rule 'spare'
choice   openai/gpt-4o-mini: expected 30 tokens, $0.1; at most 40 tokens, $0.2
retries  2 at openai, after a failure:
  next_choice status 503, code overloaded
  stop        request
skipped  anthropic/claude: speaks another protocol
limits for all choices
  NO   virtual_key/demo/usd/1d/calendar: $0.05 of $10 left until 2026-11-23T00:00:00Z, needs $0.2
response 429
  retry-after: 60
  {\"error\":{}}
";
        assert_eq!(render(&explanation), expected);
    }
}
