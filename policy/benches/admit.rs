//! What judging a request costs: the walk over all its limits, holding and
//! giving back, and holding and settling; on a node alone, and on one of
//! several, where each counter holds what others have.
//!
//! `cargo bench -p policy --bench admit`

use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;

use criterion::{BatchSize, Criterion, criterion_group, criterion_main};
use policy::{
    ActualUsage, AdmissionDecision, Admitted, BaseConfig, Candidate, Counter, CounterId,
    CounterTable, Customer, Demand, Enforcement, Limit, LimitCounter, LimitMode, Model, ModelId,
    NanoUsd, NodeAllowance, OnTight, PerMillion, Period, Provider, Scope, ScopeKind, Snapshot,
    Team, Timestamp, Tokens, Unit, VirtualKey, WindowKind, admit,
};

#[path = "../tests/fixture/mod.rs"]
#[allow(dead_code, reason = "other benchmarks and tests use the rest")]
mod fixture;

const NOW: Timestamp = Timestamp(1_795_380_200_000);

/// Whether other nodes have to do with the counters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nodes {
    One,
    Several,
}

impl Nodes {
    fn table(self) -> Arc<CounterTable> {
        match self {
            Self::One => Arc::new(CounterTable::new()),
            Self::Several => Arc::new(CounterTable::tracking()),
        }
    }

    /// What others have in three sub-windows, and how far this node may go.
    fn share(self, counter: &Counter) {
        if self == Self::One {
            return;
        }
        let epoch = counter.id().epoch(NOW);
        for epoch in epoch - 2..=epoch {
            counter.change_remote(epoch, 0, 1_000, NOW);
        }
        counter.set_allowance(NodeAllowance {
            quota: None,
            mode: LimitMode::Live,
            overshoot_bound: Some(10),
            trigger: 1 << 30,
        });
    }
}

/// A scope with its first `count` limits: requests and tokens a minute, slid.
fn scope(
    table: &Arc<CounterTable>,
    nodes: Nodes,
    kind: ScopeKind,
    entity: &str,
    left: &mut usize,
) -> Option<Arc<Scope>> {
    let limits: Vec<Limit> = [Unit::Requests, Unit::Tokens]
        .into_iter()
        .take(*left)
        .map(|unit| {
            let id = CounterId {
                scope: kind,
                entity: entity.into(),
                unit,
                period: Some(Period::Fixed(Duration::from_secs(60))),
                window: WindowKind::Sliding,
                name: None,
                generation: 0,
            };
            nodes.share(&table.counter(&id));
            Limit {
                amount: 1 << 39,
                enforcement: Enforcement::Eventual,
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
        })
        .collect();
    *left -= limits.len();
    (!limits.is_empty()).then(|| {
        Arc::new(Scope {
            kind,
            entity: entity.into(),
            limits,
        })
    })
}

/// A gateway where each request of its key meets `limits` limits, two at each
/// level from the key on.
fn snapshot(nodes: Nodes, mut limits: usize) -> (Snapshot, Arc<VirtualKey>) {
    let table = nodes.table();
    let mut next = |kind, entity: &str| scope(&table, nodes, kind, entity, &mut limits);
    let key = VirtualKey {
        team: Some("red".into()),
        scope: next(ScopeKind::VirtualKey, "demo"),
        ..fixture::key("demo")
    };
    let parts = BaseConfig {
        teams: vec![Team {
            models: Default::default(),
            name: "red".into(),
            customer: Some("acme".into()),
            weight: 1,
            scope: next(ScopeKind::Team, "red"),
            tools: None,
        }],
        customers: vec![Customer {
            models: Default::default(),
            name: "acme".into(),
            scope: next(ScopeKind::Customer, "acme"),
            tools: None,
        }],
        providers: vec![Provider {
            scope: next(ScopeKind::Provider, "openai"),
            ..fixture::provider()
        }],
        models: vec![Model {
            scope: next(ScopeKind::Model, "openai/gpt"),
            ..fixture::model()
        }],
        ..BaseConfig::default()
    };
    let snapshot = Snapshot::new(1, parts, [key]);
    let key = Arc::clone(snapshot.key_named("demo").expect("it was just put there"));
    (snapshot, key)
}

fn admitted(verdict: AdmissionDecision) -> Admitted {
    match verdict {
        AdmissionDecision::Admit(admitted) => admitted,
        AdmissionDecision::Reject(rejection) => panic!("refused: {rejection}"),
    }
}

fn walk(criterion: &mut Criterion) {
    let candidate = Candidate {
        model: ModelId(0),
        demand: Demand {
            tokens: Tokens(150).into(),
            cost: NanoUsd(1_500),
            output_price: PerMillion(10),
            ..Demand::default()
        },
    };
    let actual = ActualUsage {
        requests: 1,
        tokens: Tokens(120).into(),
        cost: NanoUsd(1_200),
    };
    for (nodes, limits, among) in [
        (Nodes::One, 0, ""),
        (Nodes::One, 5, ""),
        (Nodes::One, 10, ""),
        (Nodes::Several, 5, " among nodes"),
        (Nodes::Several, 10, " among nodes"),
    ] {
        let (snapshot, key) = snapshot(nodes, limits);
        let ask = || {
            let candidates = std::slice::from_ref(black_box(&candidate));
            admitted(admit(&snapshot, &key, None, candidates, NOW)).reservation
        };
        assert_eq!(ask().all_standings(NOW).len(), limits);
        criterion.bench_function(
            &format!("admit and release, {limits} limits{among}"),
            |bench| {
                bench.iter(|| drop(black_box(ask())));
            },
        );
        criterion.bench_function(
            &format!("admit and settle, {limits} limits{among}"),
            |bench| {
                bench.iter(|| black_box(ask().settle(&actual, NOW)));
            },
        );
        criterion.bench_function(&format!("admit alone, {limits} limits{among}"), |bench| {
            bench.iter_batched(|| (), |()| ask(), BatchSize::SmallInput);
        });
    }
}

criterion_group!(benches, walk);
criterion_main!(benches);
