//! Tests of `settle`: an account settles once, whichever way it ends.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use cluster::{Node, NodeConfig, StoreConfig};
use gateway_config::Environment;
use gateway_entities::ReloaderParts;
use gateway_mcp::McpServerPool;
use gateway_net::clock::{self, SystemClock};
use gateway_net::edge::{EdgeBounds, TrustedProxies};
use gateway_net::upstream::ClientPool;
use gateway_protocol::request::NamedTerms;
use gateway_protocol::{ApiOperation, ClientProtocol};
use gateway_telemetry::Metrics;
use gateway_telemetry::readiness::Readiness;
use gateway_telemetry::tool_audit::ToolCallAudit;
use pingora_core::apps::HttpServerApp;
use pingora_core::protocols::http::ServerSession;
use policy::{AdmissionDecision, Clock, CounterTable, Timestamp, UsagePredictor};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;

use super::*;
use crate::endpoints::object_directory::ObjectDirectory;
use crate::intake::origin::Origin;
use crate::limits::demand;
use crate::limits::tokenizer::TokenCounter;
use crate::{Overload, PendingJobs, Services, WaitQueues};

const CONF: &str = r#"
version: 1
providers:
  - name: p
    kind: openai
    base_url: https://provider.example/v1
    keys: [{name: main, value: provider-secret}]
models: [{name: m, provider: p, price: {input: 1, output: 1}}]
virtual_keys:
  - name: demo
    value: sk-tyr-demo-0000000000000000
    providers: [{name: p}]
    rate_limits: [{requests: 2, every: 1h}, {tokens: 200000, every: 1h}]
"#;

fn profile() -> RequestProfile {
    RequestProfile::for_text(ApiOperation::ChatCompletions, 0)
}

struct World {
    services: Arc<Services>,
    node: Node,
    _directory: tempfile::TempDir,
}

fn world() -> World {
    world_with(CONF, Arc::new(SystemClock))
}

/// `clock`: the one that requests read.
fn world_with(conf: &str, clock: Arc<dyn Clock>) -> World {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tyr.yaml");
    std::fs::write(&path, conf).unwrap();
    let started = gateway_entities::start(ReloaderParts {
        path,
        environment: Environment::of_process(),
        counters: Arc::new(CounterTable::new()),
        clients: Arc::new(ClientPool::new()),
        clock: Arc::new(SystemClock),
        on_reload: Box::new(|_| {}),
    });
    let started = started.expect("the configuration is sound");
    let data_dir = folder.path().join("data");
    let store = StoreConfig::Sqlite {
        path: data_dir.join("tyr.db"),
    };
    let config = NodeConfig {
        keep_after_restore: |_, _| None,
        data_dir,
        store,
        take_over: false,
        audit: cluster_store::audit::AuditKey::keyless(),
        cluster: None,
        counters: Arc::new(CounterTable::new()),
    };
    let node = cluster::start(config, Arc::new(SystemClock)).expect("the node starts");
    let services = Arc::new(Services {
        site: None,
        freezes: None,
        refusals: Arc::default(),
        live: started.live,
        clock,
        recorder: node.recorder(),
        metrics: Arc::new(Metrics::new()),
        readiness: Arc::new(Readiness::default()),
        conversations: Default::default(),
        predictor: Arc::new(UsagePredictor::default()),
        tokens: TokenCounter::start().unwrap(),
        held_bytes: AtomicU64::new(0),
        leases: None,
        claims: None,
        queues: WaitQueues::default(),
        objects: ObjectDirectory::start(&node.stored_objects()).unwrap(),
        jobs: PendingJobs::default(),
        mcp: McpServerPool::new(None),
        tool_audit: ToolCallAudit::start(|_| Ok(())).unwrap(),
        cache: crate::ResponseCache::new(0),
        verdicts: crate::VerdictCache::new(0),
        clean_messages: Default::default(),
        refused_parameters: Default::default(),
        content_log: crate::content::content_log::ContentLog::start(
            node.usage_log(),
            0,
            Arc::new(Metrics::new()),
        )
        .unwrap(),
        overload: Overload::default(),
        exporter: None,
        trusted_proxies: TrustedProxies::default(),
        cut: watch::channel(false).1,
        leaving: watch::channel(false).1,
    });
    World {
        services,
        node,
        _directory: folder,
    }
}

