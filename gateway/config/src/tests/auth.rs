//! `providers[].auth`: what is wrong, and what a right one becomes.

use std::path::PathBuf;
use std::sync::Arc;

use gateway_net::upstream::ClientPool;
use gateway_net::upstream::cloud::{AzureAuth, CloudMethod, EntraProof};
use gateway_protocol::vendor::ResponsesApi;
use policy::CounterTable;

use super::{lines, variables};
use crate::live::LiveConfig;
use crate::{References, ResolveContext, check, parse_all, resolve};

const BEDROCK: &str = "https://bedrock-runtime.us-east-1.amazonaws.com/openai/v1";
const AZURE: &str = "https://r.openai.azure.com/openai/v1";
const VERTEX: &str = "https://aiplatform.googleapis.com/v1";
const OWN: &str = "https://gateway.example/v1";

fn text(url: &str, fields: &str) -> [(PathBuf, String); 1] {
    let provider = format!("{{name: cloud, kind: openai, base_url: '{url}', {fields}}}");
    let text = format!("version: 1\nproviders:\n  - {provider}\n");
    [(PathBuf::from("t.yaml"), text)]
}

/// The problems without the place that all have. `given`: variables; `None`: `tyr check` without
/// `--resolve`.
fn problems(url: &str, fields: &str, given: Option<&[(&str, &str)]>) -> String {
    let environment = variables(given.unwrap_or_default());
    let references = match given {
        Some(_) => References::Resolve(&environment),
        None => References::Skip,
    };
    let judged = parse_all(&text(url, fields)).and_then(|document| check(&document, references));
    let problems = lines(&judged.err().unwrap_or_default());
    problems.replace("t.yaml:3: providers[0]", "")
}

fn live(url: &str, fields: &str, given: &[(&str, &str)]) -> LiveConfig {
    let document = parse_all(&text(url, fields)).expect(fields);
    let into = ResolveContext {
        counters: &Arc::new(CounterTable::new()),
        clients: &ClientPool::new(),
        revision: 1,
        environment: &variables(given),
        previous: None,
        now: policy::Timestamp(1_790_000_000_000),
    };
    let resolved = resolve(&document, &into);
    let resolved = resolved.unwrap_or_else(|problems| panic!("{}", lines(&problems)));
    resolved.live
}

const WRONG: &[(&str, &str, &str)] = &[
    (
        OWN,
        "region: eu",
        ": `keys` is missing; only a provider with `auth`, or a private server with a `profile`, needs none",
    ),
    (
        OWN,
        "auth: {type: api_key}",
        ": `keys` is missing; only a provider with `auth`, or a private server with a `profile`, needs none",
    ),
    (
        BEDROCK,
        "auth: {type: aws}, keys: [{value: x}]",
        ".keys: cannot be combined with `auth.type: aws`",
    ),
    (
        BEDROCK,
        "auth: {type: amazon}",
        ".auth.type: expected `api_key` or `aws` or `azure` or `google`, found `amazon`",
    ),
    (
        BEDROCK,
        "auth: {type: aws, acces_key_id: x}",
        ".auth.acces_key_id: unknown field `acces_key_id`, did you mean `access_key_id`?",
    ),
    (
        BEDROCK,
        "auth: {type: aws, client_secret: x}",
        ".auth.client_secret: needs `type: azure`",
    ),
    (
        OWN,
        "auth: {type: aws}",
        ".auth.region: is required: the address does not name it",
    ),
    (
        BEDROCK,
        "auth: {type: aws, access_key_id: x}",
        ".auth.secret_access_key: is required with the other parts of the key",
    ),
    (
        BEDROCK,
        "auth: {type: aws, session_token: x, secret_access_key: y}",
        ".auth.access_key_id: is required with the other parts of the key",
    ),
    (
        BEDROCK,
        "auth: {type: aws, profile: p, access_key_id: x, secret_access_key: y}",
        ".auth.profile: cannot be combined with `access_key_id`",
    ),
    (
        BEDROCK,
        "auth: {type: aws, external_id: x}",
        ".auth.external_id: needs `role_arn`",
    ),
    (
        BEDROCK,
        "auth: {type: aws, role_arn: tyr}",
        ".auth.role_arn: is not the ARN of a role: arn:aws:iam::ACCOUNT:role/NAME",
    ),
    (
        AZURE,
        "auth: {type: azure, api_key: x, tenant_id: y}",
        ".auth.tenant_id: cannot be combined with `api_key`",
    ),
    (
        AZURE,
        "auth: {type: azure, client_secret: x, tenant_id: y}",
        ".auth.client_id: is required without the variable AZURE_CLIENT_ID",
    ),
    (
        AZURE,
        "auth: {type: azure, client_id: x, tenant_id: y}",
        ".auth: needs `api_key`, `client_secret` or `federated_token_file`",
    ),
    (
        AZURE,
        "auth: {type: azure, client_id: x, tenant_id: ../y, client_secret: z}",
        ".auth.tenant_id: has characters that are not valid in this field",
    ),
    (
        VERTEX,
        "auth: {type: google, credentials: key.json}",
        ".auth.credentials: is not a credentials file of Google Cloud",
    ),
    (
        VERTEX,
        "auth: {type: google, credentials: file.absent}",
        ".auth.credentials: the file absent cannot be read: No such file or directory (os error 2)",
    ),
];

