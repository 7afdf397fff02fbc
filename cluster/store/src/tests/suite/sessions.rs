//! The sums and the cache misses of agents' sessions. The in-memory store has none.

use policy::{CacheFacts, NanoUsd, PromptDigests, Timestamp, Usage};

use super::Factory;
use super::summary::all;
use crate::sessions::{facts_to_text, purge, run_round};
use crate::testing::origin;
use crate::{Store, SummaryQuery, UsageGroup, UsageRecord, coverage, first_request_id};

fn report(group_by: &[UsageGroup]) -> SummaryQuery {
    let mut query = all(group_by);
    query.periods = vec![Timestamp(START)..Timestamp(START + 86_400_000)];
    query
}

/// The start of an hour.
const START: u64 = 1_800_000_000_000;

/// Turn `number` of an agent, which begins `second` seconds after the start. Each turn adds 10,000 tokens.
fn turn(agent: Option<u16>, number: u16, second: u64, is_cached: bool) -> UsageRecord {
    let head = |number: u16| u32::from(number) * (1 + 1_000 * u32::from(agent.unwrap_or(0)));
    let facts = CacheFacts {
        prompt: Some(PromptDigests {
            head: head(number),
            tail: number ^ agent.unwrap_or(0) << 8,
            previous_head: head(number.saturating_sub(1)),
            previous_tail: number.wrapping_sub(1) ^ agent.unwrap_or(0) << 8,
            head_messages: (2 * number).saturating_sub(1),
            messages: 2 * number + 1,
            ..PromptDigests::default()
        }),
        saving_per_thousand: 1_000,
        is_reported: true,
        ..CacheFacts::default()
    };
    let (started_at, tokens) = (
        Timestamp(START + 1_000 * second),
        10_000 * u64::from(number + 1),
    );
    let cache_read = if is_cached { tokens - 10_000 } else { 0 };
    UsageRecord {
        request_id: format!(
            "{}-{}-{number}",
            first_request_id(started_at),
            agent.unwrap_or(0)
        ),
        key: "demo".to_owned(),
        provider: Some("openai".to_owned()),
        usage: Usage {
            input: tokens - cache_read,
            cache_read,
            ..Usage::default()
        },
        cost: NanoUsd(1_000_000),
        started_at,
        session: Some("task".to_owned()),
        agent: agent.map(|agent| agent.to_string()),
        cache_facts: Some(facts_to_text(&facts)),
        ..UsageRecord::default()
    }
}

fn add(store: &dyn Store, records: &[UsageRecord]) {
    store.record_usage(origin(1, 1), records).unwrap();
    while run_round(store.sql().unwrap()).unwrap() != Some(false) {}
}

/// Returns the value, the requests and the cost of each row of a report with one group.
fn rows(store: &dyn Store, query: &SummaryQuery) -> Vec<(String, u64, u64)> {
    let rows = store.summarise(query).unwrap().rows.into_iter();
    let row = |it: crate::SummaryRow| {
        (
            it.group[0].clone().unwrap_or_default(),
            it.totals.requests,
            it.totals.cost_nano_usd,
        )
    };
    rows.map(row).collect()
}

fn misses(store: &dyn Store) -> Vec<(String, u64, u64)> {
    rows(store, &report(&[UsageGroup::CacheMiss]))
}

pub(crate) fn a_session_is_the_same_in_any_order_of_arrival(stores: Factory<'_>) {
    let turns = [
        turn(None, 0, 0, true),
        turn(None, 1, 10, true),
        turn(None, 2, 20, false),
        turn(None, 3, 400, false),
    ];
    for order in [[0, 1, 2, 3], [3, 2, 1, 0], [0, 2, 3, 1], [3, 0, 1, 2]] {
        let [store, _] = &stores();
        let Some(_) = store.sql() else { return };
        let other = UsageRecord {
            request_id: first_request_id(Timestamp(START + 1)),
            session: None,
            cache_facts: None,
            ..turns[0].clone()
        };
        add(&**store, &[other]);
        // Records come twice after a crash.
        for index in order.into_iter().chain(order) {
            add(&**store, &turns[index..=index]);
        }
        assert_eq!(
            misses(&**store),
            [
                ("idle".to_owned(), 1, 30_000),
                ("provider".to_owned(), 1, 20_000)
            ]
        );
        let mut query = report(&[UsageGroup::Session]);
        assert_eq!(rows(&**store, &query), [("task".to_owned(), 4, 4_000_000)]);
        query.periods[0].start.0 += 1;
        assert_eq!(rows(&**store, &query), [("task".to_owned(), 3, 3_000_000)]);
    }
}

