//! Each registry, played by a server that answers in the recorded forms of the real one.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use ::http::{Request, Response};
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_stream::StreamExt;

use super::*;
use crate::testing::origin;
use crate::transport::keys::ClusterKeys;

const PATIENCE: Duration = Duration::from_secs(30);

/// What the server answers to a request that contains a text. Each answer is given once.
enum Answer {
    Json(Value),
    /// Lines of a stream that then ends.
    Lines(Vec<Value>),
    /// Lines of a stream that stays open.
    Open(Vec<Value>),
    Status(u16),
}

/// A server with scripted answers. A request without one waits for ever.
struct Registry {
    address: String,
    requests: Arc<Mutex<Vec<String>>>,
}

type Script = Arc<Mutex<VecDeque<(&'static str, Answer)>>>;

impl Registry {
    async fn start(script: Vec<(&'static str, Answer)>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let script: Script = Arc::new(Mutex::new(script.into()));
        let requests: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = Arc::clone(&requests);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let (seen, script) = (Arc::clone(&seen), Arc::clone(&script));
                let service =
                    service_fn(move |request| answer(request, seen.clone(), script.clone()));
                let connection =
                    http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                tokio::spawn(connection);
            }
        });
        Self { address, requests }
    }

    /// Waits for a request that contains `text`, and returns it.
    async fn asked(&self, text: &str) -> String {
        let asked = async {
            loop {
                let requests = self.requests.lock().unwrap().clone();
                if let Some(request) = requests.into_iter().find(|one| one.contains(text)) {
                    return request;
                }
                tokio::task::yield_now().await;
            }
        };
        let asked = tokio::time::timeout(PATIENCE, asked).await;
        asked.unwrap_or_else(|_| panic!("no {text} in {:?}", self.requests))
    }
}

async fn answer(
    request: Request<Incoming>,
    seen: Arc<Mutex<Vec<String>>>,
    script: Script,
) -> Result<Response<BoxBody<Bytes, std::io::Error>>, std::convert::Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let body = String::from_utf8_lossy(&body);
    let text = format!("{} {} {:?} {body}", head.method, head.uri, head.headers);
    let found = {
        let mut script = script.lock().unwrap();
        let index = script.iter().position(|(part, _)| text.contains(part));
        index.and_then(|index| script.remove(index))
    };
    seen.lock().unwrap().push(text);
    let lines = |lines: Vec<Value>| {
        let lines = lines.into_iter().map(|line| format!("{line}\n"));
        tokio_stream::iter(lines.map(|line| Ok(Frame::data(Bytes::from(line)))))
    };
    let whole = |text: String| {
        Full::new(Bytes::from(text))
            .map_err(|never| match never {})
            .boxed()
    };
    let mut response = Response::builder();
    let body = match found {
        None => std::future::pending().await,
        Some((_, Answer::Json(value))) => {
            response = response.header("x-consul-index", "7");
            whole(value.to_string())
        }
        Some((_, Answer::Status(status))) => {
            response = response.status(status);
            whole("no such thing".to_owned())
        }
        Some((_, Answer::Lines(all))) => BodyExt::boxed(StreamBody::new(lines(all))),
        Some((_, Answer::Open(all))) => {
            BodyExt::boxed(StreamBody::new(lines(all).chain(tokio_stream::pending())))
        }
    };
    Ok(response.body(body).unwrap())
}

/// Discovery that runs, and what it has found.
struct Running {
    found: watch::Receiver<Found>,
    traffic: TrafficCounters,
}

impl Running {
    fn start(method: DiscoveryMethod) -> Self {
        let (publisher, found) = watch::channel(None);
        let config = DiscoveryConfig {
            method,
            port: 10101,
            timeout: PATIENCE,
            allowed: vec!["10.0.0.0/8".parse().unwrap()],
        };
        let own = Registration {
            id: "a1".to_owned(),
            cluster: "tyr".to_owned(),
            gossip: "10.0.0.1:10101".parse().unwrap(),
        };
        let keys = ClusterKeys::new("tyr", &[vec![1; 32]], &[]).unwrap();
        let traffic = TrafficCounters::default();
        let counted = traffic.clone();
        let sealer = Sealer::new(keys, origin(1, 1));
        tokio::spawn(run(config, own, sealer, counted, publisher));
        Self { found, traffic }
    }

