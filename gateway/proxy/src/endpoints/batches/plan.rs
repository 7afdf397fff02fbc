//! Chooses the provider for a batch and estimates what it will cost.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use gateway_content::parameters::Stage;
use gateway_protocol::parameter_rules::{Author, fitted};
use gateway_protocol::request::batch::{BatchGroup, BatchItem, BatchRequests};
use http::HeaderMap;
use pingora_core::protocols::http::ServerSession;
use policy::{
    Candidate, Choice, CredentialRef, Demand, DemandEstimator, Enforcement, LimitCheck, ModelId,
    NanoUsd, Unit,
};

use crate::endpoints::objects::ObjectHolder;
use crate::limits::demand::RequestProfile;
use crate::limits::output_bound;
use crate::provider::parameters::{change_body, fitting};
use crate::provider::side_call::SideTargets;
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};
use crate::routing::named_models;
use crate::routing::named_models::NamedModels;
use crate::routing::route_lookup::find_route;
use crate::routing::rule_demand;
use crate::routing::rule_input::RuleInput;
use crate::settlement::pending_jobs::BatchEstimate;
use crate::state::context::CallContext;
use crate::state::offload::Offload;

/// The maximum number of distinct models in a batch. It bounds the names that the store keeps.
const MODELS_MAX: usize = 32;

/// Picks a batch's provider and models, and estimates its cost. Owns its inputs, to run on another thread.
pub(super) struct Planner {
    call: CallContext,
    headers: HeaderMap,
    query: Option<String>,
    /// The account that has the files which the requests refer to.
    pub(super) holder: Option<ObjectHolder>,
}

/// A batch that is ready for its provider.
pub(super) struct PlannedBatch {
    pub(super) targets: SideTargets,
    /// The client's body with the provider's names of the models.
    pub(super) body: Bytes,
    pub(super) estimate: BatchEstimate,
}

impl Planner {
    pub(super) fn new(session: &ServerSession, call: CallContext) -> Self {
        let head = session.req_header();
        Planner {
            call,
            headers: head.headers.clone(),
            query: head.uri.query().map(str::to_owned),
            holder: None,
        }
    }

    /// Returns the owner name under which the caller's objects are stored.
    pub(super) fn owner(&self) -> &str {
        self.call.caller.owner()
    }

    /// Plans a batch. `requests` were parsed from `body`.
    ///
    /// # Errors
    /// The virtual key may not use a model, or no provider has all of them.
    pub(super) fn plan(
        &self,
        requests: &BatchRequests,
        body: &Bytes,
    ) -> Result<PlannedBatch, ErrorReply> {
        let routes = self.routes(requests)?;
        let chosen = self.choose_within_budget(requests, routes);
        let (targets, models) = chosen.ok_or_else(|| {
            let message = "no provider serves all models of this batch; send a batch for each";
            ErrorReply::new(ErrorReason::UnsupportedEndpoint, message).param(Some("model"))
        })?;
        let live = &self.call.live;
        let changed;
        let (requests, body, models) =
            if models.iter().any(|id| live.content.changes(*id).is_some()) {
                let change = |item: &BatchItem, text: &str| {
                    let (to, endpoint) = (
                        live.destination(models[item.group]),
                        requests.groups[item.group].endpoint(),
                    );
                    let changed = change_body(to, Stage::All, endpoint, text)?.body;
                    let mut fitting = fitting(endpoint, to, Author::Client, &self.headers);
                    // Batches may have longer responses than single requests.
                    fitting.target.max_output_tokens = None;
                    Ok(String::from_utf8_lossy(&fitted(&changed.into(), fitting).0).into_owned())
                };
                changed = requests
                    .changed(body, live.bounds.max_json_depth, change)
                    .map_err(invalid_body)?;
                let of_groups = changed
                    .0
                    .items
                    .iter()
                    .zip(&requests.items)
                    .map(|(new, old)| (new.group, models[old.group]));
                (
                    &changed.0,
                    &changed.1,
                    BTreeMap::from_iter(of_groups).into_values().collect(),
                )
            } else {
                (requests, body, models)
            };
        let policy = &live.policy;
        let names = models.iter().map(|id| &*policy.model(*id).upstream_name);
        let names: Vec<&str> = names.collect();
        let estimate = self.estimate(requests, &models);
        if estimate.models.len() > MODELS_MAX {
            let message = format!("the batch has more than {MODELS_MAX} models");
            return Err(ErrorReply::invalid(message));
        }
        let is_strict =
            estimate.strict_cost > 0 && models.iter().any(|id| self.has_strict_budget(*id));
        let bound_of = |item: &BatchItem| {
            let destination = self.call.live.destination(models[item.group]);
            is_strict.then(|| output_bound::for_request(&profile(requests, item), destination))?
        };
        Ok(PlannedBatch {
            targets: match &self.holder {
                Some(holder) => targets.at_endpoint_of(&holder.object),
                None => targets.for_owner(self.owner()),
            },
            body: requests
                .written(body, &names, bound_of)
                .map_err(invalid_body)?,
            estimate,
        })
    }