#[test]
fn wrong_ones() {
    for (url, fields, expected) in WRONG {
        assert_eq!(problems(url, fields, Some(&[])), *expected, "{fields}");
    }
}

#[test]
fn what_may_be_in_the_environment_is_no_problem_without_it() {
    for (url, fields) in [
        (BEDROCK, "auth: {type: aws}"),
        (OWN, "auth: {type: aws, region: env.AWS_REGION}"),
        (AZURE, "auth: {type: azure}"),
        (AZURE, "auth: {type: azure, api_key: env.KEY}"),
        (VERTEX, "auth: {type: google}"),
        (VERTEX, "auth: {type: google, credentials: file.absent}"),
    ] {
        assert_eq!(problems(url, fields, None), "", "{fields}");
    }
}

#[test]
fn a_provider_has_one_credential_with_the_name_of_its_cloud() {
    let key = "{type: azure, api_key: secret-key}";
    for (url, auth, name) in [
        (BEDROCK, "{type: aws}", "aws"),
        (AZURE, key, "azure"),
        (VERTEX, "{type: google}", "google"),
    ] {
        let live = live(url, &format!("auth: {auth}"), &[]);
        let credentials = &live.policy.providers()[0].credentials;
        assert_eq!(credentials.len(), 1);
        assert_eq!(&*credentials[0].name, name);
        assert!(credentials[0].models.allows("anything"));
        let upstream = &live.upstreams[0];
        assert_eq!(
            (upstream.credential_ids.len(), upstream.credentials.len()),
            (1, 1)
        );
        assert!(upstream.cloud.is_some());
        let shown = live.redacted.base["providers"][0]["auth"].to_string();
        assert!(
            shown.contains(name) && !shown.contains("secret-key"),
            "{shown}"
        );
    }
}

#[test]
fn variables_of_azure_complete_the_section() {
    let ids = [("AZURE_TENANT_ID", "tenant"), ("AZURE_CLIENT_ID", "client")];
    let file = ("AZURE_FEDERATED_TOKEN_FILE", "/token");
    let secret = ("AZURE_CLIENT_SECRET", "password");
    for (fields, variable, client, has_secret) in [
        ("", file, "client", false),
        ("", secret, "client", true),
        (", client_id: mine", file, "mine", false),
        (", client_secret: own", file, "client", true),
    ] {
        let given = [ids[0], ids[1], variable];
        let live = live(AZURE, &format!("auth: {{type: azure{fields}}}"), &given);
        let auth = live.upstreams[0].config.auth.as_ref().expect(fields);
        let CloudMethod::Azure(AzureAuth::Entra(application)) = &auth.method else {
            panic!("{auth:?}");
        };
        assert_eq!(
            (
                &*application.tenant_id,
                &*application.client_id,
                &*application.scope
            ),
            (
                "tenant",
                client,
                "https://cognitiveservices.azure.com/.default"
            )
        );
        let found = matches!(application.proof, EntraProof::ClientSecret(_));
        assert_eq!(found, has_secret, "{fields}");
    }
}

