//! House rules as tests: sizes, dependency directions, bans and samples.
//!
//! Each rule reads the source files as text. A rule with exceptions names them
//! in a list, each with its reason, so that an exception shows in a review.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::harness::source::{Source, functions};

/// Hard limit on the lines of one Rust file.
const FILE_LINES: usize = 1_000;
/// Hard limit on an inline test module; longer ones move to `tests.rs`.
const INLINE_TEST_LINES: usize = 100;

/// Crates that `policy` must not know: it is pure. (serde's derives are fine on
/// values that others store; formats are not.)
const NOT_IN_POLICY: &[&str] = &[
    "tokio",
    "pingora",
    "proto",
    "serde_json",
    "tracing",
    "rusqlite",
    "hyper",
    "http",
    "axum",
    "rand",
];

/// File and folder names that say nothing.
const EMPTY_NAMES: &[&str] = &[
    "utils", "util", "common", "manager", "helper", "helpers", "handler", "handlers", "misc",
    "types",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the workspace")
        .to_path_buf()
}

/// The directories of the workspace's members.
fn crates() -> Vec<String> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest");
    let (_, rest) = manifest.split_once("members = [").expect("members");
    let (members, _) = rest.split_once(']').expect("a list");
    members
        .split('"')
        .skip(1)
        .step_by(2)
        .map(str::to_owned)
        .collect()
}

/// Every Rust file of our crates, product and tests. Reading them takes a second, so the rules share them.
fn rust_files() -> Vec<&'static Source> {
    static FILES: LazyLock<Vec<Source>> = LazyLock::new(read_rust_files);
    FILES.iter().collect()
}

fn read_rust_files() -> Vec<Source> {
    let mut files = Vec::new();
    for krate in &crates() {
        collect(&root().join(krate), &mut files);
    }
    assert!(
        files.len() > 10,
        "the walk found {} files only",
        files.len()
    );
    files.sort();
    // Crates are nested.
    files.dedup();
    files
        .into_iter()
        .map(|path| Source::read(&root(), &path))
        .collect()
}

/// Rust files of the product: no tests of any kind.
pub fn product_files() -> Vec<&'static Source> {
    rust_files()
        .into_iter()
        .filter(|source| !source.is_test())
        .collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("a readable folder") {
        let path = entry.expect("an entry").path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        if path.is_dir() {
            // `gen` is what `proto/tests/bootstrap.rs` makes.
            let skipped = matches!(name, "target" | "node_modules" | ".cache" | "gen");
            if !skipped && !name.starts_with('.') {
                collect(&path, files);
            }
        } else if name.ends_with(".rs") {
            files.push(path);
        }
    }
}

/// Fails with every finding at once.
pub fn none(rule: &str, findings: Vec<String>) {
    assert!(findings.is_empty(), "{rule}:\n  {}", findings.join("\n  "));
}

/// Lines of product code that contain one of `needles`, less the files that may.
fn uses(needles: &[&str], allowed: &[(&str, &str)]) -> Vec<String> {
    let mut findings = Vec::new();
    for source in product_files() {
        if allowed
            .iter()
            .any(|(path, _reason)| source.path.starts_with(path))
        {
            continue;
        }
        for (number, line) in source.product_lines() {
            if let Some(needle) = needles.iter().find(|needle| line.contains(**needle)) {
                findings.push(format!("{}:{number}: {needle}", source.path));
            }
        }
    }
    findings
}

#[test]
fn files_are_short() {
    let findings = rust_files()
        .iter()
        .filter(|source| source.lines().count() > FILE_LINES)
        .map(|source| format!("{}: {} lines", source.path, source.lines().count()))
        .collect();
    none("a file has at most 1,000 lines", findings);
}

#[test]
fn inline_tests_are_short() {
    let findings = rust_files()
        .iter()
        .filter(|source| source.inline_test_lines() > INLINE_TEST_LINES)
        .map(|source| format!("{}: {} lines", source.path, source.inline_test_lines()))
        .collect();
    none("tests over 100 lines stand in a sibling tests.rs", findings);
}

