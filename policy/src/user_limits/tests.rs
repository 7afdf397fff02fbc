use std::sync::Barrier;
use std::thread;

use proptest::prelude::*;

use super::*;
use crate::counter::Cell;
use crate::testing::NOW;

fn template(unit: Unit) -> LimitTemplate {
    LimitTemplate {
        unit,
        period: (unit != Unit::Concurrent).then_some(Period::DAY),
        window: WindowKind::Calendar,
        name: Some("each".into()),
        amount: 5,
        enforcement: Enforcement::Strict,
        shadow: true,
        count: crate::TokenCount::Uncached,
        queue: None,
        on_tight: OnTight::Clamp,
    }
}

fn users(max_tracked: usize) -> (UserLimits, Arc<CounterTable>) {
    let counters = Arc::new(CounterTable::new());
    let templates = vec![template(Unit::Requests), template(Unit::Concurrent)];
    let users = UserLimits::new(templates, Arc::clone(&counters), max_tracked);
    (users, counters)
}

fn entity(users: &UserLimits, user: &str) -> Arc<str> {
    Arc::clone(&users.scope(user, NOW).unwrap().entity)
}

fn share_counters(one: &Scope, other: &Scope) -> bool {
    let mut pairs = one.limits.iter().zip(&other.limits);
    pairs.all(|(one, other)| Arc::ptr_eq(one.counter(), other.counter()))
}

fn later(seconds: u64) -> Timestamp {
    NOW.plus(std::time::Duration::from_secs(seconds))
}

#[test]
fn asking_makes_nobody_known() {
    let (users, counters) = users(1);
    let asked = users.peek("eve", NOW).unwrap();
    assert_eq!((&*asked.entity, users.tracked()), ("eve", 0));
    drop(asked);
    counters.drop_idle(NOW);
    assert!(
        counters
            .counters()
            .iter()
            .all(|(id, _)| &*id.entity == "(others)")
    );
    let eve = users.scope("eve", NOW).unwrap();
    assert!(share_counters(&eve, &users.peek("eve", NOW).unwrap()));
    let bob = users.peek("bob", NOW).unwrap();
    assert_eq!((&*bob.entity, users.tracked()), ("(others)", 1));
}

#[test]
fn every_user_has_the_limits_of_the_templates() {
    let (users, _) = users(10);
    let eve = users.scope("eve", NOW).unwrap();
    assert!(share_counters(&eve, &users.scope("eve", NOW).unwrap()));
    assert_eq!((eve.kind, &*eve.entity), (ScopeKind::User, "eve"));
    let [requests, concurrent] = &eve.limits[..] else {
        panic!("one limit for each template")
    };
    assert_eq!(
        requests.id.to_string(),
        "user/eve/requests/1d/calendar/each"
    );
    assert_eq!(concurrent.id.unit, Unit::Concurrent);
    assert_eq!((requests.amount, requests.shadow), (5, true));
    assert_eq!(requests.on_tight, OnTight::Clamp);
    assert_eq!(requests.enforcement, Enforcement::Strict);
    let bob = users.scope("bob", NOW).unwrap();
    assert!(!Arc::ptr_eq(bob.limits[0].counter(), requests.counter()));
    let none = UserLimits::new(Vec::new(), Arc::default(), 10);
    assert!(none.scope("eve", NOW).is_none());
}

#[test]
fn too_many_users_share_one_scope() {
    let (users, counters) = users(2);
    for (user, expected) in [
        ("a", "a"),
        ("b", "b"),
        ("c", "(others)"),
        ("d", "(others)"),
        ("a", "a"),
    ] {
        assert_eq!(&*entity(&users, user), expected);
    }
    // A user with usage from before a restart or from another node has its own scope.
    let id = users.scope("a", NOW).unwrap().limits[0].id.clone();
    let cell = Cell {
        counter: CounterId {
            entity: "e".into(),
            ..id
        }
        .to_string(),
        epoch: Period::DAY.epoch(NOW),
        amount: 3,
        expires_at: later(86_400),
    };
    assert_eq!(counters.restore(&[cell]), 0);
    let known = users.scope("e", NOW).unwrap();
    assert_eq!(&*known.entity, "e");
    assert_eq!(known.limits[0].standing(NOW).used, 3);
    assert_eq!(users.tracked(), 3);
    assert_eq!(&*entity(&users, "f"), "(others)");
}

