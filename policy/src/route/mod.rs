//! Routing: from the requested model to an ordered list of upstream choices.
//!
//! 1. The key's allow-list is checked against the requested model, so a key
//!    learns nothing about a model that it may not use, except that it exists.
//! 2. The first routing rule that matches decides.
//! 3. If no rule matches, the default order applies. An alias gives its models
//!    in order. A bare name gives its models in an order that is drawn by
//!    weight. `provider/name` gives one model.
//!
//! Providers in the node's region come first, then those without a region, then
//! those in other regions. Models without a known price are skipped. The caller
//! passes the seed of every selection by weight.

mod credential;
mod endpoint;
mod nearness;
mod order;
mod percent;
mod rule_routing;
mod select;
mod visible;

use std::fmt;
use std::sync::Arc;

pub use credential::credential;
pub use endpoint::{Affinity, EndpointCandidate, endpoint};
pub use nearness::Nearness;
pub use visible::{VisibleModel, visible_models};

use crate::demand::Demand;
use crate::model::{Dialect, ModelId};
use crate::price::BillingUnit;
use crate::scope::Scope;
use crate::snapshot::Snapshot;
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// Why no upstream can serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteRefusal {
    /// No model, alias or `provider/name` of that name.
    #[error("the model does not exist")]
    UnknownModel,
    /// The key may not use the model, or none of the models that the rules
    /// choose instead.
    #[error("the virtual key may not use the model")]
    ModelNotAllowed,
    /// The providers of all candidate models use another wire protocol than the endpoint.
    #[error("no provider of the model serves this endpoint")]
    NoCompatibleProvider,
    /// The remaining choices have no known price, so they are not served.
    #[error("the price of the model is not known yet")]
    PriceUnknown,
    /// The remaining choices are paused.
    #[error("the model is paused")]
    Paused,
}

/// The parts of a request that routing reads.
#[derive(Clone, Copy, Debug)]
pub struct RouteRequest<'a> {
    /// The model as the client wrote it.
    pub model: &'a str,
    /// The type of endpoint, as rules name it (`chat`, `embeddings`, …).
    pub request_type: &'a str,
    /// The wire protocol of the endpoint.
    pub dialect: Dialect,
    /// True if requests to this endpoint can be translated for providers with another protocol.
    pub is_translated: bool,
    /// What the endpoint bills by.
    pub unit: BillingUnit,
    /// Headers with names in lower case; may be empty unless
    /// `RuleSet::needs_headers`.
    pub headers: &'a [(&'a str, &'a str)],
    /// Query parameters; may be empty unless `RuleSet::needs_params`.
    pub params: &'a [(&'a str, &'a str)],
    /// The end user's name.
    pub user: Option<&'a str>,
    /// The end user's limits.
    pub user_scope: Option<&'a Arc<Scope>>,
    /// Decides every selection by weight: the hash of the conversation, or a random number.
    pub seed: u64,
    /// The time at which rules read the usage of limits.
    pub now: Timestamp,
    /// Estimates how much the request needs of its limits, for rules that read their usage.
    pub demand: DemandEstimator<'a>,
}

/// Estimates what a request needs at a model. It is called only if a rule reads the usage of limits.
#[derive(Clone, Copy)]
pub struct DemandEstimator<'a>(pub &'a dyn Fn(ModelId) -> Demand);

impl Default for DemandEstimator<'_> {
    /// Estimates one request without tokens or cost, for any model.
    fn default() -> Self {
        Self(&|_| Demand::default())
    }
}

impl fmt::Debug for DemandEstimator<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DemandEstimator")
    }
}

/// A model of one provider that may serve a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    pub model: ModelId,
    /// The only credential to use, by name; `None` = any.
    pub credential: Option<Arc<str>>,
}

/// The result of evaluating one rule for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleOutcome {
    /// The rule matched. It decides the route, unless it sets `chain` and another rule matches afterwards.
    Matched,
    /// The rule matched, but it is a shadow rule, so the match is only reported.
    Shadowed,
    /// The rule's condition is false.
    NotMatched,
    /// The rule's condition could not be evaluated, which counts as no match.
    Failed(String),
    /// The rule matched, but too many rules with `chain` have matched before it. The previous rule decides.
    DepthExceeded,
}

/// A rule that was evaluated, and the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleStep {
    pub rule: Arc<str>,
    pub outcome: RuleOutcome,
}

/// Why routing leaves out a model that might have served a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SkipReason {
    /// The provider does not exist, or does not have the model.
    #[error("no such model")]
    Unknown,
    /// The virtual key may not use the model.
    #[error("the virtual key may not use it")]
    NotGranted,
    /// The model's provider uses another wire protocol than the endpoint.
    #[error("its provider does not serve this endpoint")]
    OtherDialect,
    /// The credential that the rule names does not exist or does not allow this
    /// model.
    #[error("its provider does not have the rule's credential for this model")]
    NoCredential,
    /// The price list does not have the model yet, or its price has no rate for the endpoint.
    #[error("its price is not known")]
    PriceUnknown,
    /// An operator has paused the model or its provider.
    #[error("it is paused")]
    Paused,
}

