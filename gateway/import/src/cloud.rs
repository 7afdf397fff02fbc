//! Models in clouds that need more than an address and a key: Amazon Bedrock and Vertex AI.

use gateway_config::prices::{ModelMode, builtin};
use gateway_net::upstream::cloud::is_region;

use crate::address::Layout;
use crate::secret::{reference, variable};
use crate::source::{Notes, SourceNode, Value};
use crate::vendor::Vendor;

/// A cloud, by its names in LiteLLM and Bifrost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cloud {
    /// Bedrock's own protocol, Converse.
    Bedrock,
    /// The endpoints of Bedrock for the protocols of OpenAI and Anthropic.
    Mantle,
    Vertex,
}

/// The section `auth` of a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CloudAuth {
    pub(crate) kind: &'static str,
    /// Names and values, without secrets.
    pub(crate) fields: Vec<(&'static str, String)>,
}

/// How the source signs in to a cloud.
#[derive(Clone, Debug)]
pub(crate) struct SignIn<'a> {
    kind: &'static str,
    fields: Vec<(&'static str, Given<'a>)>,
}

/// A value of the source for a field of `auth`.
#[derive(Clone, Debug)]
enum Given<'a> {
    /// A text, or a reference to a variable or file.
    Text(String),
    Secret(&'a SourceNode),
}

/// A model of Bedrock, as a name in LiteLLM describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BedrockModel<'n> {
    /// A name or an ARN.
    pub(crate) id: &'n str,
    pub(crate) region: Option<&'n str>,
}

/// Models of Vertex AI that only its OpenAI-compatible endpoint serves, by prefix.
const OPEN_MODELS: &[&str] = &[
    "deepseek-ai/",
    "google/gemma-",
    "meta/",
    "minimaxai/",
    "moonshotai/",
    "openai/gpt-oss-",
    "qwen/",
    "zai-org/",
];

/// Prefixes by which LiteLLM selects a way to the same models of Bedrock.
const ROUTES: &[&str] = &[
    "converse/",
    "invoke/",
    "converse_like/",
    "chat_completions/",
];

impl Cloud {
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name.to_ascii_lowercase().as_str() {
            "bedrock" | "bedrock_converse" => Some(Cloud::Bedrock),
            "bedrock_mantle" => Some(Cloud::Mantle),
            "vertex" | "vertex_ai" | "vertex_ai_beta" => Some(Cloud::Vertex),
            _ => None,
        }
    }

    /// The name of its providers in Tyr and in the price list.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cloud::Bedrock => "bedrock",
            Cloud::Mantle => "bedrock_mantle",
            Cloud::Vertex => "vertex_ai",
        }
    }

    pub(crate) fn vendor(self) -> Vendor {
        let layout = match self {
            Cloud::Bedrock => Layout::Bedrock,
            Cloud::Mantle => Layout::OpenAi,
            Cloud::Vertex => Layout::Gemini,
        };
        Vendor::of_cloud(self, layout)
    }

    /// Returns the protocol in which Tyr reaches a model of Bedrock.
    pub(crate) fn aws_layout(self, model: &str) -> Layout {
        match self {
            Cloud::Mantle if model.contains("anthropic.") => Layout::Anthropic,
            Cloud::Mantle => Layout::OpenAi,
            _ => Layout::Bedrock,
        }
    }
}

/// Returns the `base_url` of Bedrock in a region, which may be a reference to a variable.
pub(crate) fn bedrock_address(
    notes: &mut Notes,
    node: &SourceNode,
    cloud: Cloud,
    layout: Layout,
    region: &str,
    has_auth: bool,
) -> String {
    let url = bedrock_url(layout, &in_shell(region));
    if !region.starts_with("env.") {
        url
    } else if layout == Layout::Bedrock && has_auth {
        // It follows from the region in `auth`.
        String::new()
    } else {
        notes.address_variable(node, &[cloud.name(), "url"], &url)
    }
}

/// Returns the `base_url` for an address of Vertex AI, which may contain variables.
pub(crate) fn vertex_address(notes: &mut Notes, node: &SourceNode, url: String) -> String {
    if url.contains('$') {
        notes.address_variable(node, &[Cloud::Vertex.name(), "url"], &url)
    } else {
        url
    }
}

/// Writes a part of an address as `${NAME}` if it is a reference to a variable.
fn in_shell(part: &str) -> String {
    match part.strip_prefix("env.") {
        Some(name) => format!("${{{name}}}"),
        None => part.to_owned(),
    }
}

/// Returns the address of Bedrock in a region.
fn bedrock_url(layout: Layout, region: &str) -> String {
    let path = match layout {
        Layout::Bedrock => return format!("https://bedrock-runtime.{region}.amazonaws.com"),
        Layout::Anthropic => "anthropic",
        _ => "openai/v1",
    };
    format!("https://bedrock-mantle.{region}.api.aws/{path}")
}

