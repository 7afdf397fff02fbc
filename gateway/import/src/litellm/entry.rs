//! Reads an entry of `model_list`: its model, provider and address.

use std::borrow::Cow;

use super::LiteLlmImport;
use super::cloud::entra;
use crate::address::{self, Layout, base_url, is_azure, is_private};
use crate::cloud::{Cloud, SignIn};
use crate::names::{INVALID_MODEL, is_model};
use crate::secret::variable;
use crate::source::{SourceNode, Value};
use crate::vendor::{Vendor, speaks_another_protocol, unlisted, vendor, vendor_at};

/// An entry with all sources of its settings.
#[derive(Debug)]
pub(super) struct ModelListEntry<'a> {
    pub(super) node: &'a SourceNode,
    /// The name that clients request.
    pub(super) name: &'a str,
    pub(super) info: Option<&'a SourceNode>,
    /// `litellm_params`, the values of the credential, and the defaults of the router,
    /// in order of precedence.
    layers: Vec<&'a SourceNode>,
}

/// The destination of requests for an entry.
#[derive(Debug)]
pub(super) struct Target<'a> {
    /// The provider's name in LiteLLM.
    pub(super) source: String,
    pub(super) vendor: Vendor,
    /// The model's name at the provider.
    pub(super) upstream: String,
    pub(super) url: String,
    pub(super) is_private: bool,
    /// Its name in the price list, if it does not follow from the others.
    pub(super) listed: Option<String>,
    /// How LiteLLM signs in to a cloud; `None` if it sends a key.
    pub(super) sign_in: Option<SignIn<'a>>,
}

/// The value that prevents the import of an entry, and the reason.
pub(super) type LeftOut<'a> = (&'a SourceNode, String);

/// Prefixes by which LiteLLM selects an endpoint or parameters. They are not part of
/// the provider's model name.
const PREFIXES: &[&str] = &[
    "responses/",
    "o_series/",
    "gpt5_series/",
    "chat_completions/",
    "model_router/",
    "model-router/",
];

/// Providers that also use `api_base` of `litellm_settings`.
const SHARED_BASE: &[&str] = &[
    "anthropic",
    "azure",
    "custom_openai",
    "hosted_vllm",
    "openai",
    "openai_like",
    "openrouter",
];

impl<'a> ModelListEntry<'a> {
    /// Returns a setting. An empty text counts as absent, as in LiteLLM.
    pub(super) fn field(&self, name: &str) -> Option<&'a SourceNode> {
        let mut found = self.layers.iter().filter_map(|layer| layer.field(name));
        found.find(|node| match &node.value {
            Value::Text(text) if text.is_empty() => {
                node.mark_all_read();
                false
            }
            _ => true,
        })
    }

    pub(super) fn text(&self, name: &str) -> Option<&'a str> {
        self.field(name)?.as_text()
    }

    pub(super) fn number(&self, name: &str) -> Option<&'a str> {
        self.field(name)?.as_number()
    }

    /// Returns all settings with their names, including `model_info`.
    pub(super) fn settings(&self) -> impl Iterator<Item = (&'a str, &'a SourceNode)> {
        let layers = self.layers.iter().copied().chain(self.info);
        let entries = layers.flat_map(|layer| match &layer.value {
            Value::Map(entries) => entries.as_slice(),
            _ => &[],
        });
        entries.map(|(name, node)| (name.as_str(), node))
    }

    /// Returns a setting that may also be in the entry itself or in `model_info`.
    pub(super) fn anywhere(&self, name: &str) -> Option<&'a SourceNode> {
        let beside = self.node.field(name);
        beside
            .or_else(|| self.field(name))
            .or_else(|| self.info?.field(name))
    }

    pub(super) fn address(&self) -> Option<&'a SourceNode> {
        self.field("api_base").or_else(|| self.field("base_url"))
    }
}

/// Returns a name, which must be in the file and not in an environment variable.
fn name<'a>(owner: &'a SourceNode, field: &str) -> Result<&'a str, LeftOut<'a>> {
    let Some(node) = owner.field(field) else {
        return Err((owner, format!("`{field}` is missing")));
    };
    if let Some(variable) = variable(node) {
        let why = format!(
            "the name is in the environment variable `{variable}`, which Tyr reads only for \
             secrets and addresses; write the name itself"
        );
        return Err((node, why));
    }
    let text = node.as_text().map(str::trim);
    text.ok_or_else(|| (node, "expected a name".to_owned()))
}

impl<'a> LiteLlmImport<'a> {
    pub(super) fn entry(&mut self, node: &'a SourceNode) {
        let done = self.read(node).and_then(|(entry, target)| {
            if entry.info.and_then(|info| info.flag("blocked")) == Some(true) {
                return Err((node, "it is blocked".to_owned()));
            }
            if has_pattern(entry.name) || has_pattern(&target.upstream) {
                return self.wildcard(&entry, &target);
            }
            self.deployment(&entry, &target);
            Ok(())
        });
        if let Err((cause, why)) = done {
            node.mark_all_read();
            self.notes
                .add(cause, format!("the entry is not imported: {why}"));
        }
    }

