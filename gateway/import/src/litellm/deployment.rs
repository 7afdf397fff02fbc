//! Converts an entry of `model_list` to a provider, a credential and a model.

use std::collections::BTreeMap;

use gateway_config::prices::builtin;

use super::LiteLlmImport;
use super::entry::{ModelListEntry, Target, is_well_known};
use super::group::Member;
use super::settings::budget;
use crate::amount::whole as whole_number;
use crate::cloud::SignIn;
use crate::names::Alphabet;
use crate::plan::{Credential, Model, Network, Provider, listed_part};
use crate::secret::variable;
use crate::source::{SourceNode, Value};

/// The source settings of a provider of the plan.
#[derive(Debug)]
pub(super) struct ProviderOrigin {
    /// The provider's name in LiteLLM.
    pub(super) source: String,
    kind: &'static str,
    url: String,
    /// Entries share a provider only if these are equal.
    network: Network,
    /// The credentials in the source. They are only compared, never written.
    secrets: Vec<String>,
    /// The same for a cloud.
    identity: Option<String>,
    /// The fields with limits of each model name or pattern.
    limit_fields: BTreeMap<String, Vec<&'static str>>,
}

/// The field, unit and period of each rate limit.
const RATES: [(&str, &str, &str); 4] = [
    ("rpm", "requests", "1m"),
    ("tpm", "tokens", "1m"),
    ("rpd", "requests", "1d"),
    ("tpd", "tokens", "1d"),
];

impl ProviderOrigin {
    fn new(target: &Target<'_>, network: Network) -> Self {
        ProviderOrigin {
            source: target.source.clone(),
            kind: target.vendor.kind(),
            url: target.url.clone(),
            network,
            secrets: Vec::new(),
            identity: target.sign_in.as_ref().map(SignIn::identity),
            limit_fields: BTreeMap::new(),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.source == other.source
            && self.kind == other.kind
            && self.url == other.url
            && self.network == other.network
            && self.identity == other.identity
    }
}

impl<'a> LiteLlmImport<'a> {
    /// Adds an entry to the models, credentials and providers.
    pub(super) fn deployment(&mut self, entry: &ModelListEntry<'a>, target: &Target<'a>) {
        let provider = self.place(entry, target, None);
        let key = self.credential(entry, target, provider);
        let member = Member::new(entry, provider, key);
        self.groups.entry(entry.name).or_default().push(member);
        self.model(entry, target, provider);
    }

    /// Returns the provider at the entry's address. Adds a new one if there is none, if the name
    /// already refers to another model there, or if the entry would share a credential or a limit
    /// that it does not share in the source. `wanted` is its name, if clients use it.
    pub(super) fn place(
        &mut self,
        entry: &ModelListEntry<'a>,
        target: &Target<'a>,
        wanted: Option<&str>,
    ) -> usize {
        let mut network = self.network_of(entry);
        self.add_request_changes(entry, &target.source, &mut network);
        let parameters = super::content::parameters(entry);
        let name = entry.name;
        let clash = |place: usize| {
            let provider = &self.plan.providers[place].name;
            let known = |model: &&Model| model.name == name && model.provider == *provider;
            let model = self.plan.models.iter().find(known);
            let upstream = model.map(|model| model.upstream.as_deref().unwrap_or(name));
            upstream.is_some_and(|upstream| upstream != target.upstream)
                || model.is_some_and(|model| model.parameters != parameters)
                || self.is_taken(provider, name)
        };
        let origin = ProviderOrigin::new(target, network.clone());
        let is_wanted = |place: usize| {
            let name = &self.plan.providers[place].name;
            wanted.map_or_else(
                || self.can_share(entry, target, place),
                |wanted| wanted == name,
            )
        };
        let mut places = self.places.iter().enumerate();
        let found = places
            .find(|(index, place)| place.is_same(&origin) && is_wanted(*index) && !clash(*index));
        if let Some((index, _)) = found {
            if !self.can_share(entry, target, index) {
                let why = "entries with this prefix become one provider: each of their credentials and \
                           limits applies to all of them";
                self.notes.at(&entry.node.at, why);
            }
            return index;
        }
        let groups = &self.names;
        let wanted = wanted.unwrap_or(&target.source);
        let ours = self
            .provider_names
            .fit(wanted, Alphabet::Provider, |provider| {
                !groups.contains(format!("{provider}/{name}").as_str())
            });
        self.places.push(origin);
        self.add_provider(ours, target, network)
    }

