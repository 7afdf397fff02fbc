//! The same requests on strict limits get the same responses from one node, from three and from ten.
//!
//! The traffic has no close calls, so that the result does not depend on the speed of the machine. The
//! simulation compares random traffic.

use std::net::SocketAddr;

use super::Check;
use crate::harness::client::chat;
use crate::harness::conf::{OPENAI_SECRET, key, model, provider};
use crate::harness::{Ask, Conf, Connection, Mock, Node, api, client, eventually, ports};
use crate::isolated::harness::fleet::{Fleet, Plan};

/// The limit of a key, and what is sent with it.
struct Case {
    limit: &'static str,
    max_tokens: u64,
    mock: &'static str,
    /// The requests of a burst are sent at once, and the next burst when all have ended.
    bursts: &'static [usize],
}

const CASES: [Case; 6] = [
    Case {
        limit: "requests: 70, every: 1h",
        max_tokens: 2,
        mock: "ttft=100",
        bursts: &[30, 30, 30],
    },
    // Each reserves more than half of the limit.
    Case {
        limit: "tokens: 10000, every: 1h",
        max_tokens: 6_000,
        mock: "tokens=2",
        bursts: &[1; 12],
    },
    Case {
        limit: "tokens: 1000, every: 1h, on_tight: clamp",
        max_tokens: 6_000,
        mock: "tokens=300",
        bursts: &[1; 4],
    },
    Case {
        limit: "concurrent: 1, queue: {max: 20, timeout: 30s}",
        max_tokens: 2,
        mock: "ttft=20",
        bursts: &[1, 1, 10],
    },
    Case {
        limit: "concurrent: 12",
        max_tokens: 2,
        mock: "ttft=100",
        bursts: &[12],
    },
    Case {
        limit: "concurrent: 3",
        max_tokens: 2,
        mock: "ttft=4000",
        bursts: &[8],
    },
];

fn value(case: usize, is_skewed: bool) -> String {
    format!("sk-tyr-differential-{case}-{is_skewed}")
}

/// The model `m` goes to a provider that is down, and then to two that have strict limits.
fn conf(mock: SocketAddr) -> Conf {
    let mut conf = Conf::for_upstream(mock);
    for (number, case) in CASES.iter().enumerate() {
        for is_skewed in [false, true] {
            let limit = format!("rate_limits: [{{{}, enforcement: strict}}]", case.limit);
            conf.keys += &key(
                &format!("{number}-{is_skewed}"),
                &value(number, is_skewed),
                &limit,
            );
        }
    }
    let limit = "retries: {max: 0}\nrate_limits: [{requests: 3, every: 1h, enforcement: strict}]";
    for (name, address) in [("down", ports::free()), ("second", mock), ("third", mock)] {
        conf.providers += &provider(name, "openai", address, OPENAI_SECRET, limit);
        conf.models += &model("m", name, "free", 100);
    }
    conf.keys += &format!(
        "  - {{name: any, value: {}, providers: [{{name: down}}, {{name: second}}, {{name: third}}]}}\n",
        value(9, false)
    );
    conf.more += "routing_rules: [{name: any, when: \"model == 'm'\", \
        targets: [{provider: down, model: m}], fallbacks: [second/m, third/m]}]\n";
    conf
}

/// Returns the status and the output tokens of the responses to each burst, sorted. Tokens are in
/// steps of 50: a clamped response is a little longer if the tokenizer has counted the prompt in time.
fn send(ask: &Ask, bursts: &[usize], nodes: &[Node]) -> Vec<Vec<(u16, Option<u64>)>> {
    let mut balancer = nodes.iter().map(|node| node.data).cycle();
    let burst = |size: &usize| {
        std::thread::scope(|scope| {
            let targets = balancer.by_ref().take(*size);
            let clients: Vec<_> = targets
                .map(|to| scope.spawn(move || client::ask(to, ask)))
                .collect();
            let answers = clients
                .into_iter()
                .map(|client| client.join().expect("an answer"));
            let mut seen: Vec<_> = answers
                .map(|it| {
                    (
                        it.status(),
                        it.json()["usage"]["completion_tokens"]
                            .as_u64()
                            .map(|tokens| tokens / 50),
                    )
                })
                .collect();
            seen.sort_unstable();
            seen
        })
    };
    bursts.iter().map(burst).collect()
}

