//! The guardrails, parameters and content settings that the request path reads.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use gateway_content::body::Unchecked;
use gateway_content::checker::{CheckerApi, Direction};
use gateway_content::detector::Detector;
use gateway_content::parameters::ParameterRules;
use gateway_net::upstream::{self, Secret};
use gateway_protocol::ApiOperation;
use http::HeaderName;
use policy::{ContentSettings, CredentialRef, ModelId, Provider, VirtualKey};

use crate::encryption::KeyRing;
use crate::file::GuardrailAction;
use crate::live::LiveConfig;

#[derive(Debug, Default)]
pub struct ContentConfig {
    pub(crate) guardrails: HashMap<Arc<str>, Arc<Guardrail>>,
    /// These four have only settings that differ from the defaults.
    pub(crate) global: Option<ContentSettings>,
    pub(crate) customers: HashMap<String, ContentSettings>,
    pub(crate) teams: HashMap<String, ContentSettings>,
    pub profiles: HashMap<String, ContentSettings>,
    /// By `ModelId`.
    pub(crate) changes: Vec<Option<Arc<RequestChanges>>>,
    /// Encrypts the content log.
    pub ring: KeyRing,
}

#[derive(Debug)]
pub struct Guardrail {
    pub name: Arc<str>,
    /// A hash of its definition. Verdicts and cached responses are valid for one version.
    pub version: [u8; 32],
    pub check: Vec<Direction>,
    pub action: GuardrailAction,
    pub restore: bool,
    pub trusted_tools: Vec<String>,
    pub sample: f64,
    pub except_providers: Vec<String>,
    pub allow_unchecked: Vec<Unchecked>,
    pub checker: Checker,
}

#[derive(Debug)]
pub enum Checker {
    Builtin(Box<Detector>),
    External(ExternalChecker),
}

#[derive(Debug)]
pub struct ExternalChecker {
    pub api: CheckerApi,
    pub address: CheckerAddress,
    pub timeout: Duration,
    pub fail_open: bool,
}

#[derive(Debug)]
pub enum CheckerAddress {
    Provider(String),
    Url {
        endpoint: Box<upstream::Endpoint>,
        base_path: String,
        api_key: Option<Secret>,
    },
}

/// What is changed in the requests for one model.
#[derive(Debug, Default)]
pub struct RequestChanges {
    /// The rules of the model and its provider.
    pub(crate) all: ParameterRules,
    /// Those of the model, and the provider's removals of fields that Tyr does not know.
    pub(crate) own: ParameterRules,
    pub drops_refused: bool,
    /// Besides those of its provider.
    pub headers: Vec<(HeaderName, Secret)>,
}

impl RequestChanges {
    /// A provider's rules are meant for text generation; its other endpoints would refuse them.
    pub fn rules(&self, endpoint: ApiOperation) -> Option<&ParameterRules> {
        let rules = match endpoint {
            _ if endpoint.is_translated() || endpoint == ApiOperation::Completions => &self.all,
            _ if endpoint.counts_tokens() || endpoint.takes_forms() => return None,
            ApiOperation::Realtime | ApiOperation::Compact => return None,
            _ => &self.own,
        };
        (!rules.is_empty()).then_some(rules)
    }
}

impl Guardrail {
    /// Returns true unless the destination is an exempt provider.
    pub fn applies_at(&self, provider: Option<&str>) -> bool {
        !self
            .except_providers
            .iter()
            .any(|name| Some(&**name) == provider)
    }

    /// Returns true if no request waits for its verdict.
    pub fn runs_in_background(&self) -> bool {
        self.action == GuardrailAction::Log && matches!(self.checker, Checker::External(_))
    }

    /// Returns the provider whose credentials it uses.
    pub fn provider(&self) -> Option<&str> {
        match &self.checker {
            Checker::External(ExternalChecker {
                address: CheckerAddress::Provider(name),
                ..
            }) => Some(name),
            _ => None,
        }
    }
}

impl ExternalChecker {
    /// The name of the model, or of the provider's own guardrail, that gives the verdict.
    pub fn model(&self) -> &str {
        match &self.api {
            CheckerApi::Moderation { model } => model,
            CheckerApi::Bedrock { id, .. } => id,
            CheckerApi::Generic { .. } => "",
        }
    }
}

