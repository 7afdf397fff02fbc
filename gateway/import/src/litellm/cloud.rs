//! Entries of Amazon Bedrock and Vertex AI.

use super::LiteLlmImport;
use super::entry::{LeftOut, ModelListEntry, Target, has_pattern};
use crate::cloud::{
    BedrockModel, Cloud, SignIn, VertexEndpoint, bedrock_address, not_in_converse,
    text_or_reference, vertex_address,
};
use crate::names::{INVALID_MODEL, is_model};
use crate::secret::variable;
use crate::source::SourceNode;
use crate::vendor::Vendor;

/// The variables from which LiteLLM reads what an entry lacks.
const REGION: &str = "AWS_REGION_NAME";
const PROJECT: &str = "VERTEXAI_PROJECT";
const LOCATION: &str = "VERTEXAI_LOCATION";
const BEARER: &str = "AWS_BEARER_TOKEN_BEDROCK";

/// Returns the application of Entra ID in whose name an entry of Azure signs in.
pub(super) fn entra<'a>(
    entry: &ModelListEntry<'a>,
    settings: Option<&SourceNode>,
) -> Option<SignIn<'a>> {
    if entry.field("api_key").is_some() {
        return None;
    }
    let [tenant, client, secret] =
        ["tenant_id", "client_id", "client_secret"].map(|it| entry.field(it));
    // Both gateways then look for a managed identity, or a credential in the environment.
    let looks_up = settings.and_then(|it| it.flag("enable_azure_ad_token_refresh")) == Some(true);
    if !looks_up && tenant.and(client).and(secret).is_none() {
        return None;
    }
    let mut sign_in = SignIn::new("azure");
    sign_in.name("tenant_id", tenant);
    sign_in.name("client_id", client);
    sign_in.secret("client_secret", secret);
    if let Some(scope) = entry
        .field("azure_scope")
        .filter(|it| variable(it).is_none())
    {
        sign_in.name("scope", Some(scope));
    }
    Some(sign_in)
}

impl<'a> LiteLlmImport<'a> {
    /// Returns the target of an entry in a cloud.
    pub(super) fn cloud(
        &mut self,
        entry: &ModelListEntry<'a>,
        cloud: Cloud,
        model: &str,
    ) -> Result<Target<'a>, LeftOut<'a>> {
        let node = entry.field("model").unwrap_or(entry.node);
        let target = match cloud {
            Cloud::Vertex => self.vertex(entry, node, model)?,
            Cloud::Bedrock | Cloud::Mantle => self.bedrock(entry, node, cloud, model)?,
        };
        let is_named = |name: &str| is_model(name) || has_pattern(name);
        if is_named(entry.name) && is_named(&target.upstream) {
            Ok(target)
        } else {
            Err((entry.node, INVALID_MODEL.to_owned()))
        }
    }

    fn bedrock(
        &mut self,
        entry: &ModelListEntry<'a>,
        node: &'a SourceNode,
        cloud: Cloud,
        model: &str,
    ) -> Result<Target<'a>, LeftOut<'a>> {
        let model = BedrockModel::new(model);
        if let Some(why) = not_in_converse(model.id).filter(|_| cloud == Cloud::Bedrock) {
            return Err((node, why));
        }
        let region = self.region(entry, &model);
        let has_key = entry.field("api_key").is_some() || self.exported(BEARER).is_some();
        let sign_in = if has_key {
            None
        } else {
            Some(self.aws(entry, &region)?)
        };
        let layout = cloud.aws_layout(model.id);
        let vendor = Vendor::of_cloud(cloud, layout);
        let own = entry.field("aws_bedrock_runtime_endpoint");
        let (url, is_private) = match own.or_else(|| entry.address()) {
            Some(own) => self.given(own, cloud.name(), &vendor)?,
            None => {
                let url = bedrock_address(self.notes, entry.node, cloud, layout, &region, !has_key);
                (url, false)
            }
        };
        let upstream = entry.text("model_id").unwrap_or(model.id).to_owned();
        Ok(Target {
            source: cloud.name().to_owned(),
            vendor,
            upstream,
            url,
            is_private,
            listed: (cloud == Cloud::Bedrock).then(|| model.listed()),
            sign_in,
        })
    }

    /// Returns the region of an entry: its name, or a reference to a variable.
    fn region(&mut self, entry: &ModelListEntry<'a>, model: &BedrockModel<'_>) -> String {
        let given = entry.field("aws_region_name").and_then(text_or_reference);
        let exported = || self.exported(REGION).and_then(text_or_reference);
        let named = given.or_else(|| model.region.map(str::to_owned));
        named.or_else(exported).unwrap_or_else(|| {
            let why = format!(
                "`aws_region_name` is not set, so the region comes from the environment variable \
                 {REGION}; LiteLLM uses us-west-2 without it"
            );
            self.notes.at(&entry.node.at, why);
            format!("env.{REGION}")
        })
    }

