//! Batches under the strict limits of a cluster.

use serde_json::json;

use crate::batches::{line, provider, submit};
use crate::harness::Conf;
use crate::harness::upstream::chat_completion;

#[test]
fn a_batch_waits_for_its_leases_in_a_cluster() {
    let path = "/v1/chat/completions";
    let upstream = provider(path, Some(chat_completion("pong", 1, 1)));
    let limits = "budgets: [{limit_usd: 1, every: 1Y, enforcement: strict}]\n\
        rate_limits: [{requests: 9, every: 1h, enforcement: strict}]";
    let few =
        super::loopback::Few::with(1, |_| Conf::for_upstream(upstream.address).limited(limits));
    let lines = line(path, &json!({"model": "gpt-4o-mini"}));
    submit(&few.nodes[0], path, &lines);
}
