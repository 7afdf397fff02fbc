//! Compares what Tyr counts with the providers' own ledger.
//!
//! Generated agents hold cached conversations and send recordings. They disconnect, time out, fail
//! over, and lose their node.

mod provider;

use std::sync::{Arc, Mutex};

use base64::Engine as _;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use self::provider::{AUDIO_BYTES_PER_SECOND, Fate, Ledger, PRICE, Script};
use crate::harness::client::Connection;
use crate::harness::conf::{self, KEY};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const AGENTS: u64 = 6;
const TURNS: u64 = 24;
const BUDGET: &str = "virtual_key/demo/usd/never/fixed";

/// After its first turns, half of an agent's requests meet a fault.
const FAULTS: [Fate; 6] = [
    Fate::Interrupted,
    Fate::Abandoned,
    Fate::TimesOut,
    Fate::LosesConnection,
    Fate::Overloaded,
    Fate::ReportsZeros,
];

/// The providers, and what they have billed.
pub struct Providers {
    servers: [Upstream; 2],
    ledger: Arc<Mutex<Ledger>>,
}

impl Providers {
    pub fn start() -> Self {
        let ledger = Arc::default();
        let servers = ["main", "spare"].map(|name| provider::start(name, &ledger));
        Self { servers, ledger }
    }

    /// Adds the providers under these names, and the alias `coder`.
    pub fn add_to(&self, conf: &mut Conf, names: [&str; 2]) {
        for (name, server) in names.into_iter().zip(&self.servers) {
            let lines = "timeouts: {first_byte: 1500ms}";
            conf.providers += &conf::provider(name, "openai", server.address, "sk-provider", lines);
            conf.models += &conf::model("m", name, PRICE, 8_000);
        }
        let [main, spare] = names;
        conf.models += &format!("  - {{name: coder, choices: [{main}/m, {spare}/m]}}\n");
    }

    /// Runs the agents, and kills the node while each of them has a stream open.
    pub fn run_agents(&self, node: &mut Node, seed: u64) {
        let open: Vec<Connection> = std::thread::scope(|scope| {
            let node = &*node;
            let agent = |number| scope.spawn(move || self.run_agent(node, seed * AGENTS + number));
            let agents = Vec::from_iter((0..AGENTS).map(agent));
            let finished = Vec::from_iter(agents.into_iter().map(|it| it.join().unwrap()));
            eventually("the providers have served the clients that left", || {
                (node.metric("tyr_in_flight_requests", "") == 0.0).then_some(())
            });
            let opened = finished.iter().map(|last| open_stream(node, last));
            opened.collect()
        });
        let bills = self.ledger.lock().unwrap().bills.clone();
        for (id, _) in bills.iter().rev().take(open.len()) {
            node.await_checkpoint(id);
        }
        node.process.kill();
        node.start_again();
    }

    /// Returns a further turn of the agent.
    fn run_agent(&self, node: &Node, conversation: u64) -> Ask {
        let mut random = StdRng::seed_from_u64(conversation);
        let text = |role, words| json!({"role": role, "content": "word ".repeat(words)});
        let mut history = vec![text("user", random.random_range(2_000..4_000))];
        for turn in 0.. {
            let fate = match FAULTS.get(random.random_range(0..2 * FAULTS.len())) {
                _ if turn == TURNS => Fate::LosesNode,
                Some(fault) if turn > 3 => *fault,
                _ => Fate::Completes,
            };
            let is_stream = match fate {
                Fate::Interrupted | Fate::LosesNode | Fate::TimesOut => true,
                Fate::Abandoned => false,
                _ => random.random(),
            };
            history.extend([
                text("assistant", 40),
                text("user", random.random_range(10..200)),
            ]);
            let mut messages = history.clone();
            messages.extend(
                random
                    .random_bool(0.15)
                    .then(|| recording(random.random_range(5..30))),
            );
            let seed = random.random();
            let script = json!(Script {
                conversation,
                seed,
                fate
            })
            .to_string();
            let body = json!({"model": "coder", "stream": is_stream, "messages": messages, "user": script});
            let ask = Ask::post("/v1/chat/completions", &body).bearer(KEY);
            match fate {
                Fate::LosesNode => return ask,
                Fate::Interrupted => open_stream(node, &ask).leave(),
                Fate::Abandoned => {
                    let mut connection = Connection::open(node.data);
                    connection.ask(&ask);
                    eventually("the provider has the request", || {
                        self.ledger.lock().unwrap().attempts.get(&seed).copied()
                    });
                    connection.leave();
                }
                // Both providers may be avoided for a moment, so any status is possible.
                _ => drop(node.ask(&ask)),
            }
        }
        unreachable!("the last turn returns")
    }

