//! `providers`: addresses, credentials and models.

use std::collections::BTreeMap;

use gateway_config::prices::builtin;

use super::BifrostImport;
use super::cloud::entra;
use super::permissions::ModelListOwner;
use super::provider_options::overridden_url;
use crate::address::{self, Layout, base_url, is_loopback, is_private};
use crate::amount::shares;
use crate::cloud::Cloud;
use crate::names::{Alphabet, NameAllocator, is_model};
use crate::plan::{Credential, Network, Provider, find_listed};
use crate::source::SourceNode;
use crate::vendor::{Vendor, speaks_another_protocol, unlisted, vendor};

/// Index of the plan's provider by address, for one provider of the source.
type Addresses = BTreeMap<String, usize>;

impl<'a> BifrostImport<'a> {
    pub(super) fn provider(&mut self, name: &'a str, node: &'a SourceNode) {
        let custom = node.field("custom_provider_config");
        let base = custom.and_then(|custom| custom.text("base_provider_type"));
        let network_node = node.field("network_config");
        let own = network_node.and_then(|network| network.field("base_url"));
        let protocol = base.unwrap_or(name);
        let cloud = Cloud::named(protocol);
        let vendor = match cloud.map(Cloud::vendor).or_else(|| vendor(protocol)) {
            Some(vendor) => own.map_or(vendor, |own| vendor.at(own.peek_text())),
            None if own.is_some() && !speaks_another_protocol(protocol) => {
                let why =
                    format!("unknown provider `{protocol}`: Tyr assumes an OpenAI-compatible API");
                self.notes.at(&node.at, why);
                unlisted()
            }
            None => {
                let why =
                    "the provider and its models are not imported: Tyr does not support its API";
                self.notes.add(node, why);
                return;
            }
        };
        let given = match own {
            None => None,
            Some(own) => match self.url(own, &vendor) {
                Some(url) => Some(url),
                None => {
                    let why =
                        "the provider is not imported: Tyr cannot send requests to this address";
                    node.mark_all_read();
                    self.notes.add(own, why);
                    return;
                }
            },
        };
        let mut network = network_node.map_or_else(Network::default, |node| self.network(node));
        if let Some(proxy) = node.field("proxy_config") {
            network.proxy = self.proxy_url(proxy, name);
            // The CA of a proxy that inspects TLS.
            network.ca = network
                .ca
                .or_else(|| self.notes.address(proxy.field("ca_cert_pem")?, &["ca"]));
        }
        let template = Template {
            source: name,
            vendor,
            cloud,
            given: overridden_url(node, vendor.kind()).or(given),
            known: vendor.base_url.filter(|_| base.is_none()),
            allowed: network_node.and_then(|network| network.flag("allow_private_network")),
            network,
        };
        let mut addresses = Addresses::new();
        self.keys(&template, &mut addresses, node, custom);
        if addresses.is_empty() {
            let why = "the provider and its models are not imported: a provider needs an address \
                       and a key";
            self.notes.add(node, why);
            return;
        }
        let mut ours: Vec<usize> = addresses.into_values().collect();
        ours.sort_unstable();
        for index in &ours {
            self.provider_options(node, *index);
        }
        if ours.len() > 1 {
            let why = format!(
                "becomes several providers, and `{name}/MODEL` reaches only the first: let clients send \
                 `MODEL` alone"
            );
            self.notes.at(&node.at, why);
        }
        self.providers.insert(name, ours);
    }

    fn keys(
        &mut self,
        template: &Template<'a>,
        addresses: &mut Addresses,
        node: &'a SourceNode,
        custom: Option<&'a SourceNode>,
    ) {
        let keys = node.items("keys");
        let weights = keys.iter().map(|key| self.weight(key, "1"));
        let weights: Vec<String> = weights.collect();
        let mut names = NameAllocator::default();
        for (key, weight) in keys.iter().zip(shares(&weights)) {
            self.key(template, addresses, &mut names, key, weight);
        }
        let is_keyless = custom.and_then(|custom| custom.flag("is_key_less")) == Some(true);
        if keys.is_empty()
            && (is_keyless || !template.vendor.has_keys)
            && let Some(provider) = self.at_address(template, addresses, node, "key")
        {
            let key = Credential::new("none", "none", "the server asks for no key");
            self.plan.providers[provider].keys.push(key);
        }
    }

