//! `tyr import`: the result on stdout, what is to be known on stderr.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use crate::harness::api::chat;
use crate::harness::{Ask, Conf, Node, Upstream, tyr_binary};

pub(crate) fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden/import")
        .join(name)
}

pub(crate) fn tyr(arguments: &[&str], file: &Path) -> Output {
    let mut command = Command::new(tyr_binary());
    command.args(arguments).arg(file);
    command.output().expect("tyr runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn imported_files_are_accepted_by_check() {
    let folder = tempfile::tempdir().expect("a folder");
    for (format, stem, end) in [
        ("bifrost", "bifrost_governance", "json"),
        ("bifrost", "bifrost_old", "json"),
        ("bifrost", "bifrost_start", "json"),
        ("bifrost", "bifrost_azure", "json"),
        ("bifrost", "bifrost_clouds", "json"),
        ("bifrost", "bifrost_settings", "json"),
        ("litellm", "litellm_settings", "yaml"),
        ("litellm", "litellm_router", "yaml"),
        ("litellm", "litellm_small", "yaml"),
        ("litellm", "litellm_wildcards", "yaml"),
        ("litellm", "litellm_azure", "yaml"),
        ("litellm", "litellm_clouds", "yaml"),
        ("litellm", "litellm_local", "yaml"),
        ("litellm", "litellm_budgets", "yaml"),
    ] {
        let output = tyr(&["import", format], &golden(&format!("{stem}.{end}")));
        assert!(output.status.success(), "{stem}: {output:?}");
        let expected = |end: &str| {
            let path = golden(&format!("expected/{stem}.{end}"));
            fs::read_to_string(path).expect("it is there")
        };
        assert_eq!(text(&output.stdout), expected("yaml"), "{stem}");
        assert_eq!(text(&output.stderr), expected("notes"), "{stem}");
        let file = folder.path().join(format!("{stem}.yaml"));
        fs::write(&file, &output.stdout).expect("it is written");
        let checked = tyr(&["check", "--conf"], &file);
        assert!(
            checked.status.success(),
            "{stem}: {}",
            text(&checked.stdout)
        );
    }
}

/// An imported configuration, with all providers at one address.
pub(crate) fn at_upstream(yaml: &str, upstream: SocketAddr) -> Conf {
    let mut conf = conf(yaml);
    let mut providers = String::new();
    for line in conf.providers.lines() {
        let is_address = |name: &str| line.trim_start().starts_with(name);
        if is_address("base_url:") || is_address("allow_private_addresses:") {
            continue;
        }
        writeln!(providers, "{line}").expect("a string takes all");
        if line.starts_with("  - name:") {
            let address = format!("base_url: http://{upstream}/v1");
            writeln!(
                providers,
                "    {address}\n    allow_private_addresses: true"
            )
            .expect("a string takes all");
        }
    }
    conf.providers = providers;
    conf
}

/// The sections of an imported configuration. References are replaced by their names, so that
/// the values are known.
pub(crate) fn conf(yaml: &str) -> Conf {
    let yaml = yaml.replace("env.", "value-of-the-variable-");
    let mut sections: BTreeMap<String, String> = BTreeMap::new();
    let mut section = String::new();
    for line in yaml.lines().filter(|line| !line.starts_with('#')) {
        if !line.starts_with(' ') {
            section = line.to_owned();
        } else {
            let lines = sections.entry(section.clone()).or_default();
            writeln!(lines, "{line}").expect("a string takes all");
        }
    }
    let mut take = |name: &str| sections.remove(name).unwrap_or_default();
    let mut conf = Conf::empty();
    conf.providers = take("providers:");
    conf.models = take("models:");
    conf.customers = take("customers:");
    conf.teams = take("teams:");
    conf.keys = take("virtual_keys:");
    for name in ["routing_rules:", "governance:", "guardrails:"] {
        let lines = take(name);
        if !lines.is_empty() {
            conf.more += &format!("{name}\n{lines}");
        }
    }
    conf
}

/// Clients get answers by the names that they used before, and limits count what these cost.
#[test]
fn imported_configurations_serve() {
    let upstream = Upstream::chat();
    for (format, file, key, models) in [
        (
            "litellm",
            "litellm_wildcards.yaml",
            "TYR_DEFAULT_KEY",
            &["openai/gpt-6-luna", "smart", "gpt-4o"][..],
        ),
        (
            "litellm",
            "litellm_azure.yaml",
            "TYR_DEFAULT_KEY",
            &["gpt-6-luna", "gpt-6-luna-openai"],
        ),
        (
            "litellm",
            "litellm_local.yaml",
            "TYR_DEFAULT_KEY",
            &["llama", "qwen-coder", "whatever"],
        ),
        (
            "litellm",
            "litellm_budgets.yaml",
            "TYR_DEFAULT_KEY",
            &["fast", "deep", "router", "house"],
        ),
        (
            "bifrost",
            "bifrost_start.json",
            "BIFROST_KEY",
            &["gpt-6-luna", "openai/gpt-6-luna", "gemini-3.1-flash-lite"],
        ),
        (
            "bifrost",
            "bifrost_azure.json",
            "SUPPORT_KEY",
            &["gpt-6-luna", "azure/gpt-6-luna", "groq/openai/gpt-oss-20b"],
        ),
    ] {
        let output = tyr(&["import", format], &golden(file));
        let node = Node::start(&at_upstream(&text(&output.stdout), upstream.address));
        let key = format!("value-of-the-variable-{key}");
        for model in models {
            let request = Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(&key);
            let answer = node.ask(&request);
            assert_eq!(answer.status(), 200, "{file} {model}: {}", answer.text());
        }
        let records = node.records_exactly(models.len());
        let spent: u64 = records.iter().map(|record| record.cost_nano_usd).sum();
        assert!(spent > 0, "{file}: {records:?}");
    }
}

#[test]
fn what_cannot_be_read_is_an_error_and_prints_nothing() {
    let small = golden("litellm_small.yaml");
    for (format, file) in [("bifrost", small.clone()), ("litellm", golden("nothing"))] {
        let output = tyr(&["import", format], &file);
        assert!(!output.status.success(), "{output:?}");
        assert!(output.stdout.is_empty() && !output.stderr.is_empty());
    }
}

/// Files are often saved by editors of Windows.
#[test]
fn any_unicode_encoding_is_read() {
    let folder = tempfile::tempdir().expect("a folder");
    let plain = golden("litellm_small.yaml");
    let expected = tyr(&["import", "litellm"], &plain);
    let lines = fs::read_to_string(plain).expect("it is there");
    let lines = lines.replace('\n', "\r\n");
    let utf16 = |to_bytes: fn(u16) -> [u8; 2]| {
        let marked = format!("\u{feff}{lines}");
        marked
            .encode_utf16()
            .flat_map(to_bytes)
            .collect::<Vec<u8>>()
    };
    for (name, bytes) in [
        ("utf-8", format!("\u{feff}{lines}").into_bytes()),
        ("utf-16-le", utf16(u16::to_le_bytes)),
        ("utf-16-be", utf16(u16::to_be_bytes)),
    ] {
        let file = folder.path().join(name);
        fs::write(&file, bytes).expect("it is written");
        let output = tyr(&["import", "litellm"], &file);
        assert_eq!(text(&output.stdout), text(&expected.stdout), "{name}");
        assert_eq!(text(&output.stderr), text(&expected.stderr), "{name}");
    }
}

#[test]
fn models_are_found_in_included_files_and_helm_values() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| directory.path().join(name);
    let models = |name: &str| {
        format!(
            "model_list: [{{model_name: {name}, litellm_params: {{model: gpt-6-luna, tags: [x]}}}}]"
        )
    };
    fs::create_dir(path("sub")).unwrap();
    fs::write(path("sub/a.yaml"), models("first") + "\ninclude: [b.yaml]").unwrap();
    fs::write(
        path("sub/b.yaml"),
        models("second") + "\ninclude: [a.yaml, main.yaml]\nlitellm_settings: {}",
    )
    .unwrap();
    for (source, count, says) in [
        (
            models("own") + "\ninclude: [sub/a.yaml]",
            3,
            "sub/b.yaml): not imported: this entry serves",
        ),
        (
            "include: [sub/b.yaml]\nlitellm_settings: {cache: true}".to_owned(),
            2,
            "replaces this section",
        ),
        (
            format!("proxy_config: {{{}}}", models("own")),
            1,
            "Helm chart",
        ),
        (
            format!("litellm: {{proxy_config: {{{}}}}}", models("own")),
            1,
            "Helm chart",
        ),
        (
            "include: [absent.yaml]".to_owned(),
            0,
            "absent.yaml: No such file",
        ),
        ("include: [sub]".to_owned(), 0, "not a regular file"),
        (
            "general_settings: {store_model_in_db: true}".to_owned(),
            0,
            "can serve no request: it has no model",
        ),
    ] {
        fs::write(path("main.yaml"), &source).unwrap();
        let output = tyr(&["import", "litellm"], &path("main.yaml"));
        assert_eq!(output.status.success(), count > 0, "{source}: {output:?}");
        assert_eq!(
            text(&output.stdout).matches("upstream_name").count(),
            count,
            "{source}"
        );
        assert!(text(&output.stderr).contains(says), "{source}: {output:?}");
    }
}
