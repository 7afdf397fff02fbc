//! Bundles that a site cannot apply or store. A scripted hub stands in for one of another version.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use cluster::site::wire;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};

use super::*;
use crate::harness::command::assert_contains;
use crate::harness::conf::provider;
use crate::harness::node::readiness;

/// What the scripted hub has heard from the site.
#[derive(Default)]
struct SiteCalls {
    updates: Option<mpsc::Sender<Result<wire::Update, Status>>>,
    revision: u64,
    health: wire::Health,
}

#[derive(Clone, Default)]
struct ScriptedHub(Arc<Mutex<SiteCalls>>);

#[tonic::async_trait]
impl wire::hub_server::Hub for ScriptedHub {
    type WatchStream = ReceiverStream<Result<wire::Update, Status>>;

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (updates, stream) = mpsc::channel(4);
        let mut calls = self.0.lock().unwrap();
        calls.updates = Some(updates);
        calls.revision = request.get_ref().revision;
        Ok(Response::new(stream.into()))
    }

    async fn lease(
        &self,
        request: Request<wire::LeaseRequest>,
    ) -> Result<Response<wire::LeaseResponse>, Status> {
        Ok(Response::new(wire::LeaseResponse {
            grants: vec![wire::Grant::default(); request.get_ref().claims.len()],
            ..Default::default()
        }))
    }

    async fn report(
        &self,
        request: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::ReportResponse>, Status> {
        if let Some(health) = request.into_inner().health {
            self.0.lock().unwrap().health = health;
        }
        Ok(Response::new(wire::ReportResponse::default()))
    }

    async fn query(
        &self,
        _: Request<wire::QueryRequest>,
    ) -> Result<Response<wire::QueryResponse>, Status> {
        Err(Status::unimplemented("as in version 0.6"))
    }
}

struct Trial {
    site: Node,
    conf: Conf,
    hub: ScriptedHub,
    cloud: Upstream,
    local: Upstream,
    _runtime: Runtime,
}

fn entity(kind: &str, name: &str, mut body: Value) -> wire::Entity {
    if kind != "hub_governance" && body.is_object() && body.get("name").is_none() {
        body["name"] = name.into();
    }
    wire::Entity {
        kind: kind.to_owned(),
        name: name.to_owned(),
        body: body.is_object().then(|| body.to_string()),
    }
}

fn key_value(name: &str) -> String {
    format!("{KEY}-{name}")
}

fn key(name: &str, team: &str, mut body: Value) -> wire::Entity {
    body["sha256"] = hex::encode(policy::KeyHash::new(key_value(name).as_bytes()).0).into();
    body["team"] = team.into();
    body["providers"] = json!([{"name": "cloud"}, {"name": "local"}]);
    entity("virtual_key", name, body)
}

fn cloud_provider(name: &str, address: SocketAddr, mut body: Value) -> wire::Entity {
    body["base_url"] = format!("http://{address}/v1").into();
    body["allow_private_addresses"] = true.into();
    body["keys"] = json!([{"name": "main", "value": "credential"}]);
    entity("provider", name, body)
}

fn cloud_model(name: &str) -> wire::Entity {
    entity(
        "model",
        &format!("cloud/{name}"),
        json!({"name": name, "provider": "cloud", "price": "free"}),
    )
}

