//! Several nodes behind one set of limits, through the public interface alone:
//! what a node decides, tells and hears.

mod fixture;

use std::collections::BTreeMap;
use std::sync::Arc;

use policy::{
    ActualUsage, AdmissionDecision, Admitted, Candidate, CounterTable, Demand, Enforcement, Limit,
    LimitCounter, LimitMode, ModelId, NodeAllowance, OnTight, Rejection, Scope, ScopeKind,
    Snapshot, Standing, Timestamp, Tokens, Unit, VirtualKey, WindowKind, admit,
};

const NOW: Timestamp = Timestamp(1_795_380_200_000);

struct Node {
    table: Arc<CounterTable>,
    snapshot: Snapshot,
    key: Arc<VirtualKey>,
    /// What it told the others, by counter and epoch.
    told: BTreeMap<(Arc<str>, i64), u64>,
}

fn limit(table: &Arc<CounterTable>, unit: Unit, amount: u64, enforcement: Enforcement) -> Limit {
    let id = policy::CounterId {
        scope: ScopeKind::VirtualKey,
        entity: "demo".into(),
        unit,
        period: (unit != Unit::Concurrent).then(|| "1m".parse().expect("a period")),
        window: WindowKind::Sliding,
        name: None,
        generation: 0,
    };
    Limit {
        amount,
        enforcement,
        models: None,
        counter: LimitCounter::new(table),
        id,
        shadow: false,
        fair: false,
        count: policy::TokenCount::Uncached,
        queue: None,
        on_tight: OnTight::Refuse,
        overridden: None,
    }
}

// === impl Node ===

impl Node {
    fn new(limits: &[(Unit, u64, Enforcement)]) -> Self {
        let table = Arc::new(CounterTable::tracking());
        let limits = limits
            .iter()
            .map(|(unit, amount, enforcement)| limit(&table, *unit, *amount, *enforcement));
        let scope = Scope {
            kind: ScopeKind::VirtualKey,
            entity: "demo".into(),
            limits: limits.collect(),
        };
        let key = VirtualKey {
            scope: Some(Arc::new(scope)),
            ..fixture::key("demo")
        };
        let snapshot = Snapshot::new(1, fixture::one_model(), [key]);
        let key = Arc::clone(snapshot.key_named("demo").expect("it was just put there"));
        Self {
            table,
            snapshot,
            key,
            told: BTreeMap::new(),
        }
    }

    fn ask(&self, tokens: u64) -> Result<Admitted, Box<Rejection>> {
        let candidate = Candidate {
            model: ModelId(0),
            demand: Demand {
                tokens: Tokens(tokens).into(),
                strict_tokens: Tokens(tokens).into(),
                ..Demand::default()
            },
        };
        match admit(&self.snapshot, &self.key, None, &[candidate], NOW) {
            AdmissionDecision::Admit(admitted) => Ok(admitted),
            AdmissionDecision::Reject(rejection) => Err(Box::new(rejection)),
        }
    }

    /// Runs a request to its end; whether it was admitted.
    fn run(&self, tokens: u64) -> bool {
        let actual = ActualUsage {
            requests: 1,
            tokens: Tokens(tokens).into(),
            ..ActualUsage::default()
        };
        let admitted = self.ask(tokens);
        admitted.is_ok_and(|admitted| {
            let _ = admitted.reservation.settle(&actual, NOW);
            true
        })
    }

    fn tell(&mut self, other: &Self) {
        for counter in self.table.take_changed(100) {
            let mut held = 0;
            counter.visit_own_cells(NOW, |cell| {
                let amount = cell.used + cell.held;
                held += cell.held;
                let place = (Arc::clone(counter.text()), cell.epoch);
                let before = self.told.insert(place, amount).unwrap_or(0);
                let theirs = other.table.counter(counter.id());
                theirs.change_remote(cell.epoch, before, amount, NOW);
            });
            other.table.counter(counter.id()).set_remote_held(held);
            counter.begin_publication();
        }
    }

    fn standings(&self) -> Vec<Standing> {
        let limits = self.key.scope.iter().flat_map(|scope| &scope.limits);
        limits.map(|limit| limit.standing(NOW)).collect()
    }
}

#[test]
fn nodes_that_tell_each_other_hold_one_limit() {
    let limits = [
        (Unit::Requests, 10, Enforcement::Eventual),
        (Unit::Tokens, 1_000, Enforcement::Eventual),
        (Unit::Concurrent, 3, Enforcement::Eventual),
    ];
    let (mut one, mut two) = (Node::new(&limits), Node::new(&limits));
    let mut admitted = 0;
    for round in 0..20 {
        let node = if round % 3 == 0 { &one } else { &two };
        admitted += usize::from(node.run(10));
        one.tell(&two);
        two.tell(&one);
    }
    assert_eq!(admitted, 10);
    assert_eq!(one.standings(), two.standings());
    let standing = |node: &Node, index: usize| {
        let standing = node.standings().swap_remove(index);
        (standing.used, standing.reserved, standing.remaining)
    };
    assert_eq!(standing(&one, 0), (10, 0, 0));
    assert_eq!(standing(&one, 1), (100, 0, 900));
    assert_eq!(standing(&one, 2), (0, 0, 3));
}

#[test]
fn requests_in_flight_elsewhere_count() {
    let limits = [
        (Unit::Concurrent, 3, Enforcement::Eventual),
        (Unit::Tokens, 100, Enforcement::Eventual),
    ];
    let (mut one, two) = (Node::new(&limits), Node::new(&limits));
    let held: Vec<_> = (0..2)
        .map(|_| one.ask(30).expect("there is room"))
        .collect();
    one.tell(&two);
    let [flight, tokens] = <[Standing; 2]>::try_from(two.standings()).expect("two limits");
    assert_eq!((flight.used, flight.reserved, flight.remaining), (2, 0, 1));
    assert_eq!(
        (tokens.used, tokens.reserved, tokens.remaining),
        (0, 60, 40)
    );
    assert!(two.ask(41).is_err());
    let mine = two.ask(30).expect("there is room");
    assert!(two.ask(1).is_err());
    drop((held, mine));
    assert_eq!(two.standings()[0].remaining, 1);
}

#[test]
fn the_mode_and_its_bound_are_shown() {
    let node = Node::new(&[(Unit::Requests, 10, Enforcement::Eventual)]);
    assert_eq!(node.standings()[0].mode, LimitMode::Single);
    assert_eq!(node.standings()[0].overshoot_bound, None);
    assert!(node.run(1));
    let [counter] = <[_; 1]>::try_from(node.table.take_changed(9)).expect("one has changed");
    assert_eq!(counter.last_limit(), Some((10, Enforcement::Eventual)));
    counter.begin_publication();
    counter.set_allowance(NodeAllowance {
        quota: Some(4),
        mode: LimitMode::Share,
        overshoot_bound: Some(2),
        trigger: 2,
    });
    let standing = node.standings().remove(0);
    assert_eq!(
        (standing.mode, standing.overshoot_bound),
        (LimitMode::Share, Some(2))
    );
    assert_eq!((standing.limit, standing.remaining), (10, 3));
    assert!(node.run(1) && !node.table.take_urgent());
    assert!(node.run(1) && node.table.take_urgent());
    assert!(node.run(1) && !node.run(1));
}
