//! Withholds models from keys that have a grant for them: by a pause, or by reserving them for some teams.

use std::sync::Arc;

use super::Snapshot;
use crate::model::{Model, ModelId};
use crate::name_pattern::{name_matches, undated};
use crate::time::Timestamp;
use crate::virtual_key::VirtualKey;

/// A provider, or one of its models, that gets no new requests for a time.
#[derive(Clone, Debug)]
pub struct Pause {
    pub provider: Arc<str>,
    /// The paused model; `None` pauses all models of the provider.
    pub model: Option<Arc<str>>,
    pub until: Timestamp,
}

/// Models that only the keys of some teams may use.
#[derive(Clone, Debug)]
pub struct ReservedModels {
    /// A model name, in which `*` stands for any text.
    pub pattern: Arc<str>,
    pub teams: Vec<Arc<str>>,
}

impl Snapshot {
    /// Returns true if a model or its provider is paused.
    #[must_use]
    pub fn is_paused(&self, id: ModelId, now: Timestamp) -> bool {
        self.base.pauses.iter().any(|pause| {
            let model = self.model(id);
            now < pause.until
                && pause.provider == self.provider(model.provider).name
                && pause
                    .model
                    .as_ref()
                    .is_none_or(|name| *name == model.name || *name == model.upstream_name)
        })
    }

    /// The pauses, including those that have ended.
    #[must_use]
    pub fn pauses(&self) -> &[Pause] {
        &self.base.pauses
    }

    /// Returns true if a model of this name is reserved for other teams than the key's.
    #[must_use]
    pub fn is_reserved(&self, key: &VirtualKey, name: &str) -> bool {
        self.base.reserved.iter().any(|reserved| {
            [name, undated(name)]
                .iter()
                .any(|name| name_matches(&reserved.pattern, name))
                && key
                    .team
                    .as_ref()
                    .is_none_or(|team| !reserved.teams.contains(team))
        })
    }

    /// Like `is_reserved`, but checks every name of the model, so that renaming it does not bypass the
    /// reservation.
    pub(super) fn is_model_reserved(&self, key: &VirtualKey, model: &Model) -> bool {
        !self.base.reserved.is_empty()
            && [&model.name, &model.upstream_name, &model.identity]
                .iter()
                .any(|name| self.is_reserved(key, name))
    }
}