impl Trial {
    /// The site has accepted revision 1, with the keys `a` to `d` of the team `one`, and `e` of `two`.
    fn start(own_models: &str) -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let local = Upstream::chat();
        let conf = Conf {
            providers: provider("local", "openai", local.address, "none", ""),
            models: model("small", "local", "free", 100) + own_models,
            more: format!(
                "site: {{hub: 'http://{}', token: token-of-the-site-0001}}\n",
                listener.local_addr().unwrap()
            ),
            ..Conf::empty()
        };
        let hub = ScriptedHub::default();
        let server = tonic::transport::Server::builder()
            .add_service(wire::hub_server::HubServer::new(hub.clone()));
        runtime.spawn(server.serve_with_incoming(TcpIncoming::from(listener)));
        let trial = Self {
            site: Node::start(&conf),
            conf,
            hub,
            cloud: Upstream::chat(),
            local,
            _runtime: runtime,
        };
        assert_eq!(trial.send(1, trial.good_bundle()).rejection, "");
        trial
    }

    fn good_bundle(&self) -> Vec<wire::Entity> {
        let mut entities = vec![
            entity("hub_governance", "limits", json!({})),
            entity("team", "one", json!({})),
            entity("team", "two", json!({})),
            cloud_provider("cloud", self.cloud.address, json!({})),
            cloud_model("large"),
            key("e", "two", json!({})),
        ];
        entities.extend(["a", "b", "c", "d"].map(|name| key(name, "one", json!({}))));
        entities
    }

    /// Sends changes to the revision that the site has, and waits for its verdict.
    fn send(&self, revision: u64, entities: Vec<wire::Entity>) -> wire::Health {
        let terms = wire::Terms {
            name: "plant-7".to_owned(),
            offline_for_ms: 86_400_000,
            ..Default::default()
        };
        eventually("the site accepts or rejects the bundle", || {
            let mut calls = self.hub.0.lock().unwrap();
            // After a reconnection, the site may lack the update again.
            if calls.revision != revision {
                let update = wire::Update {
                    terms: Some(terms.clone()),
                    entities: entities.clone(),
                    revision,
                    base_revision: calls.revision,
                    ..Default::default()
                };
                calls.updates.as_ref()?.try_send(Ok(update)).ok()?;
                calls.revision = revision;
            }
            let health = &calls.health;
            [health.applied_revision, health.rejected_revision]
                .contains(&revision)
                .then(|| health.clone())
        })
    }

    fn await_acceptance(&self, revision: u64) {
        eventually("the site accepts the bundle", || {
            let health = &self.hub.0.lock().unwrap().health;
            (health.applied_revision == revision && health.rejection.is_empty()).then_some(())
        });
    }

    /// Runs statements on the database of the stopped site. Returns the revision that it then names.
    fn restart(&mut self, statements: &str) -> u64 {
        self.site.interrupt();
        self.execute(statements);
        *self.hub.0.lock().unwrap() = SiteCalls::default();
        self.site.start_again();
        eventually("the site connects", || {
            let calls = self.hub.0.lock().unwrap();
            calls.updates.is_some().then_some(calls.revision)
        })
    }

    fn execute(&self, statements: &str) {
        let database = rusqlite::Connection::open(self.site.folder().join("tyr.db")).unwrap();
        database.busy_timeout(WHOLE).unwrap();
        database.execute_batch(statements).unwrap();
    }

    fn status(&self, key: &str, model: &str) -> u16 {
        ask(&self.site, &key_value(key), model).status()
    }

    fn statuses(&self) -> [u16; 5] {
        ["a", "b", "c", "d", "e"].map(|key| self.status(key, "large"))
    }
}

#[test]
fn a_rejected_bundle_removes_access_and_leaves_the_rest_in_service() {
    let mut trial = Trial::start("");
    assert_eq!(trial.statuses(), [200; 5]);
    let later = || json!({"of_a_later_version": true});
    let health = trial.send(
        2,
        vec![
            cloud_provider("cloud", trial.cloud.address, later()),
            entity("virtual_key", "b", Value::Null),
            key("c", "one", later()),
            key("d", "one", json!({"guardrails": ["new"]})),
            entity(
                "guardrail",
                "new",
                json!({"type": "builtin", "detect": ["of_a_later_version"]}),
            ),
            entity("team", "two", later()),
        ],
    );
    assert_eq!((health.applied_revision, health.rejected_revision), (1, 2));
    assert_contains(&health.rejection, &["teams/two", "of_a_later_version"]);
    assert!(readiness(&trial.site).1.contains(&"entities".to_owned()));
    assert_eq!(trial.statuses(), [200, 401, 403, 403, 403]);
    assert_eq!(trial.site.admin("POST", "/api/reload").status(), 200);
    assert_eq!(trial.restart(""), 0);
    assert_eq!(trial.statuses(), [200, 401, 403, 403, 403]);
    assert_eq!(trial.send(3, trial.good_bundle()).rejection, "");
    assert_eq!(trial.statuses(), [200; 5]);

    let limits = json!({"budgets": [later()]});
    trial.send(
        4,
        vec![cloud_provider("cloud", trial.cloud.address, limits.clone())],
    );
    assert_eq!(
        [trial.status("a", "large"), trial.status("a", "small")],
        [404, 200]
    );
    trial.send(
        5,
        vec![entity(
            "hub_governance",
            "limits",
            json!({"global": limits}),
        )],
    );
    assert_eq!(trial.status("a", "small"), 503);
    let mut entities = trial.good_bundle();
    entities.push(entity(
        "guardrail",
        "all",
        json!({"type": "of_a_later_version", "global": true}),
    ));
    assert_contains(
        &trial.send(6, entities).rejection,
        &["all requests are refused", "guardrails/all"],
    );
    assert_eq!(trial.statuses(), [503; 5]);
    trial.send(7, vec![entity("guardrail", "all", Value::Null)]);
    assert_eq!(trial.statuses(), [200; 5]);
    assert_eq!(trial.restart(""), 7);
}

