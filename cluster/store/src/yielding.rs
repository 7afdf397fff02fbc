//! Lets other threads run during the work on a batch of usage records.
//!
//! A batch takes milliseconds of CPU time, and the kernel may let a request thread wait for all of
//! it. A lower priority would prevent that too, but would starve the journal on a busy machine.

use std::thread;
use std::time::{Duration, Instant};

/// About 0.1 ms of work.
const ITEMS_PER_TURN: usize = 16;

/// After this time, the rest of a batch does not yield: the machine is busy, or the batch is a backlog.
const YIELD_FOR: Duration = Duration::from_millis(10);

/// Iterates over `items`, and offers the core to other threads in between.
pub fn yielding<T>(items: &[T]) -> impl Iterator<Item = &T> {
    let began = Instant::now();
    let turns = items.chunks(ITEMS_PER_TURN).enumerate();
    turns.flat_map(move |(number, turn)| {
        if number > 0 && began.elapsed() < YIELD_FOR {
            thread::yield_now();
        }
        turn
    })
}
