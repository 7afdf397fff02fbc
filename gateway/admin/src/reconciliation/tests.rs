//! The rules that explain differences.

use super::rules::{CounterFacts, LiveFacts, MissingRecords, Reason, explain};

fn facts(recorded: &[(&str, u64)], stored: &[(&str, u64)]) -> CounterFacts {
    let by_node = |amounts: &[(&str, u64)]| {
        let amounts = amounts.iter();
        amounts
            .map(|(node, amount)| ((*node).to_owned(), *amount))
            .collect()
    };
    CounterFacts {
        recorded: by_node(recorded),
        stored: by_node(stored),
        ..CounterFacts::default()
    }
}

#[track_caller]
fn check(facts: &CounterFacts, expected: &[(Reason, &str, u64)]) {
    let found: Vec<_> = explain(facts)
        .into_iter()
        .map(|one| (one.reason, one.node.unwrap_or_default(), one.amount))
        .collect();
    let expected: Vec<_> = expected
        .iter()
        .map(|(reason, node, amount)| (*reason, (*node).to_owned(), *amount))
        .collect();
    assert_eq!(found, expected, "{facts:?}");
}

#[test]
fn records_and_totals() {
    let equal = facts(&[("n1", 5), ("n2", 3)], &[("n1", 5), ("n2", 3)]);
    check(&equal, &[]);
    // Nodes do not make up for each other.
    let moved = facts(&[("n1", 4), ("n2", 4)], &[("n1", 5), ("n2", 3)]);
    check(
        &moved,
        &[
            (Reason::RecordsMissing, "n1", 1),
            (Reason::TotalTooSmall, "n2", 1),
        ],
    );
    // Merged totals belong to no node.
    let merged = facts(&[("n1", 5), ("n2", 3)], &[("", 6), ("n2", 2)]);
    check(&merged, &[]);
    let less = facts(&[("n1", 5)], &[("n1", 9)]);
    for (missing_records, reason) in [
        (None, Reason::RecordsMissing),
        (Some(MissingRecords::Removed), Reason::RecordsRemoved),
        (Some(MissingRecords::Unread), Reason::RecordsUnread),
    ] {
        let facts = CounterFacts {
            missing_records,
            ..less.clone()
        };
        check(&facts, &[(reason, "n1", 4)]);
    }
    // Removed records never explain a total that is too small.
    let more = CounterFacts {
        missing_records: Some(MissingRecords::Removed),
        ..facts(&[("n1", 9)], &[("n1", 5)])
    };
    check(&more, &[(Reason::TotalTooSmall, "n1", 4)]);
}

#[test]
fn past_periods() {
    let ended = CounterFacts {
        is_total_removed: true,
        ..facts(&[("n1", 5)], &[])
    };
    check(&ended, &[(Reason::TotalRemoved, "n1", 5)]);
    for (sealed, expected) in [
        (8, &[][..]),
        (9, &[(Reason::RecordsMissing, "", 1)]),
        (7, &[(Reason::TotalTooSmall, "", 1)]),
    ] {
        let closed = CounterFacts {
            sealed: Some(sealed),
            ..facts(&[("n1", 5), ("n2", 3)], &[])
        };
        check(&closed, expected);
    }
}

#[test]
fn counts_that_are_not_stored() {
    let mut facts = facts(&[("n1", 5), ("n2", 3)], &[("n1", 5), ("n2", 3)]);
    facts.unstored = [("n1".to_owned(), 2), ("n2".to_owned(), 1)].into();
    facts.gone = ["n2".to_owned()].into();
    facts.estimated = 4;
    check(
        &facts,
        &[
            (Reason::NotStored, "n1", 2),
            (Reason::NodeGone, "n2", 1),
            (Reason::Estimated, "", 4),
        ],
    );
}

#[test]
fn counts_of_this_node() {
    let live = |before: u64, used, reserved| {
        Some(LiveFacts {
            before: Some(before),
            used,
            reserved,
        })
    };
    let all = facts(&[("n1", 10)], &[("n1", 10)]);
    for (live, leaving, is_parted, is_store_behind, expected) in [
        (live(10, 10, 0), 0, false, false, &[][..]),
        (
            live(9, 10, 3),
            0,
            false,
            false,
            &[(Reason::Reserved, "", 3)],
        ),
        (live(9, 12, 0), 0, false, false, &[(Reason::Recent, "", 2)]),
        (
            live(11, 14, 0),
            0,
            false,
            false,
            &[(Reason::Recent, "", 3), (Reason::StoreTooSmall, "", 1)],
        ),
        (
            live(12, 12, 0),
            0,
            false,
            true,
            &[(Reason::NotStored, "", 2)],
        ),
        (
            live(8, 8, 0),
            2,
            false,
            false,
            &[(Reason::WindowMoved, "", 2)],
        ),
        (live(8, 8, 0), 1, true, false, &[(Reason::Parted, "", 2)]),
        (
            live(8, 8, 0),
            1,
            false,
            false,
            &[(Reason::NodeTooSmall, "", 2)],
        ),
    ] {
        let facts = CounterFacts {
            live,
            leaving,
            is_parted,
            is_store_behind,
            ..all.clone()
        };
        check(&facts, expected);
    }
}
