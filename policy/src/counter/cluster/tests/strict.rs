//! Counters of strict limits stay within their leases.

use std::sync::atomic::AtomicBool;

use super::*;

const NOW: Timestamp = Timestamp(100_000);

fn lease(counter: &Counter, amount: u64, now: Timestamp) -> Lease {
    Lease {
        limit: 1_000,
        period: counter.period(now),
        settled: counter.settled_by_epoch(now),
        amount,
        until: Timestamp::NEVER,
    }
}

#[test]
fn a_lease_admits_its_amount_while_it_is_valid() {
    for id in kinds() {
        let Node { counter, table, .. } = &Node::new(&id);
        let admits = |amount, limit| {
            let reserved = counter.reserve(amount, strict(limit), NOW);
            reserved.map(|it| counter.release(it, NOW)).is_some()
        };
        assert!(!admits(1, 1_000) && admits(0, 1_000), "{id}");
        let valid = lease(counter, 5, NOW);
        counter.set_lease(Some(valid.clone()));
        assert!(admits(5, 1_000) && !admits(6, 1_000), "{id}");
        assert!(admits(5, 2_000) && !admits(1, 999), "{id}");
        for (period, until) in [(valid.period - 1, valid.until), (valid.period, NOW)] {
            counter.set_lease(Some(Lease {
                period,
                until,
                ..valid.clone()
            }));
            assert!(!admits(1, 1_000), "{id}");
        }
        table.suspend_leases(true);
        assert!(admits(1_000, 1_000) && !admits(1_001, 1_000), "{id}");
    }
}

proptest! {
    /// Earlier usage that leaves a window goes back to the limit, and does not enlarge the lease.
    #[test]
    fn usage_never_exceeds_the_lease(
        kind in 0..kinds().len(),
        steps in prop::collection::vec((0_u64..3_000, 1_u64..9, any::<bool>()), 1..80),
    ) {
        let node = Node::new(&kinds()[kind]);
        let (counter, mut now, mut current) = (&node.counter, NOW, Lease::default());
        for (passed, amount, renews) in steps {
            now = Timestamp(now.0 + passed);
            if renews {
                current = lease(counter, 10, now);
                counter.set_lease(Some(current.clone()));
            }
            let fits = amount <= counter.unused_lease(1_000, now);
            let reserved = counter.reserve(amount, strict(1_000), now);
            prop_assert_eq!(reserved.is_some(), fits);
            prop_assert!(fits || !renews);
            reserved.and_then(|reserved| counter.settle(reserved, amount, now));
            let beyond = counter.usage_beyond(&current.settled, now);
            prop_assert!(beyond + counter.unused_lease(1_000, now) <= current.amount);
        }
    }
}

#[test]
fn no_request_slips_past_a_lease_that_is_taken_back() {
    let node = Node::new(&id(Unit::Usd, "1d", WindowKind::Calendar));
    let (counter, is_done) = (&node.counter, AtomicBool::new(false));
    let (admitted, attempts) = (AtomicU64::new(0), AtomicU64::new(0));
    let await_attempt = || {
        let before = attempts.load(Ordering::SeqCst);
        while attempts.load(Ordering::SeqCst) < before + 2 {
            std::thread::yield_now();
        }
    };
    let slipped = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                let reserved = counter.reserve(1, strict(u64::MAX), NOW);
                admitted.fetch_add(reserved.is_some().into(), Ordering::SeqCst);
                attempts.fetch_add(1, Ordering::SeqCst);
            }
        });
        let slipped = (0..200).any(|_| {
            counter.set_lease(Some(lease(counter, u64::MAX, NOW)));
            await_attempt();
            counter.set_lease(None);
            let seen = counter.usage_beyond(&[], NOW);
            await_attempt();
            admitted.load(Ordering::SeqCst) > seen
        });
        is_done.store(true, Ordering::SeqCst);
        slipped
    });
    assert!(!slipped && admitted.into_inner() >= 200);
}
