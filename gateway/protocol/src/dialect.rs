//! What all endpoints of one kind of provider share: the credential's header, base paths and names.

use http::header::{HeaderName, HeaderValue, InvalidHeaderValue};
use policy::Dialect;

use crate::{ApiOperation, ClientProtocol, anthropic, bedrock, gemini, openai};

/// The facts about one `kind` of provider. Each is defined in the directory of its protocol.
#[derive(Debug)]
pub struct DialectFacts {
    /// The value of `kind` in the configuration.
    pub name: &'static str,
    /// The vendor that has defined the protocol, as price lists name it.
    pub listed_vendor: &'static str,
    /// The value of OpenTelemetry's `gen_ai.provider.name`.
    pub gen_ai_name: &'static str,
    /// The endpoint into which conversations are translated, unless a model's profile selects another.
    pub conversation: ApiOperation,
    /// The format of Tyr's own errors at the endpoints of this dialect.
    pub client_protocol: ClientProtocol,
    /// The path of the list of models, below the base URL.
    pub models_path: &'static str,
    /// True if providers cache only what a request marks, and report what they have written.
    pub(crate) caches_only_marked: bool,
    /// The lifetimes, in minutes, of the tokens that are reported as `cache_write` and as `cache_write_1h`.
    pub(crate) cache_write_minutes: [u16; 2],
    /// The header of the credential, and the text that precedes the credential there.
    pub(crate) credential: (HeaderName, &'static str),
    /// Returns the path prefix of a provider's endpoints, and a second one if it is unclear whether it has
    /// `/v1`. It gets the path of the base URL, and that path without its end if the end names an endpoint.
    pub base_paths: fn(&str, Option<&str>) -> BasePaths,
    /// Returns the name under which a service tier is priced; `None` for the standard price.
    pub(crate) priced_tier: fn(&str) -> Option<&str>,
}

type BasePaths = (String, Option<String>);

impl DialectFacts {
    pub fn of(dialect: Dialect) -> &'static Self {
        match dialect {
            Dialect::OpenAi => &openai::DIALECT,
            Dialect::Anthropic => &anthropic::DIALECT,
            Dialect::Gemini => &gemini::DIALECT,
            Dialect::Bedrock => &bedrock::DIALECT,
        }
    }

    /// Returns the dialect with this `kind` in the configuration.
    pub fn named(name: &str) -> Option<Dialect> {
        let mut dialects = ApiOperation::ALL.into_iter().map(ApiOperation::dialect);
        dialects.find(|dialect| Self::of(*dialect).name == name)
    }

    /// Returns the header that carries a provider's credential.
    pub fn credential_header(
        &self,
        credential: &str,
    ) -> Result<(HeaderName, HeaderValue), InvalidHeaderValue> {
        let (name, scheme) = &self.credential;
        Ok((name.clone(), [scheme, credential].concat().try_into()?))
    }
}
