//! What nodes compare of their files.

use std::path::PathBuf;
use std::sync::Arc;

use cluster::ConfigurationMark;
use gateway_net::upstream::ClientPool;
use policy::CounterTable;

use crate::file_hashes::file_hashes;
use gateway_config::{ResolveContext, parse_all, resolve};

const FILE: &str = "\
version: 1
revision: 7
server: {listen: 127.0.0.1:1}
providers: [{name: openai, kind: openai, base_url: https://a.example, keys: [{name: k, value: sk-one}]}]
models:
  - {name: a, provider: openai, price: {input: 1, output: 2}}
  - {name: b, provider: openai, price: free}
customers: [{name: acme}]
teams: [{name: search, customer: acme}]
virtual_keys: [{name: k, value: sk-tyr-0123456789, providers: [{name: openai}], rate_limits: [{requests: 5, every: 1m}]}]
routing_rules: []
";

fn of(text: &str) -> ConfigurationMark {
    let texts = [(PathBuf::from("t.yaml"), text.to_owned())];
    let document = parse_all(&texts).expect("it has the right form");
    let environment = variables(&[
        ("KEY", "sk-tyr-0123456789"),
        ("URL", "https://a.example"),
        ("SECRET", "sk-two"),
    ]);
    let into = ResolveContext {
        counters: &Arc::new(CounterTable::new()),
        clients: &ClientPool::new(),
        revision: 1,
        environment: &environment,
        previous: None,
        now: policy::Timestamp(1_790_000_000_000),
    };
    let resolved = resolve(&document, &into).expect("it is right");
    file_hashes(&document.file, &resolved.live, &environment)
}

/// The parts in which the file differs from `FILE` with one text replaced.
#[track_caller]
fn differs(from: &str, to: &str) -> Vec<String> {
    assert!(FILE.contains(from), "{from}");
    let (one, other) = (of(FILE), of(&FILE.replace(from, to)));
    let pairs = one.parts.iter().zip(&other.parts);
    let parts: Vec<String> = pairs
        .filter(|(one, other)| one != other)
        .map(|(one, _)| one.0.clone())
        .collect();
    assert_eq!(one.hash != other.hash, !parts.is_empty(), "{to}");
    parts
}

#[test]
fn what_means_the_same_is_the_same() {
    let same = [
        ("127.0.0.1:1", "127.0.0.1:2"),
        ("sk-one", "env.SECRET"),
        ("https://a.example", "env.URL"),
        ("value: sk-tyr-0123456789", "value: env.KEY"),
        ("revision: 7", "revision: 8"),
        ("routing_rules: []\n", ""),
        (
            "  - {name: a, provider: openai, price: {input: 1, output: 2}}\n  - {name: b, provider: openai, price: free}\n",
            "  - {name: b, provider: openai, price: free}\n  - {name: a, provider: openai, price: {input: 1, output: 2}}\n",
        ),
    ];
    for (from, to) in same {
        assert_eq!(differs(from, to), Vec::<String>::new(), "{to}");
    }
}

#[test]
fn what_differs_is_named() {
    let other = [
        ("a.example", "b.example", "providers"),
        ("input: 1", "input: 3", "models"),
        (
            "{name: acme}",
            "{name: acme, budgets: [{limit_usd: 1, every: 1d}]}",
            "customers",
        ),
        ("{name: search, customer: acme}", "{name: search}", "teams"),
        ("requests: 5", "requests: 6", "virtual_keys"),
        ("sk-tyr-0123456789", "sk-tyr-another-one", "virtual_keys"),
        (
            "routing_rules: []",
            "routing_rules: [{name: r, when: 'true', targets: [{provider: openai, model: a, weight: 1}]}]",
            "routing_rules",
        ),
    ];
    for (from, to, part) in other {
        assert_eq!(differs(from, to), [part], "{to}");
    }
}

const ACCESS: &str = "\
version: 1
server: {listen: 127.0.0.1:1, trusted_proxies: [10.0.0.0/8, 10.1.0.1]}
cluster: {region: eu}
admin: {tokens: [{name: a, role: admin, value: sk-tyr-0123456789}, {name: b, role: admin, value: token-of-the-leaver}]}
governance: {users: {trusted_from: [10.0.0.0/8]}}
mcp: {allowed_commands: []}
";

/// Returns the parts that two nodes both report with different hashes, if one has a text of `ACCESS` replaced.
#[track_caller]
fn access_differs(from: &str, to: &str) -> Vec<String> {
    assert!(ACCESS.contains(from), "{from}");
    let (one, other) = (of(ACCESS), of(&ACCESS.replace(from, to)));
    // Version 0.6 reports any difference in this hash.
    assert_eq!(one.hash, other.hash, "{to}");
    let differs = |(name, hash): &&(String, _)| {
        let mut theirs = other.parts.iter();
        theirs.any(|theirs| theirs.0 == *name && theirs.1 != *hash)
    };
    let names = one.parts.iter().filter(differs);
    let names = names.filter_map(|(name, _)| name.split('@').next());
    names.map(str::to_owned).collect()
}

#[test]
fn settings_that_decide_access_are_compared() {
    for (from, to, part) in [
        (
            ", {name: b, role: admin, value: token-of-the-leaver}",
            "",
            "admin.tokens",
        ),
        (
            "token-of-the-leaver",
            "token-after-a-rotation",
            "admin.tokens",
        ),
        (
            "name: b,",
            "name: b, expires_at: '2090-01-01T00:00:00Z',",
            "admin.tokens",
        ),
        ("from: [10.0.0.0/8]", "from: []", "governance.users"),
        (", 10.1.0.1", "", "server.trusted_proxies"),
        (
            "listen:",
            "private_networks: [10.0.0.0/8], listen:",
            "server.private_networks",
        ),
        (
            "listen:",
            "cors: {origins: ['https://a.example']}, listen:",
            "server.cors",
        ),
        (
            "commands: []",
            "commands: [/bin/true]",
            "mcp.allowed_commands",
        ),
    ] {
        assert_eq!(access_differs(from, to), [part], "{to}");
    }
}

#[test]
fn the_form_of_a_token_and_the_networks_of_another_region_may_differ() {
    let hash = hex::encode(policy::KeyHash::new(b"sk-tyr-0123456789").0);
    let as_hash = format!("sha256: '{hash}'");
    for (from, to) in [
        ("value: sk-tyr-0123456789", "value: env.KEY"),
        ("value: sk-tyr-0123456789", as_hash.as_str()),
        ("10.0.0.0/8, 10.1.0.1", "10.1.0.1, 10.0.0.0/8"),
        (
            "10.1.0.1]}\ncluster: {region: eu}",
            "10.2.0.1]}\ncluster: {region: us}",
        ),
        ("127.0.0.1:1", "127.0.0.1:2, data_dir: other"),
    ] {
        assert_eq!(access_differs(from, to), Vec::<String>::new(), "{to}");
    }
}

#[test]
fn the_revision_is_a_number_or_nothing() {
    assert_eq!(of(FILE).revision, Some(7));
    assert_eq!(
        of(&FILE.replace("revision: 7", "revision: '12'")).revision,
        Some(12)
    );
    assert_eq!(
        of(&FILE.replace("revision: 7", "revision: 2026-01")).revision,
        None
    );
    assert_eq!(of(&FILE.replace("revision: 7\n", "")).revision, None);
}

fn variables(pairs: &[(&str, &str)]) -> gateway_config::Environment {
    let owned = pairs
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string()));
    gateway_config::Environment::of(owned.collect(), PathBuf::new())
}
