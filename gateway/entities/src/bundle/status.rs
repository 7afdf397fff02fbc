//! At a site: explains to the hub's operator what the site has made of its bundle.
//!
//! A rejection says which entities the site cannot apply or store. Warnings say where a valid bundle
//! works differently than at the hub: the site's file replaces a part of it, or lacks something that
//! only that file can define.

use std::collections::BTreeSet;

use cluster::site::BundleStatus;
use policy::ToolPattern;

use crate::EntityKind;
use gateway_config::file::ConfigFile;
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;

/// The status travels with the site's reports, so it must stay short.
const MAX_REASONS: usize = 3;
const MAX_WARNINGS: usize = 8;
const MAX_MESSAGE_CHARS: usize = 240;

pub(super) fn bundle_status(live: &LiveConfig, own: &ConfigFile) -> BundleStatus {
    let bundle = live.entries.bundle();
    let reasons = abridged(rejection_reasons(live), MAX_REASONS);
    let mut warnings = Vec::new();
    // Before the first bundle, everything of the hub is missing.
    if live.entries.has_stored(RecordKind::HubGovernance) {
        warnings.extend(live.dangling.problems().map(ToString::to_string));
        warnings.extend(missing_definitions(live));
        warnings.extend(replaced_definitions(live, own));
    }
    BundleStatus {
        applied_revision: bundle.applied_revision,
        rejection: (!reasons.is_empty()).then(|| (bundle.received_revision, reasons.join("; "))),
        warnings: abridged(warnings, MAX_WARNINGS),
    }
}

fn abridged(messages: Vec<String>, max: usize) -> Vec<String> {
    let omitted = messages.len().saturating_sub(max);
    let shown = messages.into_iter().take(max).map(|mut message| {
        if let Some((end, _)) = message.char_indices().nth(MAX_MESSAGE_CHARS) {
            message.replace_range(end.., "…");
        }
        message
    });
    shown
        .chain((omitted > 0).then(|| format!("and {omitted} more")))
        .collect()
}

fn rejection_reasons(live: &LiveConfig) -> Vec<String> {
    let bundle = live.entries.bundle();
    let mut reasons = Vec::new();
    if let Some(reason) = &bundle.refusal {
        reasons.push(format!("all requests are refused: {reason}"));
    }
    if let Some(error) = &bundle.store_error {
        reasons.push(format!(
            "cannot store the bundle, so a restart would undo it: {error}"
        ));
    }
    let excluded = bundle.excluded.values();
    reasons.extend(
        excluded
            .filter(|reason| bundle.refusal.as_ref() != Some(reason))
            .cloned(),
    );
    reasons.extend(bundle.deferred.values().map(|entity| entity.reason.clone()));
    for (kind, name) in &bundle.unknown {
        reasons.push(format!(
            "{kind} '{name}': this version of Tyr does not know the kind"
        ));
    }
    reasons.extend(live.unresolved.values().map(ToString::to_string));
    reasons
}

fn missing_definitions(live: &LiveConfig) -> Vec<String> {
    let expected_providers = &live.entries.bundle().settings.expected_providers;
    let mut missing = BTreeSet::new();
    for key in live.policy.keys() {
        for provider in key.grants.iter().map(|grant| &*grant.provider) {
            if expected_providers.contains(provider)
                && live.policy.provider_named(provider).is_none()
            {
                missing.insert((EntityKind::Provider, provider.to_owned()));
            }
        }
        let Some(tools) = &key.tools else { continue };
        for server in tools.tools.iter().filter_map(ToolPattern::server) {
            if live.policy.tool_server(server).is_none() {
                missing.insert((EntityKind::McpServer, server.to_owned()));
            }
        }
        for group in &tools.groups {
            if &**group != "*" && !live.mcp.tool_groups.contains_key(&**group) {
                missing.insert((EntityKind::McpToolGroup, group.to_string()));
            }
        }
    }
    let mut warnings: Vec<_> = missing
        .iter()
        .map(|(kind, name)| format!("keys use the {kind} '{name}', which the site does not define"))
        .collect();
    if live.policy.users().is_some() && !live.users.can_identify() {
        warnings.push(
            "no client can identify an end user: set `trusted_from` or `jwt` in `governance.users`"
                .to_owned(),
        );
    }
    warnings
}

fn replaced_definitions(live: &LiveConfig, own: &ConfigFile) -> Vec<String> {
    let mut warnings = Vec::new();
    if own.catalogue.is_some() {
        warnings.push("the site's own `catalogue` replaces the hub's prices".to_owned());
    } else if !live.entries.has_stored(RecordKind::HubSettings) {
        warnings.push("the site has no prices from its hub, and uses the built-in list".to_owned());
    }
    let site_local_providers = &live.entries.bundle().settings.site_local_providers;
    let kinds = EntityKind::ALL.into_iter();
    for kind in kinds.filter(|kind| kind.is_base() && kind.is_sent_to_sites()) {
        for (name, _) in live.entries.all_stored(kind.kind_in_bundle()) {
            // That is how a site gives its own server another address.
            let is_expected =
                kind == EntityKind::Provider && site_local_providers.contains(&**name);
            if !is_expected && live.entries.is_replaced_at_site(own, kind, name) {
                warnings.push(format!(
                    "the site's own definition replaces the hub's {kind} '{name}'"
                ));
            }
        }
    }
    warnings
}
