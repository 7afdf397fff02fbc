//! `routing_rules`: checks the names in rules and compiles their conditions.

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{RouteTarget, Rule, RuleError, RuleSpec, ScopeKind};

use super::Checks;
use super::model::choose;
use super::names::EntityNames;
use super::served::check_listed;
use super::unknown_name::{no_such, unknown, unknown_model};
use crate::file::{ConfigFile, RoutingRule, RuleScope, RuleTarget};
use crate::index::{EntityIndex, EntityKind};
use crate::problem::{FieldPath, Finding};

/// Resolves the rules of `file`. If the entities of the API are merged into it, `api`
/// provides the names of virtual keys.
pub(super) fn rules(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
    api: Option<&EntityIndex>,
) -> Vec<Rule> {
    let all = FieldPath::root().key("routing_rules");
    let mut seen = BTreeMap::new();
    let mut plans = Vec::with_capacity(file.routing_rules.len());
    let is_key = |key: &str| {
        let in_file = || file.virtual_keys.iter().any(|known| known.name == key);
        let of_api = |api: &EntityIndex| {
            api.stored(EntityKind::VirtualKey, key).is_some()
                || api.file_entity(EntityKind::VirtualKey, key).is_some()
        };
        api.map_or_else(in_file, of_api)
    };
    for (index, rule) in file.routing_rules.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut seen, "routing rule", &rule.name, &at.key("name"));
        subject(checks, names, &at, rule, is_key);
        for (index, target) in rule.targets.iter().enumerate() {
            self::target(checks, names, &at.key("targets").index(index), target);
        }
        for (index, fallback) in rule.fallbacks.iter().enumerate() {
            let at = at.key("fallbacks").index(index);
            match choose(names, fallback) {
                Ok(_) => {
                    let (provider, model) = fallback.split_once('/').unwrap_or_default();
                    check_listed(checks, names, &at, provider, model);
                }
                Err(finding) => checks.missing_provider(names, &at, fallback, finding),
            }
        }
        match Rule::compile(spec(rule)) {
            Ok(rule) => {
                // An unknown name is only a warning here. It may exist in the store, which a check of
                // the file does not see.
                for (kind, name) in rule.named_entities() {
                    if let Some(finding) = unknown_entity(names, *kind, name, is_key)
                        && !checks.is_site
                    {
                        checks.warning(&at.key("when"), finding);
                    }
                }
                plans.push(rule);
            }
            // Invalid targets are reported with their location, above or by the schema.
            Err(RuleError::Targets(_)) => {}
            Err(error) => checks.problem(&at.key("when"), error.to_string()),
        }
    }
    plans
}

fn spec(rule: &RoutingRule) -> RuleSpec {
    let own = |name: &String| -> Arc<str> { name.as_str().into() };
    let subject = || rule.subject.as_ref().map(own).unwrap_or_default();
    let targets = rule.targets.iter().map(|target| RouteTarget {
        provider: target.provider.as_ref().map(own),
        model: target.model.as_ref().map(own),
        credential: target.key.as_ref().map(own),
        weight: target.weight,
    });
    RuleSpec {
        name: own(&rule.name),
        scope: match rule.scope {
            RuleScope::Global => policy::RuleScope::Global,
            RuleScope::Customer => policy::RuleScope::Customer(subject()),
            RuleScope::Team => policy::RuleScope::Team(subject()),
            RuleScope::VirtualKey => policy::RuleScope::VirtualKey(subject()),
            RuleScope::User => policy::RuleScope::User(subject()),
        },
        priority: rule.priority,
        when: rule.when.clone(),
        targets: targets.collect(),
        fallbacks: rule.fallbacks.iter().map(own).collect(),
        chain: rule.chain,
        shadow: rule.shadow,
        enabled: rule.enabled,
    }
}

fn subject(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    rule: &RoutingRule,
    is_key: impl Fn(&str) -> bool,
) {
    let at_subject = at.key("subject");
    let name = match (rule.scope, &rule.subject) {
        (RuleScope::Global, None) => return,
        (RuleScope::Global, Some(_)) => {
            let message = "cannot be used with `scope: global`: set another scope or remove it";
            checks.problem(&at_subject, message);
            return;
        }
        (_, None) => {
            checks.problem(at, "`subject` is missing: `scope` needs a name");
            return;
        }
        (_, Some(name)) => name,
    };
    let kind = match rule.scope {
        RuleScope::Customer => ScopeKind::Customer,
        RuleScope::Team => ScopeKind::Team,
        RuleScope::VirtualKey => ScopeKind::VirtualKey,
        RuleScope::Global | RuleScope::User => return,
    };
    if let Some(finding) = unknown_entity(names, kind, name, is_key) {
        checks.missing(&at_subject, name, finding);
    }
}

/// Returns the finding for a team, customer or key that does not exist.
fn unknown_entity(
    names: &EntityNames,
    kind: ScopeKind,
    name: &str,
    is_key: impl Fn(&str) -> bool,
) -> Option<Finding> {
    Some(match kind {
        ScopeKind::Customer if !names.has_customer(name) => {
            unknown(EntityKind::Customer, name, names.customers.iter())
        }
        ScopeKind::Team if !names.has_team(name) => {
            unknown(EntityKind::Team, name, names.teams.iter())
        }
        ScopeKind::VirtualKey if !is_key(name) => {
            unknown(EntityKind::VirtualKey, name, std::iter::empty::<&str>())
        }
        _ => return None,
    })
}

fn target(checks: &mut Checks<'_>, names: &EntityNames, at: &FieldPath, target: &RuleTarget) {
    let model = target.model.as_deref();
    let Some(provider) = target.provider.as_deref() else {
        if let Some(model) = model {
            checks.check_model(names, &at.key("model"), model);
        }
        if target.key.is_some() {
            checks.problem(&at.key("key"), "needs `provider`, which owns the key");
        }
        return;
    };
    if !checks.check_provider(names, &at.key("provider"), provider) {
        return;
    }
    if let Some(model) = model {
        check_listed(checks, names, &at.key("model"), provider, model);
    }
    if let Some(model) = model
        && !names.has(provider, model)
    {
        checks.missing(
            &at.key("model"),
            model,
            unknown_model(names, provider, model),
        );
    }
    if let Some(key) = target.key.as_deref()
        && !names.has_credential(provider, key)
    {
        let what = format!("key of provider '{provider}' called");
        let message = no_such(&what, key, names.credentials_of(provider));
        let finding = Finding::unknown_name(EntityKind::Provider.named(provider), message);
        checks.missing(&at.key("key"), key, finding);
    }
}
