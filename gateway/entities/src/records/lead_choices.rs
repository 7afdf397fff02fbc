//! Remembers which guardrails of a key the lead of its team has chosen.
//!
//! A lead may name any guardrail, because that only restricts the key. But edge sites receive the
//! guardrails of their keys, and a lead must not be able to have a secret of another team sent there.

use std::sync::Arc;

use policy::VirtualKey;
use serde::{Deserialize, Serialize};

use super::RecordWrite;
use crate::write::PendingChange;
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;

#[derive(Default, PartialEq, Deserialize, Serialize)]
struct LeadChoices {
    guardrails: Vec<String>,
    /// True if a lead has chosen the access profile, and with it the profile's guardrails.
    access_profile: bool,
}

impl LeadChoices {
    fn of(live: &LiveConfig, key: &str) -> Self {
        live.entries
            .record(RecordKind::LeadChoices, key)
            .unwrap_or_default()
    }

    fn has_guardrail(&self, name: &str) -> bool {
        self.guardrails.iter().any(|chosen| chosen == name)
    }
}

fn own_guardrails(key: &VirtualKey) -> &[Arc<str>] {
    key.options
        .as_ref()
        .map_or(&[], |options| &options.content.guardrails)
}

/// Returns the change of the record that goes with a change of its key.
pub(super) fn after(
    live: &LiveConfig,
    next: &LiveConfig,
    step: &PendingChange<'_>,
) -> Option<RecordWrite> {
    let earlier = LeadChoices::of(live, step.name);
    let mut choices = LeadChoices::default();
    if let Some(key) = next.policy.seen_key(step.name) {
        // Another team has other sites, so whoever moves a key chooses all its settings anew.
        let before = live
            .policy
            .seen_key(step.name)
            .filter(|before| before.team == key.team);
        for name in own_guardrails(&key) {
            let is_kept = before
                .as_ref()
                .is_some_and(|before| own_guardrails(before).contains(name));
            if earlier.has_guardrail(name) || step.actor.is_lead && !is_kept {
                choices.guardrails.push(name.to_string());
            }
        }
        choices.access_profile =
            if before.is_some_and(|before| before.access_profile() == key.access_profile()) {
                earlier.access_profile
            } else {
                step.actor.is_lead && key.access_profile().is_some()
            };
    }
    if choices == earlier {
        None
    } else if choices == LeadChoices::default() {
        Some(RecordWrite::delete(RecordKind::LeadChoices, step.name))
    } else {
        Some(RecordWrite::put(
            RecordKind::LeadChoices,
            step.name,
            &choices,
        ))
    }
}

/// Returns true if one of the key's guardrails applies to it only because a lead has chosen it.
pub(crate) fn is_chosen_by_lead(live: &LiveConfig, key: &VirtualKey, guardrail: &Arc<str>) -> bool {
    let choices = LeadChoices::of(live, &key.name);
    let profile = key.access_profile().filter(|_| !choices.access_profile);
    let is_inherited = live
        .content_settings_of_owners(key)
        .chain(profile.and_then(|name| live.content.profiles.get(name)))
        .any(|settings| settings.guardrails.contains(guardrail));
    !is_inherited && (choices.has_guardrail(guardrail) || !own_guardrails(key).contains(guardrail))
}
