//! Models of Bedrock and Vertex AI.

use crate::Format;

/// Checks one entry of LiteLLM with these parameters.
#[track_caller]
fn entry(params: &str, expected: &[&str]) {
    let source = format!("model_list:\n  - model_name: x\n    litellm_params: {{{params}}}\n");
    super::check(Format::LiteLlm, &source, expected);
}

#[test]
fn bedrock_signs_in_as_before() {
    let model = "model: bedrock/amazon.nova-pro-v1:0";
    for (params, auth) in [
        (
            "aws_region_name: eu-west-1",
            "auth: {type: aws, region: eu-west-1}",
        ),
        (
            "aws_region_name: os.environ/REGION",
            "auth: {type: aws, region: env.REGION}",
        ),
        (
            "aws_region_name: eu-west-1, aws_access_key_id: os.environ/ID, aws_secret_access_key: os.environ/KEY",
            "auth: {type: aws, region: eu-west-1, access_key_id: env.ID, secret_access_key: env.KEY}",
        ),
        (
            "aws_region_name: eu-west-1, aws_access_key_id: id, aws_secret_access_key: key, aws_session_token: token",
            "auth: {type: aws, region: eu-west-1, access_key_id: env.TYR_BEDROCK_ACCESS_KEY_ID, \
             secret_access_key: env.TYR_BEDROCK_SECRET_ACCESS_KEY, session_token: env.TYR_BEDROCK_SESSION_TOKEN}",
        ),
        (
            "aws_region_name: eu-west-1, aws_profile_name: work",
            "auth: {type: aws, region: eu-west-1, profile: work}",
        ),
        (
            "aws_region_name: eu-west-1, aws_role_name: 'arn:aws:iam::1:role/x'",
            "auth: {type: aws, region: eu-west-1, role_arn: arn:aws:iam::1:role/x}",
        ),
    ] {
        entry(
            &format!("{model}, {params}"),
            &["name: bedrock", auth, "!keys:", "price: catalogue"],
        );
    }
    entry(
        &format!("{model}, aws_region_name: eu-west-1, api_key: os.environ/TOKEN"),
        &[
            "kind: bedrock",
            "base_url: https://bedrock-runtime.eu-west-1.amazonaws.com",
            "value: env.TOKEN",
            "!auth:",
        ],
    );
}

#[test]
fn azure_signs_in_as_before() {
    let entra = "tenant_id: os.environ/TENANT, client_id: 1-2, client_secret: os.environ/SECRET";
    let azure = "model: azure/m, api_base: 'https://r.openai.azure.com'";
    entry(
        &format!("{azure}, {entra}"),
        &[
            "auth: {type: azure, tenant_id: env.TENANT, client_id: \"1-2\", client_secret: env.SECRET}",
            "!keys:",
        ],
    );
    let note = "model_list[0].litellm_params.tenant_id (line 3): not imported: the API key";
    let both = format!("{azure}, api_key: os.environ/KEY, {entra}");
    entry(&both, &["value: env.KEY", note]);
}

#[test]
fn bedrock_keeps_its_own_address() {
    let own = "aws_bedrock_runtime_endpoint: 'http://127.0.0.1:9000'";
    let params = format!("model: bedrock/amazon.nova-pro-v1:0, aws_region_name: eu-west-1, {own}");
    entry(
        &params,
        &[
            "kind: bedrock",
            "base_url: http://127.0.0.1:9000",
            "allow_private_addresses: true",
            "auth: {type: aws, region: eu-west-1}",
        ],
    );
}

#[test]
fn vertex_ai_has_an_address_for_each_location() {
    let params = "model: vertex_ai/gemini-2.5-flash, vertex_project: p";
    let gemini = "projects/p/locations";
    for (more, url) in [
        (
            ", vertex_location: global",
            format!("https://aiplatform.googleapis.com/v1/{gemini}/global/publishers/google"),
        ),
        (
            "",
            format!(
                "https://us-central1-aiplatform.googleapis.com/v1/{gemini}/us-central1/publishers/google"
            ),
        ),
    ] {
        let url = format!("base_url: {url}");
        let expected = [
            "kind: gemini",
            "auth: {type: google}",
            &url,
            "price: catalogue",
        ];
        entry(&format!("{params}{more}"), &expected);
    }
    entry(
        "model: vertex_ai/gemini-2.5-flash, vertex_location: global",
        &[
            "base_url: env.TYR_VERTEX_AI_URL",
            "model_list[0] (line 2): set the environment variable TYR_VERTEX_AI_URL to \
             https://aiplatform.googleapis.com/v1/projects/${VERTEXAI_PROJECT}/locations/global/publishers/google",
        ],
    );
}

#[test]
fn what_tyr_cannot_reach_has_a_note() {
    for (model, why) in [
        (
            "vertex_ai/multimodalembedding",
            "Tyr does not support the endpoint of Vertex AI for",
        ),
        (
            "bedrock/amazon.nova-2-multimodal-embeddings-v1:0",
            "Tyr reaches Bedrock's models through Converse, which does not serve",
        ),
        (
            "bedrock/agent/A/B",
            "Tyr reaches Bedrock's models through Converse, which does not serve",
        ),
    ] {
        let place = "model_list[0].litellm_params.model (line 3): the entry is not imported: ";
        let note = format!("{place}{why}");
        entry(&format!("model: {model}"), &["!providers:", &note]);
    }
    entry(
        "model: bedrock/amazon.nova-pro-v1:0, aws_role_name: gateway",
        &[
            "model_list[0].litellm_params.aws_role_name (line 3): the entry is not imported: Tyr needs the ARN",
        ],
    );
}

#[test]
fn claude_at_mantle_is_not_put_at_the_wrong_protocol() {
    let source = r#"{"providers": {"bedrock_mantle": {"keys": [{"name": "k", "models": ["zai.glm-5",
        "anthropic.claude-sonnet-5-5"], "bedrock_mantle_key_config": {"region": "us-east-1"}}]}}}"#;
    let yaml = super::imported(Format::Bifrost, source).yaml;
    assert!(
        yaml.contains("zai.glm-5") && !yaml.contains("claude"),
        "{yaml}"
    );
}