fn responses(nodes: &[Node]) -> Vec<String> {
    let mut seen = Vec::new();
    for (number, case) in CASES.iter().enumerate() {
        for (is_skewed, nodes) in [(false, nodes), (true, &nodes[..1])] {
            let ask = chat(case.max_tokens).without("authorization");
            let ask = ask
                .bearer(&value(number, is_skewed))
                .header("x-mock", case.mock);
            let bursts = send(&ask, case.bursts, nodes);
            assert_eq!(bursts[0][0].0, 200, "{}", case.limit);
            seen.push(format!("{}, skewed {is_skewed}: {bursts:?}", case.limit));
        }
    }
    let ask = Ask::post("/v1/chat/completions", &api::chat("m", 2)).bearer(&value(9, false));
    let failovers = send(&ask, &[1; 8], nodes).concat();
    let served = failovers.iter().filter(|(status, _)| *status == 200);
    assert_eq!(served.count(), 6, "{failovers:?}");
    seen
}

#[test]
fn a_cluster_responds_as_one_node_does() {
    let _check = Check::begin("strict");
    let mock = Mock::start();
    let single = responses(&[Node::start(&conf(mock.address))]);
    for count in [3, 10] {
        let plan = Plan {
            conf: Box::new(conf),
            // Ten nodes of a debug build share the machine with other tests.
            cluster: vec!["lease_timeout: 10s".into()],
            ..Plan::limited("")
        };
        let fleet = Fleet::start(count, plan);
        for (seen, expected) in responses(&fleet.nodes).iter().zip(&single) {
            assert_eq!(seen, expected, "{count} nodes");
        }
    }
}

#[test]
fn a_long_queue_at_one_node_leaves_a_turn_to_another_node() {
    const BATCH: u64 = 40;
    let _check = Check::begin("strict");
    let enforcements = ["eventual", "strict"];
    let value = |team: &str, name: &str| format!("sk-tyr-queue-of-{team}-{name}");
    let conf = move |mock| {
        let mut conf = Conf::for_upstream(mock);
        for team in enforcements {
            let limit = format!("concurrent: 2, enforcement: {team}, queue: {{timeout: 5m}}");
            conf.teams += &format!("  - {{name: {team}, rate_limits: [{{{limit}}}]}}\n");
            for name in ["batch", "chat"] {
                conf.keys += &key(
                    &format!("{team}-{name}"),
                    &value(team, name),
                    &format!("team: {team}"),
                );
            }
        }
        conf
    };
    let fleet = Fleet::start(
        2,
        Plan {
            conf: Box::new(conf),
            ..Plan::limited("")
        },
    );
    let queued = || fleet.nodes[0].metric("tyr_queued_requests", "") as u64;
    for team in enforcements {
        let ask = |name| chat(2).without("authorization").bearer(&value(team, name));
        let batch = Vec::from_iter((0..BATCH).map(|_| {
            let mut connection = Connection::open(fleet.nodes[0].data);
            connection.ask(&ask("batch").header("x-mock", "ttft=1000"));
            connection
        }));
        eventually("the batch job waits", || {
            (queued() > BATCH / 2).then_some(())
        });
        assert_eq!(fleet.nodes[1].ask(&ask("chat")).status(), 200);
        assert!(
            queued() > BATCH / 4,
            "{team}: the chat has waited for the batch job"
        );
        batch.into_iter().for_each(Connection::leave);
        eventually("the queue is empty", || (queued() == 0).then_some(()));
    }
}
