//! Converts Bifrost's `config.json`.
//!
//! Ids become names. The import lists every model that the file names anywhere. A provider
//! whose keys serve all models also gets those of the price list. Model lists (`permissions`),
//! and providers for virtual keys that are restricted to some credentials (`split`), are
//! therefore written last.

mod admin;
mod cloud;
mod cluster;
mod content;
mod governance;
mod limits;
mod mcp;
mod operations;
mod permissions;
mod price;
mod provider;
mod provider_options;
mod proxy;
mod reason;
mod rule;
mod split;
mod virtual_key;

use std::collections::BTreeMap;

use gateway_config::prices::builtin;
use limits::SharedList;
use permissions::{ModelListOwner, Permissions};
pub(crate) use reason::reason;
use split::Split;

use crate::amount::is_amount;
use crate::names::{INVALID_MODEL, NameAllocator, is_model};
use crate::plan::{ImportPlan, Model, find_listed};
use crate::source::{Notes, SourceNode};
use crate::vendor::vendor;
use crate::yaml::plain;

/// The state of one conversion of Bifrost's `config.json`.
struct BifrostImport<'a> {
    notes: &'a mut Notes,
    plan: ImportPlan,
    /// True if absent and empty model lists allow all models (`version: 1`).
    empty_is_all: bool,
    provider_names: NameAllocator,
    /// The names of all providers in Bifrost's file.
    sources: Vec<&'a str>,
    /// The Bifrost name of each provider in the plan, by the provider's index.
    places: Vec<&'a str>,
    /// The vendor name in the price list of each provider in the plan, by the provider's index.
    listed: Vec<Option<&'static str>>,
    /// The indices of the plan's providers by their Bifrost name. A Bifrost provider with several addresses
    /// becomes several providers.
    providers: BTreeMap<&'a str, Vec<usize>>,
    /// Provider index and key index of credentials, by id and by name.
    credentials: BTreeMap<&'a str, Vec<(usize, usize)>>,
    /// The models that each credential, and each provider of a virtual key, allows. They are written last,
    /// once all models are known.
    permissions: Vec<(ModelListOwner, Permissions)>,
    splits: Vec<Split>,
    /// Names of customers, teams and virtual keys by (kind, id).
    owners: BTreeMap<(&'static str, &'a str), String>,
    /// Indices of the plan's virtual keys by name.
    keys: BTreeMap<String, usize>,
    budgets: SharedList<'a>,
    rate_limits: SharedList<'a>,
}

pub(crate) fn plan(root: &SourceNode, notes: &mut Notes) -> ImportPlan {
    let governance = root.field("governance");
    let list = |name| governance.map_or(&[][..], |governance: &SourceNode| governance.items(name));
    let mut import = BifrostImport {
        notes,
        plan: ImportPlan::default(),
        empty_is_all: root.whole("version") == Some(1),
        provider_names: NameAllocator::default(),
        sources: Vec::new(),
        places: Vec::new(),
        listed: Vec::new(),
        providers: BTreeMap::new(),
        credentials: BTreeMap::new(),
        permissions: Vec::new(),
        splits: Vec::new(),
        owners: BTreeMap::new(),
        keys: BTreeMap::new(),
        budgets: SharedList::new(list("budgets")),
        rate_limits: SharedList::new(list("rate_limits")),
    };
    if let Some(version) = root.field("version")
        && !matches!(root.whole("version"), Some(1 | 2))
    {
        import
            .notes
            .add(version, "unknown version: the file is read as version 2");
    }
    root.mark_read(&["$schema"]);
    import.head();
    import.server(root);
    import.global_proxy(root);
    import.operations(root);
    import.admin(root);
    let providers = root.entries("providers");
    import.sources = providers.iter().map(|(name, _)| name.as_str()).collect();
    for (name, provider) in providers {
        import.provider(name, provider);
    }
    import.access_profiles(root);
    if let Some(governance) = governance {
        import.governance(governance);
    }
    if let Some(cluster) = root.field("cluster_config") {
        import.cluster(cluster);
    }
    import.finish_permissions();
    import.without_models(root);
    import.mcp(root);
    if import.plan.keys.is_empty() {
        let key = import.plan.default_key(import.notes, root);
        import.plan.keys.push(key);
    }
    import.tools_in_chats(root);
    import.content(root);
    import.plan
}

impl<'a> BifrostImport<'a> {
    fn head(&mut self) {
        self.plan.head = [
            "Imported from Bifrost. Settings that are absent have Tyr's defaults.",
            "Rate limits use a sliding window: a limit applies to every interval of its length.",
            "`window: fixed` resets them at fixed times instead.",
        ]
        .map(str::to_owned)
        .to_vec();
    }

    fn server(&mut self, root: &'a SourceNode) {
        if let Some(client) = root.field("client")
            && let Some(megabytes) = client.whole("max_request_body_size_mb")
        {
            self.plan
                .server
                .put("max_body", plain(format!("{megabytes}MiB")));
        }
        if let Some(key) = root.field("encryption_key") {
            let why = "must have 32 or more characters; Tyr does not read data that Bifrost \
                       encrypted with it";
            self.notes.at(&key.at, why);
            let value = self.notes.secret(key, &["encryption_key"]);
            self.plan.encryption_keys.push(value);
        }
        let governance = root.field("governance");
        let auth = governance.and_then(|governance| governance.field("auth_config"));
        if let Some(auth) = auth.or_else(|| root.field("auth_config"))
            && let Some(password) = auth.field("admin_password")
        {
            let why = "becomes a bearer token of the admin API and must have 16 or more characters";
            self.notes.at(&password.at, why);
            let value = self.notes.secret(password, &["admin_token"]);
            self.plan.admin_tokens.push(("admin".to_owned(), value));
        }
    }