/// The endpoints of Vertex AI that Tyr supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VertexEndpoint {
    Gemini,
    Anthropic,
    OpenAi,
}

impl VertexEndpoint {
    /// Returns the endpoint of Vertex AI that serves a model, or why there is none.
    pub(crate) fn of(model: &str) -> Result<Self, String> {
        if OPEN_MODELS.iter().any(|prefix| model.starts_with(prefix)) {
            return Ok(VertexEndpoint::OpenAi);
        }
        let has_text =
            |model: &str| matches!(mode("vertex_ai", model), None | Some(ModelMode::Chat));
        let is_embedding = [
            "gemini-embedding",
            "text-embedding",
            "text-multilingual-embedding",
        ]
        .iter()
        .any(|prefix| model.starts_with(prefix));
        if model == "*" || is_embedding || (model.starts_with("gemini-") && has_text(model)) {
            return Ok(VertexEndpoint::Gemini);
        }
        if model.contains("claude") {
            return Ok(VertexEndpoint::Anthropic);
        }
        Err(format!(
            "Tyr does not support the endpoint of Vertex AI for `{model}`"
        ))
    }

    /// Returns its address. `location`: a region, `global`, `us` or `eu`.
    pub(crate) fn url(self, project: &str, location: &str) -> String {
        let (project, location) = (in_shell(project), in_shell(location));
        let host = match location.as_str() {
            "global" => "aiplatform.googleapis.com".to_owned(),
            "us" | "eu" => format!("aiplatform.{location}.rep.googleapis.com"),
            region => format!("{region}-aiplatform.googleapis.com"),
        };
        let path = match self {
            VertexEndpoint::Gemini => "publishers/google",
            VertexEndpoint::Anthropic => "publishers/anthropic",
            VertexEndpoint::OpenAi => "endpoints/openapi",
        };
        format!("https://{host}/v1/projects/{project}/locations/{location}/{path}")
    }

    pub(crate) fn layout(self) -> Layout {
        match self {
            VertexEndpoint::Gemini => Layout::Gemini,
            VertexEndpoint::Anthropic => Layout::VertexAnthropic,
            VertexEndpoint::OpenAi => Layout::OpenAi,
        }
    }
}

/// Returns why Tyr cannot reach a model of Bedrock, which it does through Converse except for embeddings.
pub(crate) fn not_in_converse(model: &str) -> Option<String> {
    let is_other = [
        "agent/",
        "agentcore/",
        "async_invoke/",
        "claude_platform/",
        "mantle/",
    ]
    .iter()
    .any(|route| model.starts_with(route));
    let is_text = matches!(
        mode("bedrock", model),
        None | Some(ModelMode::Chat | ModelMode::Responses)
    );
    let is_text = is_text && !model.contains(".rerank-") && !model.starts_with("stability.");
    let is_embedding = gateway_protocol::vendor::embeds_at_bedrock(model);
    (is_other || !(is_text || is_embedding)).then(|| {
        format!("Tyr reaches Bedrock's models through Converse, which does not serve `{model}`")
    })
}

/// What the price list says about the use of a model.
fn mode(vendor: &str, model: &str) -> Option<ModelMode> {
    let list = builtin();
    let full = list.entry(&format!("{vendor}/{model}"));
    let found = full.or_else(|| list.entry(model))?;
    Some(found.facts.mode)
}

impl<'n> BedrockModel<'n> {
    /// Reads `converse/us-east-1/anthropic.claude-…` or `llama/arn:aws:bedrock:us-east-1:…`.
    pub(crate) fn new(mut name: &'n str) -> Self {
        while let Some(rest) = ROUTES.iter().find_map(|route| name.strip_prefix(route)) {
            name = rest;
        }
        if let Some(start) = name.find("arn:") {
            let id = &name[start..];
            let region = id.split(':').nth(3).filter(|region| is_region(region));
            return BedrockModel { id, region };
        }
        match name.split_once('/') {
            Some((region, id)) if is_region(region) => BedrockModel {
                id,
                region: Some(region),
            },
            _ => BedrockModel {
                id: name,
                region: None,
            },
        }
    }

    /// Returns the name in the price list; the ARN of a profile ends with its model.
    pub(crate) fn listed(&self) -> String {
        let name = self.id.rsplit('/').next().unwrap_or(self.id);
        let regional = self.region.map(|region| format!("bedrock/{region}/{name}"));
        let regional = regional.filter(|full| builtin().entry(full).is_some());
        regional.unwrap_or_else(|| format!("bedrock/{name}"))
    }
}