#[test]
fn no_name_or_stored_entity_of_the_hub_keeps_a_site_from_starting() {
    // The second entry lacks a price, which shows only once the hub sends its provider.
    let flawed = "  - {name: flawed, provider: late}\n";
    let mut trial = Trial::start(&format!(
        "  - {{name: assistant, choices: [local/small]}}\n{flawed}"
    ));
    let prompt = |text: &str| json!({"name": "greeting", "version": 1, "messages": [{"role": "system", "content": text}]});
    trial.site.made("prompts", &prompt("of the site"));
    let health = trial.send(
        2,
        vec![
            entity("model", "small", json!({"choices": ["cloud/large"]})),
            entity("hub_prompt", "greeting@1", prompt("of the hub")),
            cloud_model("assistant"),
            cloud_model("local/small"),
        ],
    );
    assert_eq!(health.rejection, "");
    assert_contains(
        &health.warnings.join("\n"),
        &["the hub's model 'small'", "the hub's prompt 'greeting@1'"],
    );
    for model in ["small", "assistant", "local/small", "cloud/assistant"] {
        let request = request(&key_value("a"), model, 1).header("x-tyr-prompt", "greeting@1");
        assert_eq!(trial.site.ask(&request).status(), 200, "{model}");
    }
    assert_eq!((trial.local.count(), trial.cloud.count()), (3, 1));
    assert_contains(&trial.cloud.seen()[0].json().to_string(), &["of the site"]);

    let health = trial.send(
        3,
        vec![cloud_provider("late", trial.cloud.address, json!({}))],
    );
    assert_contains(
        &health.rejection,
        &["provider 'late'", "`price` is missing"],
    );
    assert_eq!(trial.statuses(), [200; 5]);
    trial.conf.models = trial.conf.models.replace(flawed, "");
    trial.site.write_conf(&trial.conf);
    trial.await_acceptance(3);

    // Version 0.3.0 stored whatever it received, and does not update the revision after a rollback.
    assert_eq!(trial.restart("DELETE FROM entity WHERE name = 'd'"), 0);
    trial.restart(r#"UPDATE entity SET body = '{"unknown": 1}' WHERE name IN ('two', 'late')"#);
    assert_eq!(trial.statuses(), [200, 200, 200, 401, 403]);
}

#[test]
fn a_bundle_that_cannot_be_stored_applies_and_is_stored_later() {
    let mut trial = Trial::start("");
    // Each write fails, as with a full disk.
    trial.execute("ALTER TABLE entity RENAME TO hidden");
    let health = trial.send(
        2,
        vec![
            entity("virtual_key", "b", Value::Null),
            key("c", "one", json!({"active": false})),
            key("short-lived", "one", json!({})),
            entity("team", "two", json!({"providers": [{"name": "local"}]})),
        ],
    );
    assert_eq!(health.applied_revision, 1);
    assert_contains(&health.rejection, &["cannot store the bundle"]);
    // The value of `d` moves to a key whose name sorts before it.
    let renamed = wire::Entity {
        name: "aa".to_owned(),
        ..key("d", "one", json!({"name": "aa"}))
    };
    trial.send(
        3,
        vec![
            entity("virtual_key", "short-lived", Value::Null),
            entity("virtual_key", "d", Value::Null),
            renamed,
        ],
    );
    assert_eq!(trial.statuses(), [200, 401, 403, 200, 403]);

    trial.execute("ALTER TABLE hidden RENAME TO entity");
    trial.await_acceptance(3);
    assert_eq!(trial.restart(""), 3);
    assert_eq!(trial.statuses(), [200, 401, 403, 200, 403]);
}