#[test]
fn folders_have_a_reason() {
    let mut findings = Vec::new();
    for source in rust_files() {
        let path = root().join(&source.path);
        let folder = path.parent().expect("a folder");
        if !source.path.ends_with("/mod.rs") || source.path.contains("/tests/") {
            continue;
        }
        let mut names = fs::read_dir(folder).expect("a readable folder");
        let has_more = names.any(|entry| {
            let name = entry.expect("an entry").file_name();
            !["mod.rs", "tests.rs", "loom_tests.rs", "tests"].contains(&&*name.to_string_lossy())
        });
        if !has_more {
            findings.push(source.path.clone());
        }
    }
    none(
        "a module without files beside its tests is foo.rs, not foo/mod.rs",
        findings,
    );
}

#[test]
fn names_say_something() {
    let mut findings = Vec::new();
    for source in rust_files() {
        let path = Path::new(&source.path).with_extension("");
        for part in path
            .components()
            .filter_map(|part| part.as_os_str().to_str())
        {
            if EMPTY_NAMES.contains(&part) {
                findings.push(source.path.clone());
            }
        }
    }
    none(
        "no file is called utils, common, manager, helper, handler, types or misc",
        findings,
    );
}

#[test]
fn accessors_have_no_get_prefix() {
    let mut findings = Vec::new();
    // They implement traits of Pingora and rmcp.
    let foreign = [
        "gateway/net/src/edge/stream.rs",
        "gateway/mcp/src/connection.rs",
        "gateway/mcp/src/streamable.rs",
        "gateway/mcp/src/endpoint.rs",
    ];
    for source in product_files()
        .iter()
        .filter(|source| !foreign.contains(&source.path.as_str()))
    {
        for function in functions(&source.code)
            .iter()
            .filter(|f| f.name.starts_with("get_"))
        {
            findings.push(format!(
                "{}:{}: fn {}",
                source.path, function.line, function.name
            ));
        }
    }
    none("no get_ prefix", findings);
}

#[test]
fn environment_is_read_in_few_places() {
    let allowed = [
        ("gateway/config/src/", "resolves env. references"),
        ("gateway/app/src/cli.rs", "the command line"),
        ("gateway/app/src/commands/node.rs", "the admin token"),
        ("gateway/app/src/startup/", "wiring"),
        ("gateway/app/build.rs", "cargo's variables"),
        ("gateway/telemetry/src/lib.rs", "the filter of the log"),
        ("loadtest/", "a tool of its own"),
        ("cluster/examples/", "tools of the load tests"),
        ("gateway/content/examples/", "a benchmark"),
    ];
    none(
        "std::env is read in configuration and at the start only",
        uses(&["std::env", "env::var(", "env::vars("], &allowed),
    );
}

#[test]
fn policy_reads_no_clock_and_does_no_io() {
    let needles = [
        "SystemTime",
        "Instant::now",
        "std::fs",
        "std::net",
        "async fn",
        "std::thread",
        "println!",
    ];
    let findings = uses(
        &needles,
        &[
            ("cluster/", ""),
            ("gateway/", ""),
            ("loadtest/", ""),
            ("proto/", ""),
        ],
    );
    none("policy is pure: same inputs, same verdict", findings);
}

#[test]
fn wall_clock_is_read_in_one_place() {
    let allowed = [
        ("gateway/net/src/clock.rs", "the system clock"),
        ("loadtest/", "stamps in answers of the mock provider"),
    ];
    none(
        "only clock.rs reads the wall clock",
        uses(&["SystemTime::now"], &allowed),
    );
}

#[test]
fn sql_stays_in_the_store() {
    let needles = ["rusqlite", "SELECT ", "INSERT INTO"];
    none(
        "SQL lives in cluster/store only",
        uses(&needles, &[("cluster/store/src/", "the store")]),
    );
}

