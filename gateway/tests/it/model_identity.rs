//! A limit on a model holds whatever a cloud or a reseller calls it.

use crate::harness::api::chat;
use crate::harness::conf::OPENAI_SECRET;
use crate::harness::conf::provider;
use crate::harness::{Conf, Node, Upstream};

fn conf(upstream: &Upstream) -> Conf {
    let mut conf = Conf::for_upstream(upstream.address);
    for (name, upstream_name) in [
        ("cloud", "us.anthropic.claude-opus-4-5-20251101-v1:0"),
        ("reseller", "anthropic/claude-opus-4.5"),
        ("other", "us.anthropic.claude-opus-4-6-v1"),
    ] {
        conf.models += &format!(
            "  - {{name: {name}, provider: openai, upstream_name: '{upstream_name}', price: free}}\n"
        );
    }
    conf
}

#[test]
fn a_limit_counts_its_model_under_every_name_and_no_other() {
    let upstream = Upstream::chat();
    let limit = "{requests: 1, every: 1h";
    for governance in [
        format!("global: {{rate_limits: [{limit}, models: [claude-opus-4-5]}}]}}"),
        format!("models: [{{name: claude-opus-4-5, rate_limits: [{limit}}}]}}]"),
    ] {
        let mut conf = conf(&upstream);
        conf.more = format!("governance: {{{governance}}}\n");
        let node = Node::start(&conf);
        let status = |model| node.post("/v1/chat/completions", &chat(model, 5)).status();
        let statuses = ["cloud", "reseller", "cloud", "other"].map(status);
        assert_eq!(statuses, [200, 429, 429, 200], "{governance}");
    }
}

#[test]
fn a_name_that_captures_another_providers_model_is_warned_of() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = provider(
        "openai",
        "openai",
        upstream.address,
        OPENAI_SECRET,
        "models: [gpt-5]",
    ) + &provider(
        "anthropic",
        "anthropic",
        upstream.address,
        OPENAI_SECRET,
        "",
    );
    conf.models += "  - {name: openai/gpt-5, provider: anthropic, price: free}\n";
    Node::start(&conf).await_log(&["requests for 'openai/gpt-5' go to provider 'anthropic'"]);
}
