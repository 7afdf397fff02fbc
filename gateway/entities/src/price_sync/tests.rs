//! When and by which node the price list is fetched, and how a new one is applied.

use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use cluster::Outcome;
use gateway_net::upstream::ClientPool;
use gateway_telemetry::Metrics;
use policy::{Clock, CounterTable, ManualClock, Price, Timestamp};
use tempfile::TempDir;

use crate::cluster_events::{TaskChannel, TaskCommand, TaskReporter};
use crate::price_sync::{FetchAttempts, PriceSync, TASK};
use crate::{InitialConfig, ReloaderParts};
use gateway_config::Environment;
use gateway_config::live::LiveConfig;
use gateway_config::prices::{PriceList, PriceStatusPublisher};

const AT: Timestamp = Timestamp(1_790_000_000_000);

/// A list of two other models.
fn published() -> PriceList {
    let entry =
        r#"{"litellm_provider": "openai", "mode": "embedding", "input_cost_per_token": 2e-08}"#;
    let text = format!(r#"{{"first": {entry}, "second": {entry}}}"#);
    PriceList::published(text.as_bytes(), [1; 32], None, AT).expect("a list")
}

/// A node whose one model has its price from a file.
struct World {
    folder: TempDir,
    live: Arc<ArcSwap<LiveConfig>>,
    clock: Arc<ManualClock>,
    sync: PriceSync,
}

/// A cluster that records the reports it receives.
#[derive(Default)]
struct Told {
    done: Mutex<Vec<Outcome>>,
    failed: Mutex<Vec<u64>>,
}

impl TaskReporter for Arc<Told> {
    fn done(&self, outcome: Outcome) {
        TaskReporter::done(&**self, outcome);
    }

    fn failed(&self, task: &str, term: u64) {
        TaskReporter::failed(&**self, task, term);
    }
}

impl TaskReporter for Told {
    fn done(&self, outcome: Outcome) {
        self.done.lock().expect("no panic holds it").push(outcome);
    }

    fn failed(&self, _task: &str, term: u64) {
        self.failed.lock().expect("no panic holds it").push(term);
    }
}

fn list(per_token: &str) -> String {
    format!(
        r#"{{"gpt": {{"litellm_provider": "openai", "input_cost_per_token": {per_token}, "output_cost_per_token": 0, "max_output_tokens": 77}}}}"#
    )
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let conf = format!(
            "version: 1\nserver: {{listen: 127.0.0.1:1}}\n\
             catalogue: {{source: {}, every: 1h}}\n\
             providers: [{{name: openai, kind: openai, base_url: https://a.example, keys: [{{name: k, value: sk-k}}]}}]\n\
             models: [{{name: gpt, provider: openai, price: catalogue}}, {{name: own, provider: openai, upstream_name: gpt, price: catalogue, max_output_tokens: 5}}]\n",
            folder.path().join("list.json").display()
        );
        let path = folder.path().join("tyr.yaml");
        fs::write(&path, conf).expect("a file");
        let clock = Arc::new(ManualClock::new(AT));
        let started = start(path, &clock);
        let sync = PriceSync {
            live: Arc::clone(&started.live),
            reloader: Arc::new(started.reloader),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            metrics: Arc::new(Metrics::new()),
            board: Arc::new(PriceStatusPublisher::default()),
            data_dir: folder.path().to_owned(),
        };
        World {
            folder,
            live: started.live,
            clock,
            sync,
        }
    }

    /// One check at this time, as a single node.
    async fn fetch_if_due(&self, tries: &mut FetchAttempts, at: Timestamp) {
        self.clock.set(at);
        self.sync.fetch_if_due(tries).await;
    }

    fn publish(&self, text: &str) {
        fs::write(self.folder.path().join("list.json"), text).expect("a file");
    }

    fn prices(&self) -> [(Price, Option<u64>); 2] {
        let live = self.live.load();
        [0, 1].map(|index| {
            let model = &live.policy.models()[index];
            (model.price.clone(), model.max_output_tokens)
        })
    }

    fn input(&self) -> Option<u64> {
        let price = &self.prices()[0].0;
        price.is_known().then_some(price.standard.rates.input.0)
    }

    fn revision(&self) -> u64 {
        self.live.load().policy.revision()
    }
}

fn start(path: PathBuf, clock: &Arc<ManualClock>) -> InitialConfig {
    let parts = ReloaderParts {
        path,
        environment: Environment::of([].into(), PathBuf::new()),
        counters: Arc::new(CounterTable::new()),
        clients: Arc::new(ClientPool::new()),
        clock: Arc::clone(clock) as Arc<dyn Clock>,
        on_reload: Box::new(|_| {}),
    };
    crate::start(parts).expect("the configuration is right")
}

#[test]
fn a_start_takes_the_last_good_list_or_the_file() {
    let world = World::new();
    world.sync.apply_known_list();
    assert_eq!(world.input(), None, "there is neither");
    assert_eq!(world.prices()[0].1, None);
    assert!(world.sync.board.state().error.is_some());
    world.publish(&list("2e-06"));
    world.sync.apply_known_list();
    assert_eq!(world.input(), Some(2_000_000_000));
    assert_eq!(world.prices()[0].1, Some(77));
    assert_eq!(world.prices()[1].1, Some(5), "what the file says wins");
    assert_eq!(world.revision(), 2);
    // The last good list is asked before the file.
    gateway_config::prices::cache::save(world.folder.path(), &published().to_bytes())
        .expect("kept");
    world.sync.apply_known_list();
    assert_eq!(world.input(), None, "that list does not have the model");
    assert_eq!(world.sync.board.state().models, 2);
    // A reload goes on with the list in use.
    world.sync.reloader.reload().expect("it is right");
    assert_eq!(world.live.load().pricing.list.len(), 2);
}