    /// Returns the plan's providers for a provider of the source. Adds a note if it is
    /// not imported.
    fn providers_of(&mut self, node: &SourceNode, name: &str) -> Vec<usize> {
        let name = name.trim();
        let alike = |known: &&str| known.trim().eq_ignore_ascii_case(name);
        let alike = self.providers.keys().find(|known| alike(known));
        let found = self.providers.get(name);
        match found.or_else(|| self.providers.get(alike?)) {
            Some(found) => found.clone(),
            None => {
                let why = format!("not imported, because provider `{name}` is not imported");
                self.notes.add(node, why);
                Vec::new()
            }
        }
    }

    /// Adds a model unless it exists, and returns its name in Tyr.
    fn model(
        &mut self,
        node: &SourceNode,
        provider: usize,
        name: &str,
        upstream: Option<&str>,
    ) -> Option<String> {
        if name == "*" {
            return None;
        }
        if !is_model(name) || !upstream.is_none_or(is_model) {
            let why = format!("the model is not imported: {INVALID_MODEL}");
            self.notes.add(node, why);
            return None;
        }
        if let Some(why) = self.not_in_cloud(provider, upstream.unwrap_or(name)) {
            self.notes
                .add(node, format!("the model is not imported: {why}"));
            return None;
        }
        let (name, full) = self.without_provider(provider, name);
        let upstream = upstream.or(full).filter(|upstream| *upstream != name);
        let listed = self.listed(provider, upstream.unwrap_or(name));
        let provider = self.plan.providers[provider].name.clone();
        let known = |model: &&mut Model| model.name == name && model.provider == provider;
        match self.plan.models.iter_mut().find(known) {
            Some(model) => match (&model.upstream, upstream) {
                (None, Some(other)) => model.upstream = Some(other.to_owned()),
                (Some(first), Some(other)) if first != other => {
                    let why = format!(
                        "`{name}` already refers to `{first}` at this provider; requests are not \
                         sent to `{other}`"
                    );
                    self.notes.add(node, why);
                }
                _ => {}
            },
            None => {
                // Keep the full name `provider/vendor/model` that clients use.
                if let Some(full) = full {
                    let alias = format!("{provider}/{full}");
                    let choices = vec![format!("{provider}/{name}")];
                    self.plan.aliases.push((alias, choices));
                }
                self.plan.models.push(Model {
                    at: node.at.clone(),
                    name: name.to_owned(),
                    listed,
                    provider,
                    upstream: upstream.map(str::to_owned),
                    ..Model::default()
                });
            }
        }
        Some(name.to_owned())
    }

    /// Removes a provider's name from the start of a model name, because Bifrost also finds `openai/gpt-4o`
    /// as `gpt-4o`. Also returns the full name if the provider may need it in requests.
    fn without_provider<'n>(&self, provider: usize, name: &'n str) -> (&'n str, Option<&'n str>) {
        let Some((first, rest)) = name.split_once('/').filter(|(_, rest)| !rest.is_empty()) else {
            return (name, None);
        };
        match self.places[provider] == first {
            true if self.is_name_at(provider, rest) => (rest, None),
            _ if self.sources.contains(&first) => (rest, Some(name)),
            _ => (name, None),
        }
    }

    /// Returns true if a provider knows a model without the provider's name as a prefix. Some providers need
    /// the prefix, as in `nvidia/nemotron` and `openrouter/auto`.
    fn is_name_at(&self, provider: usize, name: &str) -> bool {
        let (source, plan) = (self.places[provider], &self.plan.providers[provider]);
        let mut models = self.plan.models.iter();
        let is_known = models.any(|model| model.provider == plan.name && model.name == name);
        let is_at_vendor = vendor(source).and_then(|it| it.base_url) == Some(&*plan.base_url);
        let is_listed = || {
            let full = self.listed(provider, name);
            full.is_some_and(|full| find_listed(&builtin(), &full).is_some())
        };
        is_known
            || plan.kind != "openai"
            || source == "azure"
            || is_at_vendor && (source == "openai" || is_listed())
    }

    /// Returns the name of a model in the price list.
    fn listed(&self, provider: usize, model: &str) -> Option<String> {
        let vendor = self.listed[provider]?;
        Some(format!("{vendor}/{model}"))
    }

    /// Makes the model named `alias` use the price list's entry for `model`.
    fn set_listed(&mut self, provider: usize, alias: &str, model: &str) {
        let listed = self.listed(provider, model);
        let listed = listed.unwrap_or_else(|| model.to_owned());
        let provider = &self.plan.providers[provider].name;
        let mut models = self.plan.models.iter_mut();
        let known = models.find(|known| known.name == alias && known.provider == *provider);
        if let Some(known) = known {
            known.listed = Some(listed);
        }
    }

    /// Adds a note for each provider without models.
    fn without_models(&mut self, root: &SourceNode) {
        for provider in &self.plan.providers {
            let mut models = self.plan.models.iter();
            if provider.models.is_empty() && !models.any(|it| it.provider == provider.name) {
                let why = format!(
                    "the file names no model of provider `{}`: it serves no requests until you add \
                     its models to `models`",
                    provider.name
                );
                self.notes.at(&root.at, why);
            }
        }
    }

    /// Returns the weight of a node as text, or `absent` if it has none.
    fn weight(&mut self, node: &SourceNode, absent: &str) -> String {
        let Some(field) = node.field("weight") else {
            return absent.to_owned();
        };
        let number = field.as_number().filter(|number| is_amount(number));
        if number.is_none() {
            self.notes
                .add_invalid(field, "a number that is not negative", "the weight is 1");
        }
        number.unwrap_or("1").to_owned()
    }
}
