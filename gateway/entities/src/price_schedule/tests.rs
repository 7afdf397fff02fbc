use std::path::PathBuf;

use gateway_net::upstream::ClientPool;
use policy::{CounterTable, ManualClock, ProviderId, Timestamp};
use tempfile::TempDir;

use super::*;
use crate::ReloaderParts;
use gateway_config::Environment;
use gateway_config::prices::PriceList;

struct Node {
    _directory: TempDir,
    clock: Arc<ManualClock>,
    schedule: PriceSchedule,
}

fn time(text: &str) -> Timestamp {
    Timestamp::from_time_or_date(text).expect("a time")
}

impl Node {
    fn start(at: &str, conf: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("tyr.yaml");
        let conf = format!("version: 1\nserver: {{listen: 127.0.0.1:1}}\n{conf}");
        std::fs::write(&path, conf).expect("a file");
        let clock = Arc::new(ManualClock::new(time(at)));
        let started = crate::start(ReloaderParts {
            path,
            environment: Environment::of([].into(), PathBuf::new()),
            counters: Arc::new(CounterTable::new()),
            clients: Arc::new(ClientPool::new()),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            on_reload: Box::new(|_| {}),
        });
        let started = started.expect("the configuration is right");
        let schedule = PriceSchedule {
            live: started.live,
            reloader: Arc::new(started.reloader),
            clock: Arc::clone(&clock) as Arc<dyn Clock>,
            metrics: Arc::new(Metrics::new()),
        };
        Self {
            _directory: folder,
            clock,
            schedule,
        }
    }

    async fn config_at(&self, at: &str) -> Arc<LiveConfig> {
        self.clock.set(time(at));
        self.schedule.look(&mut None).await;
        self.schedule.live.load_full()
    }
}

#[tokio::test]
async fn patterns_leave_out_a_model_from_the_day_of_its_retirement_on() {
    let conf = "providers: [{name: openai, keys: [{value: sk-k}], models: ['*']}]\n\
        models: [{name: own, provider: openai, upstream_name: gpt-4o-mini, price: catalogue}]\n";
    let node = Node::start("2027-01-13", conf);
    for (at, expected) in [
        ("2027-01-13", true),
        ("2027-01-13T23:00:00Z", true),
        ("2027-01-14", false),
        ("2027-01-15", false),
    ] {
        let live = node.config_at(at).await;
        let is_served = |name| live.policy.model_of("openai", name).is_some();
        assert_eq!(is_served("gpt-4o-mini"), expected, "{at}");
        assert!(is_served("own") && is_served("gpt-6-luna"));
    }
    // Only what is in use is worth a warning.
    let live = node.schedule.live.load_full();
    let named: Vec<String> = live
        .retiring(|_, _| false)
        .map(|it| it.to_string())
        .collect();
    assert_eq!(named, ["openai/own on 2027-01-14 (successor: gpt-6-luna)"]);
    assert!(live.retiring(|_, model| model == "gpt-5.1").count() == 2);
}

#[tokio::test]
async fn scheduled_prices_apply_from_their_hour_on() {
    let conf = "catalogue: {source: list.json}\n\
        providers: [{name: openai, keys: [{value: sk-k}]}]\n\
        models: [{name: configured, provider: openai, price: catalogue}]\n";
    let entry = |from: &str| {
        format!(
            r#"{{"litellm_provider": "openai", "input_cost_per_token": 1e-6, "output_cost_per_token": 0,
                "scheduled_pricing": [{{"effective_at": "{from}", "input_cost_per_token": 2e-6}}]}}"#
        )
    };
    let (early, late) = (entry("2027-02-01T08:00:00Z"), entry("2027-02-01T09:00:00Z"));
    let list = format!(r#"{{"configured": {early}, "further": {late}}}"#);
    let list = PriceList::published(list.as_bytes(), [0; 32], None, Timestamp(0));
    let node = Node::start("2027-01-31", conf);
    let used = node
        .schedule
        .reloader
        .use_prices(Arc::new(list.expect("a list")));
    used.expect("it applies");
    for (at, dollars) in [
        ("2027-02-01T07:59:59Z", [1, 1]),
        ("2027-02-01T08:00:00Z", [2, 1]),
        ("2027-02-01T09:00:00Z", [2, 2]),
    ] {
        let live = node.config_at(at).await;
        let found = ["configured", "further"].map(|name| {
            let price = live.price_of(ProviderId(0), name).expect(name);
            price.standard.rates.input.0 / 1_000_000_000
        });
        assert_eq!(found, dollars, "{at}");
    }
}
