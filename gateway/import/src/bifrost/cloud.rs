//! How a key signs in to AWS, Google Cloud or Azure.

use super::BifrostImport;
use crate::cloud::{
    Cloud, SignIn, VertexEndpoint, bedrock_address, not_in_converse, text_or_reference,
    vertex_address,
};
use crate::source::SourceNode;

impl<'a> BifrostImport<'a> {
    /// Returns the address for a key of a cloud, and how to sign in there; `None` in place of
    /// the latter if the key has a value, which is then sent. `given`: the provider's address.
    pub(super) fn in_cloud(
        &mut self,
        cloud: Cloud,
        given: Option<&str>,
        node: &'a SourceNode,
    ) -> Option<(String, Option<SignIn<'a>>)> {
        let has_value = node
            .field("value")
            .is_some_and(|it| it.peek_text() != Some(""));
        match cloud {
            Cloud::Vertex => {
                let config = node.field("vertex_key_config")?;
                let mut sign_in = SignIn::new("google");
                let credentials = config.field("auth_credentials");
                let is_empty = |node: &&SourceNode| node.peek_text() == Some("");
                credentials
                    .filter(is_empty)
                    .inspect(|node| node.mark_all_read());
                let credentials = credentials.filter(|node| !is_empty(node));
                sign_in.secret("credentials", credentials);
                let has_value = has_value && credentials.is_none();
                let url = self.vertex_url(config, given)?;
                Some((url, (!has_value).then_some(sign_in)))
            }
            Cloud::Bedrock | Cloud::Mantle => {
                let config = node.field("bedrock_key_config");
                let config = config.or_else(|| node.field("bedrock_mantle_key_config"))?;
                let region = text_or_reference(config.field("region")?)?;
                let sign_in = (!has_value).then(|| aws(config, &region));
                let (layout, has_auth) = (cloud.vendor().layout, sign_in.is_some());
                let url = match given {
                    Some(given) => given.to_owned(),
                    None => bedrock_address(self.notes, config, cloud, layout, &region, has_auth),
                };
                Some((url, sign_in))
            }
        }
    }

    fn vertex_url(&mut self, config: &'a SourceNode, given: Option<&str>) -> Option<String> {
        let part = |name: &str| text_or_reference(config.field(name)?);
        let url = VertexEndpoint::Gemini.url(&part("project_id")?, &part("region")?);
        let url = match given {
            Some(given) => {
                let path = url.find("/v1/").map_or("", |start| &url[start..]);
                format!("{given}{path}")
            }
            None => url,
        };
        Some(vertex_address(self.notes, config, url))
    }

    /// Returns why Tyr cannot reach a model at a provider in a cloud.
    pub(super) fn not_in_cloud(&self, provider: usize, model: &str) -> Option<String> {
        match self.plan.providers[provider].kind {
            "bedrock" => not_in_converse(model),
            "gemini" => match VertexEndpoint::of(model) {
                Ok(VertexEndpoint::Gemini) => None,
                Ok(VertexEndpoint::Anthropic) => Some(
                    "add a provider of `kind: anthropic` with the address \
                     https://aiplatform.googleapis.com/v1/projects/PROJECT/locations/LOCATION/publishers/anthropic"
                        .to_owned(),
                ),
                Ok(VertexEndpoint::OpenAi) => Some(
                    "add a provider of `kind: openai` with the address \
                     https://aiplatform.googleapis.com/v1/projects/PROJECT/locations/LOCATION/endpoints/openapi"
                        .to_owned(),
                ),
                Err(why) => Some(why),
            },
            _ if self.places[provider] == "azure" && model.contains("claude") => Some(
                "add a provider of `kind: anthropic` with the address \
                 https://RESOURCE.services.ai.azure.com/anthropic"
                    .to_owned(),
            ),
            _ if self.places[provider] == Cloud::Mantle.name() && model.contains("claude") => Some(
                "add a provider of `kind: anthropic` with the address \
                 https://bedrock-mantle.REGION.api.aws/anthropic"
                    .to_owned(),
            ),
            _ => None,
        }
    }
}

/// Returns the sign-in of a key at Azure that names an application or has no value.
pub(super) fn entra(key: &SourceNode) -> Option<SignIn<'_>> {
    let config = key.field("azure_key_config")?;
    let is_given = |node: &&SourceNode| node.peek_text() != Some("");
    let secret = config.field("client_secret").filter(is_given);
    if secret.is_none() && key.field("value").filter(is_given).is_some() {
        return None;
    }
    let mut sign_in = SignIn::new("azure");
    for field in ["tenant_id", "client_id"] {
        sign_in.name(field, config.field(field).filter(is_given));
    }
    sign_in.secret("client_secret", secret);
    sign_in.name("scope", config.items("scopes").first());
    Some(sign_in)
}

fn aws<'a>(config: &'a SourceNode, region: &str) -> SignIn<'a> {
    let mut sign_in = SignIn::new("aws");
    sign_in.text("region", region);
    let is_given = |name: &str| {
        let field = config.field(name);
        field.filter(|node| node.peek_text() != Some(""))
    };
    sign_in.secret("access_key_id", is_given("access_key"));
    sign_in.secret("secret_access_key", is_given("secret_key"));
    sign_in.secret("session_token", is_given("session_token"));
    if let Some(role) = is_given("role_arn") {
        sign_in.name("role_arn", Some(role));
        sign_in.name("external_id", is_given("external_id"));
        sign_in.name("role_session_name", is_given("session_name"));
    }
    sign_in
}