    fn has_strict_budget(&self, model: ModelId) -> bool {
        let budgets = self.budgets(model, Demand::default());
        budgets
            .iter()
            .any(|it| it.standing.enforcement == Enforcement::Strict)
    }

    /// The budgets that can refuse a batch for this model.
    fn budgets(&self, model: ModelId, demand: Demand) -> Vec<LimitCheck> {
        let user = self.call.caller.user_scope.as_ref();
        let now = self.call.services.clock.now();
        let candidate = Candidate { model, demand };
        let mut checks = policy::check_limits(
            &self.call.live.policy,
            &self.call.caller.key,
            user,
            &candidate,
            now,
        );
        checks.retain(|check| check.standing.unit == Unit::Usd && !check.shadow);
        checks
    }

    /// Picks a batch's provider and models, and takes free models if the preferred ones exceed a budget.
    fn choose_within_budget(
        &self,
        requests: &BatchRequests,
        mut routes: Vec<Vec<Choice>>,
    ) -> Option<(SideTargets, Vec<ModelId>)> {
        let preferred = self
            .choose_within_model_budgets(requests, routes.clone())
            .or_else(|| self.choose(&routes))?;
        for choices in &mut routes {
            choices.retain(|choice| self.call.live.policy.model(choice.model).price.is_free());
        }
        let Some(free) = self.choose(&routes) else {
            return Some(preferred);
        };
        let (_, models) = &preferred;
        let demand = self.estimate(requests, models).demand();
        let fits = models
            .iter()
            .flat_map(|id| self.budgets(*id, demand))
            .all(|budget| budget.fits);
        Some(if fits { preferred } else { free })
    }

    /// Picks a batch's provider and models, skipping each model whose model-specific budget has no room.
    fn choose_within_model_budgets(
        &self,
        requests: &BatchRequests,
        mut routes: Vec<Vec<Choice>>,
    ) -> Option<(SideTargets, Vec<ModelId>)> {
        let is_by_model = |budget: &LimitCheck| budget.standing.models.is_some();
        loop {
            let (targets, models) = self.choose(&routes)?;
            let mut spent = models.clone();
            spent.retain(|id| self.budgets(*id, Demand::default()).iter().any(is_by_model));
            if !spent.is_empty() {
                let demand = self.estimate(requests, &models).demand();
                spent.retain(|id| {
                    self.budgets(*id, demand)
                        .iter()
                        .any(|budget| is_by_model(budget) && !budget.fits)
                });
            }
            if spent.is_empty() {
                return Some((targets, models));
            }
            for choices in &mut routes {
                choices.retain(|choice| !spent.contains(&choice.model));
            }
        }
    }

    /// Returns the upstream choices for each group of similar requests.
    fn routes(&self, requests: &BatchRequests) -> Result<Vec<Vec<Choice>>, ErrorReply> {
        // Cache the estimates: many groups may name one model, and each estimate reads the whole batch.
        let known = RefCell::new(BTreeMap::new());
        let routes = requests.groups.iter().map(|group| {
            let name = &*group.facts.model;
            let demand = |model| {
                let estimate = || self.demand_of(requests, name, model);
                *known
                    .borrow_mut()
                    .entry((name, model))
                    .or_insert_with(estimate)
            };
            self.route(group, DemandEstimator(&demand))
        });
        routes.collect()
    }

    /// Returns the total cost of the batch's requests for the model `name`, if they are routed to `model`.
    fn demand_of(&self, requests: &BatchRequests, name: &str, model: ModelId) -> Demand {
        let mut total = BatchEstimate::default().demand();
        for item in &requests.items {
            let facts = &requests.groups[item.group].facts;
            if *facts.model == *name {
                let one =
                    rule_demand::of_profile(&self.call, &profile(requests, item), facts, model);
                total.cost = total.cost.saturating_add(one.cost);
                total.strict_cost = total.strict_cost.saturating_add(one.strict_cost);
            }
        }
        total
    }

    /// Returns the upstream choices for one group of similar requests.
    fn route(
        &self,
        group: &BatchGroup,
        demand: DemandEstimator<'_>,
    ) -> Result<Vec<Choice>, ErrorReply> {
        let live = &self.call.live;
        let caller = &self.call.caller;
        let input = RuleInput {
            headers: &self.headers,
            query: self.query.as_deref(),
            demand,
        };
        let mut routed = find_route(
            &self.call,
            &input,
            &group.facts.model,
            group.endpoint(),
            false,
            None,
        )?;
        let mut terms = group.facts.named_terms.clone();
        named_models::drop_unknown(live, &mut terms).map_err(invalid_body)?;
        let named = NamedModels {
            named: &group.facts.named_models,
            terms: &terms,
        };
        named_models::keep_allowed(live, &caller.key, &mut routed.choices, named)?;
        if let Some(holder) = &self.holder {
            holder.keep_account(live, &mut routed.choices)?;
        }
        Ok(routed.choices)
    }