impl World {
    fn open(&self, id: &str) -> RequestAccount {
        self.open_with(id, profile())
    }

    fn open_with(&self, id: &str, profile: RequestProfile) -> RequestAccount {
        let live = self.services.live.load_full();
        let key = live.policy.key_named("demo").expect("the key is there");
        let now = self.services.clock.now();
        let models = (0..live.policy.models().len() as u32).map(ModelId);
        let predictor = &self.services.predictor;
        let candidates =
            Vec::from_iter(models.into_iter().map(|model| {
                demand::candidate(&live.policy, predictor, key, &profile, model, now)
            }));
        let AdmissionDecision::Admit(admitted) =
            policy::admit(&live.policy, key, None, &candidates, now)
        else {
            panic!("there is room");
        };
        let request = AdmittedRequest {
            profile,
            caller: CallerIdentity {
                content: None,
                qualified_name: None,
                key: key.clone(),
                sent_hash: key.hash,
                token: None,
                user: Some("ann".into()),
                user_scope: None,
                tags: Default::default(),
            },
            model_requested: "m".to_owned(),
            stream: false,
            rule: Some("r".into()),
            candidates,
            named_models: Vec::new(),
            named_terms: NamedTerms::default(),
            stored: Default::default(),
        };
        let origin = Arc::new(Origin {
            record_id: id.to_owned(),
            ..Origin::default()
        });
        let call = CallContext {
            services: self.services.clone(),
            live: live.clone(),
            origin,
            started: clock::monotonic(),
            started_at: now,
            caller: request.caller.clone(),
            endpoint: request.profile.endpoint,
            protocol: ClientProtocol::OpenAi,
        };
        *RequestAccount::open(call, request, admitted.reservation, admitted.chosen)
    }

    /// Used and reserved requests of the key.
    fn standing(&self) -> (u64, u64) {
        self.status_of(0)
    }

    /// Used and reserved tokens of the key.
    fn tokens(&self) -> (u64, u64) {
        self.status_of(1)
    }

    fn status_of(&self, limit: usize) -> (u64, u64) {
        let live = self.services.live.load_full();
        let key = live.policy.key_named("demo").expect("the key is there");
        let limits = &key.scope.as_ref().expect("it has limits").limits;
        let standing = limits[limit].standing(self.services.clock.now());
        (standing.used, standing.reserved)
    }

    fn ends(&self) -> Vec<EndReason> {
        self.services.recorder.flush().expect("the store takes it");
        let page = self.node.usage_log().recent(10, None);
        let records = page.expect("the store reads").records;
        records.iter().map(|record| record.end).collect()
    }
}

#[test]
fn a_panic_settles_what_was_held_and_leaves_one_record() {
    let world = world();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let mut account = world.open("r1");
        account.reach.any = true;
        account.guard.end = EndReason::Panic;
        assert_eq!(world.standing(), (0, 1));
        panic!("a fault of ours");
    }));
    assert!(ended.is_err());
    assert_eq!(
        world.standing(),
        (1, 0),
        "the request counts, nothing is held"
    );
    assert_eq!(world.ends(), [EndReason::Panic]);
}

/// Panics once, after this many readings.
#[derive(Debug, Default)]
struct FaultyClock(AtomicI64);

impl Clock for FaultyClock {
    fn now(&self) -> Timestamp {
        assert_ne!(self.0.fetch_sub(1, Ordering::SeqCst), 0, "a fault of ours");
        SystemClock.now()
    }
}

/// The panic comes later with each request, until one has been admitted.
#[tokio::test]
async fn a_request_that_panics_gets_a_500_and_holds_nothing() {
    // The port is closed again.
    let listener = std::net::TcpListener::bind("127.0.0.1:0");
    let provider = listener.and_then(|it| it.local_addr()).unwrap();
    let base_url = format!("http://{provider}/v1\n    allow_private_addresses: true");
    let conf = CONF.replace("https://provider.example/v1", &base_url);
    let clock = Arc::new(FaultyClock::default());
    let world = world_with(&conf, clock.clone());
    let proxy = Arc::new(crate::proxy_service(
        world.services.clone(),
        &EdgeBounds::default(),
        1,
    ));
    let body = r#"{"model": "m", "messages": []}"#;
    let request = format!(
        "POST /v1/chat/completions HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\
         authorization: Bearer sk-tyr-demo-0000000000000000\r\n\r\n{body}",
        body.len()
    );
    let mut readings = 1..;
    while world.ends().is_empty() {
        clock.0.store(readings.next().unwrap(), Ordering::SeqCst);
        let (mut client, server) = tokio::io::duplex(4096);
        client.write_all(request.as_bytes()).await.unwrap();
        let session = ServerSession::new_http1(Box::new(server));
        let shutdown = watch::channel(false).1;
        assert!(proxy.process_new_http(session, &shutdown).await.is_none());
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 500"), "{answer}");
        assert!(answer.contains("internal error of the gateway"), "{answer}");
        assert_eq!((world.standing().1, world.tokens().1), (0, 0));
    }
    assert_eq!(world.ends(), [EndReason::Panic]);
}