    /// Compares the records and reports of a node with the ledger. Returns the cost that it has counted.
    pub fn compare(&self, node: &Node) -> u64 {
        let bills = self.ledger.lock().unwrap().bills.clone();
        let cost = |record: &Value| record["cost_nano_usd"].as_u64().unwrap();
        let records = eventually("each bill has a record", || {
            let mut records = node.shown("/api/usage?limit=1000")["data"]
                .as_array()?
                .clone();
            records.retain(|record| cost(record) > 0);
            (records.len() >= bills.len()).then_some(records)
        });
        assert_eq!(records.len(), bills.len());
        let (reported, estimated): (Vec<_>, Vec<_>) =
            records.iter().partition(|it| it["basis"] == "reported");
        for record in &reported {
            // A hub marks the id of a site's record at its end.
            let id = &record["request_id"].as_str().unwrap()[..24];
            let is_billed = bills
                .iter()
                .any(|it| it.0.starts_with(id) && it.1 == cost(record));
            assert!(is_billed, "{record}");
        }
        let crashed = estimated
            .iter()
            .filter(|it| it["details"]["reason"] == "node_crashed");
        assert_eq!(crashed.count() as u64, AGENTS);

        let sum = |records: &[&Value]| records.iter().map(|it| cost(it)).sum::<u64>();
        let (exact, estimate) = (sum(&reported), sum(&estimated));
        let total = &node.shown("/api/usage/summary")["total"];
        assert_eq!(total["cost_nano_usd"], exact + estimate);
        assert_eq!(total["estimated_nano_usd"], estimate);
        let billed: u64 = bills.iter().map(|(_, cost)| cost).sum();
        let error = (exact + estimate) as f64 / billed as f64 - 1.0;
        let share = estimate as f64 / billed as f64;
        eprintln!(
            "{} bills: {:+.1} %, with {:.0} % estimated",
            bills.len(),
            error * 100.0,
            share * 100.0
        );
        assert!(error.abs() < 0.05 && share > 0.1, "{error} {share}");
        exact + estimate
    }
}

fn open_stream(node: &Node, ask: &Ask) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(ask);
    let head = connection.head().unwrap();
    assert_eq!(head.status, 200, "{head:?}");
    connection.piece().unwrap();
    connection
}

/// A message with a WAV file.
fn recording(seconds: usize) -> Value {
    let rate = u32::try_from(AUDIO_BYTES_PER_SECOND).unwrap().to_le_bytes();
    let samples = vec![0x80; seconds * AUDIO_BYTES_PER_SECOND];
    let head = b"RIFF\0\0\0\0WAVEfmt \x10\0\0\0\x01\0\x01\0";
    let file = [
        &head[..],
        &rate,
        &rate,
        b"\x01\0\x08\0data\0\0\0\0",
        &samples,
    ]
    .concat();
    let data = base64::engine::general_purpose::STANDARD.encode(file);
    let part = json!({"type": "input_audio", "input_audio": {"data": data, "format": "wav"}});
    json!({"role": "user", "content": [part]})
}

/// `TYR_BILL_SEED` selects other agents.
pub fn reports_and_budgets_agree_with_the_providers_ledger(store: &dyn Store) {
    let seed = std::env::var("TYR_BILL_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (providers, mut conf) = (Providers::start(), Conf::empty());
    providers.add_to(&mut conf, ["main", "spare"]);
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: main}}, {{name: spare}}], budgets: [{{limit_usd: 100, every: never}}]}}\n"
    );
    let mut node = Node::start(&store.under(conf));
    providers.run_agents(&mut node, seed);
    let counted = providers.compare(&node);
    let used = node.limit(BUDGET)["used"].as_str().unwrap().to_owned();
    assert_eq!(policy::NanoUsd::from_decimal(&used).unwrap().0, counted);
    assert!(node.printed("usage").contains("is estimated"));
}
