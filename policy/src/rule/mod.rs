//! Routing rules, which can send a request to other providers and models than
//! the default order does.
//!
//! A compiled rule cannot panic or meet a wrong type, and its run time is
//! proportional to the length of the rule and of the request's headers. A rule that
//! fails, as by a division by zero, counts as not matched.
//!
//! The language is CEL without maps, messages, timestamps and nested loops. The
//! `cel` crate parses it. Evaluation uses a typed tree of our own, because the
//! interpreter of `cel` does not check types in advance and compiles regular
//! expressions at every call.

mod error;
mod lexer;
mod lower;
mod names;
mod set;
mod typed_expr;
mod value_type;
mod variables;

use std::sync::Arc;

pub use error::{RuleError, RuleFailure};
pub use set::RuleSet;

use crate::scope::ScopeKind;
use lower::Lowered;
pub(crate) use variables::{Percents, RequestVariables};

/// Selects the callers to whose requests a rule applies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub enum RuleScope {
    #[default]
    Global,
    /// The requests of the customer with this name.
    Customer(Arc<str>),
    /// The requests of the team with this name.
    Team(Arc<str>),
    /// The requests of the virtual key with this name.
    VirtualKey(Arc<str>),
    /// The requests of the end user with this name.
    User(Arc<str>),
}

/// Where a rule sends a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteTarget {
    /// The provider's name; `None` means any provider that has the model.
    pub provider: Option<Arc<str>>,
    /// A model or alias; `None` keeps the requested model.
    pub model: Option<Arc<str>>,
    /// The only credential to use, by name; requires `provider`.
    pub credential: Option<Arc<str>>,
    /// Share of the requests among the rule's targets.
    pub weight: u32,
}

/// A rule as its author wrote it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleSpec {
    pub name: Arc<str>,
    /// The callers to whose requests the rule applies.
    pub scope: RuleScope,
    /// Within a scope, lower priorities are evaluated first, equal ones by name.
    pub priority: u32,
    /// The condition, as a CEL expression.
    pub when: String,
    /// One target is drawn by weight, and the remaining targets follow as fallbacks.
    pub targets: Vec<RouteTarget>,
    /// Further choices after the targets, as `provider/model`.
    pub fallbacks: Vec<Arc<str>>,
    /// If true, the rules are evaluated again with the new provider and model.
    pub chain: bool,
    /// If true, a match is only reported.
    pub shadow: bool,
    /// If false, the rule is ignored.
    pub enabled: bool,
}

/// A rule whose condition is compiled and whose targets are well-formed.
#[derive(Clone, Debug)]
pub struct Rule {
    spec: RuleSpec,
    condition: Lowered,
}

impl Rule {
    /// Compiles the condition and checks the form of the targets. Does not check
    /// that providers, models and credentials exist.
    ///
    /// # Errors
    /// The first error in the rule.
    pub fn compile(spec: RuleSpec) -> Result<Self, RuleError> {
        let condition = lower::lower(&spec.when)?;
        if spec.targets.is_empty() {
            return Err(RuleError::Targets("a rule needs at least one target"));
        }
        let pins = |target: &RouteTarget| target.credential.is_some() && target.provider.is_none();
        if spec.targets.iter().any(pins) {
            return Err(RuleError::Targets(
                "a target with a credential must name its provider",
            ));
        }
        let whole = |name: &Arc<str>| {
            name.split_once('/')
                .is_some_and(|(provider, model)| !provider.is_empty() && !model.is_empty())
        };
        if !spec.fallbacks.iter().all(whole) {
            return Err(RuleError::Targets("a fallback must be provider/model"));
        }
        Ok(Self { spec, condition })
    }

    #[must_use]
    pub fn spec(&self) -> &RuleSpec {
        &self.spec
    }

    /// The teams, customers and virtual keys that the condition names, as in `team_name == 'legal'`.
    #[must_use]
    pub fn named_entities(&self) -> &[(ScopeKind, String)] {
        &self.condition.entities
    }

    /// Returns true if the rule reads headers.
    #[must_use]
    pub fn needs_headers(&self) -> bool {
        self.condition.needs.headers
    }

    /// Returns true if the rule reads query parameters.
    #[must_use]
    pub fn needs_params(&self) -> bool {
        self.condition.needs.params
    }

    /// Returns true if the condition is true for a request.
    ///
    /// # Errors
    /// The condition cannot be evaluated, which counts as no match.
    pub(crate) fn holds(&self, variables: &RequestVariables<'_>) -> Result<bool, RuleFailure> {
        typed_expr::holds(&self.condition.node, variables)
    }
}

#[cfg(test)]
mod tests;
