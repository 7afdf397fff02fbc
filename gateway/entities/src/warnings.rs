//! The warnings of `tyr check` that concern one write.
//!
//! These are all warnings about the written entity, and those about other entities that the write
//! has caused. Older warnings about others are left out, because they would hide the new ones.

use serde_json::Value;

use super::{EntityKind, EntityService, body};
use gateway_config::live::LiveConfig;
use gateway_config::problem::api_place;
use gateway_config::resolve::{base_warnings, exposure_warnings, key_warnings, lint_entity};

impl EntityService {
    /// Returns the warnings about a completed write. `sent` is its body, in which secrets are still
    /// readable. Without `before`, the result has no warnings about other entities.
    pub fn warnings(
        &self,
        kind: EntityKind,
        name: &str,
        sent: &Value,
        before: Option<&LiveConfig>,
    ) -> Vec<String> {
        let Some(section) = kind.section() else {
            return Vec::new();
        };
        let place = api_place(kind.path(), name);
        let live = self.running.live.load_full();
        let mut warnings = if kind == EntityKind::VirtualKey {
            key_warnings(&live, name)
        } else {
            let state = self.running.lock();
            let now = self.running.parts.clock.now();
            let check = |config| base_warnings(&state.document, config, &state.ring, now);
            let (mut own, others): (Vec<_>, Vec<_>) = check(&*live)
                .into_iter()
                .partition(|warning| warning.file == place);
            if let Some(earlier) = before.filter(|_| !others.is_empty()).map(check) {
                own.extend(
                    others
                        .into_iter()
                        .filter(|warning| !earlier.contains(warning)),
                );
            }
            own
        };
        warnings.extend(lint_entity(
            section,
            &body::node(&place.as_path().into(), sent),
        ));
        // The checks of the base do not know the guardrails of keys.
        let mut exposures = Vec::new();
        if let Some(before) = before.filter(|_| kind != EntityKind::VirtualKey) {
            let earlier = exposure_warnings(before);
            exposures.extend(exposure_warnings(&live).into_keys().filter(|text| {
                !earlier.contains_key(text) && warnings.iter().all(|known| known.message != *text)
            }));
        }
        let texts = warnings.into_iter().map(|warning| {
            if warning.file != place {
                warning.to_string()
            } else if warning.path.is_empty() {
                warning.message
            } else {
                format!("{}: {}", warning.path, warning.message)
            }
        });
        texts.chain(exposures).collect()
    }
}
