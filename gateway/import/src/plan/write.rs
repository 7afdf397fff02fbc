//! Writes the plan as YAML. Default values are omitted, and comments explain
//! choices of the import.

use gateway_protocol::vendor;
use policy::Dialect;

use super::limits::Limit;
use super::price_lookup::dialect;
use super::{
    Credential, Grant, ImportPlan, Limits, Model, Network, Owner, Price, Provider, Rule, Target,
    VirtualKey,
};
use crate::mcp;
use crate::yaml::{Block, YamlValue, line, plain, present, text};

impl Limits {
    pub(crate) fn write(&self, block: &mut Block) {
        let mut rates = Vec::new();
        let mut budgets = Vec::new();
        for (index, limit) in self.0.iter().enumerate() {
            let twin = |other: &&Limit| {
                other.unit == limit.unit && other.every == limit.every && other.name == limit.name
            };
            let twins = self.0.iter().take(index).filter(twin).count();
            let mut pairs = vec![(limit.unit, plain(&limit.amount))];
            pairs.extend(limit.every.as_ref().map(|every| ("every", plain(every))));
            pairs.extend(limit.options.iter().cloned());
            if limit.strict {
                pairs.push(("enforcement", plain("strict")));
            }
            if twins > 0 {
                // Limits with the same unit and period need different names.
                let stem = limit.name.as_deref().unwrap_or("n");
                pairs.push(("name", text(format!("{stem}{}", twins + 1))));
            } else if let Some(name) = &limit.name {
                pairs.push(("name", text(name)));
            }
            let mut item = YamlValue::Pairs(pairs);
            if !limit.comment.is_empty() {
                item = YamlValue::Noted(Box::new(item), limit.comment);
            }
            match limit.unit {
                "limit_usd" => budgets.push(item),
                _ => rates.push(item),
            }
        }
        block
            .put_items("rate_limits", rates)
            .put_items("budgets", budgets);
    }
}

impl ImportPlan {
    pub(crate) fn to_yaml(&self) -> String {
        let mut root = Block::default();
        root.put("version", plain(1));
        self.head.iter().for_each(|line| {
            root.above(line);
        });
        root.put_block(
            "server",
            self.server
                .clone()
                .put_block("outbound_proxy", &self.outbound_proxy),
        )
        .put_block("store", &self.store)
        .put_block("retention", &self.retention)
        .put_block("catalogue", &self.catalogue);
        self.write_admin(&mut root);
        let providers = self.providers.iter().map(Provider::write).collect();
        root.put_items("providers", providers);
        let aliases = self.aliases.iter().map(|(name, choices)| {
            YamlValue::Pairs(vec![("name", text(name)), ("choices", line(choices))])
        });
        let models = self
            .models
            .iter()
            .map(Model::write)
            .chain(aliases)
            .collect();
        root.put_items("models", models);
        root.put_items(
            "customers",
            self.customers.iter().map(Owner::write).collect(),
        );
        root.put_items("teams", self.teams.iter().map(Owner::write).collect());
        root.put_items("guardrails", self.guardrails.clone())
            .put_items("access_profiles", self.access_profiles.clone());
        let keys = self.keys.iter().map(VirtualKey::write).collect();
        root.put_items("virtual_keys", keys);
        let rules = self.rules.iter().map(|(_, rule)| rule.write()).collect();
        root.put_items("routing_rules", rules);
        self.write_governance(&mut root);
        mcp::write(&self.mcp_servers, &mut root);
        root.put_block("telemetry", Block::default().put_block("otlp", &self.otlp));
        root.put_items("alerts", self.alerts.clone());
        if let Some(cluster) = &self.cluster {
            root.put("cluster", YamlValue::Block(cluster.clone()));
        }
        root.write()
    }

    fn write_admin(&self, root: &mut Block) {
        let token = |(name, value): &(String, String)| {
            YamlValue::Pairs(vec![
                ("name", text(name)),
                ("role", plain("admin")),
                ("value", text(value)),
            ])
        };
        let mut admin = self.admin.clone();
        admin.put_items("tokens", self.admin_tokens.iter().map(token).collect());
        root.put_block("admin", &admin);
        let key = |(index, value): (usize, &String)| {
            let id = plain(format!("k{}", index + 1));
            YamlValue::Pairs(vec![("id", id), ("value", text(value))])
        };
        let keys = self.encryption_keys.iter().enumerate().map(key).collect();
        root.put_block("encryption", Block::default().put_items("keys", keys));
    }

