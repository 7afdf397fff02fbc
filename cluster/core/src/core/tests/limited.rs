//! A key with one limit, as the request path has it.

use std::sync::Arc;

use policy::{
    AdmissionDecision, Candidate, CounterId, CounterTable, Demand, Enforcement, Limit,
    LimitCounter, ModelId, OnTight, Scope, ScopeKind, Snapshot, Timestamp, VirtualKey, admit,
};

use crate::testing::fixture;

/// The configuration that admission uses.
pub(super) struct Limited {
    snapshot: Snapshot,
}

impl Limited {
    /// `amount` of the counter `text`, which is of the key `a`.
    pub(super) fn new(
        table: &Arc<CounterTable>,
        text: &str,
        amount: u64,
        how: Enforcement,
    ) -> Self {
        let id: CounterId = text.parse().expect("a counter");
        let limit = Limit {
            models: None,
            counter: LimitCounter::new(table),
            id,
            amount,
            enforcement: how,
            shadow: false,
            fair: false,
            count: policy::TokenCount::Uncached,
            queue: None,
            on_tight: OnTight::Refuse,
            overridden: None,
        };
        let key = VirtualKey {
            scope: Some(Arc::new(Scope {
                kind: ScopeKind::VirtualKey,
                entity: "a".into(),
                limits: vec![limit],
            })),
            ..fixture::key("a")
        };
        Self {
            snapshot: Snapshot::new(1, fixture::one_model(), [key]),
        }
    }

    fn ask(&self, now: Timestamp) -> AdmissionDecision {
        let key = self.snapshot.key_named("a").expect("the only key");
        let one = Candidate {
            model: ModelId(0),
            demand: Demand::default(),
        };
        admit(&self.snapshot, key, None, &[one], now)
    }

    /// The text of a refusal; `None`: a request is admitted.
    pub(super) fn refusal(&self, now: Timestamp) -> Option<String> {
        match self.ask(now) {
            AdmissionDecision::Admit(_) => None,
            AdmissionDecision::Reject(rejection) => Some(rejection.to_string()),
        }
    }

    /// Returns how many of `asked` requests are admitted. Each one ends at once.
    pub(super) fn admitted(&self, asked: u64, now: Timestamp) -> u64 {
        let admitted = (0..asked).filter(|_| match self.ask(now) {
            AdmissionDecision::Admit(admitted) => {
                let used = policy::ActualUsage {
                    requests: 1,
                    ..policy::ActualUsage::default()
                };
                drop(admitted.reservation.settle(&used, now));
                true
            }
            _ => false,
        });
        admitted.count() as u64
    }
}
