//! `GET /api/cluster/audit` with a store that has nothing of what the node counts.

use serde_json::Value;

use super::world::World;

#[tokio::test(start_paused = true)]
async fn usage_that_the_store_lacks_is_unexplained() {
    let world = World::new();
    let _held = world.book_and_hold();
    let answer = world.read("/api/cluster/audit?key=demo").await.json();
    assert_eq!(
        (&answer["explained"], &answer["limits"]),
        (&false.into(), &2.into())
    );
    let reasons = |limit: &Value| {
        let differences = limit["differences"].as_array().expect("a list").iter();
        let reasons = differences.map(|one| one["reason"].as_str().expect("a word").to_owned());
        reasons.collect::<Vec<_>>()
    };
    // The unexplained one is first. What left a sliding window cannot be told from what was lost.
    for (limit, id, expected) in [
        (0, "virtual_key/demo/usd/1d/calendar", "unexplained"),
        (1, "virtual_key/demo/requests/1m/sliding", "recent"),
    ] {
        let limit = &answer["data"][limit];
        assert_eq!(limit["id"], id, "{answer:#}");
        assert_eq!(reasons(limit), [expected, "reserved"], "{answer:#}");
    }
}

#[tokio::test]
async fn wrong_selections_are_refused() {
    let world = World::new();
    for (query, status) in [
        ("key=zeta", 200),
        ("at=2026-11-01", 200),
        ("key=nobody", 404),
        ("team=nobody", 404),
        ("limit_id=team/nobody/requests/1m/sliding", 404),
        ("limit_id=nobody", 400),
        ("key=demo&team=search", 400),
        ("at=yesterday", 400),
        ("at=2999-01-01", 400),
        ("limit=5", 400),
    ] {
        let answer = world.read(&format!("/api/cluster/audit?{query}")).await;
        assert_eq!(answer.status.as_u16(), status, "{query}: {}", answer.text);
    }
}
