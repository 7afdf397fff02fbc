//! At an edge site: stores and applies the entities that the hub sends.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use cluster::site::{SiteConfig, SiteLimits, wire};
use cluster::{Entity, EntityWrite, Expect};
use policy::{KeyHash, ProviderId, ScopeKind};
use serde_json::Value;

use super::{Actor, EntityKind, EntityService, RecordKind};
use crate::encryption::{KeyRing, key_ids};
use crate::live::LiveConfig;

/// The kinds that only the hub changes. It also sends revocations, to which a site may add its own.
pub(super) const OF_HUB: [RecordKind; 13] = [
    RecordKind::Entity(EntityKind::AccessProfile),
    RecordKind::Entity(EntityKind::Guardrail),
    RecordKind::CachePurge,
    RecordKind::Entity(EntityKind::Customer),
    RecordKind::Entity(EntityKind::Team),
    RecordKind::Entity(EntityKind::Provider),
    RecordKind::Entity(EntityKind::Model),
    RecordKind::Entity(EntityKind::VirtualKey),
    RecordKind::Entity(EntityKind::RoutingRule),
    RecordKind::Entity(EntityKind::LimitOverride),
    RecordKind::LimitReset,
    RecordKind::KeyGenerations,
    RecordKind::HubGovernance,
];

pub(super) fn is_readable(entity: &Entity, ring: &KeyRing) -> bool {
    let body = entity
        .body
        .as_deref()
        .and_then(|body| serde_json::from_str::<Value>(body).ok());
    body.is_none_or(|body| key_ids(&entity.kind, &body).iter().all(|id| ring.has(id)))
}

impl LiveConfig {
    /// Returns true if this node's own file defines the provider.
    pub fn is_provider_of_file(&self, provider: ProviderId) -> bool {
        self.entries
            .file_entity(EntityKind::Provider, &self.policy.provider(provider).name)
            .is_some()
    }
}

impl SiteConfig for EntityService {
    fn apply(
        &self,
        entities: Vec<wire::Entity>,
        is_complete: bool,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let (ring, live) = (
            self.running.lock().ring.clone(),
            self.running.live.load_full(),
        );
        let mut wanted: BTreeMap<(RecordKind, String), Option<String>> = BTreeMap::new();
        for class in OF_HUB.into_iter().filter(|_| is_complete) {
            wanted.extend(
                live.entries
                    .all_stored(class)
                    .map(|(name, _)| ((class, name.to_string()), None)),
            );
        }
        let mut revoked = Vec::new();
        for wire::Entity { kind, name, body } in entities {
            match RecordKind::from_store_word(&kind) {
                Some(RecordKind::Revocation) if body.is_none() => {}
                Some(RecordKind::Revocation) => {
                    revoked.push(KeyHash(hex::FromHex::from_hex(name)?))
                }
                Some(class) if OF_HUB.contains(&class) => drop(wanted.insert((class, name), body)),
                _ => tracing::warn!(kind, name, "ignored an entity of an unknown kind"),
            }
        }
        let hub = Actor::of_node("hub");
        for hash in revoked.into_iter().filter(|hash| !live.is_revoked(hash)) {
            let name = live.policy.key(&hash).map_or("", |key| &key.name);
            self.revoke_without_store(
                &[hash],
                &self.audit_row(&hub, "revoke", EntityKind::VirtualKey.into(), name),
            );
        }
        let mut writes = Vec::new();
        for ((class, name), body) in wanted {
            let kind = class.store_word();
            let mut body: Option<Value> = body.as_deref().map(serde_json::from_str).transpose()?;
            let mut stored = live.entries.stored(class, &name).map(|it| it.value());
            if stored
                .as_mut()
                .is_none_or(|it| ring.open_body(kind, &name, it).is_ok())
                && stored == body
            {
                continue;
            }
            if let Some(body) = &mut body {
                ring.seal_body(kind, &name, body)?;
            }
            writes.push(EntityWrite {
                kind: kind.to_owned(),
                name,
                expect: Expect::Any,
                body: body.map(|it| it.to_string()),
                changed_at: None,
            });
        }
        if let Some(store) = self
            .running
            .entity_store
            .get()
            .filter(|_| !writes.is_empty())
        {
            self.apply_remote_entities(store.write(
                &writes,
                &self.audit_row(&hub, "replace", EntityKind::Site.into(), ""),
            )?);
        }
        Ok(())
    }

    fn revision(&self) -> u64 {
        self.running.live.load().policy.revision()
    }

    fn reloaded_token(&self) -> Option<cluster::site::BearerToken> {
        self.running.site_token.load().as_deref().cloned()
    }

    fn limits(&self) -> SiteLimits {
        let live = self.running.live.load();
        let of_file = |kind, scope| {
            live.entries
                .file_entities(kind)
                .map(move |(name, _)| (scope, Arc::clone(name)))
        };
        let servers = live
            .policy
            .tool_servers()
            .map(|it| (ScopeKind::McpServer, Arc::clone(&it.name)));
        SiteLimits {
            policy: live.policy.clone(),
            local: of_file(EntityKind::Provider, ScopeKind::Provider)
                .chain(of_file(EntityKind::Model, ScopeKind::Model))
                .chain(servers)
                .collect(),
        }
    }
}
