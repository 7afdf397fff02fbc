//! The size of tests that exist in two lengths, and their figures.
//!
//! Their tiers run them with short times and low rates. `TYR_FULL_LENGTH=1` runs them at full length.

// Figures of a run at full length are read off its output.
#![allow(clippy::print_stdout)]

use std::fmt::Display;
use std::time::{Duration, Instant};

/// All times and rates of the tests that `make test-full-length` runs.
pub struct Scale {
    /// Length of a short limit, as YAML.
    pub window: &'static str,
    pub window_length: Duration,
    /// Requests in such a window.
    pub limit: u64,
    /// How many windows a limit is pressed for.
    pub windows: u32,
    /// How long nodes are parted.
    pub partition: Duration,
    /// How long a node is stopped: longer than any suspicion.
    pub pause: Duration,
    /// How long the weather is bad.
    pub storm: Duration,
    /// How long Postgres is away.
    pub outage: Duration,
    /// Meanwhile six clients ask once in this time.
    pub pace: Duration,
    /// How many changes are made under load.
    pub changes: usize,
    /// Streams at a time on each node while all are restarted; how many tokens each has, and how
    /// far these are apart.
    pub streams: usize,
    pub stream_tokens: u64,
    pub token_ms: u64,
    /// How long a node that ends waits for its streams.
    pub grace: Duration,
    /// How much of a strict limit is used in each window at least, in percent.
    pub utilization: u64,
    /// Requests that arrive at once.
    pub burst: usize,
    /// Requests a second while a node is upgraded or killed.
    pub rate: u32,
    /// Streams that wait for their provider, and the time between their keep-alive comments.
    pub idle_streams: usize,
    pub keep_alive: Duration,
    /// Clients that never finish their request head, and the time that they have for it.
    pub slow_clients: usize,
    pub header_timeout: Duration,
    /// Reloads of the configuration, and its virtual keys.
    pub reloads: usize,
    pub keys: usize,
    /// The factor by which a timed run may exceed a promised time, because a debug build is slower.
    pub patience: u32,
}

const SHORT: Scale = Scale {
    window: "5s",
    window_length: Duration::from_secs(5),
    limit: 100,
    windows: 4,
    partition: Duration::from_secs(10),
    pause: Duration::from_secs(20),
    storm: Duration::from_secs(20),
    outage: Duration::from_secs(6),
    pace: Duration::from_millis(20),
    changes: 12,
    streams: 25,
    stream_tokens: 20,
    token_ms: 100,
    grace: Duration::from_secs(20),
    utilization: 50,
    burst: 100,
    rate: 200,
    idle_streams: 100,
    keep_alive: Duration::from_secs(1),
    slow_clients: 200,
    header_timeout: Duration::from_secs(2),
    reloads: 60,
    keys: 5,
    patience: 3,
};

const FULL: Scale = Scale {
    window: "1m",
    window_length: Duration::from_secs(60),
    limit: 1_000,
    windows: 10,
    partition: Duration::from_secs(120),
    pause: Duration::from_secs(30),
    storm: Duration::from_secs(600),
    outage: Duration::from_secs(1_800),
    pace: Duration::from_millis(60),
    changes: 100,
    streams: 500,
    stream_tokens: 40,
    token_ms: 500,
    grace: Duration::from_secs(60),
    utilization: 99,
    burst: 2_000,
    rate: 5_000,
    idle_streams: 10_000,
    keep_alive: Duration::from_secs(15),
    slow_clients: 20_000,
    header_timeout: Duration::from_secs(10),
    reloads: 1_000,
    keys: 500,
    patience: 1,
};

pub fn is_full_length() -> bool {
    std::env::var_os("TYR_FULL_LENGTH").is_some()
}

pub fn scale() -> &'static Scale {
    if is_full_length() { &FULL } else { &SHORT }
}

/// One of the checks that are promised.
pub struct Check {
    name: &'static str,
    begun: Instant,
}

impl Check {
    pub fn begin(name: &'static str) -> Self {
        Self {
            name,
            begun: Instant::now(),
        }
    }

    /// Prints a row of what was measured beside what is promised; `scripts/test/full-length` collects these.
    pub fn measured(&self, measured: impl Display, promised: impl Display) {
        let seconds = self.begun.elapsed().as_secs();
        println!(
            "check: {} | {measured} | {promised} | {seconds} s",
            self.name
        );
    }
}