    fn read(
        &mut self,
        node: &'a SourceNode,
    ) -> Result<(ModelListEntry<'a>, Target<'a>), LeftOut<'a>> {
        let public = name(node, "model_name")?;
        let Some(params) = node.field("litellm_params") else {
            return Err((node, "`litellm_params` is missing".to_owned()));
        };
        let wire = name(params, "model")?;
        if wire == "*" {
            let why = "`*` stands for every provider; add an entry such as `openai/*` for each";
            return Err((node, why.to_owned()));
        }
        let mut layers = vec![params];
        let unknown = match params.field("litellm_credential_name") {
            None => None,
            Some(field) => match self.credential_values(field) {
                Some(values) => {
                    layers.push(values);
                    None
                }
                None => Some(field),
            },
        };
        layers.extend(self.defaults);
        let entry = ModelListEntry {
            node,
            name: public,
            info: node.field("model_info"),
            layers,
        };
        if let (Some(field), None) = (unknown, entry.address()) {
            let why = "this credential is not in the file, so its address is unknown";
            return Err((field, why.to_owned()));
        }
        let (source, vendor, model) = self.provider(&entry, wire)?;
        if let Some(cloud) = Cloud::named(&source) {
            let target = self.cloud(&entry, cloud, model)?;
            return Ok((entry, target));
        }
        let (url, is_private) = self.address(&entry, &source, &vendor)?;
        let upstream = match upstream(&source, model) {
            name if has_pattern(public) || has_pattern(&name) => name.into_owned(),
            _ if !is_model(public) || !is_model(model) => {
                return Err((node, INVALID_MODEL.to_owned()));
            }
            name => entry
                .address()
                .and_then(deployment)
                .unwrap_or(name.into_owned()),
        };
        let is_azure = source.starts_with("azure");
        let target = Target {
            sign_in: is_azure.then(|| entra(&entry, self.settings)).flatten(),
            source,
            vendor,
            upstream,
            url,
            is_private,
            listed: None,
        };
        Ok((entry, target))
    }

    /// Returns the values of a credential in `credential_list`.
    fn credential_values(&self, field: &'a SourceNode) -> Option<&'a SourceNode> {
        let name = field.as_text()?;
        let is_it = |entry: &&SourceNode| entry.peek("credential_name") == Some(name);
        let found = self.credentials.iter().find(is_it)?;
        found.mark_read(&["credential_name", "credential_info"]);
        found.field("credential_values")
    }

    /// Returns the provider of an entry, and the model's name without the provider.
    fn provider(
        &mut self,
        entry: &ModelListEntry<'a>,
        wire: &'a str,
    ) -> Result<(String, Vendor, &'a str), LeftOut<'a>> {
        let node = entry.field("model").unwrap_or(entry.node);
        let given = entry.address();
        let url = given.and_then(SourceNode::peek_text);
        let (source, model) = match (entry.text("custom_llm_provider"), wire.split_once('/')) {
            (Some(source), Some((first, rest))) if source == first => (source, rest),
            (Some(source), _) => (source, wire),
            (None, Some((first, rest)))
                if vendor(first).is_some()
                    || speaks_another_protocol(first)
                    || Cloud::named(first).is_some() =>
            {
                (first, rest)
            }
            (None, parts) => match (url.and_then(vendor_at), told_by_name(wire), parts) {
                (Some(source), ..) => (source, wire),
                (None, Some(source), None) => (source, wire),
                (None, _, Some((first, rest))) if !first.is_empty() => (first, rest),
                _ => {
                    let why = "the name has no provider; write `provider/model`";
                    return Err((node, why.to_owned()));
                }
            },
        };
        if speaks_another_protocol(source) {
            return Err((
                node,
                format!("Tyr does not support the protocol of `{source}`"),
            ));
        }
        if Cloud::named(source).is_some() {
            return Ok((source.to_owned(), unlisted(), model));
        }
        match (vendor(source), given) {
            (Some(mut vendor), _) => {
                if given.is_some() {
                    vendor = vendor.at(url);
                }
                // Azure serves Claude with Anthropic's protocol below `/anthropic`.
                let is_claude = source == "azure_ai" && model.to_lowercase().contains("claude");
                if is_claude || url.is_some_and(|url| is_azure(url) && url.contains("/anthropic")) {
                    vendor.layout = Layout::AzureAnthropic;
                }
                Ok((source.to_ascii_lowercase(), vendor, model))
            }
            (None, Some(given)) => {
                let why =
                    format!("unknown provider `{source}`: Tyr assumes an OpenAI-compatible API");
                self.notes.at(&given.at, why);
                Ok((source.to_owned(), unlisted(), model))
            }
            (None, None) => {
                let why = format!("the address of `{source}` is unknown; set `api_base`");
                Err((node, why))
            }
        }
    }

    /// Returns the address of an entry, and true if it may be private.
    fn address(
        &mut self,
        entry: &ModelListEntry<'a>,
        source: &str,
        vendor: &Vendor,
    ) -> Result<(String, bool), LeftOut<'a>> {
        let shared = self
            .settings
            .and_then(|settings| settings.field("api_base"));
        let shared = shared.filter(|_| SHARED_BASE.contains(&source));
        let variables = vendor.address_variables(source);
        let exported = self
            .variables
            .iter()
            .find(|(name, _)| variables.contains(name));
        let exported = exported.map(|(_, node)| node);
        if let Some(node) = entry.address().or(shared).or(exported) {
            return self.given(node, source, vendor);
        }
        let first = variables.first().map_or("", String::as_str);
        match vendor.base_url {
            Some(url) => {
                if self.assumed.insert(url) {
                    let why = format!(
                        "`api_base` is not set, so requests go to {url}; if LiteLLM takes another \
                         address from {first}, set it as `base_url`"
                    );
                    self.notes.at(&entry.node.at, why);
                }
                Ok((url.to_owned(), is_private(url)))
            }
            None => {
                let condition = address::condition(vendor.layout);
                let condition =
                    condition.map_or_else(String::new, |text| format!(", which {text}"));
                let why = format!(
                    "`api_base` is not set, so the address comes from the environment variable \
                     {first}{condition}"
                );
                self.notes.at(&entry.node.at, why);
                Ok((format!("env.{first}"), vendor.layout != Layout::Azure))
            }
        }
    }

    /// Converts an address of the file.
    pub(super) fn given(
        &mut self,
        node: &'a SourceNode,
        source: &str,
        vendor: &Vendor,
    ) -> Result<(String, bool), LeftOut<'a>> {
        if let Some(reference) = address::in_variable(self.notes, node, vendor.layout) {
            return Ok((reference, vendor.layout != Layout::Azure));
        }
        let text = node.as_text().unwrap_or_default();
        let layout = match vendor.layout {
            Layout::OpenAi if is_azure(text) => Layout::Azure,
            Layout::Translated if vendor_at(text).is_some() => {
                return Ok((vendor.base_url.unwrap_or_default().to_owned(), false));
            }
            Layout::Translated => {
                let why = format!("Tyr supports `{source}` only at its public address");
                return Err((node, why));
            }
            layout => layout,
        };
        let Some(url) = base_url(text, layout) else {
            let why = "expected a URL that starts with `http://` or `https://`";
            return Err((node, why.to_owned()));
        };
        address::remark(self.notes, node, text);
        let is_private = is_private(&url);
        Ok((url, is_private))
    }
}

