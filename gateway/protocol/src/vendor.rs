//! Providers that Tyr knows by name.

use std::sync::LazyLock;

use policy::Dialect;

/// Whether a provider with OpenAI's protocol serves the Responses API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponsesApi {
    /// It does, and its newest models work better with it than with chat completions.
    Preferred,
    /// Requests to it are passed on. Requests in other protocols become chat completions.
    Passed,
    /// It does not: requests become chat completions.
    Missing,
}

/// One provider per line. The first lines of the file describe the columns.
const TABLE: &str = include_str!("known_providers.txt");

/// The name of Bedrock Mantle, as a provider and in price lists.
pub const MANTLE: &str = "bedrock_mantle";

/// A provider that many people use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KnownProvider {
    /// Its name in the configuration, as in LiteLLM and Bifrost.
    pub name: &'static str,
    /// The address of its API; `None` if every operator has another one.
    pub base_url: Option<&'static str>,
    /// The environment variable that usually contains the key; `None` if its servers need none.
    pub key_variable: Option<&'static str>,
    /// Its name in the price list, if that is another one.
    pub listed: Option<&'static str>,
}

impl KnownProvider {
    /// Its name in the price list.
    pub fn vendor(&self) -> &'static str {
        self.listed.unwrap_or(self.name)
    }

    /// The protocol of its API.
    pub fn dialect(&self) -> Dialect {
        match self.name {
            "anthropic" => Dialect::Anthropic,
            "bedrock" => Dialect::Bedrock,
            _ => Dialect::OpenAi,
        }
    }

    /// Whether it serves OpenAI's Responses API.
    pub fn responses_api(&self) -> ResponsesApi {
        match self.name {
            "openai" | "azure" => ResponsesApi::Preferred,
            "cerebras" | "codestral" | "cohere" | "cohere_chat" | "deepseek" | "gemini"
            | "mistral" | "moonshot" | "zai" => ResponsesApi::Missing,
            // It has the API for a few models, and garbles the output of the others.
            "together" | "together_ai" => ResponsesApi::Missing,
            _ => ResponsesApi::Passed,
        }
    }
}

/// All of them.
pub fn all() -> impl Iterator<Item = KnownProvider> {
    static ALL: LazyLock<Vec<KnownProvider>> = LazyLock::new(|| {
        let lines = TABLE.lines().filter(|line| !line.starts_with('#'));
        lines.filter_map(parse).collect()
    });
    ALL.iter().copied()
}

fn parse(line: &'static str) -> Option<KnownProvider> {
    let mut words = line.split_whitespace();
    let (name, address, variable) = (words.next()?, words.next()?, words.next()?);
    Some(KnownProvider {
        name,
        base_url: Some(address).filter(|address| *address != "-"),
        key_variable: Some(variable).filter(|variable| *variable != "-"),
        listed: words.next(),
    })
}

/// Returns the address of a provider that has one in each region.
pub fn regional_url(name: &str, dialect: Dialect, region: &str) -> Option<String> {
    let path = match dialect {
        Dialect::Bedrock => return Some(format!("https://bedrock-runtime.{region}.amazonaws.com")),
        Dialect::Anthropic => "anthropic",
        _ => "openai/v1",
    };
    let is_known = name.eq_ignore_ascii_case(MANTLE);
    is_known.then(|| format!("https://bedrock-mantle.{region}.api.aws/{path}"))
}

/// Returns the provider with this name, in any letter case.
pub fn find(name: &str) -> Option<KnownProvider> {
    all().find(|known| known.name.eq_ignore_ascii_case(name))
}

/// The ends of hosts at Azure, where every operator has a host.
const AZURE_HOSTS: [&str; 3] = [
    ".openai.azure.com",
    ".services.ai.azure.com",
    ".cognitiveservices.azure.com",
];

/// Returns true if a host belongs to Azure's OpenAI service.
pub fn is_azure(host: &str) -> bool {
    AZURE_HOSTS.iter().any(|end| host.ends_with(end))
}

/// Returns true if a host belongs to Vertex AI, which has one in each region.
fn is_vertex(host: &str) -> bool {
    let name = host.strip_suffix(".googleapis.com").unwrap_or_default();
    name == "aiplatform" || name.ends_with("-aiplatform") || name.starts_with("aiplatform.")
}

/// The hosts that providers have for data residency: the text before and after the region, and the
/// provider's name.
const REGIONAL_HOSTS: [(&str, &str, &str); 3] = [
    ("", ".api.openai.com", "openai"),
    ("", ".api.x.ai", "xai"),
    ("api.", ".mistral.ai", "mistral"),
];

/// Returns the region and the provider's name of such a host.
pub fn region_of(host: &str) -> Option<(&str, &'static str)> {
    REGIONAL_HOSTS.iter().find_map(|(start, end, name)| {
        let region = host.strip_prefix(start)?.strip_suffix(end)?;
        (region.len() == 2 || region == "gov").then_some((region, *name))
    })
}

/// Further hosts of providers, and their names.
const OTHER_HOSTS: [(&str, &str); 2] = [
    ("api.together.ai", "together_ai"),
    ("api.studio.nebius.ai", "nebius"),
];

/// Returns the provider whose public address has this host.
pub fn at(host: &str) -> Option<KnownProvider> {
    if is_azure(host) {
        return find("azure");
    }
    if let Some((_, name)) = OTHER_HOSTS.iter().find(|(other, _)| *other == host) {
        return find(name);
    }
    if is_vertex(host) {
        return find("vertex_ai");
    }
    if let Some((_, name)) = region_of(host) {
        return find(name);
    }
    all().find(|known| {
        let rest = known.base_url.and_then(|url| url.strip_prefix("https://"));
        rest.and_then(|rest| rest.split('/').next()) == Some(host)
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_row_is_complete() {
        let rows: Vec<&str> = TABLE
            .lines()
            .filter(|line| !line.starts_with('#'))
            .collect();
        assert_eq!(all().count(), rows.len());
        let names: BTreeSet<&str> = all().map(|known| known.name).collect();
        assert!(
            names.len() == rows.len() && names.len() > 80,
            "{}",
            names.len()
        );
        for line in rows {
            assert!((3..=4).contains(&line.split_whitespace().count()), "{line}");
        }
        for known in all() {
            let url = known.base_url.unwrap_or("https://none");
            let is_local =
                url.starts_with("http://localhost:") || url.starts_with("http://127.0.0.1:");
            assert!(url.starts_with("https://") || is_local, "{url}");
            assert!(!url.ends_with('/'), "{url}");
        }
        assert_eq!(
            find("GROQ").and_then(|it| it.base_url),
            Some("https://api.groq.com/openai/v1")
        );
        for (host, vendor) in [
            ("api.groq.com", Some("groq")),
            ("api.studio.nebius.ai", Some("nebius")),
            ("api.tokenfactory.nebius.com", Some("nebius")),
            ("api.together.xyz", Some("together_ai")),
            ("api.together.ai", Some("together_ai")),
            ("eu.api.openai.com", Some("openai")),
            ("eu.openai.azure.com", Some("azure")),
            ("aiplatform.googleapis.com", Some("vertex_ai")),
            ("europe-west4-aiplatform.googleapis.com", Some("vertex_ai")),
            ("aiplatform.eu.rep.googleapis.com", Some("vertex_ai")),
            ("localhost", None),
            ("example.com", None),
        ] {
            assert_eq!(at(host).map(|known| known.vendor()), vendor, "{host}");
        }
    }
}
