//! All routing rules of a snapshot, by scope.

use std::collections::HashMap;
use std::sync::Arc;

use crate::rule::{Rule, RuleScope};
use crate::user_hash::{hashed_user, is_hashed_user};

/// The routing rules, in the order of evaluation.
#[derive(Clone, Debug, Default)]
pub struct RuleSet {
    /// Everything that was given, disabled rules included.
    rules: Vec<Arc<Rule>>,
    global: Vec<Arc<Rule>>,
    /// Never contains `RuleScope::Global`.
    scoped: HashMap<RuleScope, Vec<Arc<Rule>>>,
    needs_headers: bool,
    needs_params: bool,
    /// True if any enabled rule names its user by a hash.
    has_hashed_users: bool,
}

impl RuleSet {
    /// Sorts the rules. The caller makes sure that names are unique.
    #[must_use]
    pub fn new(rules: Vec<Rule>) -> Self {
        let mut rules: Vec<Arc<Rule>> = rules.into_iter().map(Arc::new).collect();
        rules.sort_by(|left, right| {
            let (left, right) = (left.spec(), right.spec());
            (left.priority, &left.name).cmp(&(right.priority, &right.name))
        });
        let mut set = Self::default();
        for rule in rules.iter().filter(|rule| rule.spec().enabled) {
            set.needs_headers |= rule.needs_headers();
            set.needs_params |= rule.needs_params();
            set.has_hashed_users |=
                matches!(&rule.spec().scope, RuleScope::User(user) if is_hashed_user(user));
            match &rule.spec().scope {
                RuleScope::Global => set.global.push(Arc::clone(rule)),
                scope => set
                    .scoped
                    .entry(scope.clone())
                    .or_default()
                    .push(Arc::clone(rule)),
            }
        }
        Self { rules, ..set }
    }

    /// Returns true if no rule is enabled.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.global.is_empty() && self.scoped.is_empty()
    }

    /// Returns true if any enabled rule reads headers.
    #[must_use]
    pub fn needs_headers(&self) -> bool {
        self.needs_headers
    }

    /// Returns true if any enabled rule reads query parameters.
    #[must_use]
    pub fn needs_params(&self) -> bool {
        self.needs_params
    }

    /// All rules by priority and name, disabled ones included.
    pub fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().map(|rule| &**rule)
    }

    /// The enabled rules that apply to a caller, in the order of evaluation: those
    /// of the virtual key, the user, the team, the customer, then global ones.
    pub(crate) fn for_caller(
        &self,
        key: &Arc<str>,
        user: Option<&str>,
        team: Option<&Arc<str>>,
        customer: Option<&Arc<str>>,
    ) -> impl Iterator<Item = &Rule> {
        let scopes = if self.scoped.is_empty() {
            [const { None }; 5]
        } else {
            let user = user.filter(|user| !is_hashed_user(user));
            let user_hash = user.filter(|_| self.has_hashed_users).map(hashed_user);
            [
                Some(RuleScope::VirtualKey(Arc::clone(key))),
                user.map(|user| RuleScope::User(user.into())),
                user_hash.map(|hash| RuleScope::User(hash.into())),
                team.map(|team| RuleScope::Team(Arc::clone(team))),
                customer.map(|customer| RuleScope::Customer(Arc::clone(customer))),
            ]
        };
        scopes
            .into_iter()
            .flatten()
            .filter_map(|scope| self.scoped.get(&scope))
            .chain([&self.global])
            .flatten()
            .map(|rule| &**rule)
    }
}