    /// Converts an address; `None` if Tyr cannot use it.
    fn url(&mut self, node: &'a SourceNode, vendor: &Vendor) -> Option<String> {
        // Bifrost adds `/v1` to the address of an OpenAI-compatible server.
        let layout = match vendor.layout {
            Layout::OpenAi => Layout::Versioned,
            layout => layout,
        };
        if let Some(reference) = address::in_variable(self.notes, node, layout) {
            return Some(reference);
        }
        let text = node.as_text()?;
        let plain = base_url(text, Layout::OpenAi)?;
        if let Some(known) = vendor.base_url.filter(|known| known.starts_with(&plain)) {
            return Some(known.to_owned());
        }
        if layout == Layout::Translated {
            return None;
        }
        address::remark(self.notes, node, text);
        base_url(text, layout)
    }

    fn network(&mut self, node: &'a SourceNode) -> Network {
        let seconds = node.whole("default_request_timeout_in_seconds");
        let retries = node.whole("max_retries");
        if let (Some(most), Some(field)) = (retries, node.field("max_retries"))
            && most > 10
        {
            self.notes.at(&field.at, "reduced to Tyr's maximum of 10");
        }
        let ca = node.field("ca_cert_pem");
        Network {
            first_byte: seconds.map(|seconds| format!("{seconds}s")),
            idle: node
                .whole("stream_idle_timeout_in_seconds")
                .map(|seconds| format!("{seconds}s")),
            retries: retries.map(|most| most.min(10)),
            backoff_min: node.whole("retry_backoff_initial"),
            backoff_max: node.whole("retry_backoff_max"),
            ca: ca.and_then(|ca| self.notes.address(ca, &["ca"])),
            ..Network::default()
        }
    }

    fn key(
        &mut self,
        template: &Template<'a>,
        addresses: &mut Addresses,
        names: &mut NameAllocator,
        node: &'a SourceNode,
        weight: u64,
    ) {
        if node.flag("enabled") == Some(false) {
            self.notes.add(node, "not imported: the key is disabled");
            return;
        }
        let wanted = node.text("name").unwrap_or("key");
        let name = names.take(self.notes, &node.at, wanted, Alphabet::Any);
        let Some(provider) = self.at_address(template, addresses, node, &name) else {
            let why = match template.cloud {
                Some(_) => "the key is not imported: its region or project is missing",
                None => {
                    "the key is not imported: the provider has no address that Tyr can use; set \
                     `network_config.base_url`"
                }
            };
            self.notes.add(node, why);
            return;
        };
        let index = self.plan.providers[provider].keys.len();
        for known in [node.peek("id"), node.peek("name")].into_iter().flatten() {
            let places = self.credentials.entry(known).or_default();
            places.push((provider, index));
        }
        node.mark_read(&["id"]);
        let aliases = self.aliases(node, provider);
        let permissions = self.permissions(node, "models", &[provider], aliases);
        self.permissions
            .push((ModelListOwner::Key(provider, index), permissions));
        if let Some(auth) = &self.plan.providers[provider].auth {
            let credential = Credential::of_cloud(auth);
            let called = format!("logs and metrics call the credential `{}`", credential.name);
            if let Some(name) = node.field("name") {
                self.notes.at(&name.at, called);
            }
            if let Some(value) = node.field("value").filter(|it| it.as_text() != Some("")) {
                let why = "not imported: the credential of the cloud takes precedence";
                self.notes.add(value, why);
            }
            self.plan.providers[provider].keys.push(Credential {
                weight,
                ..credential
            });
            return;
        }
        let (value, comment) = match node.field("value") {
            Some(value) if value.as_text() != Some("") => {
                let hint = [template.source, &name, "key"];
                (self.notes.secret(value, &hint), "")
            }
            _ => ("none".to_owned(), "the server asks for no key"),
        };
        self.plan.providers[provider].keys.push(Credential {
            weight,
            ..Credential::new(&name, &value, comment)
        });
    }

