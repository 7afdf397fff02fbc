//! Tests of `headers`.

use super::*;

fn map(pairs: &[(&'static str, &'static str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        headers.append(*name, HeaderValue::from_static(value));
    }
    headers
}

fn outgoing(client: &HeaderMap, pass_client_credential: bool) -> ForwardedHeaders {
    let users = UserResolver::new("x-who".parse().unwrap(), Vec::new(), None, false);
    let sender = UpstreamHeaderOptions {
        is_translated: false,
        pass_client_credential,
        forward_identity_headers: false,
        forward_headers: &[],
        vendor: None,
        request_id: "r",
        users: &users,
    };
    towards_provider(client, sender).unwrap()
}

#[test]
fn what_names_a_hop_or_a_credential_stays_here() {
    let client = map(&[
        ("authorization", "Bearer sk-tyr-x"),
        ("x-api-key", "sk-tyr-x"),
        ("x-tyr-key", "sk-tyr-x"),
        ("x-tyr-user", "ann"),
        ("x-who", "ann"),
        ("x-mcp-my-mail-authorization", "Bearer of-ann"),
        ("anthropic-workspace-id", "w"),
        ("x-goog-user-project", "p"),
        ("x-goog-fieldmask", "candidates"),
        ("x-http-method-override", "DELETE"),
        ("azureml-model-deployment", "other"),
        ("connection", "keep-alive, x-private"),
        ("x-private", "1"),
        ("x-forwarded-for", "1.2.3.4"),
        ("x-envoy-external-address", "1.2.3.4"),
        ("expect", "100-continue"),
        ("origin", "https://app.example"),
        ("anthropic-beta", "a,b"),
        ("anthropic-beta", "c"),
        ("anthropic-version", "2099-01-01"),
        ("traceparent", "00-1-2-3"),
        ("x-vault-token", "of-the-company"),
    ]);
    let sent = outgoing(&client, false).headers;
    let mut names: Vec<_> = sent.keys().map(HeaderName::as_str).collect();
    names.sort_unstable();
    assert_eq!(
        names,
        [
            "anthropic-beta",
            "anthropic-version",
            "traceparent",
            "x-request-id",
        ]
    );
    assert_eq!(sent["anthropic-version"], "2099-01-01");
    assert_eq!(sent.get_all("anthropic-beta").iter().count(), 2);
}

#[test]
fn a_clients_credential_passes_only_beside_our_own_header() {
    let client = map(&[("authorization", "Bearer oauth"), ("x-tyr-key", "k")]);
    let sent = outgoing(&client, true);
    assert!(sent.has_client_credential);
    assert_eq!(sent.headers["authorization"], "Bearer oauth");
    let sent = outgoing(&client, false);
    assert!(!sent.has_client_credential && !sent.headers.contains_key("authorization"));
    for own in ["", "sk-tyr-key"] {
        let client = map(&[("authorization", "Bearer sk-tyr-key"), ("x-tyr-key", own)]);
        let sent = outgoing(&client, true);
        assert!(!sent.has_client_credential && !sent.headers.contains_key("authorization"));
    }
    let client = map(&[("authorization", "Bearer sk-tyr-key")]);
    let sent = outgoing(&client, true);
    assert!(!sent.has_client_credential && !sent.headers.contains_key("authorization"));
}

#[test]
fn only_listed_headers_come_back() {
    let upstream = map(&[
        ("content-type", "text/event-stream"),
        ("x-ratelimit-limit-requests", "10"),
        ("authorization", "Bearer leaked"),
        ("set-cookie", "a=b"),
        ("openai-processing-ms", "12"),
    ]);
    let names: Vec<_> = towards_client(&upstream, false)
        .map(|(n, _)| n.as_str())
        .collect();
    assert_eq!(names, ["content-type", "openai-processing-ms"]);
}

#[test]
fn request_ids() {
    let id = |value: &'static str| {
        let headers = map(&[("x-request-id", value)]);
        accepted_request_id(&headers).map(str::to_owned)
    };
    assert_eq!(id("abc-1.2:3_4").as_deref(), Some("abc-1.2:3_4"));
    assert_eq!(id("with space"), None);
    assert_eq!(id(""), None);
}

#[test]
fn a_header_needs_a_list_or_a_setting() {
    let users = UserResolver::new("x-who".parse().unwrap(), Vec::new(), None, false);
    let named = ["x-tenant", "x-user-tier"].map(HeaderName::from_static);
    let plain = UpstreamHeaderOptions {
        is_translated: false,
        pass_client_credential: false,
        forward_identity_headers: false,
        forward_headers: &[],
        vendor: None,
        request_id: "r",
        users: &users,
    };
    let translated = UpstreamHeaderOptions {
        is_translated: true,
        ..plain
    };
    let with_settings = UpstreamHeaderOptions {
        forward_identity_headers: true,
        forward_headers: &named,
        vendor: vendor::find("openrouter"),
        ..plain
    };
    for (names, expected) in [
        ("user-agent traceparent x-claude-code-session-id", [true; 3]),
        (
            "anthropic-beta x-stainless-os x-codex-turn-state originator",
            [true, false, true],
        ),
        (
            "x-tenant x-user-tier x-title x-openwebui-user-email",
            [false, false, true],
        ),
        (
            "apikey helicone-auth x-portkey-api-key cf-aig-authorization",
            [false; 3],
        ),
        (
            "cf-access-jwt-assertion x-amzn-oidc-accesstoken x-goog-iap-jwt-assertion",
            [false; 3],
        ),
        (
            "cf-connecting-ip x-forwarded-for origin openai-project x-goog-user-project",
            [false; 3],
        ),
    ] {
        for name in names.split(' ').map(HeaderName::from_static) {
            let found = [plain, translated, with_settings].map(|it| it.forwards(&name));
            assert_eq!(found, expected, "{name}");
        }
    }
}

#[test]
fn no_header_that_carries_a_key_can_be_forwarded() {
    let aliases = &crate::intake::auth::ALIAS_HEADERS;
    for name in KEY_HEADERS.iter().chain(aliases).chain([&TYR_KEY_HEADER]) {
        assert!(
            vendor::request_headers().is_reserved(name.as_str()),
            "{name}"
        );
    }
}
