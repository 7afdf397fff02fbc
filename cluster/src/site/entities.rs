//! The configuration that a hub gives to one site.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use proto::site as wire;

/// JSON bodies by kind and name. Credentials are in plain text.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SiteEntities(pub BTreeMap<(&'static str, Arc<str>), Arc<str>>);

impl SiteEntities {
    /// Returns the entities that differ from those of `before`, and the removed ones without a body.
    #[must_use]
    pub fn changes_since(&self, before: &Self) -> Vec<wire::Entity> {
        if std::ptr::eq(self, before) {
            return Vec::new();
        }
        let removed = before
            .0
            .keys()
            .filter(|key| !self.0.contains_key(*key))
            .map(|key| (key, None));
        let changed = self
            .0
            .iter()
            .filter(|(key, body)| before.0.get(*key) != Some(body))
            .map(|(key, body)| (key, Some(body.to_string())));
        removed
            .chain(changed)
            .map(|((kind, name), body)| wire::Entity {
                kind: (*kind).to_owned(),
                name: name.to_string(),
                body,
            })
            .collect()
    }

    pub(crate) fn names_of(&self, kind: &str) -> impl Iterator<Item = &str> {
        self.0
            .keys()
            .filter(move |key| key.0 == kind)
            .map(|(_, name)| &**name)
    }
}

impl fmt::Debug for SiteEntities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SiteEntities({} entities)", self.0.len())
    }
}