    /// Reads how an entry signs in to AWS, in LiteLLM's order.
    fn aws(&mut self, entry: &ModelListEntry<'a>, region: &str) -> Result<SignIn<'a>, LeftOut<'a>> {
        let mut sign_in = SignIn::new("aws");
        sign_in.text("region", region);
        let role = entry.field("aws_role_name");
        if let Some(token) = entry.field("aws_web_identity_token") {
            let role = role.and_then(text_or_reference);
            let why = format!(
                "Tyr reads the token from a file: set the environment variables \
                 AWS_WEB_IDENTITY_TOKEN_FILE to its path and AWS_ROLE_ARN to {}",
                role.as_deref().unwrap_or("the role")
            );
            self.notes.add(token, why);
            return Ok(sign_in);
        }
        let key = entry.field("aws_access_key_id");
        match entry.field("aws_profile_name") {
            // With a role, LiteLLM does not use the profile.
            Some(profile) if role.is_none() => {
                sign_in.name("profile", Some(profile));
                for field in [
                    "aws_access_key_id",
                    "aws_secret_access_key",
                    "aws_session_token",
                ] {
                    if let Some(node) = entry.field(field) {
                        self.notes
                            .add(node, "not imported: `aws_profile_name` takes precedence");
                    }
                }
            }
            _ if key.is_some() => {
                sign_in.secret("access_key_id", key);
                sign_in.secret("secret_access_key", entry.field("aws_secret_access_key"));
                sign_in.secret("session_token", entry.field("aws_session_token"));
            }
            _ => {}
        }
        if let Some(role) = role {
            let is_arn = |text: &str| text.starts_with("arn:") && text.contains(":role/");
            if variable(role).is_none() && !role.peek_text().is_some_and(is_arn) {
                let why = "Tyr needs the ARN of the role: arn:aws:iam::ACCOUNT:role/NAME";
                return Err((role, why.to_owned()));
            }
            sign_in.name("role_arn", Some(role));
            sign_in.name("external_id", entry.field("aws_external_id"));
            let session = entry.field("aws_session_name");
            sign_in.name(
                "role_session_name",
                session.filter(|it| variable(it).is_none()),
            );
        }
        if !sign_in.is_explicit() && self.assumed.insert("aws") {
            let why = format!(
                "the entry has no credentials, so Tyr looks for them where the SDKs of AWS do; if \
                 LiteLLM uses {BEARER}, replace `auth` by `keys: [{{value: env.{BEARER}}}]`"
            );
            self.notes.at(&entry.node.at, why);
        }
        Ok(sign_in)
    }

    fn vertex(
        &mut self,
        entry: &ModelListEntry<'a>,
        node: &'a SourceNode,
        model: &str,
    ) -> Result<Target<'a>, LeftOut<'a>> {
        let endpoint = VertexEndpoint::of(model).map_err(|why| (node, why))?;
        let vendor = Vendor::of_cloud(Cloud::Vertex, endpoint.layout());
        let (url, is_private) = match entry.address() {
            Some(own) => self.given(own, Cloud::Vertex.name(), &vendor)?,
            None => (self.vertex_url(entry, endpoint, model), false),
        };
        let mut sign_in = SignIn::new("google");
        let credentials = ["vertex_credentials", "vertex_ai_credentials"];
        let credentials = credentials.iter().find_map(|name| entry.field(name));
        sign_in.google(self.notes, credentials);
        Ok(Target {
            source: match endpoint {
                VertexEndpoint::Gemini => "vertex_ai".to_owned(),
                VertexEndpoint::Anthropic => "vertex_ai-anthropic".to_owned(),
                VertexEndpoint::OpenAi => "vertex_ai-openai".to_owned(),
            },
            vendor,
            upstream: model.to_owned(),
            url,
            is_private,
            listed: None,
            sign_in: Some(sign_in),
        })
    }

    fn vertex_url(
        &mut self,
        entry: &ModelListEntry<'a>,
        endpoint: VertexEndpoint,
        model: &str,
    ) -> String {
        let part = |names: [&str; 2], exported: &str| {
            let own = names.iter().find_map(|name| entry.field(name));
            let shared = || self.settings?.field(names[0]);
            let node = own.or_else(shared).or_else(|| self.exported(exported));
            node.and_then(text_or_reference)
        };
        let project = part(["vertex_project", "vertex_ai_project"], PROJECT);
        let location = part(["vertex_location", "vertex_ai_location"], LOCATION);
        let location = location.unwrap_or_else(|| {
            let is_older = ["gemini-1", "gemini-2", "gemini-embedding-001", "text-"]
                .iter()
                .any(|it| model.starts_with(it));
            let usual = if is_older { "us-central1" } else { "global" };
            let why = format!(
                "`vertex_location` is not set, so requests go to `{usual}`; if LiteLLM takes \
                 another location from {LOCATION}, set it in `base_url`"
            );
            self.notes.at(&entry.node.at, why);
            usual.to_owned()
        });
        let project = project.unwrap_or_else(|| format!("env.{PROJECT}"));
        vertex_address(self.notes, entry.node, endpoint.url(&project, &location))
    }

    /// Returns a variable that the file itself sets.
    fn exported(&self, name: &str) -> Option<&'a SourceNode> {
        let found = self.variables.iter().find(|(known, _)| known == name);
        found.map(|(_, node)| node)
    }
}
