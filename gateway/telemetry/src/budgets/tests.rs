//! Tests of the budgets that metrics show.

use policy::{
    BaseConfig, CounterId, Customer, Enforcement, KeyHash, LimitCounter, OnTight, Period,
    ScopeKind, VirtualKey, WindowKind,
};

use super::*;

/// A configuration with one budget of `amount` nano-dollars a day.
pub(crate) fn snapshot(amount: u64) -> Snapshot {
    let customer = Customer {
        models: Default::default(),
        name: "acme".into(),
        scope: Some(scope(ScopeKind::Customer, "acme", amount, &Arc::default())),
        tools: None,
    };
    let parts = BaseConfig {
        customers: vec![customer],
        ..BaseConfig::default()
    };
    Snapshot::new(1, parts, std::iter::empty())
}

type Table = Arc<CounterTable>;
fn scope(kind: ScopeKind, entity: &str, amount: u64, table: &Table) -> Arc<Scope> {
    Arc::new(Scope {
        kind,
        entity: entity.into(),
        limits: vec![budget(kind, entity, amount, table)],
    })
}

fn budget(kind: ScopeKind, entity: &str, amount: u64, table: &Table) -> Limit {
    let id = CounterId {
        scope: kind,
        entity: entity.into(),
        unit: Unit::Usd,
        period: Some("1d".parse::<Period>().unwrap()),
        window: WindowKind::Calendar,
        name: None,
        generation: 0,
    };
    Limit {
        models: None,
        counter: LimitCounter::new(table),
        id,
        amount,
        enforcement: Enforcement::Eventual,
        shadow: false,
        fair: false,
        count: policy::TokenCount::Uncached,
        queue: None,
        on_tight: OnTight::Refuse,
        overridden: None,
    }
}

#[test]
fn the_fullest_budgets_are_shown_when_there_are_too_many() {
    // With nothing used, only a budget of zero is full.
    let kind = ScopeKind::Customer;
    let budgets = (0..9).map(|n| budget(kind, "c", u64::from(n % 3 > 0), &Arc::default()));
    let budgets: Vec<Limit> = budgets.collect();
    let shown = fullest(budgets.iter(), Timestamp(0), 4);
    let mut parts: Vec<u64> = shown.iter().map(|(parts, _)| *parts).collect();
    parts.sort_unstable();
    assert_eq!(parts, [0, 1_000_000, 1_000_000, 1_000_000]);
    assert!(
        shown
            .iter()
            .all(|(parts, it)| (*parts > 0) == (it.amount == 0))
    );
}

#[test]
fn of_many_keys_those_that_spend_are_seen() {
    let counters = Arc::new(CounterTable::new());
    let key = |name: &str| VirtualKey {
        name: name.into(),
        hash: KeyHash::new(name.as_bytes()),
        retiring: Vec::new(),
        team: None,
        customer: None,
        grants: Vec::new(),
        tools: None,
        scope: Some(scope(ScopeKind::VirtualKey, name, 5, &counters)),
        tags: BTreeMap::new(),
        active: true,
        not_before: None,
        person_scope: None,
        options: None,
        expires_at: None,
    };
    let keys = ["a", "b", "c", "d"].map(key);
    let snapshot = Snapshot::new(1, BaseConfig::default(), keys);
    let seen = |most| -> Vec<Arc<str>> {
        let scopes = scopes(&snapshot, &counters, most);
        scopes.iter().map(|scope| scope.entity.clone()).collect()
    };
    assert_eq!(seen(1), ["a".into()]);
    // The first use makes the counter.
    let spending = snapshot.seen_key("c").and_then(|key| key.scope.clone());
    spending.expect("it has a budget").limits[0].counter();
    assert_eq!(seen(1), ["a".into(), "c".into()]);
}