#[test]
fn only_the_first_settlement_counts() {
    let world = world();
    let mut account = world.open("r1");
    account.reach.any = true;
    account.settle(EndReason::Success);
    account.settle(EndReason::ClientGone);
    drop(account);
    assert_eq!(world.standing(), (1, 0));
    assert_eq!(world.ends(), [EndReason::Success]);
}

#[test]
fn a_request_that_reached_no_provider_gives_its_place_back() {
    let world = world();
    drop(world.open("r1"));
    assert_eq!(world.standing(), (0, 0));
    assert_eq!(world.ends(), [EndReason::Shutdown]);
}

/// An account whose provider has begun to stream.
fn streaming(world: &World) -> RequestAccount {
    let mut account = world.open("r1");
    account.begin_attempt(
        AttemptTarget {
            live: account.guard.live.clone(),
            model: ModelId(0),
            provider: "p".into(),
            credential: "main".into(),
            endpoint: 0,
        },
        None,
    );
    account.meter = Some(Meter::for_stream(ApiOperation::ChatCompletions, false));
    account
}

/// Lets `text` pass as one chunk of a chat stream.
fn pass(account: &mut RequestAccount, text: &str) {
    let chunk =
        format!("data: {{\"choices\":[{{\"index\":0,\"delta\":{{\"content\":\"{text}\"}}}}]}}\n\n");
    let meter = account.meter.as_mut().expect("it streams");
    meter.on_events(chunk.into());
    account.top_up();
}

#[test]
fn a_stream_that_outgrows_its_prediction_holds_more() {
    let world = world();
    let mut account = streaming(&world);
    assert_eq!(world.tokens(), (0, 1024), "cold");
    pass(&mut account, &"a".repeat(3_900));
    assert_eq!(world.tokens(), (0, 975 + 256), "and on to the next look");
    pass(&mut account, &"a".repeat(400));
    assert_eq!(world.tokens(), (0, 975 + 256), "too little since");
    pass(&mut account, &"a".repeat(4_000));
    assert_eq!(world.tokens(), (0, 2_075 + 256));
    account.settle(EndReason::ClientGone);
    assert_eq!(world.tokens(), (2_075, 0), "what passed is booked");
}

#[test]
fn a_hold_does_not_grow_past_the_bound_of_the_answer() {
    let world = world();
    let bounded = RequestProfile {
        max_output_tokens: Some(1_000),
        ..profile()
    };
    let mut account = streaming(&world);
    account.request.profile = bounded;
    pass(&mut account, &"a".repeat(3_900));
    assert_eq!(world.tokens(), (0, 1_024), "it was held at the start");
    pass(&mut account, &"a".repeat(3_900));
    assert_eq!(world.tokens(), (0, 1_950), "the provider went past it");
}

#[test]
fn answers_teach_the_length_of_the_next() {
    let world = world();
    for _ in 0..20 {
        let mut account = streaming(&world);
        let end = "data: {\"choices\":[],\"usage\":{\"prompt_tokens\":5,\"completion_tokens\":40}}\n\n\
                   data: [DONE]\n\n";
        let meter = account.meter.as_mut().expect("it streams");
        meter.on_events(end.into());
        account.reach = ReachedProviders::default();
        account.settle(EndReason::Success);
    }
    let predicted = world.services.predictor.output.predict("demo", "m");
    let predicted = predicted.map(|it| it.likely);
    assert!(
        predicted.is_some_and(|tokens| (40..60).contains(&tokens)),
        "{predicted:?}"
    );
    drop(world.open("r2"));
    let account = world.open("r3");
    let held = account.reservation().expect("it is open").reserved_tokens();
    assert_eq!(Some(held.0), predicted);
}
