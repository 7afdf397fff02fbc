//! Providers and models as the configuration resolved them.

use std::sync::Arc;

use crate::capability::Capabilities;
use crate::price::Price;
use crate::scope::Scope;
use crate::token_count::Quota;
use crate::token_ratio::TokenRatio;
use crate::virtual_key::AllowList;

/// The wire protocol of a provider or an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dialect {
    /// OpenAI's.
    OpenAi,
    /// Anthropic's.
    Anthropic,
    /// Google Gemini's.
    Gemini,
    /// Converse of Amazon Bedrock.
    Bedrock,
}

/// Index of a provider in its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProviderId(pub u16);

/// Index of a model in its snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ModelId(pub u32);

/// An LLM vendor.
#[derive(Clone, Debug)]
pub struct Provider {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// Its wire protocol.
    pub dialect: Dialect,
    /// Its credentials; the secrets themselves live with the upstream, at the
    /// same index.
    pub credentials: Vec<CredentialRef>,
    /// Extra attempts after the first.
    pub max_retries: u32,
    /// The region it is in; `None` = no region is configured.
    pub region: Option<Arc<str>>,
    /// Its limits; their entity is its name.
    pub scope: Option<Arc<Scope>>,
}

/// A credential without its secret.
#[derive(Clone, Debug)]
pub struct CredentialRef {
    /// The name in the configuration.
    pub name: Arc<str>,
    /// Share of the requests among its siblings.
    pub weight: u32,
    /// Models it may be used for.
    pub models: AllowList,
}

/// A model of one provider.
#[derive(Clone, Debug)]
pub struct Model {
    /// The name clients use.
    pub name: Arc<str>,
    /// Who serves it.
    pub provider: ProviderId,
    /// The name on the wire.
    pub upstream_name: Arc<str>,
    /// The model behind that name, if it is a deployment or a profile. Otherwise the same name.
    pub base_model: Arc<str>,
    /// Its name at its maker, which is the same at every cloud and reseller.
    pub identity: Arc<str>,
    /// What it costs.
    pub price: Price,
    /// True if that is the price list's, and not the operator's own.
    pub is_price_listed: bool,
    /// How its provider deducts its requests from a token quota.
    pub quota: Quota,
    /// The longest prompt, in tokens.
    pub max_input_tokens: Option<u64>,
    /// True if a prompt that is estimated to be longer goes to another choice.
    pub checks_prompt_length: bool,
    /// True if `max_input_tokens` is only assumed, because its server has not loaded it yet.
    pub is_context_assumed: bool,
    /// The longest answer, in tokens.
    pub max_output_tokens: Option<u64>,
    /// True if that is the vendor's own maximum, from the price list.
    pub is_max_output_listed: bool,
    /// What it can do.
    pub capabilities: Capabilities,
    /// True if its provider serves it by the Responses API, and not by chat completions.
    pub is_responses_only: bool,
    /// The day on which its vendor switches it off, as `2027-01-14`.
    pub retires: Option<Arc<str>>,
    /// Tokens per byte of prompt, learnt from the usage that providers report.
    /// Shared by every snapshot that has this model.
    pub estimate: Arc<TokenRatio>,
    /// Its limits at this provider; their entity is `provider/name`.
    pub scope: Option<Arc<Scope>>,
    /// True if the configuration has no entry for it, only a pattern of its
    /// provider. Its bare name is then free for models with an entry, aliases
    /// and full names.
    pub is_implicit: bool,
}

impl Model {
    /// A model with a name and a price, about which nothing else is known.
    #[must_use]
    pub fn new(provider: ProviderId, name: impl Into<Arc<str>>, price: Price) -> Self {
        let name = name.into();
        Self {
            upstream_name: Arc::clone(&name),
            base_model: Arc::clone(&name),
            identity: Arc::clone(&name),
            name,
            provider,
            price,
            quota: Quota::default(),
            max_input_tokens: None,
            checks_prompt_length: false,
            is_context_assumed: false,
            max_output_tokens: None,
            is_max_output_listed: false,
            is_price_listed: false,
            capabilities: Capabilities::default(),
            retires: None,
            estimate: Arc::new(TokenRatio::new()),
            scope: None,
            is_responses_only: false,
            is_implicit: false,
        }
    }
}
