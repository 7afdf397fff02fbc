//! Fair limits on an account that other programs use too.

use std::collections::VecDeque;

use super::*;
use crate::{QuotaLevel, QuotaLevels, QuotaSource, TokenCount};

fn source(credential: usize) -> QuotaSource {
    QuotaSource {
        model: testing::CHOICES[0],
        endpoint: 0,
        credential,
    }
}

fn level(limit: u64, remaining: u64) -> QuotaLevel {
    QuotaLevel {
        limit: Some(limit),
        remaining: Some(remaining),
    }
}

fn requests(limit: u64, remaining: u64) -> QuotaLevels {
    QuotaLevels {
        requests: level(limit, remaining),
        ..QuotaLevels::default()
    }
}

impl Node {
    /// Admits a request of a key without a team, which has no other choice.
    fn start_alone(&self, name: &str) -> Result<Reservation, Box<Rejection>> {
        let (snapshot, choices) = (&self.world.snapshot, candidates(&demand()));
        let decision = admit(snapshot, &testing::key(name), None, &choices[..1], self.now);
        decision.into_result().map(|admitted| admitted.reservation)
    }

    fn hear(&self, credential: usize, levels: QuotaLevels, sent_at: Timestamp) {
        let snapshot = &self.world.snapshot;
        snapshot.note_quota_levels(source(credential), &levels, || sent_at);
    }

    /// Returns true if the next round finds the quota low.
    fn is_low(&mut self) -> bool {
        let _ = self.start_alone("chat").map(|it| it.release(self.now));
        self.pass(1);
        self.first_share().is_quota_low
    }
}

/// Runs nodes with a limit of 900 a minute on a token bucket of 1,000, of which other programs take
/// `outside`. `chat` asks for 100 at the first node, and `batch` for `batch` at each. Headers arrive
/// `latency` tenths of a second late. Returns what each has got in the last three of six minutes.
fn share_account(count: usize, outside: f64, batch: u64, latency: u64) -> [u64; 2] {
    let new_node = |_| Node::new(&[("openai", &["900 requests/1m fair"])]);
    let mut nodes = Vec::from_iter((0..count).map(new_node));
    let (mut left, mut served, mut on_the_way) = (500.0_f64, [0; 2], VecDeque::new());
    for step in 0..3_600 {
        left = (left + (1_000.0 - outside) / 600.0).min(1_000.0);
        let now = nodes[0].now;
        let due = |rate: u64| ((step + 1) * rate / 600 - step * rate / 600) as usize;
        let batches = (0..count).flat_map(|place| vec![(1, place); due(batch)]);
        for (tenant, place) in batches.chain(vec![(0, 0); due(100)]) {
            let Ok(reservation) = nodes[place].start_alone(["chat", "batch"][tenant]) else {
                continue;
            };
            let fits = u64::from(left >= 1.0);
            left -= fits as f64;
            served[tenant] += fits * u64::from(step >= 1_800);
            let usage = ActualUsage {
                requests: 1,
                ..ActualUsage::default()
            };
            let _ = reservation.settle(&usage, now);
            for (_, peer) in nodes
                .iter()
                .enumerate()
                .filter(|(other, _)| *other != place)
            {
                let epoch = peer.limit.id.epoch(now);
                peer.limit.counter().change_remote(epoch, 0, 1, now);
            }
            on_the_way.push_back((step + latency, place, left as u64, now));
        }
        while let Some(&(at, place, left, sent_at)) = on_the_way.front()
            && at <= step
        {
            nodes[place].hear(0, requests(1_000, left), sent_at);
            on_the_way.pop_front();
        }
        let now = now.plus(Duration::from_millis(100));
        for place in 0..count {
            nodes[place].now = now;
            for report in nodes[place].balancer.run_rounds(now, now.since(NOW), |_| 0) {
                for peer in (0..count).filter(|peer| *peer != place) {
                    let balancer = &mut nodes[peer].balancer;
                    balancer.merge(place as u128, report.clone(), now, now.since(NOW));
                }
            }
        }
    }
    served.map(|sum| sum / 3)
}

