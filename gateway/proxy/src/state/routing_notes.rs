//! Remembers why a request went where it did, for its usage record and the debug log.

use std::fmt::Display;
use std::sync::Arc;

use cluster_store::SkippedChoice;
use parking_lot::Mutex;
use policy::{ModelId, Snapshot};

/// The maximum number of skipped models in a usage record. Further ones appear only in the debug log.
const MAX_SKIPPED: usize = 16;

/// The routing rule and skipped models of a request. Only its own task uses them, so the lock is uncontended.
#[derive(Debug, Default)]
pub(crate) struct RoutingNotes(Mutex<Routing>);

#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// The name of the routing rule that selected the candidate models, if one did.
    pub(crate) rule: Option<Arc<str>>,
    pub(crate) skipped: Vec<SkippedChoice>,
}

impl RoutingNotes {
    pub(crate) fn set_rule(&self, rule: Option<Arc<str>>) {
        self.0.lock().rule = rule;
    }

    /// Notes that a model was skipped. `why` must not quote the request, because it is logged and stored.
    pub(crate) fn skip(&self, request_id: &str, choice: String, why: impl Display) {
        let why = why.to_string();
        tracing::debug!(request_id, choice, why, "a choice is skipped");
        let skipped = SkippedChoice { choice, why };
        let mut routing = self.0.lock();
        if routing.skipped.len() < MAX_SKIPPED && !routing.skipped.contains(&skipped) {
            routing.skipped.push(skipped);
        }
    }

    pub(crate) fn take(&self) -> Routing {
        std::mem::take(&mut self.0.lock())
    }
}

impl Clone for RoutingNotes {
    /// Returns empty notes, because each further call of a request is routed separately.
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Returns `provider/model`.
pub(crate) fn choice_name(policy: &Snapshot, model: ModelId) -> String {
    let model = policy.model(model);
    format!("{}/{}", policy.provider(model.provider).name, model.name)
}
