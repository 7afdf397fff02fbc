//! Finds the models and providers that may serve a request.

pub(crate) mod affinity;
pub(crate) mod named_models;
pub(crate) mod provider_api;
pub(crate) mod route_lookup;
pub(crate) mod rule_demand;
pub(crate) mod rule_input;
