//! Resolution of peers, and the number of nodes that they stand for.

use cluster_core::config::{DiscoveryConfig, DiscoveryMethod};

use super::*;
use crate::testing::cluster_config;

fn at(text: &str) -> SocketAddr {
    text.parse().unwrap()
}

fn own() -> OwnAddresses {
    OwnAddresses {
        advertised: at("10.0.0.2:10101"),
        bound: at("0.0.0.0:10101"),
    }
}

fn seeds(peers: &[&str]) -> Seeds {
    let local = at("127.0.0.1:10101");
    let mut config = cluster_config("one", local, local);
    config.peers = peers.iter().map(|&peer| peer.to_owned()).collect();
    let own = OwnAddresses {
        advertised: local,
        bound: local,
    };
    Seeds::new(&config, own)
}

/// For how long a discovered node counts.
const PERIOD: Duration = Duration::from_secs(600);

fn take(seeds: &mut Seeds, found: LookupResults) -> ResolvedPeers {
    seeds.take(found);
    seeds.resolved(Duration::ZERO)
}

#[tokio::test]
async fn the_own_address_and_what_means_nothing_are_left_out() {
    let peers = [
        "127.0.0.1:10101",
        "127.0.0.2:7",
        "no port",
        "[::1]:7",
        "127.0.0.2:7",
    ];
    let mut seeds = seeds(&peers);
    let found = seeds.start_lookup().unwrap().await;
    let meant = take(&mut seeds, found);
    assert_eq!(meant.others, [at("127.0.0.2:7"), at("[::1]:7")]);
    assert_eq!(meant.unknown, 1);
    assert!(self::seeds(&[]).start_lookup().is_none());
}

#[tokio::test]
async fn a_name_follows_its_machine_and_is_kept_while_it_cannot_be_looked_up() {
    let mut seeds = seeds(&["one:7", "other:7"]);
    assert!(seeds.start_lookup().is_some());
    assert!(seeds.start_lookup().is_none(), "one at a time");
    let of = |text: &str| Some(vec![at(text)]);
    let (old, new, other) = ("10.0.0.1:7", "10.0.0.9:7", "10.0.0.2:7");
    let first = take(&mut seeds, vec![of(old), of(other)]);
    assert_eq!(first.others, [at(old), at(other)]);
    assert!(seeds.start_lookup().is_some());
    let moved = take(&mut seeds, vec![of(new), None]);
    assert_eq!(moved.others, [at(other), at(new)]);
    assert_eq!(take(&mut seeds, vec![None, None]), moved);
}

#[test]
fn who_is_named() {
    // (names with their addresses, others, unknown)
    type Named = &'static [(&'static str, &'static [&'static str])];
    let cases: [(Named, usize, u64); 7] = [
        // All nodes by name, including this one.
        (
            &[
                ("t-0:10101", &["10.0.0.1:10101"]),
                ("t-1:10101", &["10.0.0.2:10101"]),
                ("t-2:10101", &["10.0.0.3:10101"]),
            ],
            2,
            0,
        ),
        // One name cannot be resolved yet; it may be this node.
        (&[("t-0:1", &["10.0.0.1:1"]), ("t-1:1", &[])], 1, 1),
        // One name for all nodes.
        (
            &[(
                "t:1",
                &["10.0.0.1:10101", "10.0.0.2:10101", "10.0.0.3:10101"],
            )],
            2,
            0,
        ),
        // Only the other nodes, by address.
        (
            &[
                ("10.0.0.1:10101", &["10.0.0.1:10101"]),
                ("10.0.0.3:10101", &["10.0.0.3:10101"]),
            ],
            2,
            0,
        ),
        // Only the other nodes, by name.
        (&[("t-0:1", &["10.0.0.1:1"])], 1, 0),
        // This node's own name, resolved by the hosts file.
        (&[("t-1:10101", &["127.0.1.1:10101"])], 0, 0),
        (&[("t-1:7", &["127.0.1.1:7"])], 1, 0),
    ];
    for (named, others, unknown) in cases {
        let found = named.iter().map(|(name, means)| {
            let means = means.iter().map(|text| at(text)).collect();
            ((*name).to_owned(), means)
        });
        let seeds = merge_addresses(found, own());
        let seen = (seeds.others.len(), seeds.unknown);
        assert_eq!(seen, (others, unknown), "{named:?}");
    }
}

fn discovering() -> Seeds {
    let own = own();
    let mut config = cluster_config("one", own.advertised, own.bound);
    config.forget_after = PERIOD;
    config.discovery = Some(DiscoveryConfig {
        method: DiscoveryMethod::Dns { names: Vec::new() },
        port: 1,
        timeout: PERIOD,
        allowed: Vec::new(),
    });
    Seeds::new(&config, own)
}

#[test]
fn a_node_counts_once_and_an_ended_process_not_at_all() {
    let mut seeds = discovering();
    let found = (1..=5).flat_map(|node| {
        [
            format!("10.0.0.{node}:10101"),
            format!("[fd00::{node}]:10101"),
        ]
    });
    let found: Vec<SocketAddr> = found.map(|text| at(&text)).collect();
    seeds.set_discovered(Some(found.clone()));
    assert_eq!(seeds.resolved(Duration::ZERO).nodes, 5);
    for address in &found[6..] {
        assert!(seeds.note_port(*address, true));
    }
    assert_eq!(seeds.resolved(Duration::ZERO).nodes, 3);
    assert!(seeds.note_port(found[6], false));
    assert_eq!(seeds.resolved(Duration::ZERO).nodes, 4);
}

#[test]
fn a_node_that_is_no_longer_discovered_counts_for_a_time() {
    let mut seeds = discovering();
    let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
    let mut nodes = |found: Option<&[&str]>, now| {
        if let Some(found) = found {
            seeds.set_discovered(Some(found.iter().map(|text| at(text)).collect()));
        }
        let seen = seeds.resolved(now);
        (seen.nodes, seen.others.len(), seen.unknown)
    };
    assert_eq!(nodes(None, minutes(0)), (2, 0, 1), "no reply yet");
    let all: &[&str] = &["10.0.0.1:7", "10.0.0.2:10101", "10.0.0.3:7"];
    assert_eq!(nodes(Some(all), minutes(0)), (3, 2, 0));
    // An empty reply may be a fault of the registry.
    assert_eq!(nodes(Some(&[]), minutes(9)), (3, 0, 0));
    assert_eq!(nodes(None, minutes(19)), (3, 0, 0));
    assert_eq!(nodes(None, minutes(30)), (1, 0, 0));
}

#[test]
fn discovery_misses_the_cluster_if_it_returns_no_member() {
    let (own, member) = (own(), at("10.0.0.7:1"));
    let mut seeds = Seeds::new(&cluster_config("one", own.advertised, own.bound), own);
    for (seconds, found, misses) in [
        (0, None, false),
        (15, None, true),
        (16, Some(vec![own.advertised]), false),
        (20, Some(vec![]), false),
        (35, Some(vec![at("10.0.0.8:1")]), true),
        (36, Some(vec![member]), false),
    ] {
        seeds.set_discovered(found);
        let now = Duration::from_secs(seconds);
        assert_eq!(
            seeds.misses_cluster([member].into_iter(), now),
            misses,
            "{seconds}"
        );
    }
}