/// A model that routing left out of the choices, with the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedChoice {
    /// `provider/model`, or only the part that the rule names.
    pub name: String,
    pub why: SkipReason,
}

/// The upstream choices for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteDecision {
    /// The choices in the order they are tried; at least one.
    pub choices: Vec<Choice>,
    /// The rules that matched, were in shadow or failed, in the order of
    /// evaluation. In a chain, a rule may appear several times.
    pub trace: Vec<RuleStep>,
    /// Choices of the deciding rule that this request cannot use. If no rule
    /// decided, models that were skipped because they are paused or their price is unknown.
    pub skipped: Vec<SkippedChoice>,
}

/// The routing of a request with every rule that was evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteExplanation {
    pub outcome: Result<Vec<Choice>, RouteRefusal>,
    /// Every rule that was evaluated.
    pub trace: Vec<RuleStep>,
    /// The choices that this request cannot use, with the reasons.
    pub skipped: Vec<SkippedChoice>,
}

/// The upstream choices for a request in the order they are tried.
///
/// # Errors
/// No upstream can serve the request.
pub fn route(
    snapshot: &Snapshot,
    key: &VirtualKey,
    request: &RouteRequest<'_>,
) -> Result<RouteDecision, RouteRefusal> {
    route_with_reasons(snapshot, key, request).into_decision()
}

/// Like `route`, but a refusal keeps the rules that matched and the choices that were skipped.
#[must_use]
pub fn route_with_reasons(
    snapshot: &Snapshot,
    key: &VirtualKey,
    request: &RouteRequest<'_>,
) -> RouteExplanation {
    explain(snapshot, key, request, false)
}

/// Like `route`, but returns every evaluated rule, even if the request is
/// refused.
#[must_use]
pub fn explain_route(
    snapshot: &Snapshot,
    key: &VirtualKey,
    request: &RouteRequest<'_>,
) -> RouteExplanation {
    explain(snapshot, key, request, true)
}

fn explain(
    snapshot: &Snapshot,
    key: &VirtualKey,
    request: &RouteRequest<'_>,
    all: bool,
) -> RouteExplanation {
    let refuse = |refusal| RouteExplanation {
        outcome: Err(refusal),
        trace: Vec::new(),
        skipped: Vec::new(),
    };
    let Some(resolved) = order::resolve(snapshot, request.model) else {
        return refuse(RouteRefusal::UnknownModel);
    };
    let ruling = if snapshot.rules().is_empty() {
        // `ResolvedModel::plain` checks the allow-list itself.
        rule_routing::RuleDecision::default()
    } else if resolved.is_allowed(snapshot, key) {
        rule_routing::RuleDecision::evaluate(snapshot, key, request, resolved, all)
    } else {
        return refuse(RouteRefusal::ModelNotAllowed);
    };
    let mut skipped = ruling.skipped;
    let outcome = ruling.outcome.unwrap_or_else(|| {
        resolved
            .plain(snapshot, key, request, &mut skipped)
            .map(|ids| ids.into_iter().map(Choice::new).collect())
    });
    RouteExplanation {
        outcome,
        trace: ruling.trace,
        skipped,
    }
}

impl Snapshot {
    /// Returns true if a name stands for several providers' models, among which weights decide.
    #[must_use]
    pub fn is_weighted(&self, name: &str) -> bool {
        self.names().get(name).is_some_and(|all| all.len() > 1)
            && !self.aliases().contains_key(name)
    }
}

impl Choice {
    fn new(model: ModelId) -> Self {
        Self {
            model,
            credential: None,
        }
    }
}

impl SkippedChoice {
    fn new(snapshot: &Snapshot, model: ModelId, why: SkipReason) -> Self {
        let model = snapshot.model(model);
        let provider = &snapshot.provider(model.provider).name;
        Self {
            name: format!("{provider}/{}", model.name),
            why,
        }
    }
}

impl RouteDecision {
    /// Returns the name of the deciding rule, which is the last rule that matched.
    #[must_use]
    pub fn decided_by(&self) -> Option<&Arc<str>> {
        deciding_rule(&self.trace)
    }
}

impl RouteExplanation {
    /// Returns the name of the deciding rule, which is the last rule that matched.
    #[must_use]
    pub fn decided_by(&self) -> Option<&Arc<str>> {
        deciding_rule(&self.trace)
    }

    /// Converts the explanation to a decision, or to the refusal.
    ///
    /// # Errors
    /// No upstream can serve the request.
    pub fn into_decision(self) -> Result<RouteDecision, RouteRefusal> {
        Ok(RouteDecision {
            choices: self.outcome?,
            trace: self.trace,
            skipped: self.skipped,
        })
    }
}

fn deciding_rule(trace: &[RuleStep]) -> Option<&Arc<str>> {
    let step = trace
        .iter()
        .rfind(|step| step.outcome == RuleOutcome::Matched)?;
    Some(&step.rule)
}

#[cfg(test)]
mod tests;
