//! The providers that LiteLLM and Bifrost know by name.

use gateway_protocol::vendor;

use crate::address::{Layout, host};
use crate::cloud::Cloud;

/// Address and protocol of a provider.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Vendor {
    pub(crate) layout: Layout,
    /// `None` if operators run their own servers.
    pub(crate) base_url: Option<&'static str>,
    /// The environment variable that usually contains the key.
    variable: Option<&'static str>,
    /// True if its servers usually require a key.
    pub(crate) has_keys: bool,
    /// Prefix of its models in the price list; `None` if they have none.
    pub(crate) listed: Option<&'static str>,
}

impl Vendor {
    /// The protocol, as `kind` of a provider.
    pub(crate) fn kind(&self) -> &'static str {
        match self.layout {
            Layout::Anthropic | Layout::AzureAnthropic | Layout::VertexAnthropic => "anthropic",
            Layout::Bedrock => "bedrock",
            Layout::Gemini => "gemini",
            _ => "openai",
        }
    }

    /// Returns the vendor as it is reached at an address of the source. At any but its public one, Google's
    /// own protocol is the only one.
    pub(crate) fn at(self, url: Option<&str>) -> Self {
        let is_gemini = self.base_url.and_then(vendor_at) == Some("gemini");
        if is_gemini && url.and_then(vendor_at).is_none() {
            Vendor {
                layout: Layout::Gemini,
                ..self
            }
        } else {
            self
        }
    }

    /// A cloud, whose address and credentials the source describes in fields of their own.
    pub(crate) fn of_cloud(cloud: Cloud, layout: Layout) -> Self {
        Vendor {
            layout,
            base_url: None,
            variable: match cloud {
                Cloud::Bedrock | Cloud::Mantle => Some("AWS_BEARER_TOKEN_BEDROCK"),
                Cloud::Vertex => Some("GOOGLE_API_KEY"),
            },
            has_keys: true,
            listed: Some(cloud.name()),
        }
    }

    /// Returns the environment variable that usually contains the key.
    pub(crate) fn key_variable(&self, name: &str) -> String {
        match self.variable {
            Some(variable) => variable.to_owned(),
            None => format!("{}_API_KEY", upper(name)),
        }
    }

    /// Returns the environment variables from which LiteLLM reads the address.
    pub(crate) fn address_variables(&self, name: &str) -> Vec<String> {
        let key = self.key_variable(name);
        let stem = key.strip_suffix("_API_KEY").unwrap_or(&key);
        let mut names = vec![
            format!("{stem}_API_BASE"),
            format!("{stem}_BASE_URL"),
            format!("{}_API_BASE", upper(name)),
        ];
        names.sort();
        names.dedup();
        names
    }
}

/// Returns a provider's name as the prefix of a variable.
fn upper(name: &str) -> String {
    name.to_ascii_uppercase().replace(['-', '.'], "_")
}

/// Providers whose protocol Tyr does not support, and LiteLLM's routers, which are
/// configured in place of a provider.
const OTHERS: &str = "
    adaptive_router aleph_alpha anthropic_text assemblyai auto_router aws_polly
    black_forest_labs bytez chatgpt cloudflare complexity_router custom deepgram elevenlabs
    fal_ai gigachat github-copilot github_copilot infinity langgraph manus maritalk
    nlp_cloud nvidia_riva oci oobabooga palm petals predibase quality_router ragflow recraft
    replicate runware runway runwayml sagemaker sagemaker_chat sagemaker_nova snowflake
    soniox stability text-completion-codestral topaz triton watsonx watsonx_text";

/// Returns the provider with this name.
pub(crate) fn vendor(name: &str) -> Option<Vendor> {
    rows()
        .find(|(known, _)| known.eq_ignore_ascii_case(name))
        .map(|(_, vendor)| vendor)
}

/// Returns true if Tyr does not support the protocol of a provider at any address.
pub(crate) fn speaks_another_protocol(name: &str) -> bool {
    OTHERS
        .split_whitespace()
        .any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns the name of the provider whose public endpoint has this host.
pub(crate) fn vendor_at(url: &str) -> Option<&'static str> {
    let host = host(url).filter(|host| !vendor::is_azure(host))?;
    let known = vendor::at(&host).map(|known| known.name);
    known.filter(|name| Cloud::named(name).is_none())
}

/// Returns the settings of an unknown provider with its own address. Recent providers
/// are OpenAI-compatible, so this one is assumed to be too.
pub(crate) fn unlisted() -> Vendor {
    Vendor {
        layout: Layout::OpenAi,
        base_url: None,
        variable: None,
        has_keys: true,
        listed: None,
    }
}

/// A provider with a public endpoint, as its own SDK finds it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicProvider {
    /// Its name, also in the price list.
    pub name: &'static str,
    /// The protocol, as `kind` of a provider.
    pub kind: &'static str,
    /// The address of its endpoint.
    pub base_url: &'static str,
    /// The environment variable that usually contains the key.
    pub key_variable: String,
}

/// Returns the providers with a public endpoint and a price list, one for each
/// variable of a key.
pub fn public_providers() -> Vec<PublicProvider> {
    let mut found: Vec<PublicProvider> = Vec::new();
    for (name, vendor) in rows() {
        let listed = vendor.listed.unwrap_or(name);
        let key_variable = vendor.key_variable(name);
        let is_known = found.iter().any(|other| other.key_variable == key_variable);
        let public = vendor.base_url.filter(|url| url.starts_with("https://"));
        if let Some(base_url) = public
            && vendor.has_keys
            && listed == name
            && !is_known
        {
            found.push(PublicProvider {
                name,
                kind: vendor.kind(),
                base_url,
                key_variable,
            });
        }
    }
    found
}

fn rows() -> impl Iterator<Item = (&'static str, Vendor)> {
    // Those that sign in to a cloud need more than an address and a key.
    let with_keys = vendor::all().filter(|known| Cloud::named(known.name).is_none());
    with_keys.map(|known| {
        let name = known.name;
        let vendor = Vendor {
            layout: match name {
                "anthropic" => Layout::Anthropic,
                "azure" | "azure_text" => Layout::Azure,
                "cohere" | "cohere_chat" | "gemini" => Layout::Translated,
                "ollama" | "ollama_chat" => Layout::Ollama,
                _ => Layout::OpenAi,
            },
            base_url: known.base_url,
            variable: known.key_variable,
            has_keys: known.key_variable.is_some(),
            // Models on self-hosted servers are not in the price list.
            listed: known.listed.or(Some(name)).filter(|listed| {
                known.key_variable.is_some() && !matches!(*listed, "openai" | "anthropic")
            }),
        };
        (name, vendor)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_provider_is_in_one_list() {
        for (name, _) in rows() {
            assert!(!speaks_another_protocol(name), "{name} is in both lists");
        }
    }
}
