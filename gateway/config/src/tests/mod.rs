//! Whole documents in, problems or a `LiveConfig` out.

mod auth;
mod bad;
mod cluster;
mod folder;
mod governance;
mod lint;
mod live;
mod mcp;
mod meaning;
mod prices;
mod prompts;
mod robust;
mod samples;
mod served;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use gateway_net::upstream::ClientPool;
use policy::CounterTable;

use super::{
    Environment, Problem, References, ResolveContext, Resolved, check, parse_all, resolve,
};

/// Returns the problems of this text as `t.yaml`, one per line. References are
/// not read.
fn judge(text: &str) -> String {
    let texts = [(PathBuf::from("t.yaml"), text.to_owned())];
    let problems = match parse_all(&texts) {
        Ok(document) => check(&document, References::Skip).err().unwrap_or_default(),
        Err(problems) => problems,
    };
    lines(&problems)
}

fn lines(problems: &[Problem]) -> String {
    let lines: Vec<String> = problems.iter().map(ToString::to_string).collect();
    lines.join("\n")
}

fn variables(pairs: &[(&str, &str)]) -> Environment {
    let variables: BTreeMap<String, String> = pairs
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    Environment::of(variables, PathBuf::new())
}

/// Resolves a text that has to be right.
fn resolved(text: &str, counters: &Arc<CounterTable>) -> Resolved {
    let texts = [(PathBuf::from("t.yaml"), text.to_owned())];
    let document = parse_all(&texts).unwrap_or_else(|problems| panic!("{}", lines(&problems)));
    let into = ResolveContext {
        counters,
        clients: &ClientPool::new(),
        revision: 7,
        environment: &variables(&[("OPENAI_API_KEY", "sk-from-the-environment")]),
        previous: None,
        now: policy::Timestamp(1_790_000_000_000),
    };
    resolve(&document, &into).unwrap_or_else(|problems| panic!("{}", lines(&problems)))
}

#[test]
fn a_whole_number_may_be_written_as_a_float() {
    let with = |number| {
        judge(&format!(
            "version: 1\nserver: {{max_connections: {number}}}\n"
        ))
    };
    assert_eq!([with("2e+04"), with("20000.0")], ["", ""]);
    assert!(with("2.5").contains("expected a whole number"));
}