    fn write_governance(&self, root: &mut Block) {
        let mut governance = Block::default();
        let mut global = Block::default();
        self.global.write(&mut global);
        governance.put_block("global", &global);
        let models = self.model_limits.iter().map(|(name, limits)| {
            let mut block = Block::default();
            block.put("name", text(name));
            limits.write(&mut block);
            YamlValue::Block(block)
        });
        governance.put_items("models", models.collect());
        if let Some(users) = &self.users {
            let mut block = Block::default();
            if let Some((first, others)) = users.headers.split_first() {
                block
                    .put("header", text(first))
                    .put_line("additional_headers", others);
            }
            block.put("from_body", plain(true));
            block.put_some("required", users.required.then(|| plain(true)));
            let all = "any client can name a user, as in the source";
            block
                .put("trusted_from", line(&["*".to_owned()]))
                .beside(all);
            users.limits.write(&mut block);
            governance.put("users", YamlValue::Block(block));
        }
        root.put_block("governance", &governance);
    }
}

impl Provider {
    fn dialect(&self) -> Dialect {
        dialect(self.kind)
    }

    /// Returns true if Tyr knows its address by the region in `auth`.
    fn is_regional(&self) -> bool {
        let mut fields = self.auth.iter().flat_map(|auth| &auth.fields);
        let region = fields.find(|(name, _)| *name == "region");
        region.is_some_and(|(_, region)| {
            let url = vendor::regional_url(&self.name, self.dialect(), region);
            self.base_url.is_empty() || url.as_ref() == Some(&self.base_url)
        })
    }

    /// Returns true if Tyr knows its address and protocol by its name.
    fn is_known(&self) -> bool {
        let known = vendor::find(&self.name);
        known.is_some_and(|known| {
            let has_address = self.is_regional() || known.base_url == Some(&self.base_url);
            !self.private && known.dialect() == self.dialect() && has_address
        })
    }

    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name)).above(&self.comment);
        if !self.is_known() {
            block.put("kind", plain(self.kind));
            if !self.is_regional() {
                block.put("base_url", text(&self.base_url));
            }
        }
        if self.private {
            block.put("allow_private_addresses", plain(true));
            if self.base_url.starts_with("env.") {
                block.beside("the address is not known at import");
            }
        }
        match &self.auth {
            Some(auth) => {
                let fields = auth.fields.iter().map(|(name, value)| (*name, text(value)));
                let kind = [("type", plain(auth.kind))];
                block.put(
                    "auth",
                    YamlValue::Pairs(kind.into_iter().chain(fields).collect()),
                );
            }
            None => {
                block.put_items("keys", self.keys.iter().map(Credential::write).collect());
            }
        }
        block.put_line("models", &self.models);
        self.network.write(&mut block);
        self.limits.write(&mut block);
        YamlValue::Block(block)
    }
}

/// Tyr's defaults. `backoff_max` must not be less than `backoff_min`.
const BACKOFF_MIN: u64 = 100;
const BACKOFF_MAX: u64 = 2_000;
const FIRST_BYTE_UNARY: &str = "600s";

impl Network {
    fn write(&self, block: &mut Block) {
        let stream = self.stream_first_byte.as_deref();
        let any = self.first_byte.as_deref();
        let unary = stream.and(any.or(Some(FIRST_BYTE_UNARY)));
        let timeouts = present([
            ("first_byte", stream.or(any).map(plain)),
            ("first_byte_unary", unary.map(plain)),
            ("idle", self.idle.as_ref().map(plain)),
        ]);
        block.put_pairs("timeouts", timeouts);
        let mut retries = Vec::new();
        retries.extend(self.retries.map(|most| ("max", plain(most))));
        if self.backoff_min.is_some() || self.backoff_max.is_some() {
            let longest = self.backoff_max.unwrap_or(BACKOFF_MAX);
            let first = self.backoff_min.unwrap_or(BACKOFF_MIN.min(longest));
            retries.push(("backoff_min", plain(format!("{first}ms"))));
            retries.push(("backoff_max", plain(format!("{}ms", longest.max(first)))));
        }
        if !self.retry_rules.is_empty() {
            let mut section = Block::default();
            for (name, value) in retries {
                section.put(name, value);
            }
            block.put_block(
                "retries",
                section.put_items("rules", self.retry_rules.clone()),
            );
        } else {
            block.put_pairs("retries", retries);
        }
        let tls = present([
            ("ca", self.ca.as_ref().map(text)),
            ("cert", self.identity.as_ref().map(text)),
            ("key", self.identity.as_ref().map(text)),
        ]);
        block.put_pairs("tls", tls);
        block.put_some("proxy", self.proxy.as_ref().map(text));
        block
            .put_map("headers", &self.headers)
            .put_block("parameters", &self.parameters);
        for (name, word) in &self.options {
            block.put(name, plain(word));
        }
    }
}