    /// Returns true if the entries of a provider and this one keep their credentials and limits when
    /// it joins them. Those of a pattern apply to the whole provider.
    fn can_share(&self, entry: &ModelListEntry<'a>, target: &Target<'a>, provider: usize) -> bool {
        let (origin, plan) = (&self.places[provider], &self.plan.providers[provider]);
        let own = self.limit_fields(entry);
        let known = origin.limit_fields.get(entry.name);
        if known.is_some_and(|known| *known != own || own.contains(&"max_budget")) {
            return false;
        }
        let is_alone = origin.limit_fields.keys().all(|name| name == entry.name);
        if plan.models.is_empty() || is_alone {
            return true;
        }
        let has_own_secret = |known: &String| *known == self.secret(entry, target).1;
        let limits_all = entry.name.contains('*') && !own.is_empty();
        origin.secrets.iter().all(has_own_secret) && plan.limits.is_empty() && !limits_all
    }

    /// Returns the fields of an entry that become limits.
    fn limit_fields(&self, entry: &ModelListEntry<'a>) -> Vec<&'static str> {
        let rates = RATES.iter().map(|(field, ..)| *field);
        let rates = rates.filter(|field| self.enforces_rates && entry.anywhere(field).is_some());
        let parallel = whole(entry, "max_parallel_requests").or(self.parallel);
        let budget = entry.field("max_budget").map(|_| "max_budget");
        rates
            .chain(parallel.map(|_| "max_parallel_requests"))
            .chain(budget)
            .collect()
    }

    /// Adds a provider for a target, and returns its index.
    fn add_provider(&mut self, name: String, target: &Target<'a>, network: Network) -> usize {
        let auth = target.sign_in.as_ref();
        let auth = auth.map(|sign_in| sign_in.write(self.notes, &name));
        let is_translated = target.vendor.base_url == Some(target.url.as_str());
        let is_openai = target.vendor.kind() == "openai" && target.source != "openai";
        self.plan.providers.push(Provider {
            name,
            kind: target.vendor.kind(),
            comment: if is_translated && is_openai {
                format!("the OpenAI-compatible endpoint of {}", target.source)
            } else {
                String::new()
            },
            keys: auth.iter().map(Credential::of_cloud).collect(),
            auth,
            private: target.is_private,
            base_url: target.url.clone(),
            network,
            ..Provider::default()
        });
        self.plan.providers.len() - 1
    }

    /// Returns true if clients use `provider/name` as the name of another model.
    fn is_taken(&self, provider: &str, name: &str) -> bool {
        self.names.contains(format!("{provider}/{name}").as_str())
    }

    /// Returns the field with the entry's key, and a text by which keys are compared.
    fn secret(
        &self,
        entry: &ModelListEntry<'a>,
        target: &Target<'a>,
    ) -> (Option<&'a SourceNode>, String) {
        let shared = self.settings.and_then(|settings| {
            let own = format!("{}_key", target.source);
            settings.field(&own).or_else(|| settings.field("api_key"))
        });
        let field = entry.field("api_key").or(shared);
        let usual = target.vendor.key_variable(&target.source);
        let text = match field {
            Some(field) => match (variable(field), &field.value) {
                (Some(name), _) => format!("env.{name}"),
                (None, Value::Text(text)) => text.clone(),
                (None, other) => format!("{other:?}"),
            },
            None if target.vendor.has_keys => format!("env.{usual}"),
            None => String::new(),
        };
        (field, text)
    }

    /// Returns the index of the entry's credential, and adds it if necessary.
    pub(super) fn credential(
        &mut self,
        entry: &ModelListEntry<'a>,
        target: &Target<'a>,
        provider: usize,
    ) -> usize {
        if let Some(sign_in) = &target.sign_in {
            sign_in.mark_read();
            return 0;
        }
        let (field, text) = self.secret(entry, target);
        let usual = target.vendor.key_variable(&target.source);
        let secrets = &mut self.places[provider].secrets;
        if let Some(index) = secrets.iter().position(|known| *known == text) {
            if let Some(field) = field {
                field.mark_all_read();
            }
            let models = &mut self.plan.providers[provider].keys[index].models;
            if let Some(models) = models
                && !models.iter().any(|known| known == entry.name)
            {
                models.push(entry.name.to_owned());
            }
            return index;
        }
        secrets.push(text);
        let number = secrets.len();
        let (value, comment) = match field {
            Some(field) => {
                let hint = [self.plan.providers[provider].name.as_str(), "key"];
                (self.notes.secret(field, &hint), "")
            }
            None if !target.vendor.has_keys => ("none".to_owned(), "the server asks for no key"),
            None => (format!("env.{usual}"), "the variable that LiteLLM reads"),
        };
        self.plan.providers[provider].keys.push(Credential {
            name: if number == 1 {
                "main".to_owned()
            } else {
                format!("key-{number}")
            },
            value,
            weight: 1,
            models: Some(vec![entry.name.to_owned()]),
            comment: comment.to_owned(),
        });
        number - 1
    }

    fn model(&mut self, entry: &ModelListEntry<'a>, target: &Target<'a>, place: usize) {
        let provider = self.plan.providers[place].name.clone();
        let price = self.price(entry);
        let listed = listed(entry, target);
        let most = ["max_output_tokens", "max_tokens"];
        let most = most.iter().find_map(|name| entry.info?.whole(name));
        if let Some(info) = entry.info {
            info.mark_read(&["id"]);
        }
        let name = entry.name;
        let known = |model: &Model| model.name == name && model.provider == provider;
        let index = self.plan.models.iter().position(known);
        let index = index.unwrap_or_else(|| {
            self.plan.models.push(Model {
                at: entry.node.at.clone(),
                name: name.to_owned(),
                provider,
                upstream: (target.upstream != name).then(|| target.upstream.clone()),
                parameters: super::content::parameters(entry),
                ..Model::default()
            });
            self.plan.models.len() - 1
        });
        let model = &mut self.plan.models[index];
        if price.is_some() && model.price.is_some() && price != model.price {
            let why =
                "another entry of this model has a different price, which applies to all requests";
            self.notes.at(&entry.node.at, why);
        }
        model.price = model.price.take().or(price);
        model.listed = model.listed.take().or(listed);
        model.max_output_tokens = model.max_output_tokens.or(most.filter(|most| *most > 0));
        self.limits(entry, place, Some(index));
    }

    /// Adds the limits of an entry to its model or, for a pattern, to its provider. Rate limits of
    /// several entries add up.
    pub(super) fn limits(
        &mut self,
        entry: &ModelListEntry<'a>,
        provider: usize,
        model: Option<usize>,
    ) {
        let fields = self.limit_fields(entry);
        self.places[provider]
            .limit_fields
            .insert(entry.name.to_owned(), fields);
        let limits = match model {
            Some(index) => &mut self.plan.models[index].limits,
            None => &mut self.plan.providers[provider].limits,
        };
        for (field, unit, every) in RATES {
            let Some(node) = entry.anywhere(field) else {
                continue;
            };
            match node.as_number().and_then(whole_number) {
                Some(amount) if self.enforces_rates => limits.add_rate(unit, amount, Some(every)),
                Some(_) => {
                    let why = "not imported as a limit: LiteLLM enforces it only with \
                               `enforce_model_rate_limits`";
                    self.notes.at(&node.at, why);
                }
                None => self
                    .notes
                    .add_invalid(node, "a whole number", "the limit is not imported"),
            }
        }
        let concurrent = whole(entry, "max_parallel_requests").or(self.parallel);
        if let Some(amount) = concurrent {
            limits.add_rate("concurrent", amount, None);
        }
        if let Some(amount) = entry.field("max_budget") {
            let budget = budget(self.settings, amount, entry.field("budget_duration"));
            limits.budget(self.notes, budget);
        }
    }
}

pub(super) fn whole(entry: &ModelListEntry<'_>, name: &str) -> Option<u64> {
    entry.number(name).and_then(whole_number)
}

/// Returns the model's name in the price list.
fn listed(entry: &ModelListEntry<'_>, target: &Target<'_>) -> Option<String> {
    let base = entry.info.and_then(|info| info.text("base_model"));
    if let Some(base) = base.or_else(|| entry.text("base_model")) {
        return Some(base.to_owned());
    }
    if target.listed.is_some() {
        return target.listed.clone();
    }
    let written = entry.text("model").unwrap_or_default().replace('-', "_");
    if written.starts_with("azure_ai/model_router/") {
        return Some("azure/model-router".to_owned());
    }
    let vendor = target.vendor.listed?;
    let model = target.upstream.as_str();
    // Azure's deployments have arbitrary names, so the client's name identifies the model, unless
    // the deployment's name contains another one.
    let says_more = !is_well_known(model) || model.starts_with(entry.name);
    if vendor == "azure" && is_well_known(entry.name) && says_more {
        let contained = listed_part(&builtin(), vendor, model);
        let of_client = format!("{vendor}/{}", entry.name);
        return contained
            .filter(|it| !of_client.starts_with(it))
            .or(Some(of_client));
    }
    Some(format!("{vendor}/{model}"))
}
