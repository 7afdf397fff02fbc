//! The requests that a run serves: how many, of which keys, how large, and the limits they meet.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use policy::{
    BaseConfig, Counter, CounterId, CounterTable, Enforcement, Limit, LimitCounter, LimitQueue,
    LimitSource, OnTight, Scope, ScopeKind, Snapshot, Team, Timestamp, Unit, VirtualKey,
    WindowKind,
};

use super::rng::SimRng;
use crate::testing::fixture;

/// The load of a whole cluster.
#[derive(Clone, Debug)]
pub(super) struct Load {
    /// Requests a second, of all nodes.
    pub(super) rate: f64,
    /// Virtual keys; the first ones are asked for most.
    pub(super) keys: usize,
    /// Whether all keys are asked for equally often.
    pub(super) evenly: bool,
    /// Limits, each on one counter.
    pub(super) limits: Vec<LimitSpec>,
    /// Mean time that a request is open.
    pub(super) open_for: Duration,
    /// Part of the requests that end without having used anything.
    pub(super) failing: f64,
    /// Whether the first node gets as many requests as all others together.
    pub(super) skewed: bool,
    /// How many nodes get requests; `usize::MAX`: all.
    pub(super) busy: usize,
    /// If there are any, all limits are fair, and each key has a team of its own with this weight.
    pub(super) fair_weights: Vec<u32>,
}

/// One limit.
#[derive(Clone, Debug)]
pub(super) struct LimitSpec {
    pub(super) of: LimitOwner,
    pub(super) unit: Unit,
    pub(super) every: &'static str,
    pub(super) window: WindowKind,
    pub(super) amount: u64,
    pub(super) enforcement: Enforcement,
}

/// Who has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LimitOwner {
    Key(usize),
    /// The team of all keys.
    Team,
    Global,
}

/// What one request asks for and uses in the end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) key: usize,
    /// Of the prompt and the predicted answer.
    pub(super) predicted: u64,
    /// The part of that which is expected to be read from a cache.
    pub(super) cached: u64,
    /// Of the prompt and the longest answer that it may ask for: never less than what it uses.
    pub(super) most: u64,
    /// In the end; 0: it failed.
    pub(super) used: u64,
    pub(super) open_for: Duration,
}

/// Nano-dollars of one token.
pub(super) const TOKEN_COST: u64 = 2_000;

/// Mean tokens of a request.
const MEAN_TOKENS: f64 = 300.0;

/// Tokens of the longest answer.
const MOST_ANSWER: u64 = 2_000;

impl Load {
    pub(super) fn random(rng: &mut SimRng, nodes: usize) -> Self {
        let rate = *rng.pick(&[20.0, 60.0, 150.0]) + nodes as f64;
        let keys = usize::try_from(rng.between(1, 4)).unwrap_or(1);
        let over = *rng.pick(&[0.5, 2.0, 2.0, 20.0]);
        let mut limits = Vec::new();
        for key in 0..keys {
            // The first key gets a half, the next a quarter, and so on.
            let halvings = (key + 1).min(keys - 1);
            let part = 0.5_f64.powi(i32::try_from(halvings).unwrap_or(i32::MAX));
            limits.push(LimitSpec::requests(
                LimitOwner::Key(key),
                "10s",
                rate * part * 10.0 / over,
            ));
        }
        if rng.gen_bool(0.7) {
            let over = *rng.pick(&[0.5, 1.5, 4.0]);
            let amount = rate * MEAN_TOKENS * 20.0 / over;
            limits.push(LimitSpec {
                of: LimitOwner::Team,
                unit: Unit::Tokens,
                every: "20s",
                window: WindowKind::Sliding,
                amount: amount as u64,
                enforcement: Enforcement::Eventual,
            });
        }
        limits.push(LimitSpec {
            of: LimitOwner::Global,
            unit: Unit::Usd,
            every: "1h",
            window: WindowKind::Fixed,
            amount: (rate * MEAN_TOKENS * rng.pick(&[10.0, 40.0, 400.0])) as u64 * TOKEN_COST,
            enforcement: Enforcement::Eventual,
        });
        if rng.gen_bool(0.4) {
            limits.push(LimitSpec {
                of: LimitOwner::Team,
                unit: Unit::Concurrent,
                every: "",
                window: WindowKind::Sliding,
                amount: (rate * 0.5) as u64 + 1,
                enforcement: Enforcement::Eventual,
            });
        }
        let open_for = *rng.pick(&[
            Duration::from_millis(100),
            Duration::from_millis(600),
            Duration::from_secs(3),
        ]);
        let skewed = rng.gen_bool(0.25);
        if rng.gen_bool(0.4) {
            limits.extend(strict_limits(rng, rate, nodes));
        }
        Self {
            rate,
            keys,
            evenly: false,
            limits,
            open_for,
            failing: 0.05,
            skewed,
            fair_weights: Vec::new(),
            busy: usize::MAX,
        }
    }

