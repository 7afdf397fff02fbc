//! Lists the budgets of a configuration, and finds those that a change has added or edited.

use std::collections::BTreeMap;
use std::sync::Arc;

use gateway_entities::ChangedPart;
use policy::{CounterId, Period, Scope, ScopeKind, Snapshot, Timestamp, Unit};
use sha2::{Digest, Sha256};

/// The owner name that stands for every end user, because all end users have the same budgets.
pub(super) const ANY_USER: &str = "";

/// The number of shards of the stored list. Changing it makes nodes recount all budgets.
const SHARDS: u8 = 64;

/// The `models` to which each budget applies. The map's key is the budget's counter id without its
/// generation, the part that changes with each reset.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct BudgetList(BTreeMap<CounterId, Vec<String>>);

/// The added or edited budgets. The value is the removed budget whose spend the new one takes over, if any.
pub(super) type NewBudgets = BTreeMap<CounterId, Option<CounterId>>;

impl BudgetList {
    /// Lists the budgets in a part of the configuration. With [`ChangedPart::All`], this takes seconds if
    /// there are millions of keys.
    pub(super) fn of(policy: &Snapshot, part: &ChangedPart, now: Timestamp) -> Self {
        let mut list = BTreeMap::new();
        let mut add = |scope: &Arc<Scope>| {
            for limit in scope.limits.iter().filter(|it| it.id.unit == Unit::Usd) {
                let models = limit.models.iter().flat_map(|it| it.patterns());
                list.insert(limit.id.without_generation(), models.cloned().collect());
            }
        };
        let users = policy.scope(ScopeKind::User, ANY_USER, now);
        if !matches!(part, ChangedPart::Key(_)) {
            policy.base_scopes().chain(&users).for_each(&mut add);
        }
        let mut add_key = |key: Arc<policy::VirtualKey>| key.scopes().for_each(&mut add);
        match part {
            ChangedPart::Key(name) => policy.seen_key(name).into_iter().for_each(&mut add_key),
            ChangedPart::Base => {}
            ChangedPart::All => policy.keys().for_each(&mut add_key),
        }
        Self(list)
    }

    /// Returns the budgets that `before` lacks, or has with other models.
    pub(super) fn new_since(&self, before: &Self) -> NewBudgets {
        let mut removed = BTreeMap::<_, Vec<_>>::new();
        for (id, models) in before.0.iter().filter(|(id, _)| !self.0.contains_key(id)) {
            let place = (id.scope, &id.entity, id.period);
            removed.entry(place).or_default().push((id, models));
        }
        let changed = self.0.iter();
        let changed = changed.filter(|(id, models)| before.0.get(id) != Some(models));
        let with_predecessor = changed.filter_map(|(id, models)| {
            let similar = removed.get(&(id.scope, &id.entity, id.period));
            let similar = similar.filter(|_| !before.0.contains_key(id));
            let mut similar = similar.into_iter().flatten();
            // Prepaid credit has no period whose spend could be counted. It continues the count of its
            // predecessor, or starts at zero.
            let is_prepaid = id.period == Some(Period::Never);
            let renamed = similar.clone().find(|(_, theirs)| *theirs == models);
            let predecessor = renamed.or(similar.next().filter(|_| is_prepaid));
            (predecessor.is_some() || !is_prepaid)
                .then(|| (id.clone(), predecessor.map(|(id, _)| (*id).clone())))
        });
        with_predecessor.collect()
    }

    /// Splits the list by owner, so that a budget and its predecessor are in the same shard. Empty shards
    /// are omitted.
    pub(super) fn into_shards(self) -> BTreeMap<u8, Self> {
        let mut shards = BTreeMap::<u8, Self>::new();
        for (id, models) in self.0 {
            let shard = Sha256::digest(id.entity.as_bytes())[0] % SHARDS;
            shards.entry(shard).or_default().0.insert(id, models);
        }
        shards
    }

    /// Returns a hash of the list that fits a signed 64-bit column.
    pub(super) fn digest(&self) -> u64 {
        let hash = Sha256::digest(self.to_json());
        hash[..7]
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    }

    pub(super) fn to_json(&self) -> String {
        let by_text = self.0.iter().map(|(id, models)| (id.to_string(), models));
        serde_json::to_string(&BTreeMap::from_iter(by_text)).expect("a map of strings is JSON")
    }

    pub(super) fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        let by_text: BTreeMap<String, Vec<String>> = serde_json::from_slice(json)?;
        let parse = |(id, models): (String, _)| Some((id.parse().ok()?, models));
        Ok(Self(by_text.into_iter().filter_map(parse).collect()))
    }
}
