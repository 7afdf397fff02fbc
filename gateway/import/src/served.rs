//! Resolves the result as a node would, and names each model of the source that it does not serve.

use std::path::PathBuf;

use policy::{Snapshot, name_matches};

use crate::plan::ImportPlan;
use crate::source::Notes;

pub(crate) fn note_missing(plan: &ImportPlan, notes: &mut Notes) {
    let Ok(document) =
        gateway_config::parse_all(&[(PathBuf::from("imported.yaml"), plan.to_yaml())])
    else {
        return;
    };
    let Ok(policy) = gateway_config::resolve::policy_of(&document) else {
        return;
    };
    // A server reports its models only to a running node.
    let servers = document
        .file
        .providers
        .iter()
        .filter(|it| it.server().is_some() && !it.models.is_empty());
    let servers = Vec::from_iter(servers.map(|it| &it.name));
    let converted = plan.models.iter().map(|model| (&model.at, &model.name));
    for (at, name) in plan
        .requested
        .iter()
        .map(|(at, name)| (at, name))
        .chain(converted)
    {
        let is_discovered = name.contains('*')
            && servers.iter().any(|server| {
                name.split_once('/')
                    .is_none_or(|(prefix, _)| prefix == *server)
            });
        if !is_discovered && !serves(&policy, name) {
            notes.at(at, format!("`{name}` is not served"));
        }
    }
}

/// Returns true if a client can request a model by a name that matches `pattern`.
fn serves(policy: &Snapshot, pattern: &str) -> bool {
    let has_credential = |model: &policy::Model| {
        let provider = policy.provider(model.provider);
        provider
            .credentials
            .iter()
            .any(|it| it.models.allows(&model.name))
    };
    if !pattern.contains('*') {
        return policy
            .models_named(pattern)
            .iter()
            .any(|id| has_credential(policy.model(*id)));
    }
    policy
        .models()
        .iter()
        .filter(|model| model.is_implicit)
        .any(|model| {
            let full = format!("{}/{}", policy.provider(model.provider).name, model.name);
            name_matches(pattern, &model.name) || name_matches(pattern, &full)
        })
}