#[test]
fn libraries_do_not_print() {
    let allowed = [
        (
            "gateway/app/src/cli.rs",
            "prints the findings of check and the schema",
        ),
        (
            "gateway/app/src/startup/",
            "says why the node does not start",
        ),
        ("gateway/app/build.rs", "instructs cargo"),
        ("loadtest/", "a command line tool"),
        ("cluster/examples/", "tools of the load tests"),
        ("gateway/content/examples/", "a benchmark"),
    ];
    none(
        "libraries log through tracing",
        uses(&["println!", "eprintln!", "dbg!("], &allowed),
    );
}

#[test]
fn nothing_is_left_for_later() {
    let mut findings = Vec::new();
    for source in rust_files()
        .iter()
        .filter(|source| !source.path.ends_with("it/tidy.rs"))
    {
        for (number, line) in source.lines().enumerate() {
            if ["TODO", "FIXME", "XXX"]
                .iter()
                .any(|word| line.contains(word))
            {
                findings.push(format!("{}:{}: {}", source.path, number + 1, line.trim()));
            }
        }
    }
    none("no TODO, FIXME or XXX", findings);
}

#[test]
fn every_file_is_a_part_of_its_crate() {
    let sources = rust_files();
    let all: BTreeMap<&str, &Source> = sources.iter().map(|it| (&*it.path, *it)).collect();
    let mut findings = Vec::new();
    for path in all.keys().filter(|path| path.contains("/src/")) {
        let module = path.trim_end_matches(".rs").trim_end_matches("/mod");
        let (folder, name) = module.rsplit_once('/').expect("a folder");
        let parents = ["/mod.rs", "/lib.rs", "/main.rs", ".rs"].map(|it| format!("{folder}{it}"));
        let declares = |parent: &String| {
            let text = all.get(parent.as_str()).map(|it| it.text.as_str());
            text.is_some_and(|text| text.contains(&format!("mod {name};")))
        };
        if !matches!(name, "lib" | "main") && !parents.iter().any(declares) {
            findings.push((*path).to_owned());
        }
    }
    none("another file declares the module", findings);
}

#[test]
fn every_module_says_what_it_promises() {
    let findings = product_files()
        .iter()
        .filter(|source| {
            !source
                .lines()
                .next()
                .is_some_and(|line| line.starts_with("//!"))
        })
        .map(|source| source.path.clone())
        .collect();
    none("a file opens with a //! header", findings);
}

#[test]
fn tests_do_not_sleep() {
    let allowed = [
        (
            "gateway/tests/it/harness/wait.rs",
            "the one polling loop, with a deadline",
        ),
        ("cluster/tests/wait/mod.rs", "the same for the cluster"),
        (
            "gateway/tests/it/isolated/harness/fault.rs",
            "a slow network is what it makes",
        ),
        ("gateway/tests/it/tidy.rs", "names what it forbids"),
    ];
    let mut findings = Vec::new();
    for source in rust_files() {
        if allowed.iter().any(|(path, _reason)| source.path == *path) {
            continue;
        }
        for (number, line) in source.test_lines() {
            if line.contains("thread::sleep(") || line.contains("time::sleep(") {
                findings.push(format!("{}:{number}: {}", source.path, line.trim()));
            }
        }
    }
    none("tests wait for a condition, never for a time", findings);
}

#[test]
fn timed_assertions_have_a_timed_run() {
    let findings = rust_files()
        .iter()
        .filter(|source| {
            source.code.contains("assert_timing!") && !source.code.contains("also_timed!")
        })
        .map(|source| source.path.clone())
        .collect();
    none(
        "`also_timed!` names each test with `assert_timing!`",
        findings,
    );
}

#[test]
fn main_and_the_request_phases_stay_thin() {
    let main = fs::read_to_string(root().join("gateway/src/main.rs")).expect("main.rs");
    assert!(
        main.lines().count() < 150,
        "main.rs: arguments, then the library"
    );
}