    async fn finds(&mut self, expected: &[&str]) {
        let expected: Found = Some(expected.iter().map(|text| text.parse().unwrap()).collect());
        let found = self.found.wait_for(|found| *found == expected);
        let found = tokio::time::timeout(PATIENCE, found).await.is_ok();
        assert!(found, "{expected:?}, not {:?}", self.found.borrow());
    }

    fn figures(&self) -> (u64, u64) {
        let mut figures = cluster_core::view::ClusterStats::default();
        self.traffic.fill(&mut figures);
        (figures.discovery_failures, figures.discovery_ignored)
    }
}

fn pod(uid: &str, ip: Option<&str>, phase: &str, version: &str) -> Value {
    json!({
        "kind": "Pod",
        "metadata": {"name": uid, "uid": uid, "resourceVersion": version},
        "spec": {"containers": []},
        "status": {"phase": phase, "podIP": ip, "conditions": [{"type": "Ready", "status": "False"}]},
    })
}

/// A folder with the token and the certificate of a service account.
fn account() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let ca = rcgen::generate_simple_self_signed(vec!["api".to_owned()]).unwrap();
    std::fs::write(folder.path().join("token"), "secret-token\n").unwrap();
    std::fs::write(folder.path().join("ca.crt"), ca.cert.pem()).unwrap();
    folder
}

fn kubernetes(
    registry: &Registry,
    account: &tempfile::TempDir,
    resource: KubernetesResource,
) -> DiscoveryMethod {
    DiscoveryMethod::Kubernetes(KubernetesConfig {
        api: registry.address.clone(),
        account: account.path().to_owned(),
        namespace: "llm".to_owned(),
        resource,
    })
}

#[tokio::test]
async fn pods_are_listed_watched_and_listed_again_after_410() {
    let list = |items: Vec<Value>, version: &str| {
        Answer::Json(
            json!({"kind": "PodList", "metadata": {"resourceVersion": version}, "items": items}),
        )
    };
    let gone =
        json!({"type": "ERROR", "object": {"kind": "Status", "code": 410, "reason": "Expired"}});
    let bookmark = json!({"type": "BOOKMARK", "object": {"kind": "Pod", "metadata": {"resourceVersion": "15"}}});
    let registry = Registry::start(vec![
        ("resourceVersion=15", Answer::Open(vec![gone])),
        (
            "resourceVersion=10",
            Answer::Lines(vec![
                json!({"type": "ADDED", "object": pod("c", Some("10.0.0.3"), "Running", "11")}),
                json!({"type": "DELETED", "object": pod("b", Some("10.0.0.2"), "Running", "12")}),
                bookmark,
            ]),
        ),
        (
            "/pods?",
            list(
                vec![
                    pod("a", None, "Pending", "8"),
                    pod("b", Some("10.0.0.2"), "Running", "9"),
                    pod("old", Some("10.0.0.9"), "Failed", "3"),
                ],
                "10",
            ),
        ),
        (
            "/pods?",
            list(vec![pod("d", Some("10.0.0.4"), "Pending", "90")], "99"),
        ),
    ])
    .await;
    let account = account();
    let resource = KubernetesResource::Pods {
        label_selector: "app in (tyr, other)".to_owned(),
    };
    let mut running = Running::start(kubernetes(&registry, &account, resource));
    running.finds(&["10.0.0.4:10101"]).await;
    let first = registry.asked("GET").await;
    let expected = "GET /api/v1/namespaces/llm/pods?labelSelector=app+in+%28tyr%2C+other%29 ";
    assert!(first.starts_with(expected), "{first}");
    assert!(
        first.contains("Sensitive") || first.contains("Bearer secret-token"),
        "{first}"
    );
    registry.asked("resourceVersion=99").await;
    assert_eq!(running.figures(), (0, 0));
}

#[tokio::test]
async fn endpoint_slices_have_nodes_that_are_not_ready() {
    let slice = json!({
        "metadata": {"uid": "s", "resourceVersion": "4"},
        "addressType": "IPv4",
        "endpoints": [
            {"addresses": ["10.0.0.2"], "conditions": {"ready": false}},
            {"addresses": ["192.168.0.9"]},
        ],
        "ports": [{"name": "gossip", "port": 10101}],
    });
    let registry = Registry::start(vec![(
        "/apis/discovery.k8s.io/v1/namespaces/llm/endpointslices?\
         labelSelector=kubernetes.io%2Fservice-name%3Dtyr ",
        Answer::Json(json!({"metadata": {"resourceVersion": "4"}, "items": [slice]})),
    )])
    .await;
    let account = account();
    let resource = KubernetesResource::Endpoints {
        service: "tyr".to_owned(),
    };
    let mut running = Running::start(kubernetes(&registry, &account, resource));
    running.finds(&["10.0.0.2:10101"]).await;
    assert_eq!(
        running.figures(),
        (0, 1),
        "one is outside of the allowed networks"
    );
}

