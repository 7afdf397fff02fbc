//! `POST /api/explain`: what would happen to a request.
//!
//! The functions that decide about real requests decide here too, with the
//! current configuration and counts. Nothing is sent, reserved or counted.

use axum::body::Bytes;
use axum::extract::State;
use axum::{Extension, Json};
use gateway_proxy::explanation::{ExplainRequest, ExplainResponse};
use policy::{ScopeKind, Snapshot};

use crate::AdminContext;
use crate::entities::{EntityBackend, EntityKind};
use crate::input::{parse, problem};
use crate::response::ApiError;
use crate::scope::AccessScope;

pub(crate) async fn run(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    body: Bytes,
) -> Result<Json<ExplainResponse>, ApiError> {
    let mut question: ExplainRequest = parse(&body)?;
    if let Some(user) = &question.user {
        let name = gateway_config::users::parse_user_name(user);
        let name = name.map_err(|wrong| problem("/user", &wrong.to_string()))?;
        question.user = Some(name.as_ref().to_owned());
    }
    let live = shared.state.live.load_full();
    if !scope.has_key_named(&live.policy, &question.key) {
        return Err(ApiError::forbidden(
            "the key must belong to one of your teams or customers",
        ));
    }
    let now = shared.state.clock.now();
    let is_visible = |kind, name: &str| scope.has_subject(&live.policy, kind, name);
    let mut explanation =
        gateway_proxy::explain(&live, &shared.state.predictor, &question, &is_visible, now)
            .map_err(|message| problem("/endpoint", &message))?;
    if !scope.is_all {
        confine(
            &mut explanation,
            &scope,
            &live.policy,
            shared.state.entities.as_ref(),
        );
    }
    Ok(Json(explanation))
}

/// Removes the rules of others, the settings of providers, and the models that the team may not use.
fn confine(
    explanation: &mut ExplainResponse,
    scope: &AccessScope,
    policy: &Snapshot,
    entities: &dyn EntityBackend,
) {
    let is_own_rule = |name: &str| {
        entities
            .show(EntityKind::RoutingRule, name)
            .is_some_and(|rule| {
                let kind = rule.body["scope"].as_str().and_then(ScopeKind::parse);
                kind.zip(rule.body["subject"].as_str())
                    .is_some_and(|(kind, subject)| scope.has_subject(policy, kind, subject))
            })
    };
    explanation.partial = true;
    explanation.rules.retain(|step| is_own_rule(&step.rule));
    explanation.decided_by.take_if(|rule| !is_own_rule(rule));
    explanation.retries.clear();
    // The later ones name credentials and endpoints.
    explanation.reasons.truncate(1);
    for choice in &mut explanation.choices {
        choice.credential = None;
        choice.changes.clear();
    }
    let key = &explanation.key;
    explanation.skipped.retain(|skipped| {
        skipped
            .model
            .split_once('/')
            .is_some_and(|(provider, model)| {
                policy
                    .restrictions(key.team.as_deref(), key.customer.as_deref())
                    .all(|restriction| restriction.allows(provider, |models| models.allows(model)))
            })
    });
}
