//! Conversion of single settings of Bifrost.

use serde_json::{Value, json};

use crate::Format;

#[track_caller]
fn check(source: &Value, expected: &[&str]) {
    super::check(Format::Bifrost, &source.to_string(), expected);
}

/// Two providers, and one virtual key with these fields.
fn with_key(mut key: Value) -> Value {
    key["name"] = "vk".into();
    key["value"] = "env.VK".into();
    json!({
        "version": 2,
        "providers": {
            "openai": {"keys": [
                {"id": "k1", "name": "one", "value": "env.ONE", "weight": 0.75, "models": ["small", "large", "Large-2"]},
                {"id": "k2", "name": "two", "value": "env.TWO", "weight": 0.25, "models": ["small"]},
            ]},
            "groq": {"keys": [{"name": "g", "value": "env.G", "weight": 1, "models": ["llama"]}]},
        },
        "governance": {"virtual_keys": [key]},
    })
}

#[test]
fn patterns_become_the_names_that_they_mean() {
    for (allowed, denied, models) in [
        (json!(["*"]), json!([]), r#"["*"]"#),
        (json!(["small"]), json!([]), "[small]"),
        (json!(["regex:LARGE.*"]), json!([]), "[large, Large-2]"),
        (json!(["*"]), json!(["regex:^large"]), "[small, Large-2]"),
        (json!(["*"]), json!(["regex:^large.*"]), "[small]"),
        (json!(["*"]), json!(["LARGE"]), "[small, Large-2]"),
        (json!(["small", "large"]), json!(["large*"]), "[small]"),
        (json!(["*"]), json!(["*"]), "[]"),
        // An invalid pattern must not allow more.
        (json!(["*"]), json!(["regex:("]), "[]"),
        (json!(["regex:("]), json!([]), "[]"),
        (json!([]), json!([]), "[]"),
    ] {
        let rights = json!({
            "provider": "openai", "weight": 1, "key_ids": ["*"],
            "allowed_models": allowed, "blacklisted_models": denied,
        });
        let source = with_key(json!({"provider_configs": [rights]}));
        check(&source, &[&format!("models: {models}")]);
    }
}

#[test]
fn virtual_keys_keep_their_providers() {
    let groq = json!({"provider": " Groq", "weight": 1, "allowed_models": ["*"]});
    let openai = json!({"provider": "openai", "weight": 3, "allowed_models": ["*"]});
    let tied = json!({"provider": "openai", "key_ids": ["k2"], "allowed_models": ["*"]});
    for (key, expected) in [
        (
            json!({"allow_all_providers": true}),
            &["name: openai", "name: groq"][..],
        ),
        (
            json!({"provider_configs": [openai, groq]}),
            &["weight: 3", "name: groq"],
        ),
        (json!({"provider_configs": [tied]}), &["name: openai-two"]),
        (
            json!({}),
            &["governance.virtual_keys[0] (line 1): the virtual key has no provider"],
        ),
    ] {
        check(&with_key(key), expected);
    }
}

#[test]
fn credentials_keep_their_weights() {
    check(
        &with_key(json!({"allow_all_providers": true})),
        &["weight: 3"],
    );
    let mut source = with_key(json!({"allow_all_providers": true}));
    source["providers"]["openai"]["keys"][0]["weight"] = "n/a".into();
    check(
        &source,
        &[
            "weight: 4",
            "providers.openai.keys[0].weight (line 1): expected a number that is not negative",
        ],
    );
}

/// A key for all models serves those of the price list; a forbidden one stays out.
#[test]
fn keys_for_all_models_need_no_list() {
    let keys = |denied: Value| {
        let key =
            json!({"name": "k", "value": "env.K", "models": ["*"], "blacklisted_models": denied});
        json!({"version": 2, "providers": {"groq": {"keys": [key]}}})
    };
    let result = super::imported(Format::Bifrost, &keys(json!([])).to_string());
    let expected =
        "  - name: groq\n    keys:\n      - name: k\n        value: env.K\n    models: [\"*\"]\n";
    assert!(result.yaml.contains(expected), "{}", result.yaml);
    let source = keys(json!(["openai/gpt-oss-20b"])).to_string();
    let result = super::imported(Format::Bifrost, &source);
    assert!(
        result.yaml.contains("openai/gpt-oss-120b"),
        "{}",
        result.yaml
    );
    assert!(!result.yaml.contains("gpt-oss-20b"), "{}", result.yaml);
}

#[test]
fn price_overrides_are_prices() {
    let patch = json!({"input_cost_per_token": 2e-6, "output_cost_per_token": 8e-6});
    let priority = json!({"output_cost_per_token_priority": 16e-6});
    for (overrides, expected) in [
        (
            json!([{"scope_kind": "global", "match_type": "exact", "pattern": "llama", "patch": patch}]),
            &["price: {input: 2, output: 8}"][..],
        ),
        (
            json!([
                {"scope_kind": "global", "match_type": "wildcard", "pattern": "lla*", "patch": patch},
                {"scope_kind": "provider", "provider_id": "groq", "match_type": "exact", "pattern": "llama", "patch": priority.to_string()},
            ]),
            &["input: 2", "output: 8", "priority: {output: 16}"],
        ),
    ] {
        let mut source = with_key(json!({"allow_all_providers": true}));
        source["governance"]["pricing_overrides"] = overrides;
        check(&source, expected);
    }
}

#[test]
fn mistakes_in_json_are_named() {
    for (text, message) in [
        (
            "{\"a\": 1,\n}",
            "line 2: not valid JSON: trailing comma before `}`",
        ),
        (
            "// mine\n{}",
            "line 1: not valid JSON: comments are not allowed",
        ),
        (
            "{'a': 1}",
            "line 1: not valid JSON: strings must be in double quotes",
        ),
        (" \n", "line 1: the file is empty"),
        (
            "model_list: []",
            "not valid JSON: expected value at line 1 column 1",
        ),
    ] {
        let error = super::import(Format::Bifrost, text.as_bytes()).expect_err(text);
        assert_eq!(error.to_string(), message, "{text}");
    }
}

#[test]
fn missing_key_ids_allow_no_credential() {
    let mut source =
        with_key(json!({"provider_configs": [{"provider": "groq", "allowed_models": ["*"]}]}));
    for (version, is_refused) in [(2, true), (1, false)] {
        source["version"] = version.into();
        let notes = super::notes(&super::imported(Format::Bifrost, &source.to_string()));
        assert_eq!(
            notes.contains("the virtual key has no provider"),
            is_refused,
            "{notes}"
        );
    }
}

#[test]
fn a_limit_of_all_models_of_a_key_is_that_of_the_key() {
    let mut source = with_key(json!({"id": "v"}));
    source["governance"]["budgets"] = json!([{"id": "b", "max_limit": 6, "reset_duration": "1M"}]);
    source["governance"]["model_configs"] =
        json!([{"model_name": "*", "scope": "virtual_key", "scope_id": "v", "budget_id": "b"}]);
    let yaml = super::imported(Format::Bifrost, &source.to_string()).yaml;
    assert!(
        yaml.contains("limit_usd: 6") && !yaml.contains("global"),
        "{yaml}"
    );
}

#[test]
fn an_alias_costs_what_its_model_costs() {
    let key = json!({"value": "env.K", "aliases": {"gpt-4": "gpt-4o-mini"}});
    let source = json!({"providers": {"openai": {"keys": [key]}}});
    check(&source, &["price: catalogue", "!catalogue_name: gpt-4"]);
}

#[test]
fn the_longest_pattern_sets_the_price() {
    let overrides = [("smal*", 0.000_001), ("s*", 0.000_009)].map(|(pattern, price)| {
        let patch = json!({"input_cost_per_token": price, "output_cost_per_token": price});
        json!({"match_type": "wildcard", "pattern": pattern, "patch": patch})
    });
    let mut source = with_key(json!({}));
    source["governance"]["pricing_overrides"] = json!(overrides);
    check(&source, &["price: {input: 1, output: 1}"]);
}

#[test]
fn claude_at_azure_is_left_out() {
    let config = json!({"endpoint": "https://r.openai.azure.com"});
    let key =
        json!({"value": "env.K", "models": ["gpt-4o", "claude-x"], "azure_key_config": config});
    let source = json!({"providers": {"azure": {"keys": [key]}}});
    check(&source, &["name: gpt-4o", "!name: claude-x"]);
}

#[test]
fn a_price_applies_to_a_model_that_only_a_pattern_serves() {
    let patch = json!({"input_cost_per_token": 0.000_001, "output_cost_per_token": 0.000_004});
    let source = json!({
        "providers": {"openai": {"keys": [{"value": "env.K", "models": ["*"]}]}},
        "governance": {"pricing_overrides": [{"match_type": "wildcard", "pattern": "gpt-4*", "patch": patch}]},
    });
    check(
        &source,
        &[
            "name: gpt-4.1",
            "!name: gpt-4o-transcribe",
            "price: {input: 1, cache_read: 0.5, output: 4}",
        ],
    );
}

#[test]
fn a_price_applies_to_its_request_types() {
    let overrides = [("chat_completion", 0.000_001), ("embedding", 0.000_002)].map(|(kind, price)| {
        let patch = json!({"input_cost_per_token": price, "output_cost_per_token": price});
        json!({"match_type": "wildcard", "pattern": "*", "request_types": [kind], "patch": patch})
    });
    let source = json!({
        "providers": {"openai": {"keys": [{"value": "env.K", "models": ["*"]}]}},
        "governance": {"pricing_overrides": overrides},
    });
    let yaml = super::imported(Format::Bifrost, &source.to_string()).yaml;
    for (model, input) in [("gpt-5.5-pro", 1), ("text-embedding-3-small", 2)] {
        let entry = format!("name: {model}\n    provider: openai\n    price: {{input: {input},");
        assert!(yaml.contains(&entry), "{yaml}");
    }
    assert!(!yaml.contains("moderation"), "{yaml}");
}

#[test]
fn a_model_keeps_the_name_of_its_provider_if_that_is_part_of_its_own() {
    let own_server = json!({"base_url": "https://models.example.org"});
    for (provider, network, model, is_kept) in [
        ("nvidia", &own_server, "nemotron", true),
        ("openai", &own_server, "gpt-oss-20b", true),
        ("openrouter", &json!({}), "auto", true),
        ("groq", &json!({}), "compound", true),
        ("openai", &json!({}), "gpt-4o", false),
        ("openai", &json!({}), "private", false),
        ("anthropic", &json!({}), "private", false),
    ] {
        let full = format!("{provider}/{model}");
        let key = json!({"name": "k", "value": "env.K", "weight": 1, "models": [full]});
        let source = json!({"providers": {provider: {"network_config": network, "keys": [key]}}});
        let yaml = super::imported(Format::Bifrost, &source.to_string()).yaml;
        let kept = [
            format!("upstream_name: {full}"),
            format!("name: {provider}/{full}"),
        ];
        assert_eq!(kept.map(|it| yaml.contains(&it)), [is_kept; 2], "{yaml}");
    }
}