pub(crate) fn two_nodes_add_each_record_once(stores: Factory<'_>) {
    let stores = stores();
    let Some(_) = stores[0].sql() else { return };
    let turns = (1..=40).flat_map(|agent| {
        (0..50).map(move |number| turn(Some(agent), number, number.into(), number != 7))
    });
    stores[0]
        .record_usage(origin(1, 1), &Vec::from_iter(turns))
        .unwrap();
    std::thread::scope(|scope| {
        for store in &stores {
            scope.spawn(|| add(&**store, &[]));
        }
    });
    let query = report(&[UsageGroup::Session]);
    assert_eq!(
        rows(&*stores[0], &query),
        [("task".to_owned(), 2_000, 2_000_000_000)]
    );
    assert_eq!(
        misses(&*stores[0]),
        [("provider".to_owned(), 40, 40 * 70_000)]
    );
    let mut query = report(&[UsageGroup::Agent]);
    query.limit = 1;
    assert_eq!(stores[0].summarise(&query).unwrap().total.requests, 2_000);
}

pub(crate) fn a_predecessor_is_found_behind_the_turns_of_subagents(stores: Factory<'_>) {
    let [store, _] = &stores();
    let Some(_) = store.sql() else { return };
    add(&**store, &[turn(None, 0, 0, true), turn(None, 1, 1, true)]);
    add(
        &**store,
        &Vec::from_iter(
            (0..200).map(|number| turn(Some(1), number, 2 + 2 * u64::from(number), true)),
        ),
    );
    assert_eq!(misses(&**store), []);
    add(&**store, &[turn(None, 2, 500, false)]);
    assert_eq!(misses(&**store), [("idle".to_owned(), 1, 20_000)]);
}

pub(crate) fn a_fork_finds_its_parent_among_the_sessions_of_its_key(stores: Factory<'_>) {
    let [store, _] = &stores();
    let Some(_) = store.sql() else { return };
    add(&**store, &[turn(None, 0, 0, true), turn(None, 1, 1, true)]);
    let fork = |second: u64, key: &str| UsageRecord {
        session: Some(format!("fork {second}")),
        key: key.to_owned(),
        ..turn(None, 2, second, false)
    };
    add(
        &**store,
        &[fork(2, "demo"), fork(3, "other"), fork(900, "demo")],
    );
    assert_eq!(
        misses(&**store),
        [
            ("idle".to_owned(), 1, 20_000),
            ("provider".to_owned(), 1, 20_000)
        ]
    );
}

pub(crate) fn a_provider_has_misses_only_once_it_has_reported_a_cache(stores: Factory<'_>) {
    let [store, _] = &stores();
    let Some(_) = store.sql() else { return };
    add(
        &**store,
        &[turn(None, 0, 0, false), turn(None, 1, 1, false)],
    );
    assert_eq!(misses(&**store), []);
    add(&**store, &[turn(None, 2, 2, true)]);
    assert_eq!(misses(&**store), [("provider".to_owned(), 1, 10_000)]);
}

pub(crate) fn retention_removes_sessions_and_reports_say_so(stores: Factory<'_>) {
    let [store, _] = &stores();
    let Some(sql) = store.sql() else { return };
    add(
        &**store,
        &[
            turn(None, 0, 0, true),
            turn(None, 1, 1, false),
            turn(None, 2, 2, true),
            turn(None, 3, 900, false),
        ],
    );
    let mut query = report(&[UsageGroup::Session]);
    assert!(!purge(sql).unwrap() && !coverage::of_report(sql, &query).unwrap().lacks_records);
    store
        .purge_usage(Timestamp(0)..Timestamp(START + 600_000), u64::MAX)
        .unwrap();
    while purge(sql).unwrap() {}
    assert_eq!(rows(&**store, &query), [("task".to_owned(), 1, 1_000_000)]);
    assert_eq!(misses(&**store), [("idle".to_owned(), 1, 30_000)]);
    assert!(coverage::of_report(sql, &query).unwrap().lacks_records);
    query.periods[0].start.0 += 600_000;
    assert!(!coverage::of_report(sql, &query).unwrap().lacks_records);
}
