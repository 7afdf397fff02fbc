//! `price_multiplier`, and reports by credential.

use serde_json::json;

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::command::assert_contains;
use crate::harness::conf::model;
use crate::harness::store::Store;
use crate::harness::upstream::chat_completion;
use crate::harness::{Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

fn halved(mut conf: Conf) -> Conf {
    conf.providers = conf.providers.replace(
        "kind: openai\n",
        "kind: openai\n    price_multiplier: 0.5\n",
    );
    conf
}

fn upstream() -> Upstream {
    Upstream::start(|exchange| exchange.json(200, &chat_completion("hi", 1_000, 100)))
}

pub fn reservations_records_and_reports_by_credential_have_the_negotiated_price(store: &dyn Store) {
    let upstream = upstream();
    let mut conf = Conf::for_upstream(upstream.address)
        .limited("budgets: [{limit_usd: 0.6, every: never, enforcement: strict}]");
    conf.models += &model("cent", "openai", "{input: 0, output: 10000}", 10_000);
    let node = Node::start(&store.under(halved(conf)));
    assert_eq!(node.post(CHAT, &chat("cent", 121)).status(), 429);
    eventually("the budget admits half of $1", || {
        (node.post(CHAT, &chat("cent", 100)).status() == 200).then_some(())
    });
    let row = eventually("the record is stored", || {
        node.shown("/api/usage/summary?group_by=provider,credential")["data"]
            .get(0)
            .cloned()
    });
    assert_eq!(
        row["group"],
        json!({"provider": "openai", "credential": "main"})
    );
    assert_contains(
        &node.printed("usage --by credential,key --csv"),
        &["credential,key", "main,demo", ",0.5"],
    );
}

#[test]
fn listed_prices_are_multiplied_once_across_changes() {
    let upstream = upstream();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.models = model("gpt-6-luna", "openai", "catalogue", 1_000);
    conf.more += ENCRYPTION;
    let node = Node::start(&conf);
    assert_eq!(node.post(CHAT, &chat("gpt-6-luna", 100)).status(), 200);
    node.write_conf(&halved(conf));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    node.made("teams", &json!({"name": "web"}));
    assert_eq!(node.post(CHAT, &chat("gpt-6-luna", 100)).status(), 200);
    let records = node.records_exactly(2);
    assert!(records[0].cost_nano_usd > 0);
    assert_eq!(records[0].cost_nano_usd, 2 * records[1].cost_nano_usd);

    let url = format!("http://{}/v1", upstream.address);
    let mut provider = json!({"name": "own", "base_url": url, "allow_private_addresses": true});
    provider["keys"] = json!([{"value": "secret-of-own"}]);
    for invalid in [
        json!(0),
        json!(-1),
        json!(85),
        json!("15%"),
        json!("0.1234567"),
    ] {
        provider["price_multiplier"] = invalid;
        assert_contains(
            &node.call("POST", "/api/providers", &provider).text(),
            &["/price_multiplier", "such as `0.85`"],
        );
    }
    provider["price_multiplier"] = json!(0.85);
    node.made("providers", &provider);
}
