//! Paths of custom providers, and results that cannot serve.

use serde_json::json;

use super::{check, imported};
use crate::{Format, Unusable};

#[test]
fn overridden_paths_become_the_base_url() {
    for (kind, request, path, expected) in [
        (
            "openai",
            "chat_completion",
            "/chat/completions",
            "a.example",
        ),
        (
            "openai",
            "chat_completion_stream",
            "v4/chat/completions",
            "a.example/v4",
        ),
        (
            "openai",
            "embedding",
            "https://b.example/x/embeddings",
            "b.example/x",
        ),
        ("openai", "chat_completion", "/generate", "a.example/v1"),
        ("openai", "list_models", "/api/models", "a.example/v1"),
        (
            "anthropic",
            "chat_completion",
            "/claude/v1/messages",
            "a.example/claude",
        ),
    ] {
        let source = json!({"providers": {"own": {
            "keys": [{"value": "env.KEY", "models": ["m"]}],
            "network_config": {"base_url": "https://a.example/"},
            "custom_provider_config": {"base_provider_type": kind, "request_path_overrides": {request: path}},
        }}});
        check(
            Format::Bifrost,
            &source.to_string(),
            &[&format!("base_url: https://{expected}")],
        );
    }
}

#[test]
fn a_result_is_usable_if_a_key_and_a_credential_have_the_same_model() {
    let key = |model: &str, active: bool| {
        let grant = json!({"provider": "openai", "allowed_models": [model], "key_ids": ["*"]});
        json!([{"is_active": active, "provider_configs": [grant]}])
    };
    for (models, keys, expected) in [
        (json!(["a"]), json!([]), None),
        (json!(["*"]), json!([]), None),
        (json!(["a"]), key("a", true), None),
        (json!(["a"]), key("*", true), None),
        (json!([]), json!([]), Some(Unusable::NoModel)),
        (json!(["a"]), key("a", false), Some(Unusable::NoAccess)),
        (json!(["a"]), key("b", true), Some(Unusable::NoAccess)),
        (
            json!(["a"]),
            json!([{"name": "k"}]),
            Some(Unusable::NoAccess),
        ),
    ] {
        let source = json!({"governance": {"virtual_keys": keys},
            "providers": {"openai": {"keys": [{"value": "env.KEY", "models": models}]}}});
        assert_eq!(
            imported(Format::Bifrost, &source.to_string()).unusable,
            expected,
            "{source}"
        );
    }
}

#[test]
fn roles_and_single_sign_on_grant_no_more_than_the_source() {
    let permissions = json!([{"resource": "Logs", "operation": "View"}, {"resource": "VirtualKeys", "operation": "Reveal"}]);
    let mapping = |claim: &str, group: &str, role: &str| json!({"attribute": claim, "value": group, "role": role});
    let source = json!({
        "governance": {"roles": [
            {"name": "operator", "permissions": permissions},
            {"name": "Viewer", "dac": "team-data", "permissions": permissions},
        ]},
        "scim_config": {"enabled": true, "provider": "entra", "config": {
            "tenantId": "t1", "clientId": "tyr", "clientSecret": "env.SECRET",
            "attributeRoleMappings": [
                mapping("groups", "sre", "Admin"),
                mapping("groups", "finance", "operator"),
                mapping("groups", "web", "viewer"),
                mapping("title", "cto", "admin"),
            ],
        }},
    });
    let expected = [
        "issuer: https://login.microsoftonline.com/t1/v2.0",
        "client_secret: env.SECRET",
        "roles: {finance: operator-2, sre: admin}",
        "{resource: usage, operations: [read]}",
        "!{resource: virtual-keys, operations: [read]}",
        "!name: Viewer",
    ];
    check(Format::Bifrost, &source.to_string(), &expected);
}

#[test]
fn a_custom_price_list_becomes_the_catalogue() {
    for (url, expected) in [
        (
            "https://a.example/prices.json",
            "source: https://a.example/prices.json",
        ),
        ("file:///etc/prices.json", "every: 3600s"),
        ("https://getbifrost.ai/datasheet", "!catalogue:"),
    ] {
        let pricing = json!({"pricing_url": url, "pricing_sync_interval": 3600});
        let source = json!({"framework": {"pricing": pricing}});
        check(Format::Bifrost, &source.to_string(), &[expected]);
    }
}

#[test]
fn proxies_and_client_certificates_are_imported_without_passwords() {
    let url = "http://proxy:3128";
    for (proxy, expected) in [
        (
            json!({"type": "http", "url": url}),
            "proxy: http://proxy:3128",
        ),
        (
            json!({"type": "http", "url": "http://u:hunter2@proxy"}),
            "proxy: env.TYR_OPENAI_PROXY",
        ),
        (
            json!({"url": url, "username": "u", "password": "hunter2"}),
            "proxy: env.TYR_OPENAI_PROXY",
        ),
        (json!({"type": "environment"}), "from_environment: true"),
        (
            json!({"type": "socks5", "url": url}),
            "!proxy: http://proxy:3128",
        ),
        (
            json!({"type": "none", "url": url}),
            "!proxy: http://proxy:3128",
        ),
    ] {
        let keys = json!([{"value": "env.KEY", "models": ["m"]}]);
        let source = json!({"providers": {"openai": {"keys": keys, "proxy_config": proxy}}});
        check(Format::Bifrost, &source.to_string(), &[expected]);
        assert!(
            !format!("{:?}", imported(Format::Bifrost, &source.to_string())).contains("hunter2")
        );
    }
    let global =
        json!({"providers": {}, "proxy_config": {"enabled": true, "url": url, "no_proxy": "a, b"}});
    check(
        Format::Bifrost,
        &global.to_string(),
        &["url: http://proxy:3128", "no_proxy: [a, b]"],
    );
    let litellm = json!({
        "model_list": [{"model_name": "m", "litellm_params": {"model": "openai/gpt-4o"}}],
        "environment_variables": {"https_proxy": url},
        "litellm_settings": {"ssl_certificate": "/c.pem"},
    });
    let expected = [
        "from_environment: true",
        "tls: {cert: file./c.pem, key: file./c.pem}",
    ];
    check(Format::LiteLlm, &litellm.to_string(), &expected);
}