#[test]
fn a_known_provider_needs_only_its_region() {
    for (kind, path) in [("openai", "/openai/v1"), ("anthropic", "/anthropic")] {
        let auth = "auth: {type: aws, region: us-west-2}";
        let text =
            format!("version: 1\nproviders: [{{name: bedrock_mantle, kind: {kind}, {auth}}}]\n");
        let document = parse_all(&[(PathBuf::from("t.yaml"), text)]).expect(kind);
        let live = resolve(
            &document,
            &ResolveContext {
                counters: &Arc::new(CounterTable::new()),
                clients: &ClientPool::new(),
                revision: 1,
                environment: &variables(&[]),
                previous: None,
                now: policy::Timestamp(1_790_000_000_000),
            },
        );
        let live = live.expect(kind).live;
        let url = &live.upstreams[0].endpoints[0].config.base_url;
        assert_eq!(url.host(), Some("bedrock-mantle.us-west-2.api.aws"));
        assert_eq!(url.path(), path);
        for (model, prefix, api) in [
            ("openai.gpt-6-sol", None, ResponsesApi::Preferred),
            ("google.gemma-4-31b", None, ResponsesApi::Passed),
            ("openai.gpt-oss-120b", Some("/v1"), ResponsesApi::Passed),
            ("qwen.qwen3-32b", Some("/v1"), ResponsesApi::Missing),
        ] {
            let profile = live.upstreams[0].config.resolve_profile(model, model);
            let found = (profile.path_prefix, profile.responses_api);
            match kind {
                "openai" => assert_eq!(found, (prefix, api), "{model}"),
                _ => assert_eq!(found.0, None),
            }
        }
    }
}

#[test]
fn the_last_source_at_azure_is_the_machine() {
    let path = "/metadata/identity/oauth2/token";
    let app = [
        ("IDENTITY_ENDPOINT", "http://localhost:1/token"),
        ("IDENTITY_HEADER", "proof"),
    ];
    for (fields, given, endpoint, has_header, client) in [
        ("", &app[..], "http://localhost:1/token", true, None),
        (
            ", client_id: mine",
            &app[..],
            "http://localhost:1/token",
            true,
            Some("mine"),
        ),
        (
            "",
            &[
                ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://localhost:2/"),
                ("AZURE_CLIENT_ID", "his"),
            ][..],
            &*format!("http://localhost:2{path}"),
            false,
            Some("his"),
        ),
        (
            "",
            &[][..],
            &*format!("http://169.254.169.254{path}"),
            false,
            None,
        ),
    ] {
        // Nothing is looked up until a node starts.
        let live = live(AZURE, &format!("auth: {{type: azure{fields}}}"), given);
        let auth = live.upstreams[0].config.auth.as_ref().expect(fields);
        let CloudMethod::Azure(AzureAuth::Managed(identity)) = &auth.method else {
            panic!("{auth:?}");
        };
        assert_eq!(identity.endpoint, endpoint);
        assert_eq!(identity.header.is_some(), has_header);
        assert_eq!(identity.client_id.as_deref(), client);
    }
    let arc = [("IDENTITY_ENDPOINT", "http://localhost:1/token")];
    assert_eq!(
        problems(AZURE, "auth: {type: azure}", Some(&arc)),
        ".auth: needs IDENTITY_HEADER with IDENTITY_ENDPOINT; Azure Arc is not supported"
    );
}

#[test]
fn a_resource_at_azure_needs_no_path() {
    for (kind, url, path) in [
        ("openai", "r.openai.azure.com", "/openai/v1"),
        ("anthropic", "r.services.ai.azure.com/", "/anthropic"),
        ("openai", "r.services.ai.azure.com/models", "/models"),
        ("openai", "a.example", "/"),
    ] {
        let text = format!(
            "version: 1\nproviders: [{{name: p, kind: {kind}, base_url: 'https://{url}', keys: [{{value: k}}]}}]"
        );
        let live = super::resolved(&text, &Arc::default()).live;
        assert_eq!(live.upstreams[0].endpoints[0].config.base_url.path(), path);
    }
}