    /// Strict limits only, which some of the nodes use up early, late or never.
    pub(super) fn strict(rng: &mut SimRng, nodes: usize) -> Self {
        let rate = *rng.pick(&[30.0, 100.0]);
        Self {
            rate,
            keys: 1,
            evenly: true,
            limits: strict_limits(rng, rate, nodes),
            open_for: *rng.pick(&[Duration::from_millis(100), Duration::from_secs(2)]),
            failing: 0.05,
            skewed: false,
            fair_weights: Vec::new(),
            busy: rng.index(nodes) + 1,
        }
    }

    /// Strict limits per day and a shorter one. The day's may be used up, on any of the nodes.
    pub(super) fn strict_long(rng: &mut SimRng, nodes: usize) -> Self {
        let mut load = Self::strict(rng, nodes);
        let requests = load.rate * rng.pick(&[15.0, 40.0, 90.0]);
        let money = requests * (MEAN_TOKENS + MOST_ANSWER as f64);
        for (limit, amount) in load
            .limits
            .iter_mut()
            .zip([money * TOKEN_COST as f64, requests])
        {
            limit.every = "1d";
            limit.window = WindowKind::Fixed;
            limit.amount = amount as u64;
        }
        load
    }

    /// The next request.
    pub(super) fn request(&self, rng: &mut SimRng) -> Request {
        let mut key = 0;
        while key + 1 < self.keys && rng.gen_bool(0.5) {
            key += 1;
        }
        if self.evenly {
            key = rng.index(self.keys);
        }
        let size = |rng: &mut SimRng| {
            let tokens = rng.exponential(Duration::from_secs(1)).as_secs_f64() * MEAN_TOKENS;
            (tokens as u64).clamp(10, 4_000)
        };
        let (prompt, predicted, used) = (size(rng) / 2, size(rng) / 2, size(rng) / 2);
        let failed = rng.gen_bool(self.failing);
        Request {
            key,
            predicted: prompt + predicted,
            cached: 0,
            most: prompt + MOST_ANSWER,
            used: if failed { 0 } else { prompt + used },
            open_for: rng.exponential(self.open_for).min(self.open_for * 6),
        }
    }

    /// The node that the next request goes to.
    pub(super) fn node(&self, nodes: usize, rng: &mut SimRng) -> usize {
        if self.skewed && rng.gen_bool(0.5) {
            0
        } else {
            rng.index(nodes.min(self.busy))
        }
    }
}

impl LimitSpec {
    pub(super) fn requests(of: LimitOwner, every: &'static str, amount: f64) -> Self {
        Self {
            of,
            unit: Unit::Requests,
            every,
            window: WindowKind::Sliding,
            amount: (amount as u64).max(2),
            enforcement: Enforcement::Eventual,
        }
    }

    pub(super) fn is_strict(&self) -> bool {
        self.enforcement == Enforcement::Strict
    }

    pub(super) fn id(&self) -> CounterId {
        let (scope, entity): (_, Arc<str>) = match self.of {
            LimitOwner::Key(key) => (ScopeKind::VirtualKey, key_name(key)),
            LimitOwner::Team => (ScopeKind::Team, "team".into()),
            LimitOwner::Global => (ScopeKind::Global, "global".into()),
        };
        CounterId {
            scope,
            entity,
            unit: self.unit,
            period: self.every.parse().ok(),
            window: self.window,
            name: None,
            generation: 0,
        }
    }

    /// What a request holds of it.
    pub(super) fn held(&self, request: &Request) -> u64 {
        self.requested(if self.is_strict() {
            request.most
        } else {
            request.predicted
        })
    }

    /// The amount of it that is so many tokens.
    pub(super) fn requested(&self, tokens: u64) -> u64 {
        match self.unit {
            Unit::Requests | Unit::Concurrent => 1,
            Unit::Tokens => tokens,
            Unit::Usd => tokens * TOKEN_COST,
        }
    }

    pub(super) fn concerns(&self, key: usize) -> bool {
        !matches!(self.of, LimitOwner::Key(other) if other != key)
    }

    fn limit(&self, table: &Arc<CounterTable>, configured: &ConfiguredLimits) -> Limit {
        Limit {
            id: self.id(),
            amount: self.amount,
            enforcement: self.enforcement,
            models: None,
            counter: LimitCounter::new(table),
            shadow: false,
            fair: configured.are_fair,
            count: policy::TokenCount::Uncached,
            queue: configured.queue,
            on_tight: OnTight::Refuse,
            overridden: None,
        }
    }
}

/// One limit of each kind that must never be passed.
fn strict_limits(rng: &mut SimRng, rate: f64, nodes: usize) -> Vec<LimitSpec> {
    let nodes = nodes as f64;
    // No part is so small that the largest request never fits.
    let money = (rate * MEAN_TOKENS * rng.pick(&[5.0, 30.0])).max(nodes * 6_000.0);
    let requests = rate * rng.pick(&[3.0, 12.0]);
    let strict = |of, unit, every, window, amount: f64| LimitSpec {
        of,
        unit,
        every,
        window,
        amount: (amount as u64).max(2),
        enforcement: Enforcement::Strict,
    };
    vec![
        strict(
            LimitOwner::Team,
            Unit::Usd,
            "1h",
            WindowKind::Fixed,
            money * TOKEN_COST as f64,
        ),
        strict(
            LimitOwner::Global,
            Unit::Requests,
            "15s",
            WindowKind::Sliding,
            requests,
        ),
        strict(
            LimitOwner::Global,
            Unit::Concurrent,
            "",
            WindowKind::Sliding,
            rate * 2.0 + nodes,
        ),
    ]
}

