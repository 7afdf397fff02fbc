//! A conversation that the provider has cached counts as cached.

use super::*;

/// A limit that one uncached prompt of the conversation would nearly fill, and that refuses at once.
const LIMIT: &str = "rate_limits: [{tokens: 100000, every: 1m, queue: {timeout: 0s}}]";

#[test]
fn forks_and_turns_after_a_gap_run_beside_each_other() {
    let history = words(80_000);
    for client in [claude_code, codex] {
        let provider = Provider::start();
        let node = Node::start(&provider.conf(LIMIT));
        served(node.ask(&client(&[&history, "a", "b"])));
        node.settled("demo", "tokens");
        // Other nodes have served the turns in between.
        let later = |task| client(&[&history, "a", "b", "c", "d", "e", "f", "g", task]);
        let _forks = ["HOLD 1", "HOLD 2", "HOLD 3", "HOLD 4"]
            .map(|task| provider.begin(&node, &later(task)));
        let other = node.ask(&client(&[&format!("other{history}{history}")]));
        assert_eq!(
            other.status(),
            429,
            "an unknown conversation is not trusted"
        );
        provider.release();
    }
}

#[test]
fn a_long_message_stays_cached_after_its_marker_has_moved_on() {
    let provider = Provider::start();
    let node = Node::start(&provider.conf(LIMIT));
    let document = words(150_000);
    served(node.ask(&claude_code(&[&document])));
    let _running = provider.begin(&node, &claude_code(&["HOLD"]));
    served(node.ask(&claude_code(&[&document, "a", "go on"])));
    provider.release();
}

#[test]
fn a_prompt_that_the_provider_has_not_cached_is_not_trusted() {
    let prompt = format!("UNCACHED{}", words(25_000));
    for client in [claude_code, codex] {
        let provider = Provider::start();
        let node = Node::start(&provider.conf(LIMIT));
        served(node.ask(&client(&[&prompt, "a", "b"])));
        let next = client(&[&prompt, "a", "b", "c", "HOLD"]);
        let _running = provider.begin(&node, &next);
        assert_eq!(
            node.ask(&client(&[&prompt, "a", "b", "c", "d"])).status(),
            429
        );
        provider.release();
    }
}

#[test]
fn a_subscriptions_limits_reach_only_the_client_that_owns_it() {
    let provider = Provider::start();
    let mut conf = provider.conf("");
    let kind = "    kind: anthropic\n";
    conf.providers = conf
        .providers
        .replace(kind, &format!("{kind}    client_credential: pass\n"));
    let node = Node::start(&conf);
    let key = crate::harness::conf::KEY;
    let own = claude_code(&["hi"])
        .bearer("her-own-token-0000000000")
        .header("x-tyr-key", key);
    for (ask, expected) in [(own, Some("allowed")), (claude_code(&["hi"]), None)] {
        let answer = served(node.ask(&ask));
        assert_eq!(
            answer.header("anthropic-ratelimit-unified-status"),
            expected
        );
    }
}
