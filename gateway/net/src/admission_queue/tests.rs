//! A thread's queue in simulated time.

use std::ops::Range;

use super::*;
use crate::clock;

const MAX_DELAY: Duration = Duration::from_millis(500);

/// A queue of numbered requests. Times are milliseconds since its start.
struct Bench {
    queue: AdmissionQueue<usize>,
    start: Instant,
}

impl Bench {
    fn new() -> Self {
        let (queue, start) = (AdmissionQueue::default(), clock::monotonic());
        Bench { queue, start }
    }

    /// Overloaded since 2,000 ms, with an empty queue.
    fn overloaded() -> Self {
        let mut bench = Bench::new();
        for at in [1_000, 2_000] {
            bench.is_refused_after(600, at);
        }
        bench
    }

    /// Ends a cycle in which more requests arrive than may start. Returns true if the rest is refused
    /// in the next one, which ends after `waited` at `at`.
    fn is_refused_after(&mut self, waited: u64, at: u64) -> bool {
        self.push(at - waited, 0..1_000);
        self.cycle(at - 1);
        let (_, refused) = self.cycle(at);
        while !self.queue.is_empty() {
            self.cycle(at);
        }
        !refused.is_empty()
    }

    fn at(&self, millis: u64) -> Instant {
        self.start + Duration::from_millis(millis)
    }

    fn push(&mut self, at: u64, requests: Range<usize>) {
        for request in requests {
            self.queue.push(request, self.at(at), MAX_DELAY);
        }
    }

    /// Returns the admitted and the refused requests.
    fn cycle(&mut self, at: u64) -> (Vec<usize>, Vec<usize>) {
        let (mut admitted, mut refused) = (Vec::new(), Vec::new());
        self.queue
            .end_cycle(self.at(at), |request, verdict| match verdict {
                Verdict::Admit => admitted.push(request),
                Verdict::Refuse => refused.push(request),
            });
        (admitted, refused)
    }
}

fn all(requests: Range<usize>) -> Vec<usize> {
    requests.collect()
}

#[test]
fn a_burst_starts_in_order_and_a_few_at_a_time() {
    let mut bench = Bench::new();
    let at_once = (0..100).filter(|_| bench.queue.try_admit()).count();
    assert_eq!(at_once, REQUESTS_PER_CYCLE);
    bench.push(0, 0..60);
    assert_eq!(bench.cycle(0), (all(0..16), vec![]));
    assert!(!bench.queue.try_admit(), "others wait");
    assert_eq!(bench.cycle(20), (all(16..52), vec![]), "a long cycle");
    assert_eq!(bench.cycle(20), (all(52..60), vec![]));
    let at_once = (0..100).filter(|_| bench.queue.try_admit()).count();
    assert_eq!(at_once, 8, "the rest of this cycle");
}

#[test]
fn long_cycles_start_more_requests_up_to_half_of_the_maximum_delay() {
    for (lasted, admitted) in [(100, 116), (250, 266), (400, 116), (500, 16), (9_000, 16)] {
        let mut bench = Bench::new();
        bench.push(0, 0..1_000);
        assert_eq!(bench.cycle(lasted).0.len(), admitted, "{lasted} ms");
    }
}

#[test]
fn an_overload_delays_connections_that_replace_closed_ones() {
    let mut bench = Bench::overloaded();
    for open in [100, 50] {
        let is_delayed = bench.queue.delays_accept(open, bench.at(2_000));
        assert!(!is_delayed, "no request waits");
    }
    bench.push(2_000, 0..1);
    for (at, open, is_delayed, case) in [
        (2_000, 99, true, "one has closed"),
        (2_000, 100, false, "it is replaced"),
        (2_000, 200, false, "more clients"),
        (4_999, 150, true, "they give up"),
        (5_000, 10, false, "the overload has ended"),
        (5_000, 5, false, "no overload"),
    ] {
        let found = bench.queue.delays_accept(open, bench.at(at));
        assert_eq!(found, is_delayed, "{case}");
    }
}

#[test]
fn an_overload_begins_after_a_second_of_delays() {
    let mut bench = Bench::new();
    for (at, waited, is_refused, case) in [
        (5_000, 600, false, "one pause"),
        (5_600, 500, false, "its end"),
        (6_200, 502, false, "the first long delay"),
        (7_198, 502, false, "less than a second"),
        (7_800, 502, true, "more than a second"),
        (7_900, 50, false, "a tenth of the delay"),
        (10_799, 51, true, "the load goes on"),
        (13_799, 51, false, "it has ended"),
        (15_000, 600, false, "a later pause"),
    ] {
        assert_eq!(bench.is_refused_after(waited, at), is_refused, "{case}");
    }
}

#[test]
fn in_an_overload_the_newest_start_and_the_oldest_are_refused() {
    let mut bench = Bench::overloaded();
    bench.push(2_000, 0..40);
    assert_eq!(bench.cycle(2_000), (all(24..40), vec![]));
    bench.push(2_040, 40..200);
    assert_eq!(bench.cycle(2_040), (all(144..200), vec![]));
    assert_eq!(bench.cycle(2_051), (all(117..144), all(0..24)));
}

#[test]
fn refusals_beyond_their_budget_take_only_free_time() {
    let mut bench = Bench::overloaded();
    bench.push(2_000, 0..1_000);
    bench.cycle(2_040);
    assert_eq!(bench.cycle(2_100), (vec![], all(0..REFUSALS_PER_CYCLE)));
    let spent = Duration::from_millis(2);
    bench.queue.charge_refusal(bench.at(2_100), spent);
    for (at, new, refused) in [
        (2_100, 16, 0),
        (2_100, 10, 6),
        (2_139, 16, 0),
        (2_140, 16, REFUSALS_PER_CYCLE),
    ] {
        bench.push(at, 0..new);
        let ended = bench.cycle(at);
        assert_eq!((ended.0.len(), ended.1.len()), (new, refused), "{at}");
    }
}

#[test]
fn no_refusal_is_delayed_for_more_than_four_seconds() {
    let mut bench = Bench::overloaded();
    bench.push(2_000, 0..1_000);
    let passed_over = 1_000 - bench.cycle(2_040).0.len();
    for (at, refused) in [(4_000, 0), (6_000, 0), (6_001, passed_over)] {
        let spent = Duration::from_millis(1);
        bench.queue.charge_refusal(bench.at(at), spent);
        bench.push(at, 0..REQUESTS_PER_CYCLE);
        assert_eq!(bench.cycle(at).1.len(), refused, "{at}");
    }
}

#[test]
fn a_pause_during_a_refusal_delays_others_by_a_second_at_most() {
    let mut bench = Bench::overloaded();
    let pause = Duration::from_secs(60);
    bench.queue.charge_refusal(bench.at(2_000), pause);
    bench.push(2_000, 0..1_000);
    bench.cycle(2_040);
    assert_eq!(bench.cycle(3_000).1.len(), REFUSALS_PER_CYCLE);
}