fn key_name(key: usize) -> Arc<str> {
    format!("key-{key}").into()
}

/// The configuration of a node, with the keys and the counter of each limit.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) snapshot: Snapshot,
    pub(super) keys: Vec<Arc<VirtualKey>>,
    /// In the order of `Load::limits`.
    pub(super) counters: Vec<Arc<Counter>>,
    /// In the same order.
    pub(super) limits: Vec<Limit>,
    configured: ConfiguredLimits,
}

/// The limits of a process, for its cluster code.
#[derive(Clone, Debug)]
struct ConfiguredLimits {
    specs: Arc<Mutex<Vec<LimitSpec>>>,
    table: Weak<CounterTable>,
    are_fair: bool,
    queue: Option<LimitQueue>,
}

impl LimitSource for ConfiguredLimits {
    fn limit(&self, id: &CounterId, _: Timestamp) -> Option<Limit> {
        let specs = self.specs.lock().expect("a run has one thread");
        let spec = specs.iter().find(|spec| spec.id() == *id)?;
        Some(spec.limit(&self.table.upgrade()?, self))
    }
}

impl Gateway {
    pub(super) fn new(load: &Load, queue_timeout: Duration, table: &Arc<CounterTable>) -> Self {
        let configured = ConfiguredLimits {
            specs: Arc::default(),
            table: Arc::downgrade(table),
            are_fair: !load.fair_weights.is_empty(),
            queue: (!queue_timeout.is_zero()).then(|| LimitQueue::new(u32::MAX, queue_timeout)),
        };
        table.set_limit_source(Box::new(configured.clone()));
        Self::build(load, table, configured)
    }

    /// Applies a changed configuration.
    pub(super) fn reload(&mut self, load: &Load, table: &Arc<CounterTable>) {
        *self = Self::build(load, table, self.configured.clone());
    }

    fn build(load: &Load, table: &Arc<CounterTable>, configured: ConfiguredLimits) -> Self {
        configured
            .specs
            .lock()
            .expect("a run has one thread")
            .clone_from(&load.limits);
        let counters: Vec<_> = load
            .limits
            .iter()
            .map(|spec| table.counter(&spec.id()))
            .collect();
        let scope = |of: LimitOwner, kind, entity: &str| {
            let specs = load.limits.iter().filter(|spec| spec.of == of);
            let limits: Vec<_> = specs.map(|spec| spec.limit(table, &configured)).collect();
            Some(Arc::new(Scope {
                kind,
                entity: entity.into(),
                limits,
            }))
        };
        let limits = load
            .limits
            .iter()
            .map(|spec| spec.limit(table, &configured))
            .collect();
        let mut parts = BaseConfig {
            providers: vec![fixture::provider()],
            models: vec![fixture::model()],
            teams: vec![Team {
                models: Default::default(),
                name: "team".into(),
                customer: None,
                weight: 1,
                scope: scope(LimitOwner::Team, ScopeKind::Team, "team"),
                tools: None,
            }],
            global: scope(LimitOwner::Global, ScopeKind::Global, "global"),
            ..BaseConfig::default()
        };
        let mut weights = load.fair_weights.clone();
        // Keys share a team only for the sake of its limits.
        if weights.is_empty() && load.limits.iter().all(|spec| spec.of != LimitOwner::Team) {
            weights = vec![1; load.keys];
        }
        for (key, weight) in weights.iter().enumerate() {
            let team = Team {
                name: key_name(key),
                weight: *weight,
                ..parts.teams[0].clone()
            };
            parts.teams.push(team);
        }
        // One more than requests come for: that of a probe.
        let keys = (0..=load.keys).map(|key| {
            let name = key_name(key);
            let team = if key < weights.len() { &*name } else { "team" };
            virtual_key(
                &name,
                team,
                scope(LimitOwner::Key(key), ScopeKind::VirtualKey, &name),
            )
        });
        let snapshot = Snapshot::new(1, parts, keys);
        let named = |key| {
            snapshot
                .key_named(&key_name(key))
                .expect("it was just put there")
        };
        Self {
            keys: (0..=load.keys).map(|key| Arc::clone(named(key))).collect(),
            snapshot,
            limits,
            counters,
            configured,
        }
    }
}

fn virtual_key(name: &Arc<str>, team: &str, scope: Option<Arc<Scope>>) -> VirtualKey {
    VirtualKey {
        team: Some(team.into()),
        scope,
        ..fixture::key(name)
    }
}
