//! The budgets that a proposed configuration adds, changes or removes, with their spend.
//!
//! A plan must show whether a budget would refuse requests right after the change. Three rules decide that,
//! without a replay: a counter keeps its usage when its amount changes, an override takes precedence over
//! the configured amount, and a new or edited budget begins with the recorded spend of its period. The
//! comparison only reads counters.
//!
//! For example, a team has spent $80 of $100, and the plan lowers the budget to $50. The plan lists
//! `$100.00 -> $50.00; $80.00 spent`, and warns that the budget would refuse requests at once.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use gateway_config::EntityKind;
use gateway_config::live::LiveConfig;
use gateway_entities::apply::PlannedApply;
use gateway_entities::current_limit;
use policy::{CounterId, Limit, LimitCounter, NanoUsd, ScopeKind, Snapshot, Timestamp, Unit};

use crate::AdminState;
use crate::budget_count::{GAPS, Shortfalls};
use crate::display::{self, money};

/// A plan lists at most this many budgets. One edit of an access profile can change a million.
const LINES_MAX: usize = 100;
const WARNINGS_MAX: usize = 20;

pub(crate) struct BudgetChange {
    pub(crate) id: CounterId,
    before: Option<Limit>,
    after: Option<Limit>,
    /// The budget's spend after the change, in nano-dollars.
    used: u64,
    /// The part of `used` that is in the usage records, but not yet in the budget's counter.
    earlier: u64,
}

/// The budgets that differ between two configurations, the largest spend first.
pub(crate) struct BudgetChanges {
    changes: Vec<BudgetChange>,
    /// The new names of keys, teams and customers.
    renamed: HashMap<(ScopeKind, Arc<str>), Arc<str>>,
    /// A warning if new budgets may begin with more spend than the plan shows.
    caveat: Option<String>,
    now: Timestamp,
}

impl BudgetChange {
    /// Returns true if the change makes the budget refuse requests.
    fn is_spent(&self) -> bool {
        self.after.as_ref().is_some_and(|new| {
            let is_lowered = self
                .before
                .as_ref()
                .is_none_or(|old| old.shadow || old.amount > new.amount || self.earlier > 0);
            is_lowered && !new.shadow && self.used >= new.amount
        })
    }
}

impl BudgetChanges {
    pub(crate) fn of_apply(planned: &PlannedApply, state: &AdminState) -> Self {
        let changed = |kind: EntityKind| {
            planned
                .plan
                .changes
                .iter()
                .filter(move |it| it.kind == kind.path())
        };
        let (before, after) = (&planned.before, &planned.after);
        if changed(EntityKind::AccessProfile).next().is_some() {
            return Self::of_file(before, after, state);
        }
        let keys = changed(EntityKind::VirtualKey).map(|change| change.name.as_str().into());
        Self::between(before, after, &keys.collect(), state)
    }

    /// Compares the budgets of the running configuration with those of a proposed file. It visits all keys,
    /// which takes seconds if there are millions.
    pub(crate) fn of_file(
        live: &LiveConfig,
        proposed: &Arc<LiveConfig>,
        state: &AdminState,
    ) -> Self {
        let keys = live.policy.keys().chain(proposed.policy.keys());
        Self::between(
            live,
            proposed,
            &keys.map(|key| key.name.clone()).collect(),
            state,
        )
    }