    /// Returns the provider at the address of a key, and creates it if necessary.
    fn at_address(
        &mut self,
        template: &Template<'a>,
        addresses: &mut Addresses,
        node: &'a SourceNode,
        key: &str,
    ) -> Option<usize> {
        let (url, sign_in) = match (template.cloud, key_address(node)) {
            (Some(cloud), _) => self.in_cloud(cloud, template.given.as_deref(), node)?,
            (None, Some(own)) => (self.url(own, &template.vendor)?, entra(node)),
            (None, None) => {
                let known = || template.known.map(str::to_owned);
                (template.given.clone().or_else(known)?, None)
            }
        };
        // In a cloud, a provider has one credential.
        let place = match &sign_in {
            Some(_) => format!("{url} {key}"),
            None => url.clone(),
        };
        if let Some(known) = addresses.get(&place) {
            return Some(*known);
        }
        let wanted = if addresses.is_empty() {
            template.source.to_owned()
        } else {
            // Providers at further addresses are named after the key.
            format!("{}-{key}", template.source).replace(' ', "-")
        };
        let name = self
            .provider_names
            .take(self.notes, &node.at, &wanted, Alphabet::Provider);
        let kind = template.vendor.kind();
        let is_known = template.known == Some(url.as_str());
        let comment = if is_known && kind == "openai" && template.source != "openai" {
            format!("the OpenAI-compatible endpoint of {}", template.source)
        } else {
            String::new()
        };
        let index = self.plan.providers.len();
        let auth = sign_in.map(|it| it.write(self.notes, &name));
        self.plan.providers.push(Provider {
            name,
            auth,
            kind,
            comment,
            private: template.allowed.unwrap_or_else(|| is_private(&url)) || is_loopback(&url),
            base_url: url.clone(),
            network: template.network.clone(),
            ..Provider::default()
        });
        self.places.push(template.source);
        self.listed.push(template.vendor.listed);
        addresses.insert(place, index);
        Some(index)
    }

    /// Adds the models that a key defines by aliases, and returns their names.
    fn aliases(&mut self, node: &'a SourceNode, provider: usize) -> Vec<String> {
        let mut names = Vec::new();
        let configs = [
            "azure_key_config",
            "bedrock_key_config",
            "vertex_key_config",
        ];
        let configs = configs.iter().filter_map(|config| node.field(config));
        let deployments = configs.flat_map(|config| config.entries("deployments"));
        let bedrock = node.field("bedrock_key_config");
        let arn = bedrock.and_then(|bedrock| bedrock.text("arn"));
        for (alias, target) in node.entries("aliases").iter().chain(deployments) {
            let upstream = target.as_text().or_else(|| target.text("model_id"));
            if let Some(upstream) = upstream.filter(|_| is_model(alias)) {
                let full = arn.map(|arn| format!("{arn}/{upstream}"));
                let upstream = full.as_deref().unwrap_or(upstream);
                names.extend(self.model(target, provider, alias, Some(upstream)));
                // Bifrost's order. The name of a deployment is in no list.
                let is_listed = |name: &&str| {
                    let full = self.listed(provider, name);
                    find_listed(&builtin(), full.as_deref().unwrap_or(name)).is_some()
                };
                let listed = target
                    .text("model_name")
                    .or(Some(upstream).filter(is_listed))
                    .unwrap_or(alias);
                self.set_listed(provider, alias, listed);
            }
        }
        let vllm = node.field("vllm_key_config");
        if let Some(model) = vllm.and_then(|vllm| vllm.text("model_name")) {
            names.extend(self.model(node, provider, model, None));
        }
        names
    }
}

/// Returns the address that a key has of its own.
fn key_address(node: &SourceNode) -> Option<&SourceNode> {
    let azure = node.field("azure_key_config");
    let own = azure.and_then(|azure| azure.field("endpoint"));
    own.or_else(|| {
        let configs = ["vllm_key_config", "ollama_key_config", "sgl_key_config"];
        let mut urls = configs
            .iter()
            .filter_map(|config| node.field(config)?.field("url"));
        urls.next()
    })
}

/// Settings that all keys of a provider share.
struct Template<'a> {
    source: &'a str,
    vendor: Vendor,
    cloud: Option<Cloud>,
    /// The address in the source.
    given: Option<String>,
    /// The provider's public address.
    known: Option<&'static str>,
    /// `allow_private_network` of the source.
    allowed: Option<bool>,
    network: Network,
}