#[test]
fn a_modest_tenant_is_served_and_the_rest_of_the_account_is_used() {
    for (nodes, outside, batch, latency, least_used) in [
        (1, 0.0, 2_000, 0, 800),
        (1, 500.0, 2_000, 0, 475),
        (1, 500.0, 2_000, 100, 475),
        // The limit alone would not pace this job.
        (1, 500.0, 600, 0, 475),
        (1, 750.0, 2_000, 10, 235),
        (3, 0.0, 700, 10, 800),
        (3, 500.0, 700, 10, 475),
        (10, 500.0, 200, 10, 475),
    ] {
        let [chat, got] = share_account(nodes, outside, batch, latency);
        let case =
            format!("{nodes} nodes, {outside} outside, {batch}, {latency}: {chat} and {got}");
        assert!(chat >= 99 && chat + got >= least_used, "{case}");
    }
}

#[test]
fn only_fresh_headers_about_the_whole_limit_count() {
    let (empty, full, none) = (requests(100, 0), requests(100, 18), QuotaLevels::default());
    // Each reading has its credential, and the age of its request in seconds.
    type Reading = (usize, QuotaLevels, u64);
    let cases: [(_, &[Reading], _); 11] = [
        ("90 requests/1m fair", &[], false),
        ("90 requests/1m fair", &[(0, full, 0)], false),
        ("90 requests/1m fair", &[(0, empty, 10)], true),
        ("90 requests/1m fair", &[(0, empty, 15)], false),
        ("90 requests/1m fair", &[(0, empty, 0), (0, full, 5)], true),
        ("90 requests/1m fair", &[(0, empty, 0), (1, full, 5)], false),
        ("90 requests/1m fair", &[(0, empty, 0), (1, none, 5)], false),
        ("90 requests/1m fair", &[(0, empty, 0), (1, empty, 5)], true),
        (
            "90 requests/1m fair",
            &[(0, requests(14_400, 100), 0)],
            false,
        ),
        ("90 requests/1h fair", &[(0, empty, 0)], false),
        ("9000 tokens/1m fair", &[(0, empty, 0)], false),
    ];
    for (limit, readings, expected) in cases {
        for place in ["openai", "openai/gpt", "gpt", "global"] {
            let mut node = Node::new(&[(place, &[limit])]);
            for (credential, levels, age) in readings {
                node.hear(*credential, *levels, Timestamp(node.now.0 - age * 1_000));
            }
            let expected = expected && place.starts_with("openai");
            assert_eq!(node.is_low(), expected, "{limit} of {place}: {readings:?}");
        }
    }
}

#[test]
fn a_limit_on_tokens_follows_the_quota_that_it_counts() {
    let levels = QuotaLevels {
        tokens: level(12_000, 10_000),
        input_tokens: level(10_000, 10_000),
        output_tokens: level(2_000, 0),
        ..QuotaLevels::default()
    };
    for (count, expected) in [(TokenCount::Provider, false), (TokenCount::Output, true)] {
        let limits: &[(_, &[_])] = &[("openai", &["1800 tokens/1m fair"])];
        let mut node = Node::changed(limits, |limit| limit.count = count);
        node.hear(0, levels, node.now);
        assert_eq!(node.is_low(), expected, "{count:?}");
    }
}

#[test]
fn an_account_that_stays_empty_still_gets_requests() {
    let mut node = Node::new(&[("openai", &["900 requests/1m fair"])]);
    let mut sent = 0;
    for second in 0..180 {
        node.hear(0, requests(1_000, 0), node.now);
        let running = Vec::from_iter((0..20).flat_map(|_| node.start_alone("batch")));
        sent += if second < 120 { 0 } else { running.len() };
        let usage = ActualUsage {
            requests: 1,
            ..ActualUsage::default()
        };
        for reservation in running {
            let _ = reservation.settle(&usage, node.now);
        }
        node.pass(1);
    }
    assert!((30..=60).contains(&sent), "{sent}");
}