    fn between(
        live: &LiveConfig,
        proposed: &Arc<LiveConfig>,
        keys: &BTreeSet<Arc<str>>,
        state: &AdminState,
    ) -> Self {
        let (policies, now) = ([&live.policy, &proposed.policy], state.clock.now());
        let (shortfalls, caveat) = match state.budgets.as_ref().map(|it| it.preview(live, proposed))
        {
            Some(Ok(found)) => {
                let caveat = found.has_gaps.then(|| GAPS.to_owned());
                (found, caveat)
            }
            Some(Err(error)) => {
                let caveat = format!("cannot read the earlier spend of new budgets: {error}");
                (Shortfalls::default(), Some(caveat))
            }
            None => Default::default(),
        };
        // The configuration does not list end users, so their budgets are found through the counters.
        let of_users = live
            .counters
            .ids(|id| id.unit == Unit::Usd && id.scope == ScopeKind::User);
        let mut ids = BTreeSet::from_iter(of_users.into_iter().map(|id| id.without_generation()));
        ids.extend(shortfalls.budgets.keys().map(CounterId::without_generation));
        for policy in policies {
            let mut add = |scope: &Arc<policy::Scope>| {
                let budgets = scope
                    .limits
                    .iter()
                    .filter(|limit| limit.id.unit == Unit::Usd);
                ids.extend(budgets.map(|budget| budget.id.without_generation()));
            };
            policy.base_scopes().for_each(&mut add);
            for key in keys.iter().filter_map(|name| policy.seen_key(name)) {
                key.scopes().for_each(&mut add);
            }
        }
        let changes = ids.into_iter().filter_map(|id| {
            let [before, after] = policies.map(|policy| current_limit(policy, &id, now));
            let terms = |limit: &Option<Limit>| {
                let it = limit.as_ref()?;
                Some((
                    it.amount,
                    it.shadow,
                    it.enforcement,
                    it.models.clone(),
                    it.id.generation,
                ))
            };
            if terms(&before) == terms(&after) {
                return None;
            }
            let counted = Limit {
                counter: LimitCounter::new(&live.counters),
                ..after.as_ref().or(before.as_ref())?.clone()
            };
            let earlier = shortfalls
                .budgets
                .get(&counted.id)
                .map_or(0, |it| it.missing);
            let used = counted.standing(now).used.saturating_add(earlier);
            Some(BudgetChange {
                id,
                before,
                after,
                used,
                earlier,
            })
        });
        let mut changes = Vec::from_iter(changes);
        changes.sort_by_key(|change| Reverse(change.used));
        Self {
            changes,
            renamed: renamed(policies, keys),
            caveat,
            now,
        }
    }

    /// Returns the budgets that would refuse requests because of the change.
    pub(crate) fn spent(&self) -> impl Iterator<Item = &BudgetChange> {
        self.changes.iter().filter(|change| change.is_spent())
    }

    /// Returns a line of the plan for each budget. The lines include the spend only if `shows_spend` is
    /// true.
    pub(crate) fn lines(&self, shows_spend: bool) -> Vec<String> {
        let shown = self.changes.iter().take(LINES_MAX);
        let mut lines = Vec::from_iter(shown.map(|change| self.line(change, shows_spend)));
        if let more @ 1.. = self.changes.len() - lines.len() {
            lines.push(format!(
                "and {more} more budgets with the same or less spend"
            ));
        }
        lines
    }

    /// Returns a warning for each budget that would refuse requests because of the change.
    pub(crate) fn warnings(&self, shows_spend: bool) -> Vec<String> {
        let warnings = self.spent().take(WARNINGS_MAX).filter_map(|change| {
            let budget = change.after.as_ref()?;
            let spend = if shows_spend { money(change.used) } else { "at least that".to_owned() };
            let is_overridden = budget.standing(self.now).overridden;
            let start = if is_overridden { "when its override ends" } else { "at once" };
            Some(format!(
                "the budget {} would be {}, but {spend} is already spent: it would refuse requests {start}",
                change.id,
                money(budget.amount)
            ))
        });
        let mut warnings = Vec::from_iter(warnings);
        if let more @ 1.. = self.spent().count() - warnings.len() {
            warnings.push(format!(
                "the same applies to {more} more of the lowered budgets"
            ));
        }
        warnings.extend(self.caveat.clone());
        warnings
    }

