//! Test values for this crate and, with the feature `testing`, for `cluster`.

#[cfg(test)]
#[path = "../tests/ports/mod.rs"]
#[allow(unreachable_pub, reason = "the gateway's tests use it too")]
mod ports;

#[cfg(test)]
#[path = "../tests/postgres/mod.rs"]
#[allow(dead_code, unreachable_pub, reason = "the gateway's tests use it too")]
pub(crate) mod postgres;

#[cfg(test)]
#[path = "../../core/src/simulation/lease_table.rs"]
#[allow(dead_code, reason = "the simulation uses it too")]
pub(crate) mod lease_table;

#[cfg(test)]
#[path = "../../core/src/simulation/site_ledger.rs"]
pub(crate) mod site_ledger;

#[cfg(test)]
#[path = "../../tests/wait/mod.rs"]
#[allow(dead_code, reason = "the cluster's tests use it too")]
mod wait;

use cluster_core::entity::{Change, EntityWrite, Expect};
use cluster_core::origin::{NodeKey, Origin};
use policy::{Cell, Charge, NanoUsd, Timestamp, Usage};

#[cfg(test)]
pub(crate) use self::wait::within;
use crate::record::{AttemptDetails, Basis, EndReason, StoredObject, UsageDetails, UsageRecord};
use crate::{Store, UsageQuery};

/// The expiry of the cells of test records.
pub const EXPIRY: Timestamp = Timestamp(2_000_000_000_000);

/// A process of a node.
pub const fn origin(node: u128, boot: u64) -> Origin {
    Origin {
        node: NodeKey(node),
        boot,
    }
}

/// A record with a unique id for each number, which adds `number` nano-dollars and one request.
pub fn record(number: u64) -> UsageRecord {
    UsageRecord {
        request_id: format!("{number:032x}"),
        key: "demo".to_owned(),
        team: Some("search".to_owned()),
        customer: None,
        user: Some("ada".to_owned()),
        rule: None,
        model_requested: "gpt \"5\"\n".to_owned(),
        model_served: Some("gpt-5-2026".to_owned()),
        provider: Some("openai".to_owned()),
        credential: None,
        endpoint: "chat_completions".to_owned(),
        stream: number.is_multiple_of(2),
        usage: Usage {
            input: number,
            cache_read: 1,
            cache_write: 2,
            cache_write_1h: 3,
            output: 4,
            reasoning: 5,
            web_search: number % 3,
            ..Usage::default()
        },
        cost: NanoUsd(number),
        basis: Basis::Reported,
        status: 200,
        started_at: Timestamp(1_764_000_000_000 + number),
        first_byte_ms: Some(12),
        duration_ms: 340,
        attempts: 1,
        end: EndReason::Success,
        upstream_request_id: Some("req_é".to_owned()),
        tags: (0..number % 3)
            .map(|tag| (format!("tag-{tag}"), format!("{} \"é\"", number % 2)))
            .collect(),
        session: number.is_multiple_of(7).then(|| "task é".to_owned()),
        agent: number.is_multiple_of(14).then(|| "reviewer".to_owned()),
        cache_facts: number.is_multiple_of(21).then(|| "unreadable".to_owned()),
        details: number.is_multiple_of(5).then(|| Box::new(details("flex"))),
        objects: Vec::new(),
        charges: vec![charge("usd", 7, number), charge("requests", 9, 1)],
    }
}

/// A response of a virtual key, which never expires.
pub fn stored_object(id: &str, owner: &str) -> StoredObject {
    StoredObject {
        id: id.to_owned(),
        kind: "response".to_owned(),
        owner: owner.to_owned(),
        provider: "openai".to_owned(),
        credential: "main".to_owned(),
        endpoint: 7,
        created_at: Timestamp(1_764_000_000_000),
        expires_at: StoredObject::NEVER,
        body: None,
        job: None,
        deleted: false,
    }
}

/// Details with every field set.
pub fn details(tier: &str) -> UsageDetails {
    let mut details = UsageDetails {
        service_tier: Some(tier.to_owned()),
        speed: Some("fast".to_owned()),
        inference_geo: Some("us".to_owned()),
        models: Vec::new(),
        ..UsageDetails::default()
    };
    let usage = Usage {
        input: 3,
        image_output: 4,
        ..Usage::default()
    };
    details.add("image-1", &usage, NanoUsd(5));
    details.add_attempt(AttemptDetails {
        began_ms: None,
        is_quota_exhausted: false,
        error: None,
        provider: "openai".to_owned(),
        model: "gpt".to_owned(),
        model_served: None,
        credential: "main".to_owned(),
        outcome: "first_byte_timeout".to_owned(),
        duration_ms: 6,
        cost: NanoUsd(7),
    });
    details
}

pub fn charge(counter: &str, epoch: i64, amount: u64) -> Charge {
    Charge {
        counter: counter.into(),
        epoch,
        amount,
        expires_at: EXPIRY,
    }
}

/// The settled amount of one cell.
pub fn amount(cells: &[Cell], counter: &str) -> u64 {
    cells
        .iter()
        .filter(|cell| cell.counter == counter)
        .map(|cell| cell.amount)
        .sum()
}

/// A query for the newest records of all keys.
pub fn newest(limit: u32) -> UsageQuery<'static> {
    UsageQuery {
        limit,
        older_than: None,
    }
}

/// Asserts that the store holds exactly the records with these numbers, each counted once.
pub fn assert_exactly(store: &dyn Store, numbers: impl IntoIterator<Item = u64>) {
    let mut numbers: Vec<u64> = numbers.into_iter().collect();
    numbers.sort_unstable();
    // In pages, because a statement has a time limit.
    let (mut ids, mut older_than) = (Vec::new(), None::<String>);
    loop {
        let query = UsageQuery {
            older_than: older_than.as_deref(),
            ..newest(500)
        };
        let page = store.recent_usage(query).expect("a readable store");
        ids.extend(page.records.into_iter().map(|record| record.request_id));
        older_than = page.next;
        if older_than.is_none() {
            break;
        }
    }
    ids.reverse();
    let expected: Vec<String> = numbers.iter().map(|n| record(*n).request_id).collect();
    assert_eq!(ids, expected);
    let cells = store
        .load_cells(Timestamp(0))
        .expect("a readable store")
        .cells();
    assert_eq!(amount(&cells, "usd"), numbers.iter().sum::<u64>());
    assert_eq!(amount(&cells, "requests"), numbers.len() as u64);
}

/// The creation of a team, for the audit log.
pub fn change(name: &str) -> Change {
    Change {
        at: Timestamp(1_764_000_000_123),
        actor: "ops".to_owned(),
        peer: "127.0.0.1:4000".to_owned(),
        action: "create".to_owned(),
        kind: "team".to_owned(),
        name: name.to_owned(),
        before: None,
        after: Some("{\"name\":\"***\"}".to_owned()),
    }
}

pub fn entity_write(name: &str, expect: Expect, body: Option<&str>) -> EntityWrite {
    EntityWrite {
        kind: "team".to_owned(),
        name: name.to_owned(),
        expect,
        body: body.map(str::to_owned),
        changed_at: None,
    }
}
