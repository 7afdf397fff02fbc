//! Converts LiteLLM's `config.yaml`.
//!
//! An entry of `model_list` is a model at an address with a credential. Entries with
//! the same address become one provider. Entries with the same name and address
//! become one model with several credentials. Keys, teams and budgets are in
//! LiteLLM's database, which `database` converts.
//!
//! Stages: `entry` reads an entry of `model_list`, `deployment` adds its provider,
//! credential and model, `cloud` reads those of AWS and Google Cloud, `wildcard` does so for all
//! models of a provider, `group` distributes requests among entries with one name, and `fallback` and `settings` convert settings of several models.

mod cloud;
mod content;
mod database;
mod deployment;
mod entry;
mod fallback;
mod group;
mod mcp;
mod network;
mod operations;
mod price;
mod reason;
mod settings;
mod wildcard;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

pub use database::{LiteLlmDatabase, OpeningBalance};
use deployment::ProviderOrigin;
use group::Member;
pub(crate) use reason::reason;
use wildcard::Wildcard;

use crate::names::{Alphabet, NameAllocator};
use crate::plan::{ImportPlan, Network};
use crate::source::{Notes, SourceNode};

/// State of an import.
struct LiteLlmImport<'a> {
    notes: &'a mut Notes,
    plan: ImportPlan,
    provider_names: NameAllocator,
    /// The origin of each provider of the plan, by index.
    places: Vec<ProviderOrigin>,
    /// The entries of each model name.
    groups: BTreeMap<&'a str, Vec<Member>>,
    /// Entries for all models of a provider.
    wildcards: Vec<Wildcard<'a>>,
    /// Model names in file order.
    order: Vec<&'a str>,
    /// Aliases with their model names.
    aliases: Vec<(&'a str, &'a str)>,
    /// All model names and aliases that clients can request.
    names: BTreeSet<&'a str>,
    /// Tyr's name of each imported guardrail.
    guardrail_names: BTreeMap<String, String>,
    /// Default addresses that already have a note.
    assumed: BTreeSet<&'static str>,
    /// `litellm_settings`.
    settings: Option<&'a SourceNode>,
    /// `credential_list`.
    credentials: &'a [SourceNode],
    /// `environment_variables`.
    variables: &'a [(String, SourceNode)],
    /// `default_litellm_params` of the router.
    defaults: Option<&'a SourceNode>,
    /// Settings of providers that have none of their own.
    network: Network,
    /// True if the router selects entries by weight.
    is_shuffled: bool,
    /// True if the source refuses requests above `rpm` and `tpm`.
    enforces_rates: bool,
    /// Maximum number of parallel requests for entries without their own limit.
    parallel: Option<u64>,
}

/// Fields with secrets whose names do not end in `key`.
const SECRETS: [&str; 6] = [
    "auth_value",
    "database_url",
    "client_secret",
    "aws_access_key_id",
    "aws_session_token",
    "vertex_credentials",
];

/// Replaces references to variables that the file itself sets. References in key
/// fields are kept, so that no secret gets into the result.
pub(crate) fn resolve_variables(root: &mut SourceNode) {
    let variables = root.entries("environment_variables").iter();
    let variables: BTreeMap<String, String> = variables
        .filter_map(|(name, node)| Some((name.clone(), node.peek_text()?.to_owned())))
        .collect();
    let used = RefCell::new(BTreeSet::new());
    root.replace_texts(&|field, text| {
        let name = text.strip_prefix("os.environ/")?;
        let is_secret = field.ends_with("key") || SECRETS.contains(&field);
        let value = variables.get(name).filter(|_| !is_secret)?;
        used.borrow_mut().insert(name.to_owned());
        Some(value.clone())
    });
    if let Some(section) = root.field("environment_variables") {
        used.borrow()
            .iter()
            .for_each(|name| section.mark_read(&[name]));
    }
}

pub(crate) fn plan(root: &SourceNode, notes: &mut Notes) -> ImportPlan {
    convert(root, notes).plan
}

fn convert<'a>(root: &'a SourceNode, notes: &'a mut Notes) -> LiteLlmImport<'a> {
    let router = root.field("router_settings");
    let mut import = LiteLlmImport {
        notes,
        plan: ImportPlan::default(),
        provider_names: NameAllocator::default(),
        places: Vec::new(),
        groups: BTreeMap::new(),
        wildcards: Vec::new(),
        order: Vec::new(),
        aliases: Vec::new(),
        names: BTreeSet::new(),
        guardrail_names: BTreeMap::new(),
        assumed: BTreeSet::new(),
        settings: root.field("litellm_settings"),
        credentials: root.items("credential_list"),
        variables: root.entries("environment_variables"),
        defaults: router.and_then(|router| router.field("default_litellm_params")),
        network: Network::default(),
        is_shuffled: true,
        enforces_rates: false,
        parallel: router.and_then(|router| router.whole("default_max_parallel_requests")),
    };
    import.plan.head = vec![
        "Imported from LiteLLM. Settings that are absent have Tyr's defaults.".to_owned(),
        "To import keys, teams and spend, run the command again with --database.".to_owned(),
    ];
    import.general(root);
    import.router(router);
    import.operations(root);
    import.mcp_servers(root);
    import.network = import.shared_network(root);
    import.collect_names(root);
    // Clients use the provider's name in a pattern, so it gets this name first.
    let is_pattern = |node: &&SourceNode| {
        let name = node.peek("model_name");
        name.is_some_and(|name| name.contains('*'))
    };
    let entries = root.items("model_list").iter();
    let (patterns, others): (Vec<_>, Vec<_>) = entries.partition(is_pattern);
    for node in patterns.into_iter().chain(others) {
        import.entry(node);
    }
    import.finish_credentials();
    import.provider_budgets(router);
    import.finish_aliases(root);
    import.fallbacks(root);
    // The name of a model may be longer than that of its rule.
    let mut names = NameAllocator::default();
    for (_, rule) in &mut import.plan.rules {
        rule.name = names.fit(&rule.name, Alphabet::Any, |_| true);
    }
    import.default_key(root);
    import.content(root);
    import
}

impl<'a> LiteLlmImport<'a> {
    /// Collects the names that clients request. The full name `provider/model` of a
    /// model must not be equal to one of them.
    fn collect_names(&mut self, root: &'a SourceNode) {
        for node in root.items("model_list") {
            let name = node.peek("model_name").map(str::trim);
            if let Some(name) = name
                && self.names.insert(name)
            {
                self.order.push(name);
                self.plan.requested.push((node.at.clone(), name.to_owned()));
            }
        }
        let names = settings::alias_lists(root).map(|(name, _)| name.as_str());
        self.names.extend(names);
    }

    /// Adds a virtual key, because the file has none and Tyr requires one.
    fn default_key(&mut self, root: &SourceNode) {
        let mut key = self.plan.default_key(self.notes, root);
        let general = root.field("general_settings");
        if let Some(most) = general.and_then(|it| it.whole("max_parallel_requests")) {
            key.limits.rate_of("concurrent", most, None);
        }
        self.plan.keys.push(key);
    }
}
