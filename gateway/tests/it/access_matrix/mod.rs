//! Every route of the admin API and every way to write, for each kind of caller, on an own and a
//! foreign object that exists. `expected.txt` has the results.

mod company;
mod entities;
mod routes;

use std::collections::BTreeSet;

use gateway_config::EntityKind;

use crate::harness::{Answer, Conf, Node};
use crate::tidy::none;

/// Whose object a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Own,
    Foreign,
}

impl Side {
    const BOTH: [Self; 2] = [Self::Own, Self::Foreign];

    /// The name of its team and customer, and a part of all its other names.
    fn name(self) -> &'static str {
        match self {
            Self::Own => "webshop",
            Self::Foreign => "payroll",
        }
    }
}

/// A line of `expected.txt`.
struct Row {
    operation: &'static str,
    target: &'static str,
    object: &'static str,
    cells: Vec<(&'static str, &'static str)>,
}

impl Row {
    fn all() -> Vec<Self> {
        let mut lines = include_str!("expected.txt")
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(|line| Vec::from_iter(line.split_whitespace()));
        let header = lines.next().expect("a header");
        let rows = lines.map(|words| {
            assert_eq!(words.len(), header.len(), "{words:?}");
            Self {
                operation: words[0],
                target: words[1],
                object: words[2],
                cells: header.iter().copied().zip(words).skip(3).collect(),
            }
        });
        rows.collect()
    }

    fn of_entity(kind: EntityKind, operation: &str) -> Self {
        let group = if operation == "read" { "read" } else { "write" };
        Self::all()
            .into_iter()
            .find(|row| row.target == kind.path() && [operation, group].contains(&row.operation))
            .unwrap_or_else(|| panic!("expected.txt lacks `{operation} {}`", kind.path()))
    }

    /// Returns each caller, with true if it may act on an object of this side.
    fn callers(&self, side: Side) -> impl Iterator<Item = (&'static str, bool)> {
        self.cells.iter().map(move |&(caller, cell)| match cell {
            "all" => (caller, true),
            "own" => (caller, side == Side::Own),
            "-" => (caller, false),
            other => panic!("unknown result `{other}`"),
        })
    }
}

/// Returns true if access was denied. Any other error means that the test's request is wrong.
fn is_denied(response: &Answer) -> bool {
    matches!(response.status(), 401 | 403 | 404)
        || response
            .header("location")
            .is_some_and(|to| to.starts_with("/sign-in"))
}

/// Returns true if a read shows `name` exactly when it should. A list leaves out what it must not show.
fn is_right_read(response: &Answer, name: &str, is_allowed: bool) -> bool {
    if response.status() == 200 {
        response.text().contains(name) == is_allowed
    } else {
        !is_allowed && is_denied(response)
    }
}

fn finding(call: &str, caller: &str, side: Side, is_allowed: bool, response: &Answer) -> String {
    let expected = if is_allowed { "allowed" } else { "denied" };
    let (status, text) = (response.status(), response.text());
    let text = text.split("<main").last().unwrap_or_default();
    format!("{call} by {caller} ({side:?}) should be {expected}: {status} {text:.300}")
}

#[test]
fn every_route_has_a_row_and_every_row_a_route() {
    let description = Node::start(&Conf::empty()).shown("/api/openapi.json");
    let mut routes = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        if let Some(path) = path.strip_prefix("/api/") {
            let methods = methods.as_object().unwrap().keys();
            routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
        }
    }
    let mut covered = BTreeSet::new();
    for row in Row::all() {
        let calls: &[_] = match row.operation {
            "read" => &[("GET", ""), ("GET", "/{name}")],
            "write" => &[("POST", ""), ("PUT", "/{name}"), ("DELETE", "/{name}")],
            "create" => &[("POST", "")],
            "update" => &[("PUT", "/{name}")],
            "delete" => &[("DELETE", "/{name}")],
            method => &[(method, "")],
        };
        covered.extend(
            calls
                .iter()
                .map(|(method, rest)| format!("{method} {}{rest}", row.target)),
        );
    }
    none(
        "expected.txt and the route table differ",
        routes.symmetric_difference(&covered).cloned().collect(),
    );
}