/// Returns a test for the credentials that may serve a call that is not routed, such as a guardrail's
/// check with `model`. Credentials that are confined to other models pass only if all are.
pub fn side_call_filter(provider: &Provider, model: &str) -> impl Fn(&CredentialRef) -> bool {
    let allows_model = move |credential: &CredentialRef| credential.models.allows(model);
    let are_all_confined = !provider.credentials.iter().any(allows_model);
    move |credential: &CredentialRef| are_all_confined || allows_model(credential)
}

impl ContentConfig {
    pub fn guardrail(&self, name: &str) -> Option<&Arc<Guardrail>> {
        self.guardrails.get(name)
    }

    fn checker_address(&self, guardrail: &str) -> Option<&CheckerAddress> {
        match &self.guardrail(guardrail)?.checker {
            Checker::External(external) => Some(&external.address),
            Checker::Builtin(_) => None,
        }
    }

    /// Returns the provider whose credentials a guardrail uses.
    pub fn guardrail_provider(&self, guardrail: &str) -> Option<&str> {
        self.guardrail(guardrail)?.provider()
    }

    /// Returns the model that an external guardrail asks.
    pub fn guardrail_model(&self, guardrail: &str) -> Option<&str> {
        match &self.guardrail(guardrail)?.checker {
            Checker::External(external) => Some(external.model()),
            Checker::Builtin(_) => None,
        }
    }

    pub fn has_api_key(&self, guardrail: &str) -> bool {
        matches!(
            self.checker_address(guardrail),
            Some(CheckerAddress::Url {
                api_key: Some(_),
                ..
            })
        )
    }

    pub fn changes(&self, model: ModelId) -> Option<&Arc<RequestChanges>> {
        self.changes.get(model.0 as usize)?.as_ref()
    }
}

impl LiveConfig {
    /// Returns true if a guardrail is global, or if any entity names it.
    pub fn uses_guardrail(&self, name: &str) -> bool {
        let names_it =
            |settings: &ContentSettings| settings.guardrails.iter().any(|it| **it == *name);
        let ContentConfig {
            global,
            customers,
            teams,
            profiles,
            ..
        } = &*self.content;
        let owners = [customers, teams, profiles]
            .into_iter()
            .flat_map(HashMap::values);
        global.iter().chain(owners).any(names_it)
            || self
                .policy
                .keys()
                .any(|key| key.options.iter().any(|it| names_it(&it.content)))
    }

    /// The global settings, and those of a key's customer and team.
    pub fn content_settings_of_owners(
        &self,
        key: &VirtualKey,
    ) -> impl Iterator<Item = &ContentSettings> {
        let content = &*self.content;
        let levels = [
            content.global.as_ref(),
            self.policy
                .customer_of(key)
                .and_then(|name| content.customers.get(&**name)),
            key.team.as_deref().and_then(|name| content.teams.get(name)),
        ];
        levels.into_iter().flatten()
    }

    /// Returns what applies to a key; `None` if nothing does. A key can add to the guardrails and the
    /// logging of its owners, but cannot turn them off.
    pub fn content_settings(&self, key: &VirtualKey) -> Option<ContentSettings> {
        let ContentConfig {
            global,
            customers,
            teams,
            profiles,
            ..
        } = &*self.content;
        if key.options.is_none() && global.is_none() && customers.is_empty() && teams.is_empty() {
            return None;
        }
        let own = [
            key.access_profile().and_then(|name| profiles.get(name)),
            key.options.as_ref().map(|it| &it.content),
        ];
        let mut all = ContentSettings::default();
        for level in self
            .content_settings_of_owners(key)
            .chain(own.into_iter().flatten())
        {
            for name in &level.guardrails {
                if !all.guardrails.contains(name) {
                    all.guardrails.push(name.clone());
                }
            }
            all.cache_ttl = level.cache_ttl.or(all.cache_ttl).filter(|it| !it.is_zero());
            all.log_content |= level.log_content;
        }
        (all != ContentSettings::default()).then_some(all)
    }
}
