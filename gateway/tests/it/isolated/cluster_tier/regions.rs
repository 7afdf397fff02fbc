//! Nodes and providers in two regions.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::json;

use super::Check;
use crate::harness::client::chat;
use crate::harness::conf::{KEY, model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::wait::SOON;
use crate::harness::{Conf, Node, Upstream, eventually};
use crate::isolated::harness::fleet::{Fleet, Plan, members};

/// Where each node is: the first of a region is not the first of the cluster, but for one.
const REGIONS: [&str; 4] = ["us", "eu", "us", "eu"];

/// A provider that is sick while it is told so.
struct Provider {
    web: Upstream,
    sick: Arc<AtomicBool>,
    served: Arc<AtomicUsize>,
}

impl Provider {
    fn start() -> Self {
        let sick = Arc::new(AtomicBool::new(false));
        let served = Arc::new(AtomicUsize::new(0));
        let (is_sick, count) = (Arc::clone(&sick), Arc::clone(&served));
        let web = Upstream::start(move |exchange| {
            if is_sick.load(Ordering::SeqCst) {
                exchange.fail(500, &[])
            } else {
                count.fetch_add(1, Ordering::SeqCst);
                exchange.json(200, &chat_completion("pong", 10, 5));
            }
        });
        Self { web, sick, served }
    }

    fn make_sick(&self, sick: bool) {
        self.sick.store(sick, Ordering::SeqCst);
    }
}

/// Two nodes in each region, and a provider in each that has the same model.
fn regional(eu: &Provider, us: &Provider) -> Fleet {
    let ports = [eu, us].map(|provider| provider.web.address.port());
    let plan = Plan {
        conf: Box::new(move |mock| {
            let mut conf = Conf::empty();
            for (region, port) in ["eu", "us"].into_iter().zip(ports) {
                let at = SocketAddr::from((mock.ip(), port));
                let lines = format!("region: {region}\nretries: {{max: 0}}");
                conf.providers += &provider(region, "openai", at, "sk-of-a-provider-1", &lines);
                conf.models += &model("gpt-4o-mini", region, "{input: 1, output: 1}", 100);
            }
            // By weight nearly all would go to one of them.
            conf.keys = format!(
                "  - {{name: demo, value: {KEY}, providers: [{{name: eu, weight: 1000}}, {{name: us}}], \
                 rate_limits: [{{requests: 100000, every: 1d}}]}}\n"
            );
            conf
        }),
        also: vec![eu.web.address, us.web.address],
        own: REGIONS.map(|region| format!("region: {region}")).to_vec(),
        ..Plan::limited("")
    };
    Fleet::start(REGIONS.len(), plan)
}

/// Waits until these nodes name these leaders: of the cluster, of `eu`, of `us`.
#[track_caller]
fn await_leaders(nodes: &[Node], [cluster, eu, us]: [&str; 3]) {
    let expected = json!({"cluster": cluster, "regions": {"eu": eu, "us": us}});
    for node in nodes {
        let view = eventually("the leaders are named", || {
            let view = node.shown("/api/cluster");
            (view["leaders"] == expected).then_some(view)
        });
        for member in members(node) {
            let leads = |name: &str| json!(member["node"] == name);
            assert_eq!(member["leader"], leads(cluster), "{member}");
            let regional = member["node"] == eu || member["node"] == us;
            assert_eq!(member["regional_leader"], json!(regional), "{member}");
        }
        let name = view["node"].as_str().expect("its name");
        let scope = |scope: &str| node.metric("tyr_cluster_leader", &format!("scope=\"{scope}\""));
        assert_eq!(scope("cluster"), f64::from(name == cluster), "{name}");
        assert_eq!(
            scope("region"),
            f64::from(name == eu || name == us),
            "{name}"
        );
    }
}

#[test]
fn each_region_has_a_leader_and_goes_to_its_own_provider_first() {
    let check = Check::begin("regions");
    const EACH: usize = 10;
    let (eu, us) = (Provider::start(), Provider::start());
    let mut fleet = regional(&eu, &us);
    await_leaders(&fleet.nodes, ["n1", "n2", "n1"]);
    for node in &fleet.nodes {
        let shown: BTreeMap<String, String> = members(node)
            .iter()
            .map(|member| (member["node"].to_string(), member["region"].to_string()))
            .collect();
        let expected = (1..).zip(REGIONS);
        let expected =
            expected.map(|(number, region)| (format!("\"n{number}\""), format!("\"{region}\"")));
        assert_eq!(shown, expected.collect());
    }
    let asked = Cell::new(0);
    // What both providers served of the requests at the nodes of one region.
    let ask = |region: &str| {
        let served = || [&eu, &us].map(|provider| provider.served.load(Ordering::SeqCst));
        let before = served();
        let nodes = fleet.nodes.iter().zip(REGIONS);
        for (node, _) in nodes.filter(|(_, of)| *of == region) {
            for _ in 0..EACH {
                let answer = node.ask(&chat(1));
                assert_eq!(answer.status(), 200, "{}", answer.text());
                asked.set(asked.get() + 1);
            }
        }
        let after = served();
        [after[0] - before[0], after[1] - before[1]]
    };
    let (at_eu, at_us) = ([2 * EACH, 0], [0, 2 * EACH]);
    let well = [ask("eu"), ask("us")];
    eu.make_sick(true);
    let sick_eu = [ask("eu"), ask("us")];
    eu.make_sick(false);
    // A provider that has failed gets its load back in steps.
    eventually("eu goes to its own provider again", || {
        (ask("eu") == at_eu).then_some(())
    });
    us.make_sick(true);
    let sick_us = [ask("eu"), ask("us")];
    us.make_sick(false);
    check.measured(
        format!(
            "served by the providers [eu, us] for nodes in eu and in us: {well:?}; \
             eu is sick: {sick_eu:?}; us is sick: {sick_us:?}"
        ),
        format!("all by the own one, {at_eu:?} and {at_us:?}, or by the other if it is sick"),
    );
    assert_eq!(well, [at_eu, at_us]);
    assert_eq!(sick_eu, [at_us, at_us]);
    assert_eq!(sick_us, [at_eu, at_eu]);
    // The limit is one for both regions.
    let asked = asked.get();
    for node in &fleet.nodes {
        eventually("every node counts all of them", || {
            let used = node.standing_of("demo", "requests")["used"].clone();
            (used == asked).then_some(())
        });
    }
    // With the first the cluster and one region have another leader, and the other region has not.
    let mut gone = fleet.nodes.remove(0);
    gone.process.signal("TERM");
    assert!(gone.process.wait(SOON).is_some(), "it ends");
    await_leaders(&fleet.nodes, ["n2", "n2", "n3"]);
}