    /// Finds the first provider with a model from each list in `routes`, and one credential for them all.
    /// Returns where to send the batch, and the models.
    fn choose(&self, routes: &[Vec<Choice>]) -> Option<(SideTargets, Vec<ModelId>)> {
        let policy = &self.call.live.policy;
        let provider_of = |choice: &Choice| policy.model(choice.model).provider;
        routes.first()?.iter().find_map(|first| {
            let provider = provider_of(first);
            let at_provider = |choices: &'_ Vec<Choice>| {
                let mut choices = choices.iter();
                choices
                    .find(|choice| provider_of(choice) == provider)
                    .cloned()
            };
            let choices: Vec<Choice> = routes.iter().map(at_provider).collect::<Option<_>>()?;
            let is_allowed = |credential: &CredentialRef| {
                choices.iter().all(|choice| {
                    let pinned = choice.credential.as_deref();
                    pinned.is_none_or(|name| *name == *credential.name)
                        && credential.models.allows(&policy.model(choice.model).name)
                })
            };
            let name = &policy.model(first.model).name;
            let targets =
                SideTargets::with_credentials(&self.call.live, provider, name, is_allowed)?;
            let models = choices.iter().map(|choice| choice.model).collect();
            Some((targets, models))
        })
    }

    /// Estimates the cost of a batch. `models` has the chosen model for each group of requests.
    fn estimate(&self, requests: &BatchRequests, models: &[ModelId]) -> BatchEstimate {
        let policy = &self.call.live.policy;
        let key = &self.call.caller.key.name;
        let predict = |id: &ModelId| {
            self.call
                .services
                .predictor
                .output
                .predict(key, &policy.model(*id).name)
        };
        let predicted: Vec<Option<policy::OutputPrediction>> = models.iter().map(predict).collect();
        let mut costs = vec![NanoUsd::ZERO; models.len()];
        let mut endpoints = requests.groups.iter().map(BatchGroup::endpoint);
        let first = endpoints.next();
        let endpoint = first.filter(|first| endpoints.all(|other| other == *first));
        let mut estimate = BatchEstimate {
            path: endpoint.map(|endpoint| endpoint.upstream_path("", false).into()),
            requests: requests.items.len() as u64,
            ..BatchEstimate::default()
        };
        for item in &requests.items {
            let group = item.group;
            let profile = profile(requests, item);
            let model = policy.model(models[group]);
            let dialect = policy.provider(model.provider).dialect;
            let mut demand = profile.demand(model, dialect, predicted[group]);
            let facts = &requests.groups[group].facts;
            let named = NamedModels {
                named: &facts.named_models,
                terms: &facts.named_terms,
            };
            named_models::add_demand(&self.call.live, model, named, &profile, &mut demand);
            costs[group] = costs[group].saturating_add(demand.cost);
            estimate.cost = estimate.cost.saturating_add(demand.cost.0);
            // Without an output bound, take the likely cost as the worst case. Thousands of responses are
            // never all long, and a batch keeps its reservation for hours.
            let worst = profile
                .max_output_tokens
                .map_or(demand.cost, |_| demand.worst_cost);
            estimate.worst_cost = estimate.worst_cost.saturating_add(worst.0);
            estimate.strict_cost = estimate.strict_cost.saturating_add(demand.strict_cost.0);
        }
        let terms = requests.groups.iter().map(|group| &group.facts.named_terms);
        estimate.image_models = terms.flat_map(|it| it.image_models.clone()).collect();
        estimate.image_models.sort_unstable();
        estimate.image_models.dedup();
        let mut order: Vec<usize> = (0..models.len()).collect();
        order.sort_by_key(|group| std::cmp::Reverse(costs[*group]));
        for group in order {
            let name = &policy.model(models[group]).name;
            if !estimate.models.iter().any(|known| **known == **name) {
                estimate.models.push((&**name).into());
            }
        }
        estimate
    }
}

fn profile(requests: &BatchRequests, item: &BatchItem) -> RequestProfile {
    let group = &requests.groups[item.group];
    RequestProfile {
        prompt_bytes: item.prompt_bytes,
        media: item.media,
        max_output_tokens: item.max_output_tokens,
        ..RequestProfile::from_body(group.endpoint(), &group.facts)
    }
}

/// Parses and plans large batches outside the threads that serve requests.
pub(super) static READERS: Offload = Offload::new();
