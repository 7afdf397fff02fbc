//! `governance`: customers, teams, and limits of providers and models.

use super::BifrostImport;
use super::limits::Owner;
use crate::names::{Alphabet, NameAllocator};
use crate::plan;
use crate::source::SourceNode;

impl<'a> BifrostImport<'a> {
    pub(super) fn governance(&mut self, governance: &'a SourceNode) {
        self.owners("customer", governance.items("customers"));
        self.owners("team", governance.items("teams"));
        self.virtual_keys(governance.items("virtual_keys"));
        self.rules(governance.items("routing_rules"));
        for node in governance.items("providers") {
            self.provider_limits(node);
        }
        for node in governance.items("model_configs") {
            self.model_config(node);
        }
        self.prices(governance.items("pricing_overrides"));
    }

    fn owners(&mut self, kind: &'static str, nodes: &'a [SourceNode]) {
        let mut names = NameAllocator::default();
        for node in nodes {
            let wanted = node.text("name").unwrap_or(kind);
            let name = names.take(self.notes, &node.at, wanted, Alphabet::Any);
            let id = node.text("id").unwrap_or(wanted);
            self.owners.insert((kind, id), name.clone());
            let field = if kind == "team" {
                "team_id"
            } else {
                "customer_id"
            };
            let customer = match kind {
                "team" => self.owner(node, "customer", "customer_id"),
                _ => None,
            };
            let owner = plan::Owner {
                name,
                comment: node.text("description").unwrap_or_default().to_owned(),
                customer,
                limits: self.limits(Owner::new(node, field, id)),
                ..plan::Owner::default()
            };
            match kind {
                "team" => self.plan.teams.push(owner),
                _ => self.plan.customers.push(owner),
            }
        }
    }

    /// Returns Tyr's name of the entity of this `kind`, such as a team, whose Bifrost id is in `field`.
    pub(super) fn owner(
        &mut self,
        node: &'a SourceNode,
        kind: &'static str,
        field: &str,
    ) -> Option<String> {
        let id = node.text(field)?;
        let name = self.owners.get(&(kind, id)).cloned();
        if name.is_none()
            && let Some(field) = node.field(field)
        {
            let why =
                format!("not imported: this {kind} does not exist, so none of its limits apply");
            self.notes.add(field, why);
        }
        name
    }

    fn provider_limits(&mut self, node: &'a SourceNode) {
        let Some(name) = node.text("name") else {
            return;
        };
        let providers = self.providers_of(node, name);
        let Some(first) = providers.first() else {
            return;
        };
        let field = "provider_id";
        let limits = self.limits(Owner {
            node,
            field,
            id: "",
            aligned: false,
        });
        if providers.len() > 1 {
            let why = "the provider has several addresses; its limits apply only to the first";
            self.notes.at(&node.at, why);
        }
        self.plan.providers[*first].limits.append(limits);
    }

    /// Adds limits to the virtual key in `scope_id`, or to one of its providers.
    fn key_limits(&mut self, node: &'a SourceNode, providers: &[usize], limits: plan::Limits) {
        let name = self.owner(node, "virtual_key", "scope_id");
        let Some(index) = name.and_then(|name| self.keys.get(&name)) else {
            return;
        };
        let key = &mut self.plan.keys[*index];
        let Some(provider) = providers
            .first()
            .map(|index| &self.plan.providers[*index].name)
        else {
            return key.limits.append(limits);
        };
        match key.grants.iter_mut().find(|it| it.provider == *provider) {
            Some(grant) => grant.limits.append(limits),
            None => self.notes.add(
                node,
                "not imported: set these limits on a provider of the virtual key",
            ),
        }
    }

    /// Imports limits of a model that apply to all clients, and those of a virtual key on all models.
    fn model_config(&mut self, node: &'a SourceNode) {
        let scope = node.text("scope").unwrap_or("global");
        let Some(model) = node.text("model_name") else {
            return;
        };
        let is_of_key = scope == "virtual_key" && model == "*";
        if scope != "global" && !is_of_key {
            let why = "not imported: write these limits anew, on a virtual key, one of its providers, \
                       a team or a customer";
            self.notes.add(node, why);
            return;
        }
        let provider = node.text("provider");
        let providers = match provider {
            Some(name) => self.providers_of(node, name),
            None => Vec::new(),
        };
        if provider.is_some() && providers.is_empty() {
            return;
        }
        let id = node.text("id").unwrap_or_default();
        let limits = self.limits(Owner::new(node, "model_config_id", id));
        if providers.len() > 1 {
            let why = "the provider has several addresses; its limits apply only to the first";
            self.notes.at(&node.at, why);
        }
        match (providers.first(), model) {
            _ if is_of_key => self.key_limits(node, &providers, limits),
            (Some(provider), "*") => self.plan.providers[*provider].limits.append(limits),
            (Some(provider), model) => {
                let name = self.model(node, *provider, model, None);
                let provider = self.plan.providers[*provider].name.clone();
                let known = |known: &&mut plan::Model| {
                    Some(&known.name) == name.as_ref() && known.provider == provider
                };
                if let Some(known) = self.plan.models.iter_mut().find(known) {
                    known.limits.append(limits);
                }
            }
            (None, "*") => self.plan.global.append(limits),
            (None, model) => self.plan.model_limits.push((model.to_owned(), limits)),
        }
    }
}