#[tokio::test]
async fn consul_knows_this_node_and_tells_the_others() {
    let entry = |host: &str, own: &str| json!({"Node": {"Node": "m", "Address": host}, "Service": {"Address": own, "Port": 7946}, "Checks": []});
    let registry = Registry::start(vec![
        // The agent is still starting.
        ("register", Answer::Status(500)),
        ("register", Answer::Json(Value::Null)),
        ("index=0&", Answer::Json(json!([entry("10.0.0.2", "")]))),
        ("index=0&", Answer::Json(json!([entry("10.0.0.2", "")]))),
        (
            "index=7&",
            Answer::Json(json!([
                entry("10.0.0.2", ""),
                entry("10.0.0.2", "10.0.0.3")
            ])),
        ),
    ])
    .await;
    let mut running = Running::start(DiscoveryMethod::Consul(ConsulConfig {
        address: registry.address.clone(),
        service: "llm".to_owned(),
        token: Some("acl".to_owned()),
        ca_pem: None,
    }));
    running.finds(&["10.0.0.2:7946", "10.0.0.3:7946"]).await;
    let registration = registry.asked("register").await;
    for part in [
        r#""Address":"10.0.0.1""#,
        r#""Port":10101"#,
        r#""ID":"llm-a1""#,
        r#""TTL":"15s""#,
    ] {
        assert!(registration.contains(part), "{registration}");
    }
    assert_eq!(running.figures(), (1, 0));
}

#[tokio::test]
async fn etcd_has_a_key_of_each_node() {
    use base64::Engine;
    let base64 = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    let range = |nodes: &[&str]| {
        let kvs: Vec<_> = nodes
            .iter()
            .map(|node| json!({"key": "", "value": base64(node)}))
            .collect();
        Answer::Json(json!({"header": {"revision": "41"}, "kvs": kvs, "count": "1"}))
    };
    let created = json!({"result": {"header": {}, "created": true}});
    let changed = json!({"result": {"events": [{"kv": {"key": ""}}]}});
    let registry = Registry::start(vec![
        (
            "/v3/auth/authenticate",
            Answer::Json(json!({"token": "t.1"})),
        ),
        (
            "/v3/lease/grant",
            Answer::Json(json!({"ID": "7587", "TTL": "30"})),
        ),
        ("/v3/kv/put", Answer::Json(json!({"header": {}}))),
        ("/v3/kv/range", range(&["10.0.0.1:10101"])),
        ("/v3/watch", Answer::Open(vec![created, changed])),
        ("/v3/kv/range", range(&["10.0.0.1:10101", "10.0.0.2:10101"])),
    ])
    .await;
    let mut running = Running::start(DiscoveryMethod::Etcd(EtcdConfig {
        endpoints: vec![registry.address.clone()],
        service: "llm".to_owned(),
        user: Some(("root".to_owned(), "secret".to_owned())),
        ca_pem: None,
    }));
    running.finds(&["10.0.0.1:10101", "10.0.0.2:10101"]).await;
    let put = registry.asked("/v3/kv/put").await;
    let key = base64("/services/llm/a1");
    assert!(
        put.contains(&key) && put.contains(r#""lease":"7587""#),
        "{put}"
    );
    let watch = registry.asked("/v3/watch").await;
    assert!(watch.contains(r#""start_revision":"42""#), "{watch}");
}

#[test]
fn a_huge_reply_is_cut_off() {
    let (publisher, found) = watch::channel(None);
    let traffic = TrafficCounters::default();
    let mut candidates = Candidates {
        allowed: Vec::new(),
        found: &publisher,
        traffic: traffic.clone(),
        failed_at: None,
        logged_ignored: false,
        pause: BACKOFF.min,
    };
    candidates.publish((1..=10_000).map(|port| SocketAddr::from(([10, 0, 0, 1], port))));
    assert_eq!(found.borrow().as_ref().map(Vec::len), Some(MOST_ADDRESSES));
    let mut figures = cluster_core::view::ClusterStats::default();
    traffic.fill(&mut figures);
    assert_eq!(figures.discovery_ignored, 9_000);
}