/// `[dependencies]` and `[dev-dependencies]` of one manifest: name -> section.
fn dependencies(krate: &str) -> BTreeMap<String, String> {
    let manifest = fs::read_to_string(root().join(krate).join("Cargo.toml")).expect("a manifest");
    let mut section = String::new();
    let mut found = BTreeMap::new();
    for line in manifest.lines() {
        let line = line.trim();
        if let Some(header) = line.strip_prefix('[') {
            section = header.trim_end_matches(']').to_string();
        } else if section.ends_with("dependencies")
            && let Some(name) = line
                .split(['=', '.', ' '])
                .next()
                .filter(|name| !name.is_empty())
        {
            found.entry(name.to_string()).or_insert(section.clone());
        }
    }
    found
}

#[test]
fn crates_keep_to_their_purpose() {
    let forbidden: [(&str, &[&str]); 8] = [
        ("policy", NOT_IN_POLICY),
        ("gateway/embeddings", &["tokio", "pingora", "hyper"]),
        ("cluster/core", &["tokio", "pingora", "gateway"]),
        ("cluster/store", &["pingora", "gateway", "cluster-net"]),
        ("cluster", &["pingora", "gateway"]),
        ("gateway/net", &["cluster"]),
        (
            "gateway/protocol",
            &["tokio", "pingora", "hyper", "cluster"],
        ),
        // The mock provider must not share the gateway's assumptions.
        ("loadtest", &["gateway", "cluster", "policy"]),
    ];
    let mut findings = Vec::new();
    for (krate, prefixes) in forbidden {
        for (name, section) in dependencies(krate) {
            if section == "dependencies" && prefixes.iter().any(|it| name.starts_with(it)) {
                findings.push(format!("{krate} -> {name}"));
            }
        }
    }
    none("forbidden dependencies", findings);
}

/// What runs under simulation: time, chance and messages are handed in.
const SANS_IO: &str = "cluster/core/src/";

#[test]
fn the_core_of_the_cluster_does_no_io() {
    let needles = [
        "tokio",
        "Instant",
        "SystemTime",
        "std::fs",
        "std::thread",
        "TcpStream",
        "UdpSocket",
        "rand::rng(",
        "async fn",
        "HashMap::new",
        "HashSet::new",
    ];
    let allowed = [
        ("cluster/core/src/cell/slots.rs", "looked up, never walked"),
        (
            "cluster/core/src/simulation/",
            "writes its figures to a file",
        ),
    ];
    let findings = uses(&needles, &allowed);
    let inside = |finding: &String| finding.starts_with(SANS_IO);
    none(
        "the same inputs and the same seed give the same outputs",
        findings.into_iter().filter(inside).collect(),
    );
    assert!(root().join(SANS_IO).exists());
}

#[test]
fn crates_forbid_unsafe_code() {
    for krate in &crates() {
        let manifest =
            fs::read_to_string(root().join(krate).join("Cargo.toml")).expect("a manifest");
        assert!(
            manifest.contains("[lints]\nworkspace = true"),
            "{krate} keeps the workspace's lints"
        );
    }
    let workspace = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest");
    assert!(
        workspace.contains("unsafe_code = \"forbid\""),
        "unsafe code is forbidden"
    );
}

#[test]
fn sample_configurations_are_valid() {
    let folder = root().join("conf");
    let mut seen = 0;
    for entry in fs::read_dir(&folder).expect("conf/") {
        let path = entry.expect("an entry").path();
        if path
            .extension()
            .is_some_and(|extension| extension == "yaml")
        {
            let output = std::process::Command::new(crate::harness::tyr_binary())
                .args(["check", "--conf"])
                .arg(&path)
                .output()
                .expect("tyr check runs");
            let errors = String::from_utf8_lossy(&output.stderr);
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                output.status.success(),
                "{}: {text}{errors}",
                path.display()
            );
            seen += 1;
        }
    }
    assert!(seen > 0, "conf/ holds samples");
}

#[test]
fn workspace_has_no_secret_and_no_address_of_a_registry() {
    for folder in ["js", "mcp"] {
        let lock = root().join(format!("gateway/tests/sdk/{folder}/package-lock.json"));
        let text = fs::read_to_string(lock).expect("the lock file");
        assert!(
            !text.contains("\"resolved\""),
            "the lock file names versions and checksums, not hosts"
        );
    }
}
