//! Messages between a hub and its sites. The first byte of an input names the message.
//!
//! | byte | the rest |
//! |---|---|
//! | `R`, `L` | `ReportRequest` and `LeaseRequest`, as Protobuf |
//! | `U`, `G` | `Update` and `LeaseResponse`, as Protobuf |
//! | `r` | one usage record of a report |
//! | `b` | a bundle, with `KIND NAME BODY` on each line. An empty line begins an update of it |
//!
//! The last two are text, because most mutations of a string in Protobuf only break its length.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use cluster::site::{BundleUpdate, SiteConfig, decompress_entities, wire};
use cluster::{Change, Entity, EntityWrite, Persisted, hub, site};
use cluster_store::audit::AuditKey;
use cluster_store::{StoreError, WriteError};
use gateway_entities::InitialConfig;
use gateway_entities::EntityStore;
use proto::Message;

use crate::fixtures::{self, DIRECTORY, LIMITS, NOW};

const SITE_FILE: &str = "
version: 1
server: {data_dir: no-such-directory}
site: {hub: https://hub.example, token: the-token-of-this-site}
providers: [{name: local, kind: openai, base_url: https://local.example, keys: [{value: sk-l}]}]
models: [{name: small, provider: local, price: free}]
";

pub fn check(bytes: &[u8]) {
    let Some((message, bytes)) = bytes.split_first() else {
        return;
    };
    let policy = &LIMITS.policy;
    match message {
        b'R' => decode(bytes, |request| hub::fuzzing::report(request, policy, NOW)),
        b'L' => decode(bytes, |request: wire::LeaseRequest| {
            hub::fuzzing::lease(&request, policy, NOW)
        }),
        b'U' => decode(bytes, check_update),
        b'G' => decode(bytes, |response: wire::LeaseResponse| {
            site::fuzzing::lease_response(&response, &LIMITS, NOW)
        }),
        b'r' => {
            let request = wire::ReportRequest {
                records: vec![String::from_utf8_lossy(bytes).into_owned()],
                ..wire::ReportRequest::default()
            };
            hub::fuzzing::report(request, policy, NOW);
        }
        b'b' => check_bundle(&String::from_utf8_lossy(bytes)),
        _ => {}
    }
}

fn decode<M: Message + Default>(bytes: &[u8], check: impl FnOnce(M)) {
    if let Ok(message) = M::decode(bytes) {
        check(message);
    }
}

fn check_update(update: wire::Update) {
    let mut entities = decompress_entities(&update.compressed_entities).unwrap_or_default();
    entities.extend(update.entities.iter().cloned());
    if !entities.is_empty() {
        site::fuzzing::compression(&entities);
    }
    site::fuzzing::update(update, &DIRECTORY, &LIMITS, NOW);
}

/// A site acknowledges or rejects each update, and starts whatever its store has. After a restart, it
/// serves the same as with the bundle that it has acknowledged.
fn check_bundle(text: &str) {
    let store = Arc::new(MemoryStore::default());
    let site = start_site(&store);
    let mut revision = 0;
    for lines in text.split("\n\n").take(3) {
        let update = BundleUpdate {
            base_revision: (revision > 0).then_some(revision),
            revision: revision + 1,
            entities: lines.lines().filter_map(entity).collect(),
        };
        revision += 1;
        SiteConfig::apply(&*site.entity_service, update).expect("the site has the base");
        site.entity_service.bundle_status(&|status| {
            let is_rejected = status.rejection.is_some();
            assert!(
                is_rejected || status.applied_revision == revision,
                "{status:?}"
            );
        });
    }
    let restarted = start_site(&store);
    site.entity_service.bundle_status(&|status| {
        if status.rejection.is_none() {
            assert_eq!(restarted.entity_service.received_revision(), revision);
            assert_eq!(served(&restarted), served(&site));
        }
    });
}

fn entity(line: &str) -> Option<wire::Entity> {
    let mut parts = line.splitn(3, ' ').map(str::to_owned);
    Some(wire::Entity {
        kind: parts.next()?,
        name: parts.next()?,
        body: parts.next(),
    })
}

fn start_site(store: &Arc<MemoryStore>) -> InitialConfig {
    let site = fixtures::start(SITE_FILE);
    let stored = store.entities().values().cloned().collect();
    site.entity_service
        .open(store.clone(), stored, None)
        .expect("a site starts whatever its store has");
    site
}

/// Returns the names of the keys, providers, models and limits.
fn served(site: &InitialConfig) -> Vec<String> {
    let live = site.live.load();
    let policy = &live.policy;
    let mut names = Vec::new();
    names.extend(
        policy
            .providers()
            .iter()
            .map(|provider| provider.name.to_string()),
    );
    names.extend(policy.models().iter().map(|model| model.name.to_string()));
    let keys: Vec<_> = policy.keys().collect();
    names.extend(keys.iter().map(|key| key.name.to_string()));
    let scopes = policy
        .base_scopes()
        .chain(keys.iter().flat_map(|key| key.scopes()));
    let limits = scopes.flat_map(|scope| &scope.limits);
    names.extend(limits.map(|limit| format!("{} {}", limit.id, limit.amount_at(NOW))));
    names.sort();
    names
}

/// The entities by kind and name.
#[derive(Debug, Default)]
struct MemoryStore(Mutex<BTreeMap<(String, String), Entity>>);

impl MemoryStore {
    fn entities(&self) -> MutexGuard<'_, BTreeMap<(String, String), Entity>> {
        self.0.lock().expect("a panic ends the process")
    }
}

impl EntityStore for MemoryStore {
    fn write(&self, writes: &[EntityWrite], _: &Change) -> Result<Vec<Entity>, WriteError> {
        let revision = self.revision() + 1;
        let written = Vec::from_iter(writes.iter().map(|write| Entity {
            kind: write.kind.clone(),
            name: write.name.clone(),
            revision,
            body: write.body.as_deref().map(Into::into),
            changed_at: NOW,
        }));
        for entity in &written {
            let id = (entity.kind.clone(), entity.name.clone());
            self.entities().insert(id, entity.clone());
        }
        Ok(written)
    }

    fn revision(&self) -> u64 {
        let entities = self.entities();
        entities
            .values()
            .map(|entity| entity.revision)
            .max()
            .unwrap_or(0)
    }

    fn poll(&self) -> Result<Vec<Entity>, StoreError> {
        Ok(Vec::new())
    }

    fn revoke(&self, _: &str, _: &Change) -> Result<Persisted, WriteError> {
        Ok(Persisted(false))
    }

    fn adopt_revocation(&self, _: &str, _: &Change) {}

    fn was_deleted_at_start(&self, _: &str, _: &str) -> bool {
        false
    }

    fn record(&self, _: &Change) -> Result<(), StoreError> {
        Ok(())
    }

    fn use_audit_key(&self, _: AuditKey) {}
}
