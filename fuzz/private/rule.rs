//! What must hold for routing rules. Their evaluation is private to `policy`, so this module is part
//! of that crate, in fuzz builds only.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use crate::rule::{Percents, RequestVariables};
use crate::{RouteTarget, Rule, RuleError, RuleFailure, RuleSpec};

type Table = &'static [(&'static str, &'static str)];

const HEADERS: Table = &[("accept", "*/*"), ("x-region", "eu-west")];
const PARAMS: Table = &[("beta", "1"), ("note", "é")];
const PERCENT: f64 = 12.5;

static STANDARD: LazyLock<Arc<cel::Env>> = LazyLock::new(|| Arc::new(cel::Env::stdlib()));

/// An error names a column of the condition. A compiled rule meets no wrong type, reads only what it
/// says that it needs, and agrees with the interpreter of `cel`.
pub fn rule(bytes: &[u8]) {
    let Ok(when) = std::str::from_utf8(bytes) else {
        return;
    };
    let spec = RuleSpec {
        when: when.to_owned(),
        targets: vec![RouteTarget::default()],
        ..RuleSpec::default()
    };
    match Rule::compile(spec) {
        Ok(rule) => check_evaluation(&rule, when),
        Err(
            RuleError::Syntax { column, .. }
            | RuleError::UnknownVariable { column, .. }
            | RuleError::UnknownFunction { column, .. },
        ) => assert!(column <= when.chars().count() + 1, "column {column}"),
        Err(_) => {}
    }
}

fn check_evaluation(rule: &Rule, when: &str) {
    let result = evaluate(rule, HEADERS, PARAMS);
    assert_ne!(result, Err(RuleFailure::Mistyped));
    let headers = if rule.needs_headers() { HEADERS } else { &[] };
    let params = if rule.needs_params() { PARAMS } else { &[] };
    assert_eq!(evaluate(rule, headers, params), result);

    // The interpreter walks a map in any order.
    let has_order = (rule.needs_headers() || rule.needs_params())
        && (when.contains("map") || when.contains("filter"));
    if let Ok(ours) = result
        && !has_order
        && let Some(theirs) = interpret(when)
    {
        assert_eq!(ours, theirs);
    }
}

fn evaluate(rule: &Rule, headers: Table, params: Table) -> Result<bool, RuleFailure> {
    rule.holds(&RequestVariables {
        model: "gpt-4o",
        provider: "openai",
        request_type: "chat",
        virtual_key: "demo",
        team: "search",
        customer: "acme",
        user: "",
        headers,
        params,
        percents: Percents::new(&|_| PERCENT),
    })
}

/// Returns `None` if the interpreter fails. It lacks `matches`, and some of the variables.
fn interpret(when: &str) -> Option<bool> {
    let parsed = cel::parser::PrattParser::new().parse(when).ok()?;
    let mut context = cel::Context::with_env(Arc::clone(&STANDARD));
    for (name, table) in [("headers", HEADERS), ("params", PARAMS)] {
        let entries = table
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        context.add_variable_from_value(name, entries.collect::<HashMap<_, _>>());
    }
    for (name, text) in [("model", "gpt-4o"), ("provider", "openai"), ("user_id", "")] {
        context.add_variable_from_value(name, text);
    }
    for name in ["tokens_used", "request", "budget_used"] {
        context.add_variable_from_value(name, PERCENT);
    }
    match cel::Value::resolve(&parsed, &context).ok()? {
        cel::Value::Bool(truth) => Some(truth),
        other => panic!("a compiled rule gave {other:?}"),
    }
}
