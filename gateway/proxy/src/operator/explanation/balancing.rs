//! Says why a request would go to one choice, credential and endpoint.

use gateway_config::live::LiveConfig;
use gateway_net::upstream::RequestTraits;
use policy::Choice;

use super::{ExplainRequest, ExplainResponse};
use crate::provider::attempt::target::{NextTarget, TargetSelector};
use crate::provider::attempt::target_query::{AllowedCredentials, TargetQuery};
use crate::routing::affinity::{hash_of, session};

const BY_CONVERSATION: &str = "this conversation's hash selects it by weight, on every node";
const BY_CHANCE: &str = "it was drawn by weight; a conversation would keep one by its hash";

/// Returns the hash that identifies the conversation, if the explained request has a session header.
pub(crate) fn conversation(live: &LiveConfig, question: &ExplainRequest) -> Option<u64> {
    let (_, session) = session(live, |name| {
        let mut headers = question.headers.iter();
        headers.find(|(it, _)| it.eq_ignore_ascii_case(name))
    })?;
    Some(hash_of([session]))
}

/// Returns sentences that explain why `choices[chosen]`, its credential and its endpoint are selected.
pub(crate) fn reasons(
    live: &LiveConfig,
    explanation: &ExplainResponse,
    choices: &[Choice],
    chosen: usize,
    conversation: Option<u64>,
) -> Vec<String> {
    let (Some(choice), Some(name)) = (choices.get(chosen), &explanation.chosen) else {
        return Vec::new();
    };
    let by_weight = conversation.map_or(BY_CHANCE, |_| BY_CONVERSATION);
    let mut rules = live.policy.rules().iter().map(policy::Rule::spec);
    let rule = rules.find(|rule| explanation.decided_by.as_deref() == Some(&*rule.name));
    let model = live.policy.model(choice.model);
    let is_weighted = match rule {
        Some(rule) => {
            rule.targets.len() > 1
                || rule.targets.iter().any(|it| it.provider.is_none())
                    && live.policy.is_weighted(&model.name)
        }
        None => live.policy.is_weighted(&explanation.model),
    };
    let why = match (chosen, choices.len()) {
        (1.., _) => "the choices before it are over a limit",
        (0, 1) if rule.is_none() && live.policy.models_named(&explanation.model).len() > 1 => {
            "the key may not use the other choices, or they are ruled out"
        }
        (0, 1) if !explanation.skipped.is_empty() => "the other choices are ruled out",
        (0, 1) => "it is the only choice",
        _ if choices
            .iter()
            .any(|it| live.policy.nearness(it.model) > live.policy.nearness(choice.model)) =>
        {
            "its provider is nearer to this node's region than others, which overrides the configured order"
        }
        _ if is_weighted => by_weight,
        _ => "it is the first in the configured order",
    };
    let mut reasons = vec![format!("{name}: {why}")];
    reasons.extend(target_reasons(live, choice, conversation));
    reasons
}

fn target_reasons(live: &LiveConfig, choice: &Choice, conversation: Option<u64>) -> Vec<String> {
    let model = live.policy.model(choice.model);
    let provider = live.policy.provider(model.provider);
    let Some(upstream) = live.upstreams.get(usize::from(model.provider.0)) else {
        return Vec::new();
    };
    let has_affinity = upstream.config.session_header.is_some();
    let query = TargetQuery {
        upstream,
        provider,
        model: Some(&model.upstream_name),
        request: RequestTraits::default(),
        credentials: AllowedCredentials::ForModel {
            name: &model.name,
            pinned: choice.credential.as_deref(),
        },
        pinned_endpoint: None,
        has_client_credential: false,
        conversation: None,
        affinity_hash: conversation.filter(|_| has_affinity),
        needs_slot: false,
    };
    let NextTarget::Attempt(next) = TargetSelector::new(query, false).next(false) else {
        return vec!["no credential or endpoint of it is usable now".to_owned()];
    };
    let why = match (has_affinity, conversation) {
        (true, Some(_)) => BY_CONVERSATION,
        (true, None) => BY_CHANCE,
        (false, _) => "it was drawn for this request, because of `balancing: least_requests`",
    };
    let mut reasons = Vec::new();
    if provider.credentials.len() > 1 {
        let name = &provider.credentials[next.target.credential].name;
        reasons.push(match choice.credential {
            Some(_) => format!("credential '{name}': the rule names it"),
            None => format!("credential '{name}': among the healthy ones, {why}"),
        });
    }
    if let count @ 2.. = upstream.endpoints.len() {
        let number = next.target.endpoint + 1;
        reasons.push(format!(
            "endpoint {number} of {count}: among the healthy ones of the first priority, {why}"
        ));
    }
    reasons
}
