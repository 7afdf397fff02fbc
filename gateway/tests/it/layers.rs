//! Import cycles between the top-level modules of a crate. The compiler forbids those between crates.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use crate::tidy::{none, product_files};

/// Crates, and the most modules that one of their cycles may span.
const LARGEST_CYCLE: [(&str, usize); 11] = [
    ("policy", 20),
    ("cluster/core", 0),
    ("cluster/net", 0),
    // The search of requests includes refusals, which share its filter.
    ("cluster/store", 2),
    ("cluster", 0),
    ("gateway/net", 0),
    ("gateway/config", 11),
    ("gateway/entities", 6),
    // Tool loops and WebSockets send subrequests through the service that calls them.
    ("gateway/proxy", 5),
    ("gateway/admin", 0),
    ("gateway/app", 0),
];

/// The directories of `gateway/proxy` that only group modules. Each module in them counts separately,
/// so a directory neither hides a cycle nor makes one.
const PROXY_GROUPS: [&str; 10] = [
    "content",
    "endpoints",
    "intake",
    "limits",
    "operator",
    "provider",
    "reply",
    "routing",
    "settlement",
    "state",
];

type Imports = BTreeMap<String, BTreeSet<String>>;

fn imports(krate: &str) -> Imports {
    let in_root = Regex::new(r"\b(?:crate|super)::(\{[^;]*\}|\w+)").unwrap();
    let in_child = Regex::new(r"\bcrate::(\{[^;]*\}|\w+)").unwrap();
    let groups: &[&str] = if krate == "gateway/proxy" {
        &PROXY_GROUPS
    } else {
        &[]
    };
    let mut imports = Imports::new();
    for source in product_files() {
        let Some(path) = source.path.strip_prefix(&format!("{krate}/src/")) else {
            continue;
        };
        let path = path.trim_end_matches(".rs").trim_end_matches("/mod");
        let path = match path.split_once('/') {
            Some((group, rest)) if groups.contains(&group) => rest,
            _ => path,
        };
        let (module, pattern) = match path.split_once('/') {
            Some((module, _)) => (module, &in_child),
            None => (path, &in_root),
        };
        let lines = source.product_lines().into_iter();
        let mut code = lines.map(|(_, line)| line).collect::<Vec<_>>().join("\n");
        for group in groups {
            code = code.replace(&format!("crate::{group}::"), "crate::");
        }
        let used = imports.entry(module.to_owned()).or_default();
        for found in pattern.captures_iter(&code) {
            let names = found[1].split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            used.extend(names.filter(|name| *name != module).map(str::to_owned));
        }
    }
    imports
}

fn reachable<'a>(imports: &'a Imports, from: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        let used = imports.get(module).into_iter().flatten();
        pending.extend(used.map(String::as_str).filter(|it| found.insert(*it)));
    }
    found
}

#[test]
fn import_cycles_are_small() {
    let mut findings = BTreeSet::new();
    for (krate, largest) in LARGEST_CYCLE {
        let imports = imports(krate);
        assert!(imports.values().any(|used| !used.is_empty()), "{krate}");
        for module in imports.keys() {
            let mut cycle = reachable(&imports, module);
            cycle.retain(|other| reachable(&imports, other).contains(module.as_str()));
            if cycle.len() > largest {
                findings.insert(format!("{krate}: {cycle:?}"));
            }
        }
    }
    none(
        "these modules import each other",
        findings.into_iter().collect(),
    );
}