#[tokio::test]
async fn a_node_alone_asks_once_per_interval_and_when_the_file_changes() {
    let world = World::new();
    let mut tries = FetchAttempts::default();
    let state = || world.sync.board.state();
    world.publish(&list("1e-06"));
    let at = |millis| Timestamp(AT.0 + millis);
    world.fetch_if_due(&mut tries, AT).await;
    assert_eq!(world.input(), Some(1_000_000_000));
    assert_eq!((state().tried_at, world.revision()), (Some(AT), 2));
    // Nothing is due; time alone makes it so.
    world.fetch_if_due(&mut tries, at(3_599_999)).await;
    assert_eq!(state().tried_at, Some(AT));
    world.fetch_if_due(&mut tries, at(3_600_000)).await;
    assert_eq!(state().fetched_at, Some(at(3_600_000)));
    assert_eq!(world.revision(), 2, "no price has changed");
    // What is no list leaves the price, and is not read again for a while.
    world.publish("{}");
    world.fetch_if_due(&mut tries, at(3_601_000)).await;
    assert!(state().error.is_some());
    assert_eq!(world.input(), Some(1_000_000_000));
    world.fetch_if_due(&mut tries, at(3_602_000)).await;
    assert_eq!(state().tried_at, Some(at(3_601_000)));
    world.publish(&list("0.000003"));
    world.fetch_if_due(&mut tries, at(3_602_000)).await;
    assert_eq!(world.input(), Some(3_000_000_000));
    assert_eq!((state().error, world.revision()), (None, 3));
    let kept =
        gateway_config::prices::cache::load_last_good(world.folder.path()).expect("it was kept");
    assert_eq!(kept, *world.live.load().pricing.list);
    // After the interval a source that fails is asked once a minute.
    fs::remove_file(world.folder.path().join("list.json")).expect("it is there");
    let due = 3_602_000 + 3_600_000;
    for (after, expected) in [(0, 0), (59_999, 0), (60_000, 60_000), (119_999, 60_000)] {
        world.fetch_if_due(&mut tries, at(due + after)).await;
        assert_eq!(state().tried_at, Some(at(due + expected)), "{after}");
    }
    assert_eq!(world.input(), Some(3_000_000_000));
}

#[tokio::test]
async fn in_a_cluster_who_has_the_duty_asks_for_all() {
    let world = World::new();
    world.publish(&list("1e-06"));
    let (told, mut tries) = (Told::default(), FetchAttempts::default());
    let done = || told.done.lock().expect("held shortly").clone();
    let failed = || told.failed.lock().expect("held shortly").clone();
    let duty = |term| TaskCommand::Run {
        scope: "cluster".to_owned(),
        term,
    };
    world.sync.handle_command(&mut tries, &told, duty(7)).await;
    let outcome = done().remove(0);
    assert_eq!(
        (&*outcome.task, &*outcome.scope, outcome.term),
        (TASK, "cluster", 7)
    );
    assert_eq!(world.input(), Some(1_000_000_000));
    // Another node applies the outcome without fetching.
    let other = World::new();
    let mut of_other = FetchAttempts::default();
    let received = TaskCommand::Outcome(outcome.clone());
    other
        .sync
        .handle_command(&mut of_other, &told, received)
        .await;
    assert_eq!(other.input(), Some(1_000_000_000));
    assert_eq!(other.sync.board.state().tried_at, None);
    // A body that is no list changes nothing.
    let broken = TaskCommand::Outcome(Outcome {
        body: b"{}".to_vec().into(),
        ..outcome
    });
    other
        .sync
        .handle_command(&mut of_other, &told, broken)
        .await;
    assert!(other.sync.board.state().error.is_some());
    assert_eq!(other.input(), Some(1_000_000_000));
    // A failed task is reported.
    world.publish("[]");
    world.sync.handle_command(&mut tries, &told, duty(8)).await;
    assert_eq!((failed(), done().len()), (vec![8], 1));
    assert_eq!(world.input(), Some(1_000_000_000));
}

#[test]
fn orders_that_cannot_wait_come_to_nothing() {
    let told = Arc::new(Told::default());
    let (channel, (_reporter, mut taken)) = TaskChannel::new(TASK, Arc::clone(&told));
    for term in 10..20 {
        channel.run("cluster", term);
    }
    assert_eq!(*told.failed.lock().expect("held shortly"), [18, 19]);
    let first = taken.try_recv().expect("it waits");
    assert!(matches!(first, TaskCommand::Run { term: 10, .. }));
}

#[test]
fn an_older_list_of_the_same_source_changes_nothing() {
    let newer = published().seen_again(Timestamp(AT.0 + 1));
    assert!(newer.is_newer_than(&published()));
    assert!(!published().is_newer_than(&newer));
    assert!(!published().is_newer_than(&published()));
    assert!(!PriceList::default().is_newer_than(&published()));
}