pub(super) fn has_pattern(name: &str) -> bool {
    name.contains('*')
}

/// Returns the provider's name of a model.
fn upstream<'a>(source: &str, model: &'a str) -> Cow<'a, str> {
    let plain = PREFIXES
        .iter()
        .find_map(|prefix| model.strip_prefix(prefix));
    let plain = plain.unwrap_or(model);
    // LiteLLM puts the inference provider first, Hugging Face's router expects it last.
    match (source, plain.split_once('/')) {
        ("huggingface", Some((first, rest))) if rest.contains('/') => {
            Cow::Owned(format!("{rest}:{first}"))
        }
        _ => Cow::Borrowed(plain),
    }
}

/// Returns the deployment in an Azure address, which replaces the model's name.
fn deployment(node: &SourceNode) -> Option<String> {
    address::deployment(node.peek_text()?)
}

/// Providers of models that LiteLLM recognizes without a provider name, by prefix.
const FAMILIES: &[(&str, &str)] = &[
    ("gpt-", "openai"),
    ("o1", "openai"),
    ("o3", "openai"),
    ("o4", "openai"),
    ("chatgpt-", "openai"),
    ("codex-", "openai"),
    ("text-", "openai"),
    ("ft:gpt-", "openai"),
    ("dall-e", "openai"),
    ("whisper-", "openai"),
    ("tts-", "openai"),
    ("omni-", "openai"),
    ("davinci", "openai"),
    ("babbage", "openai"),
    ("claude-", "anthropic"),
    ("command-", "cohere"),
    ("gemini-", "vertex_ai"),
    ("amazon.", "bedrock"),
    ("anthropic.", "bedrock"),
    ("apac.", "bedrock"),
    ("eu.", "bedrock"),
    ("global.", "bedrock"),
    ("meta.", "bedrock"),
    ("us.", "bedrock"),
];

fn told_by_name(wire: &str) -> Option<&'static str> {
    let found = FAMILIES.iter().find(|(family, _)| wire.starts_with(family));
    found.map(|(_, provider)| *provider)
}

/// Returns true if a model's name has a known prefix.
pub(super) fn is_well_known(name: &str) -> bool {
    told_by_name(name).is_some()
}
