//! Who can use the result: the key for a source without any, and whether any request can succeed.

use policy::name_matches;

use super::{Grant, ImportPlan, Provider, VirtualKey};
use crate::Unusable;
use crate::source::{Notes, SourceNode};

impl ImportPlan {
    /// Returns a virtual key for all providers and tools. Tyr serves no request without a key.
    pub(crate) fn default_key(&self, notes: &mut Notes, root: &SourceNode) -> VirtualKey {
        let why = "the file has no virtual keys, so the import adds `default`; create one for each \
                   client";
        let grant = |provider: &Provider| Grant::new(&provider.name);
        VirtualKey {
            name: "default".to_owned(),
            comment: "Shared by all clients. Replace it by one key for each client.".to_owned(),
            value: notes.missing_secret(root, &["default_key"], why),
            active: true,
            grants: self.providers.iter().map(grant).collect(),
            tools: self
                .mcp_servers
                .iter()
                .map(|it| format!("{}/*", it.name))
                .collect(),
            ..VirtualKey::default()
        }
    }

    /// Returns why no request for a model or a tool can succeed.
    pub(crate) fn unusable(&self) -> Option<Unusable> {
        let mut keys = self.keys.iter().filter(|key| key.active);
        if keys.any(|key| {
            !key.tools.is_empty()
                || key.access_profile.is_some()
                || key.grants.iter().any(|it| self.serves(it))
        }) {
            None
        } else if self.models.is_empty() && self.providers.iter().all(|it| it.models.is_empty()) {
            Some(Unusable::NoModel)
        } else {
            Some(Unusable::NoAccess)
        }
    }

    /// Returns true if the grant allows a model that a credential of its provider serves.
    fn serves(&self, grant: &Grant) -> bool {
        let Some(provider) = self.providers.iter().find(|it| it.name == grant.provider) else {
            return false;
        };
        let entries = self.models.iter().filter(|it| it.provider == provider.name);
        let mut patterns = entries.map(|it| &it.name).chain(&provider.models);
        patterns.any(|pattern| {
            provider
                .keys
                .iter()
                .any(|key| match (&grant.models, &key.models) {
                    (None, None) => true,
                    (Some(names), other) | (other, Some(names)) => names.iter().any(|name| {
                        name_matches(pattern, name)
                            && other.as_ref().is_none_or(|it| it.contains(name))
                    }),
                })
        })
    }
}
