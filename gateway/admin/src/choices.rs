//! `GET /api/key-choices` and `GET /api/served-models`: what forms and commands offer.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use axum::extract::State;
use axum::{Extension, Json};
use http::uri::Authority;
use http::{HeaderMap, header};
use policy::PriceTermsRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::AdminContext;
use crate::input::{ApiQuery, unknown};
use crate::response::ApiError;
use crate::scope::AccessScope;

/// The owners, providers and models that the caller's keys can have.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct KeyChoices {
    pub teams: BTreeSet<String>,
    pub customers: BTreeSet<String>,
    pub providers: BTreeSet<String>,
    /// Whether a key can take its providers from an access profile instead.
    #[serde(default)]
    pub has_access_profiles: bool,

    /// With `key`: the names that this key can request, aliases and configured models first.
    pub models: Vec<String>,
    /// With `key`: one message for each of its providers that its team or customer does not allow.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// With `key`: true if the first of `models` is an embedding model.
    #[serde(default)]
    pub embeds: bool,
    /// The URL to which clients send their requests.
    pub gateway_url: String,
}

impl KeyChoices {
    /// Returns a shell command that sends a first request with the key.
    pub fn curl(&self, value: &str) -> String {
        let quoted = |text: String| format!("'{}'", text.replace('\'', r"'\''"));
        let model = json!(self.models.first().map_or("MODEL", String::as_str));
        let (path, input) = if self.embeds {
            ("embeddings", r#""input": "Hello""#)
        } else {
            (
                "chat/completions",
                r#""messages": [{"role": "user", "content": "Hello"}]"#,
            )
        };
        format!(
            "curl {} \\\n  -H {} -H 'content-type: application/json' \\\n  -d {}",
            quoted(format!("{}/v1/{path}", self.gateway_url)),
            quoted(format!("authorization: Bearer {value}")),
            quoted(format!(r#"{{"model": {model}, {input}}}"#)),
        )
    }
}

/// The teams and customers whose keys a caller manages.
pub(crate) struct KeyOwners<'a> {
    policy: &'a policy::Snapshot,
    is_unrestricted: bool,
    /// Pairs of a team name and a customer name, of which exactly one is set.
    owners: Vec<(Option<&'a str>, Option<&'a str>)>,
}

impl<'a> KeyOwners<'a> {
    pub(crate) fn new(policy: &'a policy::Snapshot, scope: &AccessScope) -> Self {
        let teams = policy.teams().map(|team| (Some(&*team.name), None));
        let customers = policy
            .customers()
            .map(|customer| (None, Some(&*customer.name)));
        let owners = teams
            .chain(customers)
            .filter(|(team, customer)| scope.has_owner(*team, *customer));
        Self {
            policy,
            is_unrestricted: scope.is_all,
            owners: owners.collect(),
        }
    }

    pub(crate) fn teams(&self) -> BTreeSet<String> {
        self.owners
            .iter()
            .filter_map(|(team, _)| team.map(str::to_owned))
            .collect()
    }

    pub(crate) fn customers(&self) -> BTreeSet<String> {
        self.owners
            .iter()
            .filter_map(|(_, customer)| customer.map(str::to_owned))
            .collect()
    }

    pub(crate) fn providers(&self) -> BTreeSet<String> {
        let names = self
            .policy
            .providers()
            .iter()
            .map(|provider| provider.name.to_string());
        names.filter(|name| self.may_use(name, None)).collect()
    }

    /// Returns true if the keys of at least one owner may use the provider, or this model of it.
    pub(crate) fn may_use(&self, provider: &str, model: Option<&str>) -> bool {
        self.is_unrestricted
            || self.owners.iter().any(|(team, customer)| {
                self.policy
                    .restrictions(*team, *customer)
                    .all(|restriction| {
                        restriction.allows(provider, |models| {
                            model.is_none_or(|model| models.allows(model))
                        })
                    })
            })
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChoicesQuery {
    key: Option<String>,
    team: Option<String>,
}

pub(crate) async fn for_keys(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<ChoicesQuery>,
    headers: HeaderMap,
) -> Result<Json<KeyChoices>, ApiError> {
    let live = shared.state.live.load();
    let policy = &live.policy;
    let owners = KeyOwners::new(policy, &scope);
    let (mut models, mut warnings) = (Vec::new(), Vec::new());
    if let Some(name) = query.key {
        let key = policy
            .seen_key(&name)
            .filter(|key| scope.has_key(key))
            .ok_or_else(unknown)?;
        warnings = forbidden_providers(policy, &key);
        if let Some(end) = key
            .expires_at
            .filter(|end| *end <= shared.state.clock.now())
        {
            warnings.push(format!(
                "The key expired at {}, so its requests are refused.",
                end.to_rfc3339()
            ));
        }
        let mut visible = policy::visible_models(policy, &key);
        // The first model appears in the example request, so prefer chat models.
        visible.sort_by_cached_key(|it| {
            let model = policy
                .model_of(&it.owned_by, &it.name)
                .map(|id| policy.model(id));
            model.map(|it| {
                (
                    embeds(it),
                    it.price.quote(PriceTermsRef::default(), 0).rates.output.0 == 0,
                    it.is_implicit,
                    it.retires.is_some(),
                )
            })
        });
        models.extend(visible.into_iter().map(|it| it.name));
    }
    let mut providers = owners.providers();
    providers.retain(|name| {
        policy
            .restrictions(
                query
                    .team
                    .as_deref()
                    .filter(|team| scope.has_owner(Some(team), None)),
                None,
            )
            .all(|it| it.allows(name, |_| true))
    });
    let first = models
        .first()
        .and_then(|name| policy.models_named(name).first());
    Ok(Json(KeyChoices {
        embeds: first.is_some_and(|id| embeds(policy.model(*id))),
        teams: owners.teams(),
        customers: owners.customers(),
        providers,
        has_access_profiles: live.has_access_profiles(),
        models,
        warnings,
        gateway_url: gateway_url(&live.redacted.base, &headers),
    }))
}

fn embeds(model: &policy::Model) -> bool {
    model.identity.contains("embed")
}

fn forbidden_providers(policy: &policy::Snapshot, key: &policy::VirtualKey) -> Vec<String> {
    let restrictions = || policy.restrictions(key.team.as_deref(), key.customer.as_deref());
    let providers = key.grants.iter().map(|grant| &grant.provider);
    providers
        .filter(|name| !restrictions().all(|it| it.allows(name, |_| true)))
        .map(|name| format!("The key cannot use '{name}', because its team or customer does not allow this provider."))
        .collect()
}

fn gateway_url(config: &Value, headers: &HeaderMap) -> String {
    if let Some(url) = config["admin"]["gateway_url"].as_str() {
        return url.trim_end_matches('/').to_owned();
    }
    let listen = &config["server"]["listen"];
    let address = listen
        .get(0)
        .unwrap_or(listen)
        .as_str()
        .and_then(|it| it.parse::<SocketAddr>().ok());
    let host = headers
        .get(header::HOST)
        .and_then(|it| Authority::try_from(it.as_bytes()).ok());
    let scheme = if config["server"]["tls"].is_null() {
        "http"
    } else {
        "https"
    };
    format!(
        "{scheme}://{}:{}",
        host.as_ref().map_or("127.0.0.1", Authority::host),
        address.map_or(8080, |it| it.port())
    )
}

/// A model that clients can request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ServedModel {
    pub(crate) provider: String,
    pub(crate) name: String,
    /// False if the model is listed only in its provider's `models`.
    pub(crate) has_entry: bool,
    /// The standard price of a million input tokens.
    pub(crate) input_nano_usd: u64,
    /// The standard price of a million output tokens.
    pub(crate) output_nano_usd: u64,
}

pub(crate) async fn served_models(State(shared): State<AdminContext>) -> Json<Vec<ServedModel>> {
    let live = shared.state.live.load();
    let served = live
        .policy
        .models()
        .iter()
        .filter(|it| it.price.is_known())
        .map(|model| {
            let rates = model.price.quote(PriceTermsRef::default(), 0).rates;
            ServedModel {
                provider: live.policy.provider(model.provider).name.to_string(),
                name: model.name.to_string(),
                has_entry: !model.is_implicit,
                input_nano_usd: rates.input.0,
                output_nano_usd: rates.output.0,
            }
        });
    Json(served.collect())
}