    fn line(&self, change: &BudgetChange, shows_spend: bool) -> String {
        let BudgetChange {
            id,
            before,
            after,
            used,
            ..
        } = change;
        let amount =
            |limit: &Limit| money(limit.amount) + if limit.shadow { " (shadow)" } else { "" };
        let amounts = Vec::from_iter(before.iter().chain(after).map(amount)).join(" -> ");
        let sign = match (before, after) {
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };
        let mut parts = vec![format!("{sign} {id}: {amounts}")];
        parts.extend(shows_spend.then(|| match before {
            None => format!("begins with {} spent", money(*used)),
            Some(_) => format!("{} spent", money(*used)),
        }));
        let limit = after.as_ref().or(before.as_ref());
        if let Some(limit) = limit.filter(|limit| limit.standing(self.now).overridden) {
            let until = limit.overridden.and_then(|it| it.until).map_or_else(
                || "it is deleted".to_owned(),
                |until| format!("{} UTC", display::time(&until.to_rfc3339())),
            );
            let amount = money(limit.amount_at(self.now));
            parts.push(if after.is_some() {
                format!("an override keeps {amount} in force until {until}")
            } else {
                format!("its override of {amount} ends with it")
            });
        }
        if let Some(successor) = self.successor(change) {
            let amount = if shows_spend {
                NanoUsd(*used).to_decimal()
            } else {
                "AMOUNT".to_owned()
            };
            let id = successor.to_string().replace('\'', r"'\''");
            parts.push(format!(
                "its successor starts at zero, unless you then run: tyr limits opening-balance '{id}' {amount}"
            ));
        }
        parts.join("; ")
    }

    /// If a removed budget has spend and its owner was renamed, returns the budget that replaces it. That
    /// budget starts at zero, because the usage records carry the old name.
    fn successor(&self, old: &BudgetChange) -> Option<&CounterId> {
        if old.after.is_some() || old.used == 0 {
            return None;
        }
        let old = &old.id;
        let added = self
            .changes
            .iter()
            .filter(|it| it.before.is_none())
            .map(|it| &it.id);
        let similar =
            Vec::from_iter(added.filter(|new| new.scope == old.scope && new.period == old.period));
        let (kind, entity, rest) = match old.entity.rsplit_once('/') {
            Some((key, provider)) if old.scope == ScopeKind::VirtualKeyProvider => {
                (ScopeKind::VirtualKey, key, format!("/{provider}"))
            }
            _ => (old.scope, &*old.entity, String::new()),
        };
        let renamed = self.renamed.get(&(kind, entity.into()));
        let entity = renamed.map_or_else(|| old.entity.to_string(), |name| format!("{name}{rest}"));
        let mut own = similar.iter().filter(|new| *new.entity == entity);
        // Only owners with keys or members can be traced through a rename. For a provider, model or server,
        // a single similar new budget is taken as the successor.
        let has_members = matches!(
            kind,
            ScopeKind::VirtualKey | ScopeKind::Person | ScopeKind::Team | ScopeKind::Customer
        );
        own.clone()
            .find(|new| new.name == old.name)
            .or_else(|| own.next())
            .or_else(|| {
                similar
                    .first()
                    .filter(|_| similar.len() == 1 && !has_members)
            })
            .copied()
            .filter(|new| new.entity != old.entity)
    }
}

/// Maps old names to new ones. A renamed key is recognized by its value, and a renamed team or customer by
/// its members.
fn renamed(
    [before, after]: [&Snapshot; 2],
    keys: &BTreeSet<Arc<str>>,
) -> HashMap<(ScopeKind, Arc<str>), Arc<str>> {
    let mut renamed = HashMap::new();
    let mut note = |kind, old: Option<&Arc<str>>, new: Option<&Arc<str>>| {
        let is_gone = |name: &str| match kind {
            ScopeKind::Team => after.team(name).is_none(),
            ScopeKind::Customer => after.customer(name).is_none(),
            _ => after.seen_key(name).is_none(),
        };
        if let (Some(old), Some(new)) = (old.filter(|name| is_gone(name)), new) {
            renamed.insert((kind, old.clone()), new.clone());
        }
    };
    for old in keys.iter().filter_map(|name| before.seen_key(name)) {
        if let Some(new) = after
            .seen_key(&old.name)
            .or_else(|| after.key(&old.hash).cloned())
        {
            note(ScopeKind::VirtualKey, Some(&old.name), Some(&new.name));
            note(ScopeKind::Team, old.team.as_ref(), new.team.as_ref());
            note(
                ScopeKind::Customer,
                before.customer_of(&old),
                after.customer_of(&new),
            );
        }
    }
    for old in before.teams() {
        let new = after.team(&old.name).and_then(|new| new.customer.as_ref());
        note(ScopeKind::Customer, old.customer.as_ref(), new);
    }
    renamed
}