#[test]
fn the_counters_of_all_nodes_and_revisions_fill_the_memory() {
    let (first, counters) = users(10);
    let here = first.scope("here", NOW).unwrap();
    let request = here.limits[1].counter().reserve(1, 9, NOW).unwrap();
    let of_peer = CounterId {
        entity: "there".into(),
        ..here.limits[0].id.clone()
    };
    drop(counters.counter(&CounterId {
        scope: ScopeKind::Team,
        ..of_peer.clone()
    }));
    let reloaded =
        UserLimits::new(first.templates.clone(), Arc::clone(&counters), 10).with_max_counters(2);
    assert_eq!(&*entity(&reloaded, "second"), "second");
    assert_eq!(counters.users_overflowed_at(), None);

    drop(counters.counter(&of_peer));
    assert_eq!(&*reloaded.peek("third", NOW).unwrap().entity, "(others)");
    assert_eq!(counters.users_overflowed_at(), None);
    assert_eq!(&*entity(&reloaded, "third"), "(others)");
    assert_eq!(counters.users_overflowed_at(), Some(NOW));
    assert_eq!(&*entity(&reloaded, "here"), "here");

    counters.drop_idle(NOW);
    assert_eq!(counters.user_counters(), 1);
    assert_eq!(&*entity(&reloaded, "third"), "third");
    here.limits[1].counter().release(request, NOW);
}

#[test]
fn idle_users_make_room() {
    let (users, counters) = users(3);
    let running = Arc::clone(users.scope("running", NOW).unwrap().limits[1].counter());
    let request = running.reserve(1, 9, NOW).unwrap();
    let used = users.scope("used", NOW).unwrap();
    let charge = |limit: &Limit| {
        let reservation = limit.counter().reserve(1, 9, NOW).unwrap();
        limit.counter().settle(reservation, 1, NOW)
    };
    assert!(charge(&used.limits[0]).is_some());
    drop(used);
    let _ = users.scope("idle", NOW);
    users.sweep(later(59));
    assert_eq!(users.tracked(), 3, "seen within a minute");
    users.sweep(later(60));
    assert_eq!(users.tracked(), 2);
    running.release(request, NOW);
    users.sweep(later(60));
    assert_eq!(users.tracked(), 1, "its request ran until now");
    assert_eq!(&*entity(&users, "new"), "new");
    // What was used does not vanish; at the end of its day it does.
    counters.drop_idle(later(60));
    assert_eq!(
        users.scope("used", NOW).unwrap().limits[0]
            .standing(NOW)
            .used,
        1
    );
    users.sweep(later(86_400));
    assert_eq!(users.tracked(), 0);
}

#[test]
fn one_users_limit_is_reset_or_overridden() {
    let (plain, _) = users(10);
    let id = plain.scope("eve", NOW).unwrap().limits[0].id.clone();
    let adjustment = UserLimitAdjustment {
        generation: 2,
        overridden: Some(Override {
            amount: 50,
            until: None,
        }),
    };
    let (users, counters) = users(10);
    let users = users.with_adjustments([(
        CounterId {
            generation: 9,
            ..id
        },
        adjustment,
    )]);
    let eve = users.scope("eve", NOW).unwrap();
    assert_eq!(eve.limits[0].id.generation, 2);
    assert_eq!(eve.limits[0].amount_at(NOW), 50);
    assert_eq!(eve.limits[1].id.generation, 0);
    let bob = users.scope("bob", NOW).unwrap();
    assert_eq!(bob.limits[0].amount_at(NOW), 5);
    assert_eq!(counters.counters().len(), 0, "none is used yet");
    for limit in eve.limits.iter().chain(&bob.limits) {
        limit.counter();
    }
    assert_eq!(counters.counters().len(), 4);
}

/// With many users at once, each name has one counter, and the number of tracked
/// users stays within its limit.
#[test]
fn threads_make_each_user_once() {
    let (users, _) = users(50);
    let barrier = Barrier::new(8);
    thread::scope(|threads| {
        for _ in 0..8 {
            threads.spawn(|| {
                barrier.wait();
                for user in 0..200 {
                    let user = format!("u{}", user % 100);
                    let scope = users.scope(&user, NOW).unwrap();
                    let again = users.scope(&user, NOW).unwrap();
                    if *scope.entity == user {
                        let same =
                            Arc::ptr_eq(scope.limits[0].counter(), again.limits[0].counter());
                        assert!(same, "{user}");
                    }
                    if user == "u99" {
                        users.sweep(later(3_600));
                    }
                }
            });
        }
    });
    assert!(users.tracked() <= 50, "{}", users.tracked());
    users.sweep(later(3_600));
    assert_eq!(users.tracked(), 0);
}

proptest! {
    /// The count is that of the map, whatever comes and goes.
    #[test]
    fn the_number_of_users_is_bounded(steps in prop::collection::vec((0_u8..30, 0_u64..200), 1..200)) {
        let (users, _) = users(10);
        let mut now = 0;
        for (user, seconds) in steps {
            now += seconds / 20;
            let scope = users.scope(&format!("u{user}"), later(now)).unwrap();
            prop_assert!(scope.limits.len() == 2);
            drop(scope);
            if seconds > 150 {
                users.sweep(later(now));
            }
            prop_assert!(users.tracked() <= 10);
            prop_assert_eq!(users.tracked(), users.tracked.pin().len());
        }
    }
}