impl Credential {
    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name));
        block.put("value", text(&self.value)).beside(&self.comment);
        if self.weight != 1 {
            block.put("weight", plain(self.weight));
        }
        block.put_some("models", self.models.as_ref().map(line));
        YamlValue::Block(block)
    }
}

impl Model {
    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name));
        block.put("provider", text(&self.provider));
        block.put_some("upstream_name", self.upstream.as_ref().map(text));
        block.put_some("base_model", self.base.as_ref().map(text));
        match &self.price {
            Some(Price::Free) => block.put("price", plain("free")),
            Some(Price::Table(prices)) => block.put("price", prices.write()),
            None => {
                block.put("price", plain("catalogue"));
                block.put_some("catalogue_name", self.listed.as_ref().map(text))
            }
        };
        if !self.comment.is_empty() {
            block.beside(self.comment);
        }
        block.put_some("max_output_tokens", self.max_output_tokens.map(plain));
        block.put_block("parameters", &self.parameters);
        self.limits.write(&mut block);
        YamlValue::Block(block)
    }
}

impl Owner {
    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name)).above(&self.comment);
        block.put_some("customer", self.customer.as_ref().map(text));
        let providers = self.providers.as_deref().map(|grants| match grants {
            [] => YamlValue::Line(Vec::new()),
            _ => YamlValue::Items(grants.iter().map(Grant::write).collect()),
        });
        block
            .put_some("providers", providers)
            .put_line("guardrails", &self.guardrails);
        self.limits.write(&mut block);
        YamlValue::Block(block)
    }
}

impl VirtualKey {
    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name)).above(&self.comment);
        match &self.sha256 {
            Some(hash) => block.put("sha256", text(hash)),
            None => block.put("value", text(&self.value)),
        };
        block.put_some("team", self.team.as_ref().map(text));
        block.put_some("customer", self.customer.as_ref().map(text));
        if !self.active {
            block.put("active", plain(false));
        }
        block.put_some("expires_at", self.expires_at.as_ref().map(text));
        block.put_some("access_profile", self.access_profile.as_ref().map(text));
        let ttl = self.cache_ttl.as_ref().map(plain);
        block.put_pairs("cache", present([("ttl", ttl)]));
        block.put_line("guardrails", &self.guardrails);
        block.put_some("log_content", self.log_content.then(|| plain(true)));
        block.put_items("providers", self.grants.iter().map(Grant::write).collect());
        if !self.tools.is_empty() {
            let chat = |rounds| YamlValue::Pairs(vec![("max_rounds", plain(rounds))]);
            let mut fields = vec![("tools", line(&self.tools))];
            fields.extend(self.tool_rounds.map(|rounds| ("chat", chat(rounds))));
            block.put_pairs("mcp", fields);
        }
        self.limits.write(&mut block);
        YamlValue::Block(block)
    }
}

impl Grant {
    pub(crate) fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.provider));
        let all = ["*".to_owned()];
        let models = self.models.as_deref().unwrap_or(&all);
        block.put("models", line(models));
        if self.weight != 1 {
            block.put("weight", plain(self.weight));
        }
        self.limits.write(&mut block);
        YamlValue::Block(block)
    }
}

impl Rule {
    fn write(&self) -> YamlValue {
        let mut block = Block::default();
        block.put("name", text(&self.name)).above(&self.comment);
        block.put("scope", plain(self.scope));
        block.put_some("subject", self.subject.as_ref().map(text));
        block.put("priority", plain(self.priority));
        block.put("when", YamlValue::Text(self.when.clone()));
        let target = |target: &Target| {
            YamlValue::Pairs(present([
                ("provider", target.provider.as_ref().map(text)),
                ("model", target.model.as_ref().map(text)),
                ("key", target.key.as_ref().map(text)),
                ("weight", Some(plain(target.weight))),
            ]))
        };
        block.put_items("targets", self.targets.iter().map(target).collect());
        block.put_line("fallbacks", &self.fallbacks);
        if self.chain {
            block.put("chain", plain(true));
        }
        if self.disabled {
            block.put("enabled", plain(false));
        }
        YamlValue::Block(block)
    }
}