impl<'a> SignIn<'a> {
    pub(crate) fn new(kind: &'static str) -> Self {
        SignIn {
            kind,
            fields: Vec::new(),
        }
    }

    /// Returns true if the source names a credential.
    pub(crate) fn is_explicit(&self) -> bool {
        self.fields.iter().any(|(name, _)| *name != "region")
    }

    pub(crate) fn text(&mut self, field: &'static str, text: impl Into<String>) {
        self.fields.push((field, Given::Text(text.into())));
    }

    /// Adds a name that is not secret. Tyr reads it from the same variable.
    pub(crate) fn name(&mut self, field: &'static str, node: Option<&SourceNode>) {
        if let Some(text) = node.and_then(text_or_reference) {
            self.text(field, text);
        }
    }

    pub(crate) fn secret(&mut self, field: &'static str, node: Option<&'a SourceNode>) {
        self.fields
            .extend(node.map(|node| (field, Given::Secret(node))));
    }

    /// Adds a credentials file of Google Cloud: its path, its content or a variable.
    pub(crate) fn google(&mut self, notes: &mut Notes, node: Option<&'a SourceNode>) {
        const FIELD: &str = "credentials";
        let Some(node) = node else { return };
        if let Some(name) = variable(node) {
            node.mark_all_read();
            // Tyr looks there by itself.
            if name != "GOOGLE_APPLICATION_CREDENTIALS" {
                let why = format!(
                    "the value of {name} must be the content of the credentials file; write \
                     `file.PATH` if it is the path"
                );
                notes.at(&node.at, why);
                self.text(FIELD, format!("env.{name}"));
            }
            return;
        }
        match &node.value {
            Value::Text(text) if text.is_empty() => node.mark_all_read(),
            Value::Text(text) if !text.trim_start().starts_with('{') => {
                node.mark_all_read();
                self.text(FIELD, format!("file.{text}"));
            }
            _ => self.secret(FIELD, Some(node)),
        }
    }

    /// Identifies the credential. The text may have secrets, so it is only compared.
    pub(crate) fn identity(&self) -> String {
        let fields = self.fields.iter().map(|(name, given)| match given {
            Given::Text(text) => format!("{name}={text}"),
            Given::Secret(node) => match variable(node) {
                Some(variable) => format!("{name}=env.{variable}"),
                None => format!("{name}={:?}", node.value),
            },
        });
        format!("{} {}", self.kind, fields.collect::<Vec<_>>().join(" "))
    }

    /// Replaces the secrets by references.
    pub(crate) fn write(&self, notes: &mut Notes, owner: &str) -> CloudAuth {
        let fields = self.fields.iter().map(|(name, given)| {
            let text = match given {
                Given::Text(text) => text.clone(),
                Given::Secret(node) => notes.secret(node, &[owner, name]),
            };
            (*name, text)
        });
        CloudAuth {
            kind: self.kind,
            fields: fields.collect(),
        }
    }

    /// Marks the secrets as read, if another provider has them already.
    pub(crate) fn mark_read(&self) {
        for (_, given) in &self.fields {
            if let Given::Secret(node) = given {
                node.mark_all_read();
            }
        }
    }
}

/// Returns a text, or a reference to the variable that has it; `None` if it is empty.
pub(crate) fn text_or_reference(node: &SourceNode) -> Option<String> {
    if let Some(reference) = reference(node) {
        return Some(reference);
    }
    let text = node.as_text()?.trim();
    (!text.is_empty()).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_bedrock_models() {
        let profile = "arn:aws:bedrock:eu-west-1:123456789012:inference-profile/eu.anthropic.x";
        for (name, id, region) in [
            ("anthropic.x-v1:0", "anthropic.x-v1:0", None),
            ("converse/us.amazon.x", "us.amazon.x", None),
            ("invoke/us-west-2/meta.x", "meta.x", Some("us-west-2")),
            (profile, profile, Some("eu-west-1")),
        ] {
            assert_eq!(
                BedrockModel::new(name),
                BedrockModel { id, region },
                "{name}"
            );
            let custom = format!("llama/{profile}");
            assert_eq!(BedrockModel::new(&custom).id, profile);
        }
        assert_eq!(
            BedrockModel::new(profile).listed(),
            "bedrock/eu.anthropic.x"
        );
    }

    #[test]
    fn locations_of_vertex_ai() {
        for (location, host) in [
            ("global", "aiplatform.googleapis.com"),
            ("eu", "aiplatform.eu.rep.googleapis.com"),
            ("europe-west4", "europe-west4-aiplatform.googleapis.com"),
        ] {
            let expected =
                format!("https://{host}/v1/projects/p/locations/{location}/publishers/google");
            assert_eq!(VertexEndpoint::Gemini.url("p", location), expected);
        }
    }
}
